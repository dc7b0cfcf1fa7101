//! Tests the client commands as a user whose only privilege is access to the socket.
//!
//! The user's home is a tmpfs in a private mount namespace, so the daemon cannot read the user's files
//! either.

use crate::support::lab::{Lab, wait_until};
use crate::support::registry::Registry;

/// The binary is bind-mounted because the user may not be allowed into the build directory.
const LOGIN_SCRIPT: &str = r#"set -e
chmod 1777 . && chgrp 4242 run/orc.sock && chmod 660 run/orc.sock
mkdir home bin && touch bin/orc
mount --bind "$(command -v orc)" bin/orc
mount -t tmpfs -o uid=4321,gid=4321,mode=700 tmpfs home
export HOME=$PWD/home PATH=$PWD/bin:$PATH
unset DOCKER_CONFIG XDG_CACHE_HOME KUBECONFIG
cd home
exec setpriv --reuid 4321 --regid 4321 --groups 4242 bash"#;

const NO_ACCESS: &str = "$ ls $ORC_DATA_ROOT\nls: …Permission denied\n[2]";
const OWNS_ALL_FILES: &str = "$ find ~ ! -uid 4321";

fn replay(lab: &Lab, text: &str) {
    let mut shell = lab.command(["unshare", "--mount", "sh", "-c", LOGIN_SCRIPT]);
    let texts = [NO_ACCESS, text, OWNS_ALL_FILES].map(String::from);
    orc_transcript::replay(&mut shell, lab.path(), &texts);
}

#[test]
fn containers_and_compose() {
    let lab = Lab::with_busybox("user-compose");
    let _registry = Registry::start(&lab);
    replay(&lab, include_str!("unprivileged/compose.txt"));
}

#[test]
fn builds() {
    let lab = Lab::with_busybox("user-build");
    replay(&lab, include_str!("unprivileged/build.txt"));
    wait_until("the staging directories are removed", || {
        let entries = std::fs::read_dir(lab.data_root().join("staging")).ok()?;
        (entries.count() == 0).then_some(())
    });
}

#[test]
fn cluster() {
    let lab = Lab::with_busybox("user-cluster");
    replay(&lab, include_str!("unprivileged/cluster.txt"));
}
