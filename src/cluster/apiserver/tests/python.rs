//! Tests with the Kubernetes Python client, which many operators use. The checks are in `client.py`.

use crate::cluster::run_isolated;

#[test]
fn lists_and_watches() {
    run_isolated(|cluster| async move {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/client.py");
        // Only Debian's own interpreter sees the packages installed with apt.
        let output = cluster
            .client_command("/usr/bin/python3", "admin", &[script])
            .output();
        let output = output.await.unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(stdout, "all is well\n", "{stderr}");
    });
}
