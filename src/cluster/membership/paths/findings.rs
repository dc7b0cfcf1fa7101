//! Chooses which network paths to probe, and attributes each broken path to a node. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use orc_docker_api::health::ProbeResult;

/// The number of peers that a node probes per round, in rotation. Also the limit on tracked failures from or
/// to one node.
const FAN_OUT: usize = 3;
/// A failure must span this many heartbeats of its target, so that a node that stops or stalls raises no alarm.
const MIN_HEARTBEATS: usize = 3;
/// It must also outlast repeated WireGuard handshakes, which are 5 s apart.
const MIN_AGE: Duration = Duration::from_secs(12);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Port,
    Overlay,
    Mtu,
}

impl Fault {
    pub(super) const ALL: [Self; 3] = [Self::Port, Self::Overlay, Self::Mtu];

    pub(super) fn condition(self) -> &'static str {
        match self {
            Self::Port => "ClusterPortUnreachable",
            Self::Overlay => "OverlayUnreachable",
            Self::Mtu => "PathMTUTooSmall",
        }
    }
}

struct Failure {
    since: Instant,
    heartbeats: BTreeSet<String>,
    is_confirmed: bool,
    path_mtu: Option<u32>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict<'a> {
    Healthy,
    /// The node's condition, which an earlier leader may have set, stays unchanged.
    Undecided,
    Broken {
        peers: BTreeSet<&'a str>,
        path_mtu: Option<u32>,
    },
}

/// The failing paths, by fault, source and target.
#[derive(Default)]
pub(super) struct PathFailures(BTreeMap<(Fault, String, String), Failure>);

impl PathFailures {
    /// The indexes of the nodes that `nodes[own]` probes in a round.
    pub(super) fn targets(&self, nodes: &[String], source: usize, round: usize) -> BTreeSet<usize> {
        let others = nodes.len() - 1;
        let rotating = (0..FAN_OUT.min(others))
            .map(|step| (source + 1 + (round * FAN_OUT + step) % others) % nodes.len());
        let failing = self.0.keys().filter(|(_, from, _)| *from == nodes[source]);
        let failing = failing.filter_map(|(_, _, to)| nodes.iter().position(|node| node == to));
        rotating.chain(failing).collect()
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&String, &String) -> bool) {
        self.0.retain(|(_, from, to), _| keep(from, to));
    }

    /// `heartbeat` identifies the target's last heartbeat before the probe.
    pub(super) fn record(
        &mut self,
        from: &str,
        to: &str,
        result: ProbeResult,
        heartbeat: &str,
        now: Instant,
    ) {
        let failed = [
            result.port_blocked,
            result.overlay_blocked,
            result.path_mtu.is_some(),
        ];
        for (fault, has_failed) in Fault::ALL.into_iter().zip(failed) {
            let key = (fault, from.to_owned(), to.to_owned());
            if !has_failed {
                self.0.remove(&key);
                continue;
            }
            let outgoing = self.paths(fault).filter(|path| path.0 == from).count();
            let incoming = self.paths(fault).filter(|path| path.1 == to).count();
            if outgoing.max(incoming) >= FAN_OUT && !self.0.contains_key(&key) {
                continue;
            }
            let failure = self.0.entry(key).or_insert(Failure {
                since: now,
                heartbeats: BTreeSet::new(),
                is_confirmed: false,
                path_mtu: None,
            });
            failure.path_mtu = result.path_mtu;
            if !failure.is_confirmed {
                failure.heartbeats.insert(heartbeat.to_owned());
                failure.is_confirmed =
                    failure.heartbeats.len() >= MIN_HEARTBEATS && now - failure.since >= MIN_AGE;
            }
        }
    }

    pub(super) fn is_settled(&self) -> bool {
        self.0.values().all(|failure| failure.is_confirmed)
    }

    fn paths(&self, fault: Fault) -> impl Iterator<Item = (&str, &str, &Failure)> {
        let paths = self.0.iter().filter(move |(key, _)| key.0 == fault);
        paths.map(|((_, from, to), failure)| (from.as_str(), to.as_str(), failure))
    }

    /// A broken path is attributed to the endpoint with more broken paths, or to its target on a tie.
    pub(super) fn verdict(&self, fault: Fault, node: &str) -> Verdict<'_> {
        let degree = |end: &str| {
            self.paths(fault)
                .filter(|path| path.0 == end || path.1 == end)
                .count()
        };
        let (mut peers, mut path_mtu, mut is_suspect) = (BTreeSet::new(), None, false);
        for (from, to, failure) in self
            .paths(fault)
            .filter(|path| path.0 == node || path.1 == node)
        {
            let (culprit, peer) = if degree(from) > degree(to) {
                (from, to)
            } else {
                (to, from)
            };
            is_suspect |= culprit == node;
            if culprit == node && failure.is_confirmed {
                peers.insert(peer);
                path_mtu = failure.path_mtu.into_iter().chain(path_mtu).min();
            }
        }
        if !peers.is_empty() {
            Verdict::Broken { peers, path_mtu }
        } else if is_suspect {
            Verdict::Undecided
        } else {
            Verdict::Healthy
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The nodes that have a condition after 40 rounds.
    fn faulty_nodes(
        size: usize,
        has_heartbeats: bool,
        is_blocked: impl Fn(usize, usize, usize) -> bool,
    ) -> Vec<String> {
        let mut nodes = Vec::from_iter((0..size).map(|index| format!("n{index}")));
        let (mut findings, start) = (PathFailures::default(), Instant::now());
        for round in 0..40 {
            let heartbeat = (round * usize::from(has_heartbeats)).to_string();
            let now = start + Duration::from_secs(10 * round as u64);
            for (from, name) in nodes.iter().enumerate() {
                let targets = findings.targets(&nodes, from, round);
                assert!(targets.len() <= 2 * FAN_OUT && !targets.contains(&from));
                for to in targets {
                    let result = ProbeResult {
                        overlay_blocked: is_blocked(round, from, to),
                        ..ProbeResult::default()
                    };
                    findings.record(name, &nodes[to], result, &heartbeat, now);
                }
            }
        }
        nodes.retain(|node| {
            matches!(
                findings.verdict(Fault::Overlay, node),
                Verdict::Broken { .. }
            )
        });
        nodes
    }

    #[test]
    fn attributes_broken_paths_to_their_common_node() {
        for size in [3, 4, 100] {
            assert_eq!(
                faulty_nodes(size, true, |_, from, to| from == 2 || to == 2),
                ["n2"]
            );
            assert_eq!(faulty_nodes(size, true, |_, from, _| from == 2), ["n2"]);
        }
        assert_eq!(faulty_nodes(2, true, |_, _, _| true), ["n0", "n1"]);
        assert_eq!(
            faulty_nodes(100, true, |_, from, to| (from, to) == (7, 70)),
            ["n70"]
        );
    }

    #[test]
    fn ignores_down_nodes_and_lost_probes() {
        assert!(faulty_nodes(1, true, |_, _, _| true).is_empty());
        assert!(faulty_nodes(3, false, |_, _, to| to == 2).is_empty());
        assert!(faulty_nodes(3, true, |round, _, _| round % 3 != 1).is_empty());
    }
}
