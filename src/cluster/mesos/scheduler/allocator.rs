//! Divides the free resources by dominant resource fairness: among roles by weight, and then among the
//! frameworks of a role. Performs no I/O.
//!
//! Mesos offers whole agents, which is fair only in a large cluster. This uses progressive filling instead:
//! the client with the lowest share repeatedly gets a small portion, shaped like its last task.

use std::collections::BTreeMap;

use crate::scheduler::resources::Scalars;

/// The size of a portion, as a fraction of the cluster, unless one task is larger.
const PORTION: f64 = 0.005;
/// Less than this is not worth an offer of its own. The values are those of Mesos.
const MIN_OFFER: [f64; 3] = [0.01, 32.0, 0.0];

/// A framework in one of its roles.
#[derive(Clone, Default)]
pub(super) struct Client<'a> {
    pub(super) role: &'a str,
    pub(super) weight: f64,
    /// The resources of its tasks and outstanding offers.
    pub(super) allocated: Scalars,
    pub(super) wants_offers: bool,
    pub(super) task_size: Option<Scalars>,
    /// Its filters, by agent. Only an offer with more of some resource passes.
    pub(super) refused: BTreeMap<&'a str, Vec<Scalars>>,
}

/// An agent with its new offers.
pub(super) struct Agent<'a> {
    pub(super) name: &'a str,
    pub(super) free: Scalars,
    /// By the index of the client.
    pub(super) offers: BTreeMap<usize, Scalars>,
}

pub(super) fn allocate(total: Scalars, agents: &mut [Agent<'_>], clients: &mut [Client<'_>]) {
    while let Some(index) = next_client(total, clients) {
        let client = &mut clients[index];
        let candidates = agents.iter_mut().filter_map(|agent| {
            let (portion, is_remainder) = client.portion(total, agent)?;
            // Split as few agents as possible, so that large tasks fit.
            let rank = (
                is_remainder,
                !agent.offers.contains_key(&index),
                agent.offers.len(),
            );
            Some((rank, agent, portion))
        });
        if let Some((_, agent, portion)) = candidates.min_by_key(|(rank, ..)| *rank) {
            let offer = agent.offers.entry(index).or_default();
            *offer = *offer + portion;
            agent.free = agent.free - portion;
            client.allocated = client.allocated + portion;
        } else {
            client.wants_offers = false;
        }
    }
    for agent in agents {
        if let Some(offer) = agent.offers.values_mut().next() {
            *offer = *offer + std::mem::take(&mut agent.free);
        }
    }
}

fn next_client(total: Scalars, clients: &[Client<'_>]) -> Option<usize> {
    let mut roles = BTreeMap::<&str, Scalars>::new();
    for client in clients {
        let sum = roles.entry(client.role).or_default();
        *sum = *sum + client.allocated;
    }
    let active = clients
        .iter()
        .enumerate()
        .filter(|(_, client)| client.wants_offers);
    let lowest = active.min_by_key(|(_, client)| {
        // The bits of non-negative floats sort like their values.
        [
            roles[client.role].dominant_share(total) / client.weight,
            client.allocated.dominant_share(total),
        ]
        .map(f64::to_bits)
    });
    lowest.map(|(index, _)| index)
}

impl Client<'_> {
    /// Also returns whether it is all that the agent has left, because a regular portion is of no use.
    fn portion(&self, total: Scalars, agent: &Agent<'_>) -> Option<(Scalars, bool)> {
        let filters = self.refused.get(agent.name).map_or(&[][..], Vec::as_slice);
        let passes = |offer: &Scalars| {
            *offer != Scalars::default() && !filters.iter().any(|refused| refused.contains(*offer))
        };
        let remainder = Some(agent.free).filter(|free| free.contains(Scalars::new(MIN_OFFER)));
        let step = total.times(PORTION).min(agent.free);
        let regular = match self.task_size {
            Some(task) => agent
                .free
                .contains(task)
                .then(|| task.times(task.dominant_share(step).recip().floor().max(1.0))),
            None => remainder.map(|_| step),
        };
        let regular = regular.filter(passes).map(|portion| (portion, false));
        regular.or(remainder.filter(passes).map(|portion| (portion, true)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(role: &str, weight: f64, cpus: f64, gib: f64) -> Client<'_> {
        let task_size = Some(Scalars::new([cpus, gib * 1024.0, 0.0]));
        Client {
            role,
            weight,
            wants_offers: true,
            task_size,
            ..Client::default()
        }
    }

    /// How many tasks each client can start on one agent.
    fn tasks(cpus: f64, gib: f64, clients: &mut [Client<'_>]) -> Vec<u32> {
        let free = Scalars::new([cpus, gib * 1024.0, 0.0]);
        let mut agents = [Agent {
            name: "n1",
            free,
            offers: BTreeMap::new(),
        }];
        allocate(free, &mut agents, clients);
        let count = |(index, client): (usize, &Client<'_>)| {
            let offer = agents[0].offers.get(&index).copied().unwrap_or_default();
            (client.task_size.unwrap().dominant_share(offer).recip() + 1e-6) as u32
        };
        clients.iter().enumerate().map(count).collect()
    }

    #[test]
    fn equalizes_dominant_shares() {
        // Two thirds of the memory, and two thirds of the CPUs.
        let clients = [client("a", 1.0, 1.0, 4.0), client("b", 1.0, 3.0, 1.0)];
        assert_eq!(tasks(9.0, 18.0, &mut clients.clone()), [3, 2]);
        assert_eq!(tasks(90.0, 180.0, &mut clients.clone()), [30, 20]);
    }

    #[test]
    fn frameworks_divide_the_weighted_share_of_their_role() {
        let mut clients = [("a", 3.0), ("b", 1.0), ("b", 1.0)]
            .map(|(role, weight)| client(role, weight, 1.0, 1.0));
        assert_eq!(tasks(16.0, 64.0, &mut clients), [12, 2, 2]);
    }

    #[test]
    fn only_more_resources_pass_a_filter() {
        let mut clients = [client("a", 1.0, 1.0, 1.0), client("b", 1.0, 1.0, 1.0)];
        clients[0]
            .refused
            .insert("n1", vec![Scalars::new([4.0, 4096.0, 0.0])]);
        assert_eq!(tasks(4.0, 4.0, &mut clients.clone()), [0, 4]);
        assert_eq!(tasks(5.0, 5.0, &mut clients[..1]), [5]);
    }
}
