//! Pods do not need the daemon.

use crate::e2e::cluster::pods::Space;
use crate::support::cluster::Cluster;
use crate::support::lab::until;

#[test]
fn a_killed_daemon_touches_no_pod() {
    let cluster = Cluster::new("pods-daemon", 1, 0);
    let space = Space::new(
        &cluster,
        "away",
        "
apiVersion: v1
kind: Pod
metadata: { name: stays }
spec:
  containers: [{ name: main, image: example/busybox:1, command: [sleep, '1000'] }]
---
apiVersion: v1
kind: Pod
metadata: { name: ends }
spec:
  restartPolicy: Never
  volumes: [{ name: v, emptyDir: {} }]
  containers:
  - name: main
    image: example/busybox:1
    command: [sh, -c, 'until test -e /v/end; do sleep 0.1; done; sleep 0.3; echo well > /dev/termination-log; exit 7']
    volumeMounts: [{ name: v, mountPath: /v }]
",
    );
    space.kubectl("wait --for=condition=Ready pod --all --timeout=60s");
    let stays = || space.field("pod/stays", ".status");
    let before = stays();
    // It ends while nobody looks: the machine starts a daemon again that was killed, a while later.
    space.exec("ends", "touch /v/end");
    cluster.sh("kill -9 $(cat $ORC_RUN_ROOT/orc.lock)");
    until("an answer", || {
        (cluster.kubectl("get nodes").code == 0).then_some(())
    });
    space.kubectl("wait --for=jsonpath={.status.phase}=Failed pod/ends --timeout=60s");
    let ended = ".status.containerStatuses[0].state.terminated";
    assert_eq!(space.field("pod/ends", &format!("{ended}.exitCode")), "7");
    assert_eq!(
        space.field("pod/ends", &format!("{ended}.message")),
        "well\n"
    );
    assert_eq!(stays(), before);
}

/// The first process of such a pod is none of its containers', and not the daemon's either.
#[test]
fn containers_that_share_processes_end_alone() {
    let cluster = Cluster::new("pause", 1, 0);
    let pod = "
apiVersion: v1
kind: Pod
metadata: { name: two }
spec:
  shareProcessNamespace: true
  terminationGracePeriodSeconds: 0
  containers:
  - { name: a, image: example/busybox:1, command: [sleep, '1000'] }
  - { name: b, image: example/busybox:1, command: [httpd, -f] }
";
    cluster.file("two.yaml", pod);
    cluster.kubectl("apply -f two.yaml").ok();
    let run_after = |restarts: &str| {
        let look = "kubectl get pod two -o 'jsonpath={..restartCount} '; \
            kubectl exec two -c b -- ps -o comm= | sort | xargs";
        let wanted = format!("{restarts} httpd pause ps sleep\n");
        until(&wanted, || {
            (cluster.sh(look).stdout == wanted).then_some(())
        });
    };
    run_after("0 0");
    cluster.sh("kill -9 $(cat /orc/run/orc.lock)").ok();
    run_after("0 0");
    cluster
        .sh("kubectl exec two -c b -- sh -c 'true & kill 1 $(pidof sleep)'")
        .ok();
    run_after("1 0");
    // A machine of a lab sees no processes but its own.
    let first = "grep -lsx pause /proc/[0-9]*/comm | cut -d/ -f3";
    cluster.sh(&format!("kill -9 $({first})")).ok();
    run_after("2 1");
    cluster.kubectl("delete pod two").ok();
    let left = format!("{first}; ls /orc/run/containers");
    until("nothing is left", || {
        cluster.sh(&left).ok().is_empty().then_some(())
    });
}
