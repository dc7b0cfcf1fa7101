//! The client for Python, which many operators are written with. What it does is in `client.py`.

use crate::cluster::alone;

#[test]
fn lists_and_watches() {
    alone("python::lists_and_watches", |k| async move {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/client.py");
        // Debian's own Python has Debian's packages.
        let ran = k.program("/usr/bin/python3", "admin", &[script]).output();
        let ran = ran.await.unwrap();
        let said = String::from_utf8_lossy(&ran.stdout);
        let complaints = String::from_utf8_lossy(&ran.stderr);
        assert_eq!(said, "all is well\n", "{complaints}");
    });
}
