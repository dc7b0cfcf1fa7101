//! The encrypted overlay, autolock and the virtual IP.

use super::session;
use crate::support::cluster::Cluster;

#[test]
fn the_overlay_switches_to_wireguard_and_never_back() {
    let flags = "--encrypt-data-path=false --dispatcher-heartbeat 30s";
    let cluster = Cluster::with_flags("wireguard", 1, 1, flags);
    cluster.file("capture.py", include_str!("../../../support/capture.py"));
    session(&cluster, include_str!("wireguard.txt"));
}

#[test]
fn managers_lock_and_the_virtual_ip_follows_the_leader() {
    let flags = "--autolock --vip $NET.200 --dispatcher-heartbeat 30s";
    let cluster = Cluster::with_flags("autolock", 3, 0, flags);
    session(&cluster, include_str!("autolock.txt"));
}
