//! Native nftables chains of other tables, such as those of `/etc/nftables.conf`, over netlink.
//!
//! Attribute numbers are those of `linux/netfilter/nf_tables.h`.

use std::fmt;

use ipnet::IpNet;
use orc_base::{Context, Result};

use crate::firewall::listing::MAX_JUMP_DEPTH;
use crate::firewall::policy::{HOOKS, Match, RequiredAccess, comment, is_orc_table};
use crate::firewall::ruleset::{EtherType, Family, Field, HookPoint, Statement, Verdict};
use crate::kernel::netlink::{CREATE, Message, Request, attribute, attributes, parse_string};
use crate::kernel::nft::{self, APPEND, NEW_RULE, Nft, SUBSYSTEM};

const GET_CHAIN: u16 = SUBSYSTEM | 4;
const GET_RULE: u16 = SUBSYSTEM | 7;
const DELETE_RULE: u16 = SUBSYSTEM | 8;
/// `NF_DROP`, as a policy and as a verdict.
const DROP: &[u8] = &[0; 4];

/// A chain in a table that is not orc's.
#[derive(Debug)]
pub(super) struct Chain {
    pub(super) family: Family,
    pub(super) table: String,
    pub(super) name: String,
    /// Set for base chains that filter input, forwarded or output packets.
    hook: Option<HookPoint>,
    policy_drop: bool,
}

struct Rule {
    handle: Vec<u8>,
    comment: String,
    /// Set only if the rule is unconditional.
    verdict: Option<Verdict>,
}

pub(super) fn chains(nft: &mut Nft) -> Result<Vec<Chain>> {
    let listed = nft.dump(&nft::message(GET_CHAIN, 0, 0, 0))?;
    let chains = listed.iter().filter_map(|bytes| Chain::parse(bytes));
    Ok(chains.filter(|chain| !is_orc_table(&chain.table)).collect())
}

impl Chain {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let (header, fields) = bytes.split_at_checked(4)?;
        let filters = attribute(fields, 7).is_some_and(|kind| parse_string(kind) == "filter");
        let number = attribute(fields, 4).and_then(|hook| attribute(hook, 1));
        let mut hooks = HOOKS.into_iter().map(|(hook, _)| hook);
        Some(Self {
            family: [Family::Ip, Family::Ip6, Family::Inet]
                .into_iter()
                .find(|family| nft::family_number(*family) == header[0])?,
            table: parse_string(attribute(fields, 1)?),
            name: parse_string(attribute(fields, 3)?),
            hook: hooks.find(|hook| filters && number == Some(&(*hook as u32).to_be_bytes())),
            policy_drop: attribute(fields, 5) == Some(DROP),
        })
    }

    /// Whether it looks like a built-in chain of iptables-nft.
    pub(super) fn is_iptables(&self) -> bool {
        self.family != Family::Inet && HOOKS.iter().any(|(_, name)| *name == self.name)
    }

    pub(super) fn filters_ipv4_input(&self) -> bool {
        self.hook == Some(HookPoint::Input) && self.family != Family::Ip6
    }

    /// Brings orc's rules in this chain up to date. Returns whether the chain denies by default.
    pub(super) fn reconcile(
        &self,
        nft: &mut Nft,
        tag: &str,
        required: &RequiredAccess,
    ) -> Result<bool> {
        let Some(hook) = self.hook else {
            return Ok(false);
        };
        let present = self.rules(nft, &self.name)?;
        let catch_all = self.catch_all(nft, &present, MAX_JUMP_DEPTH)?;
        let denies = self.policy_drop || catch_all.is_some();
        let rules = if denies {
            self.accept_rules(hook, required)
        } else {
            Vec::new()
        };
        let comments = rules.iter().map(|rule| comment(tag, &format!("{rule:?}")));
        let prefix = format!("{tag}:");
        let is_own = |rule: &&Rule| rule.comment.starts_with(&prefix);
        let (before, after) = present.split_at(catch_all.unwrap_or(present.len()));
        let current = before
            .iter()
            .filter(is_own)
            .map(|rule| rule.comment.as_str());
        if current.eq(comments.clone()) && after.iter().find(is_own).is_none() {
            return Ok(denies);
        }
        let mut requests = Vec::new();
        for rule in present.iter().filter(is_own) {
            let mut message = self.message(DELETE_RULE, 0, &self.name);
            message.put(3, &rule.handle);
            requests.push(Request::new("delete a rule", message));
        }
        requests.extend(
            rules
                .iter()
                .zip(comments)
                .map(|(rule, comment)| self.insert(rule, &comment, after.first())),
        );
        nft.commit(requests).context(|| format!("update {self}"))?;
        Ok(denies)
    }

    fn accept_rules(&self, hook: HookPoint, required: &RequiredAccess) -> Vec<Vec<Statement>> {
        let mut rules = required.rules(self.family, hook, true);
        if self.is_iptables() {
            // An iptables that orc cannot run (in a snap, say) could not read native conntrack
            // matches. Forwarding is safe without them: orc's own table makes the same checks.
            let stateless =
                |condition: &Match<'_>| !matches!(condition, Match::Established | Match::Dnat);
            if hook == HookPoint::Forward {
                rules.iter_mut().for_each(|rule| rule.retain(stateless));
                rules.dedup();
            }
            rules.retain(|rule| rule.iter().all(stateless));
        }
        let accept = |rule: Vec<Match<'_>>| {
            rule.into_iter()
                .flat_map(|condition| self.statements(condition))
                .chain([Statement::Verdict(Verdict::Accept)])
                .collect()
        };
        rules.into_iter().map(accept).collect()
    }

    fn statements(&self, condition: Match<'_>) -> Vec<Statement> {
        let within = |field, subnet: IpNet| {
            let ipv4 =
                (self.family == Family::Inet).then_some(Statement::MetaProtocol(EtherType::Ip));
            ipv4.into_iter()
                .chain([Statement::InSubnet(field, subnet)])
                .collect()
        };
        match condition {
            Match::In(name) => vec![Statement::Interface(Field::InInterface, name.into())],
            Match::Out(name) => vec![Statement::Interface(Field::OutInterface, name.into())],
            Match::Established => vec![Statement::Established],
            Match::Dnat => vec![Statement::CtStatusDnat],
            Match::Icmp6 => vec![Statement::L4protoIcmp6],
            Match::From(address) => within(Field::Source, IpNet::V4(address.into())),
            Match::FromSubnet(subnet) => within(Field::Source, subnet.into()),
            Match::To(address) => within(Field::Destination, IpNet::V4(address.into())),
            Match::Port(protocol, port) => vec![Statement::Dport(protocol, port)],
        }
    }

    /// Adds a rule before `next`, or at the end.
    fn insert(&self, rule: &[Statement], comment: &str, next: Option<&Rule>) -> Request {
        let flags = if next.is_some() {
            CREATE
        } else {
            CREATE | APPEND
        };
        let mut message = self.message(NEW_RULE, flags, &self.name);
        if let Some(next) = next {
            message.put(6, &next.handle);
        }
        message.put_nested(4, |list| {
            rule.iter()
                .for_each(|statement| nft::put_statement(list, statement));
        });
        // User data is type, length and value; type 0 is the comment.
        message.put(
            7,
            &[&[0, comment.len() as u8 + 1], comment.as_bytes(), &[0]].concat(),
        );
        Request::new("add a rule", message)
    }

    /// The index of the first rule that denies all remaining packets.
    fn catch_all(&self, nft: &mut Nft, rules: &[Rule], depth: usize) -> Result<Option<usize>> {
        for (index, rule) in rules.iter().enumerate() {
            let denies = match &rule.verdict {
                // A `goto` never returns, so no rule after it is reached.
                Some(Verdict::Goto(_)) if self.policy_drop && depth == MAX_JUMP_DEPTH => true,
                Some(Verdict::Jump(chain) | Verdict::Goto(chain)) if depth > 0 => {
                    let rules = self.rules(nft, chain)?;
                    self.catch_all(nft, &rules, depth - 1)?.is_some()
                }
                verdict => *verdict == Some(Verdict::Drop),
            };
            if denies {
                return Ok(Some(index));
            }
        }
        Ok(None)
    }

    /// The rules of a chain of the same table.
    fn rules(&self, nft: &mut Nft, chain: &str) -> Result<Vec<Rule>> {
        let parse = |bytes: &Vec<u8>| {
            let fields = bytes.get(4..)?;
            Some(Rule {
                handle: attribute(fields, 3)?.to_vec(),
                comment: parse_string(
                    attribute(fields, 7)
                        .and_then(|data| data.get(2..))
                        .unwrap_or_default(),
                ),
                verdict: attribute(fields, 4).and_then(unconditional_verdict),
            })
        };
        Ok(nft
            .dump(&self.message(GET_RULE, 0, chain))?
            .iter()
            .filter_map(parse)
            .collect())
    }

    fn message(&self, kind: u16, flags: u16, chain: &str) -> Message {
        let mut message = nft::message(kind, flags, nft::family_number(self.family), 0);
        message.put_str(1, &self.table).put_str(2, chain);
        message
    }
}

impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "nftables chain {} {} {}",
            self.family, self.table, self.name
        )
    }
}

fn unconditional_verdict(expressions: &[u8]) -> Option<Verdict> {
    const GOTO: &[u8] = &(-4_i32).to_be_bytes();
    const LIMIT_FLAGS: u16 = 5;
    const LIMIT_OVER: &[u8] = &1_u32.to_be_bytes();
    for (_, expression) in attributes(expressions) {
        match parse_string(attribute(expression, 1)?).as_str() {
            "counter" | "log" => {}
            // `limit rate over` matches only the excess, so a rule after it still sees the rest.
            "limit" if attribute(attribute(expression, 2)?, LIMIT_FLAGS) != Some(LIMIT_OVER) => {}
            "reject" => return Some(Verdict::Drop),
            "immediate" => {
                let verdict = attribute(attribute(attribute(expression, 2)?, 2)?, 2)?;
                let chain = attribute(verdict, 2).map(parse_string);
                return match attribute(verdict, 1)? {
                    DROP => Some(Verdict::Drop),
                    GOTO => chain.map(Verdict::Goto),
                    _ => chain.map(Verdict::Jump),
                };
            }
            _ => break,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(kind: u16, value: &[u8]) -> Vec<u8> {
        let length = u16::try_from(4 + value.len()).unwrap();
        let mut bytes = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        bytes
    }

    fn expression(name: &str, data: &[u8]) -> Vec<u8> {
        encode(1, &[encode(1, name.as_bytes()), encode(2, data)].concat())
    }

    /// The numbers are `NFTA_LIMIT_FLAGS` and `NFT_LIMIT_F_INV` of `linux/netfilter/nf_tables.h`.
    #[test]
    fn a_rule_that_rejects_only_excess_traffic_is_no_catch_all() {
        let verdict = |flags: u32| {
            let limit = expression("limit", &encode(5, &flags.to_be_bytes()));
            unconditional_verdict(&[limit, expression("reject", &[])].concat())
        };
        assert!(matches!(verdict(0), Some(Verdict::Drop)));
        assert!(verdict(1).is_none());
    }
}
