//! Enables IP forwarding without making the host a router.
//!
//! Before orc turns forwarding on, it installs a guard table that forwards only connections from
//! local bridges (containers and virtual machines of any engine, since a dockerd that starts later
//! relies on the same switch) and port forwards. A host that already forwards gets no guard.
//!
//! All daemons of a host share the guard, and it stays for as long as forwarding does. A marker file
//! remembers it across an `nft flush ruleset`.

use std::path::{Path, PathBuf};

use orc_base::{Context, Result};

use crate::firewall::policy::OWN_INTERFACES;
use crate::firewall::ruleset::{
    Chain, Family, Field, HookKind, HookPoint, Ruleset, Statement, Table, Verdict,
};
use crate::firewall::settings::Settings;
use crate::kernel::netns;
use crate::kernel::nft::Nft;
use crate::kernel::route::{Link, Rtnetlink};

/// The forwarding sysctl of one address family, and the name of its guard table.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ForwardingSysctl {
    family: Family,
    pub(crate) sysctl: &'static str,
    pub(crate) guard_table: &'static str,
}

pub(crate) const IPV4: ForwardingSysctl = ForwardingSysctl {
    family: Family::Ip,
    sysctl: "net/ipv4/ip_forward",
    guard_table: "orc_forwarding",
};
pub(crate) const IPV6: ForwardingSysctl = ForwardingSysctl {
    family: Family::Ip6,
    sysctl: "net/ipv6/conf/all/forwarding",
    guard_table: "orc_forwarding6",
};

impl ForwardingSysctl {
    pub(crate) fn is_off(self) -> bool {
        netns::read_sysctl(self.sysctl).as_deref() == Some("0")
    }
}

/// Manages IP forwarding for one daemon.
pub(crate) struct Forwarding {
    settings: Settings,
    /// The alias prefix of this daemon's links.
    alias: String,
    marker_dir: PathBuf,
    /// Written to marker files, so that they are invalid after a reboot.
    boot_id: String,
}

impl Forwarding {
    pub(crate) fn new(settings: Settings, tag: &str, marker_dir: &Path) -> Self {
        Self {
            settings,
            alias: format!("{tag}:"),
            marker_dir: marker_dir.to_owned(),
            boot_id: netns::read_sysctl("kernel/random/boot_id").unwrap_or_default(),
        }
    }

    pub(crate) fn enable(
        &self,
        sysctl: ForwardingSysctl,
        nft: &mut Nft,
        routes: &mut Rtnetlink,
    ) -> Result<()> {
        if !self.settings.ip_forward || !sysctl.is_off() {
            return Ok(());
        }
        let links = routes.links()?;
        if !self.settings.ip_forward_no_drop {
            nft.replace(sysctl.guard_table, &guard(sysctl, &links))?;
        }
        if sysctl.family == Family::Ip6 {
            keep_router_advertisements(&links)?;
        }
        netns::ensure_sysctl(sysctl.sysctl, "1")
    }

    /// If orc enabled forwarding: restores a lost guard, or turns forwarding off when neither this
    /// daemon (`needed`) nor another engine's bridge depends on it.
    pub(crate) fn reconcile(
        &self,
        sysctl: ForwardingSysctl,
        needed: bool,
        nft: &mut Nft,
        routes: &mut Rtnetlink,
    ) -> Result<()> {
        let marker = self.marker_dir.join(sysctl.guard_table);
        let marked = std::fs::read_to_string(&marker).is_ok_and(|boot| boot == self.boot_id);
        let guarded = nft.has_table(sysctl.family, sysctl.guard_table)?;
        if !marked && !guarded {
            return Ok(());
        }
        if !self.settings.ip_forward_no_drop {
            if needed || self.has_other_users(&routes.links()?) {
                if !guarded {
                    nft.replace(sysctl.guard_table, &guard(sysctl, &routes.links()?))?;
                }
                if !marked {
                    std::fs::write(&marker, &self.boot_id)
                        .context(|| format!("write {}", marker.display()))?;
                }
                return Ok(());
            }
            netns::ensure_sysctl(sysctl.sysctl, "0")?;
        }
        orc_base::fs::remove_file(&marker)?;
        nft.replace(sysctl.guard_table, &Ruleset::default())
    }

    fn has_other_users(&self, links: &[Link]) -> bool {
        let is_own = |link: &Link| {
            link.alias
                .as_ref()
                .is_some_and(|alias| alias.starts_with(&self.alias))
        };
        bridges(links).any(|bridge| !is_own(bridge) && !has_uplink(bridge, links))
    }
}

fn bridges(links: &[Link]) -> impl Iterator<Item = &Link> {
    links
        .iter()
        .filter(|link| link.kind.as_deref() == Some("bridge"))
}

/// Whether a port of the bridge leads to other hosts.
fn has_uplink(bridge: &Link, links: &[Link]) -> bool {
    links.iter().any(|port| {
        port.master == Some(bridge.index)
            && !matches!(port.kind.as_deref(), Some("veth" | "tun" | "dummy"))
    })
}

fn guard(sysctl: ForwardingSysctl, links: &[Link]) -> Ruleset {
    use Statement::{CtStatusDnat, Established, IifkindBridge, Interface, Oifname};
    use Verdict::{Accept, Drop};
    let from = |name: &str| Interface(Field::InInterface, name.to_owned());
    let mut rules = vec![
        vec![Established, Statement::Verdict(Accept)],
        vec![CtStatusDnat, Statement::Verdict(Accept)],
        vec![from(OWN_INTERFACES), Statement::Verdict(Accept)],
    ];
    for Link { name, .. } in bridges(links).filter(|bridge| has_uplink(bridge, links)) {
        // With br_netfilter, frames that stay on their bridge pass this hook too.
        rules.push(vec![
            from(name),
            Oifname(name.clone()),
            Statement::Verdict(Accept),
        ]);
        rules.push(vec![from(name), Statement::Verdict(Drop)]);
    }
    rules.extend([
        vec![IifkindBridge, Statement::Verdict(Accept)],
        vec![Statement::Verdict(Drop)],
    ]);
    let table = Table {
        family: sysctl.family,
        name: sysctl.guard_table.to_owned(),
        sets: Vec::new(),
        chains: vec![Chain::base(
            "forward",
            HookKind::Filter,
            HookPoint::Forward,
            0,
            rules,
        )],
    };
    Ruleset {
        tables: vec![table],
    }
}

/// A host that forwards ignores router advertisements unless `accept_ra` is 2.
fn keep_router_advertisements(links: &[Link]) -> Result<()> {
    for link in links {
        let name = |key: &str| format!("net/ipv6/conf/{}/{key}", link.name);
        let has_value = |key, value| netns::read_sysctl(&name(key)).as_deref() == Some(value);
        if has_value("accept_ra", "1") && has_value("forwarding", "0") {
            netns::ensure_sysctl(&name("accept_ra"), "2")?;
        }
    }
    Ok(())
}
