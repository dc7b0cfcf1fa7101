//! `orc volume export` and `import` on one host.

use crate::support::lab::Lab;
use crate::support::session::replay;

#[test]
fn a_volume_is_restored_whole_or_not_at_all() {
    let lab = Lab::with_busybox("backups");
    let session = [include_str!("backups.txt").to_owned()];
    replay(
        &mut lab.command(["bash"]),
        lab.path().join("work"),
        &session,
    );
}
