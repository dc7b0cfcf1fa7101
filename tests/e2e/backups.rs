//! Tests `orc volume export` and `orc volume import` on a single host.

use orc_transcript::replay;

use crate::support::lab::Lab;

#[test]
fn volume_import_is_atomic() {
    let lab = Lab::with_busybox("backups");
    let session = [include_str!("backups.txt").to_owned()];
    replay(
        &mut lab.command(["bash"]),
        lab.path().join("work"),
        &session,
    );
}
