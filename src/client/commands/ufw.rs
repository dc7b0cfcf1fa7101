//! Warns when ufw blocks published ports from other hosts, and prints the command that opens them.
//!
//! This is only advice: if the daemon cannot be queried, the command does not fail.

use std::collections::{BTreeMap, BTreeSet};

use orc_host::Host;
use orc_host::system::doctor::BlockedPort;
use orc_terminal::out;

/// A ufw rule takes 15 port numbers, and a range counts as two.
const RANGES_PER_RULE: usize = 7;

/// Warns about the ports of `container`, or of cluster services if it is `None`. Returns whether a warning
/// was printed.
pub async fn warn(host: &dyn Host, container: Option<&str>) -> bool {
    let mut ports = host.blocked_ports().await.unwrap_or_default();
    ports.retain(|port| !port.proxy && port.container.as_deref() == container);
    print(&ports);
    !ports.is_empty()
}

fn print(ports: &[BlockedPort]) {
    if let Some(advice) = advice(ports) {
        out::warning(&advice);
    }
}

/// One line that ends with the command that opens all of `ports`.
pub fn advice(ports: &[BlockedPort]) -> Option<String> {
    let mut numbers = BTreeMap::<String, BTreeSet<u16>>::new();
    for port in ports {
        numbers
            .entry(port.protocol.to_string())
            .or_default()
            .insert(port.port);
    }
    let mut rules = Vec::new();
    for (protocol, numbers) in numbers {
        let numbers = Vec::from_iter(numbers);
        let ranges = numbers.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
            [first, .., last] => format!("{first}:{last}"),
            _ => run[0].to_string(),
        });
        rules.extend(
            Vec::from_iter(ranges)
                .chunks(RANGES_PER_RULE)
                .map(|ranges| format!("{}/{protocol}", ranges.join(","))),
        );
    }
    (!rules.is_empty()).then(|| format!(
        "the firewall blocks {} from other hosts (localhost works); to open it, run: sudo ufw allow {}",
        rules.join(" and "),
        rules.join(" && sudo ufw allow ")
    ))
}
