//! Keeps the cluster's virtual IP on the raft leader.
//!
//! The address has a lifetime in the kernel, which the leader renews only after a majority has confirmed it. So a
//! leader that is partitioned, stalled or killed loses the address within [`LEASE`], without doing anything.

use std::net::Ipv4Addr;
use std::time::Duration;

use orc_base::duty::Duty;
use orc_base::{Error, Result};
use orc_net::cluster::vip;
use orc_store::Status;
use tokio::task::block_in_place;

use crate::addresses::is_local;
use crate::manager::Manager;
use crate::record::MemberRecord;

const LEASE: Duration = Duration::from_secs(3);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);
/// A new holder announces the address on each of this many renewals, by which time the previous holder's
/// lease has expired. After that, it announces once per this many renewals.
const ANNOUNCEMENTS: u64 = 10;

/// Rejects an address that this manager could not serve.
pub(crate) fn check(address: Ipv4Addr, record: &MemberRecord) -> Result<()> {
    if !record.listen.ip().is_unspecified() {
        return Err(Error::invalid(format!(
            "this manager listens only on {}: a virtual IP requires `--listen-addr 0.0.0.0`",
            record.listen
        )));
    }
    if is_local(address.into()) {
        return Err(Error::conflict(format!(
            "virtual IP {address} is already an address of this host: choose an unused address"
        )));
    }
    vip::check(address)
}

/// Holds the address whenever this manager is the leader, until its store stops.
pub(crate) async fn hold_while_leader(manager: Manager) {
    while manager.store.wait_for_leadership(true).await.is_ok() {
        let lost = tokio::select! {
            lost = manager.store.wait_for_leadership(false) => lost,
            () = renew_lease_loop(&manager) => return,
        };
        // The only manager keeps the address while its daemon restarts.
        if lost.is_ok() || !is_sole_manager(&manager) {
            release();
        }
        if lost.is_err() {
            return;
        }
    }
}

/// Removes the address from this host.
pub(crate) fn release() {
    if let Err(error) = vip::release() {
        tracing::warn!(%error, "remove the virtual IP");
    }
}

fn is_leader(status: &Status) -> bool {
    status.leader == Some(status.node)
}

fn is_sole_manager(manager: &Manager) -> bool {
    manager.store.status().members.len() == 1
}

async fn renew_lease_loop(manager: &Manager) {
    let mut duty = Duty::new("virtual-ip", RENEWAL_INTERVAL).urgent();
    let mut revision = manager.member_cache.revision();
    let (mut held, mut renewals) = (None, 0);
    loop {
        duty.tick(async {
            let address = loop {
                revision.mark_unchanged();
                // A linearizable read, which a deposed leader cannot complete by itself.
                let desired = manager.members.cluster().await?.networks.vip;
                if !is_leader(&manager.store.status()) {
                    return Ok(());
                }
                if held.is_some() && held != desired {
                    release();
                    renewals = 0;
                }
                held = desired;
                if let Some(address) = desired {
                    break address;
                }
                if revision.changed().await.is_err() {
                    return Ok(());
                }
            };
            // Both calls can wait for the RTNL lock. They block in place, because a detached thread could add
            // the address after it was released.
            let lease = (!is_sole_manager(manager)).then_some(LEASE);
            block_in_place(|| vip::acquire(address, lease))?;
            if renewals < ANNOUNCEMENTS || renewals % ANNOUNCEMENTS == 0 {
                block_in_place(|| vip::announce(address))?;
            }
            renewals += 1;
            Ok(())
        })
        .await;
    }
}
