//! Tests recovery from power loss, full disks and stalled shims.

use crate::support::disk::Disk;
use crate::support::lab::Lab;

const IMAGE: &str = "example/busybox:1";

fn lab_with_disk(test: &str) -> (Lab, Disk) {
    let lab = Lab::new(test);
    let disk = Disk::new(&lab, 64, &[]);
    lab.import("busybox", IMAGE);
    (lab, disk)
}

#[test]
fn a_power_cut_keeps_synced_data_and_restart_policies() {
    let (lab, disk) = lab_with_disk("power");
    let run = "orc run -d --init --restart unless-stopped --name";
    lab.script(&format!(
        "{run} stopped {IMAGE} sleep 1d; orc stop stopped
         {run} db -v data:/var/www {IMAGE} sleep 1d
         orc exec db sh -c 'for f in /layer /etc/group /var/www/row; do seq 1000 | dd of=$f conv=fsync; done'
         {run} last {IMAGE} sleep 1d"
    ));
    // File systems other than ext4 may commit a rename before the file's data.
    for damage in ["true", "truncate -s 0 data/containers/*/state.json"] {
        let next = Lab::new("power-back");
        disk.simulate_power_cut(&next);
        next.script(damage);
        next.eventually("orc exec db true && orc exec last true");
        assert_eq!(next.script("orc ps --format {{.Names}}"), "last\ndb\n");
        let sizes = "orc exec db stat -c %s /layer /etc/group /var/www/row /var/www/index.html";
        assert_eq!(next.script(sizes), "3893\n3893\n3893\n24\n");
    }
}

#[test]
fn a_full_disk_keeps_stops_and_exit_codes() {
    let (lab, disk) = lab_with_disk("full-state");
    lab.script(&format!(
        "orc run -d --init --name stopped --restart unless-stopped {IMAGE} sleep 1d
         mkdir gate; wait='until test -e /gate/open; do sleep 0.1; done'
         orc run -d --name seven -v $PWD/gate:/gate {IMAGE} sh -c \"$wait; exit 7\"
         orc run -d --name job --restart on-failure -v $PWD/gate:/gate {IMAGE} sh -c \"$wait\""
    ));
    disk.fill();
    lab.script("orc stop stopped; touch gate/open; orc wait seven job; orc daemon restart");
    disk.remove_filler();
    let format = "{{.State.Status}} {{.State.ExitCode}} {{.RestartCount}}";
    assert_eq!(
        lab.script(&format!("orc inspect -f '{format}' stopped seven job")),
        "exited 143 0\nexited 7 0\nexited 0 0\n"
    );
}

#[test]
fn a_project_is_stopped_and_removed_on_a_full_disk() {
    let (lab, disk) = lab_with_disk("full-project");
    lab.script(&format!(
        "echo 'services: {{a: {{image: \"{IMAGE}\", command: sleep 1d, init: true, volumes: [d:/d]}}}}
volumes: {{d: {{}}}}' >compose.yaml
         orc up -d"
    ));
    disk.fill();
    let states = "orc ps -a --format {{.State}}";
    assert_eq!(
        lab.script(&format!("orc compose stop; {states}")),
        "exited\n"
    );
    assert_eq!(lab.script(&format!("orc down; {states}")), "");
}

#[test]
fn a_manager_reports_disk_pressure_and_resumes_after_a_full_disk() {
    let (lab, disk) = lab_with_disk("full-store");
    lab.script(
        "orc swarm init --advertise-addr 127.0.0.1; orc kube config >kubeconfig
         head -c 400000 /dev/zero >large; orc config create before large
         fallocate -l $(($(df --output=avail data | tail -1) - 3000))KiB data/most",
    );
    let pressure = |status: &str| {
        lab.eventually(&format!(
            "kubectl --kubeconfig kubeconfig wait node --all --for condition=DiskPressure={status}"
        ));
    };
    pressure("True");
    disk.fill();
    let created = lab.script("for n in $(seq 100); do orc config create c$n large || break; done");
    lab.eventually("orc config ls 2>&1 | grep 'no space left .*; the manager resumes'");
    disk.remove_filler();
    lab.eventually("rm -f data/most; orc config create after large");
    let listed = lab.script("orc config inspect before >/dev/null; orc config ls -q");
    assert!(created.lines().all(|id| listed.contains(id)), "{listed}");
    pressure("False");
    let log = lab.script("cat data/daemon.log");
    assert!(log.lines().count() < 50, "{log}");
}

#[test]
fn stalled_shim_is_adopted_late_and_dead_shim_is_reported() {
    let lab = Lab::with_busybox("slow-shim");
    lab.script(&format!(
        "orc run -d --name web -p 8080:80 {IMAGE} httpd -f -h /var/www"
    ));
    let pid = || lab.script("orc inspect -f {{.State.Pid}} web");
    let before = pid();
    let shim = lab.script(&format!("cut -d' ' -f4 /proc/{}/stat", before.trim()));
    lab.script(&format!("kill -STOP {shim} orc daemon restart"));
    let error = lab.orc_line("exec web true").expect_failure();
    assert!(error.contains("not responding"), "{error}");
    lab.http("http://127.0.0.1:8080").ok();
    lab.script(&format!("kill -CONT {shim}"));
    lab.eventually("orc exec web true");
    assert_eq!(pid(), before);

    assert_eq!(
        lab.script(&format!("kill -KILL {shim} orc wait web")),
        "137\n"
    );
    lab.script("orc inspect -f {{.State.Error}} web | grep 'shim exited'");
}
