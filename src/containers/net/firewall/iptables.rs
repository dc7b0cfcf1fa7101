//! The `filter` table of iptables-nft and iptables-legacy, which ufw and dockerd use.
//!
//! orc keeps a chain of its own per built-in chain, and one jump to it. It writes with the host's
//! `iptables-restore`, because iptables refuses to read a table with a rule that it did not encode.

use orc_base::{Error, Result};

use crate::firewall::listing::{Listing, Rule};
use crate::firewall::policy::{HOOKS, Match, RequiredAccess, comment};
use crate::firewall::ruleset::{Family, HookPoint};
use crate::firewall::settings::Mode;
use crate::firewall::tool;
use crate::firewall::ufw::Ufw;

/// One of the four `filter` tables that a host can have at once.
#[derive(Debug, Clone, Copy)]
pub(super) struct Iptables {
    pub(super) family: Family,
    pub(super) legacy: bool,
}

impl Iptables {
    /// The legacy tables that are in use, read from `/proc` because running the tool would create them.
    pub(super) fn legacy() -> impl Iterator<Item = Self> {
        let loaded = |family: &Family| {
            std::fs::read_to_string(format!("/proc/thread-self/net/{family}_tables_names"))
                .is_ok_and(|names| names.lines().any(|name| name == "filter"))
        };
        [Family::Ip, Family::Ip6]
            .into_iter()
            .filter(loaded)
            .map(|family| Self {
                family,
                legacy: true,
            })
    }

    pub(super) fn program(self) -> String {
        format!(
            "{}tables-{}",
            self.family,
            if self.legacy { "legacy" } else { "nft" }
        )
    }

    pub(super) fn list(self) -> Result<Listing> {
        let program = format!("{}-save", self.program());
        let listing = Listing::parse(&tool::run(&program, &["-t", "filter"], "")?);
        if !listing.has_chain("FORWARD") {
            return Err(Error::unsupported(format!(
                "{program} cannot read the filter table"
            )));
        }
        Ok(listing)
    }

    pub(super) fn reconcile(
        self,
        listing: &Listing,
        tag: &str,
        mode: Mode,
        required: &RequiredAccess,
    ) -> Result<()> {
        let mut commands = Vec::new();
        for (hook, builtin) in HOOKS {
            let rules = self.rules(listing, hook, mode, required);
            commands.extend(plan(listing, builtin, tag, mode, &rules));
        }
        if commands.is_empty() {
            return Ok(());
        }
        let script = format!("*filter\n{}\nCOMMIT\n", commands.join("\n"));
        tool::run(
            &format!("{}-restore", self.program()),
            &["--noflush", "--wait"],
            &script,
        )
        .map(drop)
    }

    fn rules(
        self,
        listing: &Listing,
        hook: HookPoint,
        mode: Mode,
        required: &RequiredAccess,
    ) -> Vec<String> {
        let ufw = Ufw::detect(listing).filter(|_| mode == Mode::Auto && hook == HookPoint::Forward);
        // While ufw reloads, its chains are gone and the policy accepts. A rule that opened
        // published ports then would still be there for a moment afterwards.
        let published =
            mode == Mode::BypassUfw || ufw.is_none() && listing.denies_by_default("FORWARD");
        let mut rules: Vec<String> = required
            .rules(self.family, hook, published)
            .iter()
            .map(|rule| accept(rule))
            .collect();
        if let Some(ufw) = ufw.filter(|_| !rules.is_empty()) {
            rules.extend(
                required
                    .interfaces
                    .iter()
                    .flat_map(|name| ufw.translate(name)),
            );
        }
        if hook == HookPoint::Forward && !rules.is_empty() {
            // Before version 28, Docker leaves it to the chain's policy to protect unpublished ports.
            let docker = listing
                .rules("FORWARD")
                .iter()
                .filter(|rule| rule.target() == "DOCKER");
            rules.splice(
                ..0,
                docker.filter_map(|rule| Some(format!("-o {} -j RETURN", rule.value("-o")?))),
            );
        }
        rules
    }
}

fn accept(rule: &[Match<'_>]) -> String {
    let matches = rule.iter().map(|condition| match condition {
        Match::In(name) => format!("-i {name} "),
        Match::Out(name) => format!("-o {name} "),
        Match::Established => "-m conntrack --ctstate RELATED,ESTABLISHED ".into(),
        Match::Dnat => "-m conntrack --ctstate DNAT ".into(),
        Match::Icmp6 => "-p 58 ".into(),
        Match::From(address) => format!("-s {address} "),
        Match::FromSubnet(subnet) => format!("-s {subnet} "),
        Match::To(address) => format!("-d {address} "),
        Match::Port(protocol, port) => format!("-p {protocol} --dport {port} "),
    });
    matches.collect::<String>() + "-j ACCEPT"
}

pub(super) fn chain_name(tag: &str, builtin: &str) -> String {
    format!("{}-{builtin}", tag.to_uppercase())
}

/// The `iptables-restore` commands that make `rules` apply in `builtin`; none if they already do.
fn plan(listing: &Listing, builtin: &str, tag: &str, mode: Mode, rules: &[String]) -> Vec<String> {
    let own_chain = chain_name(tag, builtin);
    // `ufw deny` must apply to published ports under `ufw default allow routed` too.
    let filters = listing.denies_by_default(builtin)
        || builtin == "FORWARD" && Ufw::detect(listing).is_some();
    if !listing.has_chain(&own_chain) && (rules.is_empty() || !filters) {
        return Vec::new();
    }
    let present = listing.rules(builtin);
    let is_jump = |rule: &&Rule| rule.target() == own_chain;
    let unlink: Vec<String> = present
        .iter()
        .filter(is_jump)
        .map(|rule| format!("-D {builtin} {}", rule.0.join(" ")))
        .collect();
    if rules.is_empty() {
        return [
            unlink,
            vec![format!("-F {own_chain}"), format!("-X {own_chain}")],
        ]
        .concat();
    }
    let mut commands = Vec::new();
    let comments = listing
        .rules(&own_chain)
        .iter()
        .map(|rule| rule.value("--comment").unwrap_or_default());
    if comments.ne(rules.iter().map(|rule| comment(tag, rule))) {
        // Declaring a chain creates or flushes it.
        commands.push(format!(":{own_chain} - [0:0]"));
        commands.extend(rules.iter().map(|rule| {
            format!(
                "-A {own_chain} -m comment --comment {} {rule}",
                comment(tag, rule)
            )
        }));
    }
    let bypasses = mode == Mode::BypassUfw && builtin == "FORWARD";
    let follows =
        |rule: &Rule| listing.is_catch_all(rule) || bypasses && rule.target().starts_with("ufw");
    let before = present.split(follows).next().unwrap_or_default();
    // Jumps of other orc daemons may be in between. Otherwise two daemons would keep reordering each other's
    // rules.
    let is_orc = |rule: &&Rule| {
        rule.value("--comment")
            .is_some_and(|tag| rule.target() == chain_name(tag, builtin))
    };
    if unlink.len() != 1
        || !before
            .iter()
            .rev()
            .take_while(is_orc)
            .any(|rule| is_jump(&rule))
    {
        let position = before.iter().filter(|rule| !is_jump(rule)).count() + 1;
        commands.extend(unlink);
        commands.push(format!(
            "-I {builtin} {position} -m comment --comment {tag} -j {own_chain}"
        ));
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commands(saved: &str) -> Vec<String> {
        plan(
            &Listing::parse(saved),
            "FORWARD",
            "orc",
            Mode::Auto,
            &["-i orc-+ -j ACCEPT".into()],
        )
    }

    #[test]
    fn a_permissive_chain_is_left_alone() {
        assert!(commands(":FORWARD ACCEPT [0:0]\n-A FORWARD -s 10.0.0.1/32 -j DROP").is_empty());
    }

    #[test]
    fn the_jump_goes_between_specific_rules_and_the_catch_all() {
        let commands = commands(
            r#":FORWARD ACCEPT [0:0]
            -A FORWARD -m comment --comment "not \" -j DROP" -j ACCOUNTING
            -A FORWARD -d 10.0.0.1/32 -j DROP
            -A FORWARD -m comment --comment "all the rest" -j REFUSE
            -A REFUSE -j LOG
            -A REFUSE -j REJECT --reject-with icmp-host-prohibited"#,
        );
        assert_eq!(
            commands.last().unwrap(),
            "-I FORWARD 3 -m comment --comment orc -j ORC-FORWARD"
        );
    }

    #[test]
    fn a_second_daemon_causes_no_rewrite() {
        let installed = commands(":FORWARD DROP [0:0]")
            .join("\n")
            .replace("-I FORWARD 1", "-A FORWARD");
        let other = "-A FORWARD -m comment --comment orc_1 -j ORC_1-FORWARD";
        assert!(commands(&format!(":FORWARD DROP [0:0]\n{installed}\n{other}")).is_empty());
    }
}
