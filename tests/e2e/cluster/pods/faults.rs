//! Tests the status of pods that cannot run.

use crate::e2e::cluster::CLUSTER;
use crate::e2e::cluster::pods::TestNamespace;
use crate::support::lab::wait_until;

#[test]
fn failing_pods_report_reason_and_message() {
    let cluster = CLUSTER.get();
    let pod = |name: &str, extra_fields: &str| {
        format!(
            "
apiVersion: v1
kind: Pod
metadata: {{ name: {name} }}
spec:
  containers:
  - name: main
    terminationMessagePolicy: FallbackToLogsOnError
    {extra_fields}
---"
        )
    };
    let namespace = TestNamespace::new(
        &cluster,
        "pods-faults",
        &[
            pod(
                "crashes",
                "image: example/busybox:1\n    command: [sh, -c, 'echo why; exit 3']",
            ),
            pod(
                "no-image",
                "image: example/nowhere:1\n    imagePullPolicy: Never",
            ),
            pod(
                "no-map",
                "image: example/busybox:1\n    envFrom: [{ configMapRef: { name: gone } }]",
            ),
            pod(
                "no-program",
                "image: example/busybox:1\n    command: [/nope]",
            ),
            pod(
                "no-root",
                "image: example/busybox:1\n    securityContext: { runAsNonRoot: true }",
            ),
        ]
        .concat(),
    );
    // A container that restarts changes its status between two requests.
    let status = |pod: &str| -> serde_json::Value {
        let text = namespace.field(&format!("pod/{pod}"), ".status.containerStatuses[0]");
        serde_json::from_str(&text).unwrap_or_default()
    };
    let waiting = |pod: &str, reason: &str, message: &str| {
        let found = wait_until(&format!("{pod}: {reason}"), || {
            Some(status(pod)).filter(|found| found["state"]["waiting"]["reason"] == reason)
        });
        let text = found["state"]["waiting"]["message"].as_str();
        assert!(text.is_some_and(|text| text.contains(message)), "{found}");
        found
    };
    let crashes = waiting(
        "crashes",
        "CrashLoopBackOff",
        "restarting failed container=main",
    );
    let restarts = crashes["restartCount"].as_u64().expect("it is a number");
    let delay = ["10s", "20s", "40s", "1m20s"][restarts as usize - 1];
    let message = crashes["state"]["waiting"]["message"].to_string();
    assert!(message.contains(&format!("back-off {delay} ")), "{crashes}");
    assert_eq!(crashes["lastState"]["terminated"]["message"], "why\n");
    assert_eq!(crashes["lastState"]["terminated"]["exitCode"], 3);
    waiting("no-image", "ErrImageNeverPull", "example/nowhere:1");
    let config_error = "CreateContainerConfigError";
    waiting("no-map", config_error, "configmap \"gone\" not found");
    waiting("no-root", config_error, "image will run as root");
    let found = waiting("no-program", "CrashLoopBackOff", "back-off");
    let message = found["lastState"]["terminated"]["message"].to_string();
    assert!(message.contains("`/nope`: no such file"), "{found}");
    // Once the missing ConfigMap exists, the pod starts without intervention.
    namespace.kubectl("create configmap gone --from-literal=a=b");
    wait_until("the container has started", || {
        status("no-map")["containerID"].as_str().map(drop)
    });
}
