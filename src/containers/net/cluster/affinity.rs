//! Renders the chains of a service with session affinity.
//!
//! As in kube-proxy, each endpoint has a set of its recent clients, which the kernel fills and expires. The sets
//! belong to one node, and are lost when its table is replaced. So with the default timeout, a new client's
//! endpoint is chosen by a hash of its address, on which all nodes agree. With another timeout it is chosen
//! round-robin, so that an expired client moves.

use std::net::SocketAddrV4;

use orc_host::network::cluster::DEFAULT_AFFINITY_SECONDS;

use crate::firewall::ruleset::{
    Balancing, Chain, Elements, Family, Field, MapValueType, Set, Statement, Type, Value, Verdict,
};

const HASH_BUCKETS: u32 = 128;
const HASH_SEED: u32 = 0x6f72_6331;

/// Adds the chain `name`, and all that it refers to. `endpoints` is not empty.
pub(super) fn render(
    name: &str,
    endpoints: &[SocketAddrV4],
    seconds: Option<u32>,
    sets: &mut Vec<Set>,
    chains: &mut Vec<Chain>,
) {
    let chain_of = |endpoint: SocketAddrV4| format!("{name}_{endpoint}").replace(['.', ':'], "_");
    let (balancing, buckets) = if seconds.is_some() {
        (
            Balancing::RoundRobin(endpoints.len() as u32),
            endpoints.to_vec(),
        )
    } else {
        (
            Balancing::SourceHash {
                buckets: HASH_BUCKETS,
                seed: HASH_SEED,
            },
            hash_buckets(endpoints),
        )
    };
    let seconds = seconds.unwrap_or(DEFAULT_AFFINITY_SECONDS);
    let mut rules = Vec::new();
    for &endpoint in endpoints {
        let chain = chain_of(endpoint);
        // An element keeps the timeout with which it was added, so another timeout needs a new set.
        let clients = format!("{chain}_{seconds}s");
        sets.push(Set {
            name: clients.clone().into(),
            key: vec![Type::Address],
            to: None,
            elements: Elements::Expiring { seconds },
        });
        sets.push(Set::single_target(chain.clone(), endpoint.into()));
        // Two rules, so that a client is also served when the set is full.
        let remember = vec![Statement::UpdateSet(vec![Field::Source], clients.clone())];
        let forward = vec![Statement::DnatBalance(
            Family::Ip,
            Balancing::RoundRobin(1),
            chain.clone(),
        )];
        chains.push(Chain::regular(&chain, vec![remember, forward]));
        rules.push(vec![
            Statement::InSet(vec![Field::Source], clients.into()),
            Statement::Verdict(Verdict::Goto(chain)),
        ]);
    }
    let map = format!("{name}_new");
    let verdicts = (0..).zip(buckets).map(|(bucket, endpoint)| {
        (
            vec![Value::Number(bucket)],
            Verdict::Goto(chain_of(endpoint)),
        )
    });
    sets.push(Set {
        name: map.clone().into(),
        key: vec![Type::Number],
        to: Some(MapValueType::Verdict),
        elements: Elements::Verdicts(verdicts.collect()),
    });
    rules.push(vec![Statement::VmapBalance(Family::Ip, balancing, map)]);
    chains.push(Chain::regular(name, rules));
}

fn hash_buckets(endpoints: &[SocketAddrV4]) -> Vec<SocketAddrV4> {
    (0..HASH_BUCKETS)
        .map(|bucket| rendezvous_endpoint(endpoints, bucket))
        .collect()
}

/// Rendezvous hashing: the endpoint with the highest weight gets the bucket, so removing an endpoint
/// reassigns only its own buckets.
fn rendezvous_endpoint(endpoints: &[SocketAddrV4], bucket: u32) -> SocketAddrV4 {
    let weight = |endpoint: &&SocketAddrV4| {
        let number = u64::from(endpoint.ip().to_bits()) << 16 | u64::from(endpoint.port());
        mix(number ^ mix(u64::from(bucket) + 1))
    };
    *endpoints
        .iter()
        .max_by_key(weight)
        .expect("a target has endpoints")
}

/// The `SplitMix64` finalizer.
fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removing_an_endpoint_reassigns_only_its_buckets() {
        let all = Vec::from_iter((1..=8).map(|n| SocketAddrV4::new([10, 1, 0, n].into(), 80)));
        let (before, after) = (hash_buckets(&all), hash_buckets(&all[1..]));
        let reassigned = before
            .iter()
            .filter(|endpoint| **endpoint == all[0])
            .count();
        assert!((4..40).contains(&reassigned), "{reassigned}");
        for (before, after) in before.iter().zip(&after) {
            assert!(before == after || *before == all[0]);
        }
    }
}
