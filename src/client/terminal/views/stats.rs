//! Table rows for `stats`, matching `docker stats`.

use orc_base::units;
use orc_host::container::Container;
use orc_host::container::stats::Stats;

use crate::format::{Column, Row};
use crate::views::describe;

/// Placeholder for a metric that is not available.
const UNKNOWN: &str = "--";

pub const COLUMNS: &[Column] = &[
    ("CONTAINER ID", "ID"),
    ("NAME", "Name"),
    ("CPU %", "CPUPerc"),
    ("MEM USAGE / LIMIT", "MemUsage"),
    ("MEM %", "MemPerc"),
    ("NET I/O", "NetIO"),
    ("BLOCK I/O", "BlockIO"),
    ("PIDS", "PIDs"),
];

/// Returns one container's row, with Docker's field names. The CPU percentage needs both samples.
pub fn row(
    container: &Container,
    current: Option<&Stats>,
    previous: Option<&Stats>,
    no_trunc: bool,
) -> Row {
    let id = match no_trunc {
        true => container.id.as_str(),
        false => describe::short_id(&container.id),
    };
    // A container that is not running shows zeros.
    let unknown = |zero: &str| {
        let shown = if container.state.is_running() {
            UNKNOWN
        } else {
            zero
        };
        shown.to_owned()
    };
    let pair = |first: u64, second: u64| {
        let bytes = units::format_bytes;
        format!("{} / {}", bytes(first), bytes(second))
    };
    let blocks = current.and_then(|current| current.read_bytes.zip(current.written_bytes));
    let cpu = current
        .zip(previous)
        .map(|(current, previous)| format!("{:.2}%", current.cpu_percent_since(previous)));
    let no_bytes = || format!("{0} / {0}", unknown("0B"));
    let no_percent = || unknown("0.00%");
    Row::with_labels(&container.labels)
        .with(
            "BlockIO",
            blocks.map_or_else(no_bytes, |(read, written)| pair(read, written)),
        )
        .with("CPUPerc", cpu.unwrap_or_else(no_percent))
        .with("Container", id)
        .with("ID", id)
        .with(
            "MemPerc",
            current.map_or_else(no_percent, |current| {
                let percent = match current.memory_limit_bytes {
                    0 => 0.0,
                    limit => current.memory_used_bytes() as f64 / limit as f64 * 100.0,
                };
                format!("{percent:.2}%")
            }),
        )
        .with(
            "MemUsage",
            current.map_or_else(no_bytes, |current| {
                let bytes = units::format_bytes_binary;
                let (used, limit) = (current.memory_used_bytes(), current.memory_limit_bytes);
                format!("{} / {}", bytes(used), bytes(limit))
            }),
        )
        .with("Name", container.name.clone())
        .with(
            "NetIO",
            current.map_or_else(no_bytes, |current| {
                let sum = |field: fn(&orc_host::container::stats::NetworkStats) -> u64| {
                    current
                        .networks
                        .values()
                        .map(field)
                        .fold(0, u64::saturating_add)
                };
                pair(sum(|used| used.received_bytes), sum(|used| used.sent_bytes))
            }),
        )
        .with(
            "PIDs",
            current
                .and_then(|current| current.pids)
                .map_or_else(|| unknown("0"), |pids| pids.to_string()),
        )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orc_base::Time;
    use orc_base::clock::SystemClock;
    use orc_host::Containers as _;
    use orc_host::container::ContainerSpec;
    use orc_host::fake::FakeHost;
    use orc_host::image::ImageConfig;

    use super::*;
    use crate::format::Format;

    #[tokio::test]
    async fn row_matches_docker_stats() {
        let host = FakeHost::new(Arc::new(SystemClock));
        host.add_image("example/app:1", ImageConfig::default());
        let spec = ContainerSpec {
            image: "example/app:1".into(),
            command: Some(vec!["sleep".into(), "1000".into()]),
            ..ContainerSpec::default()
        };
        host.create_container(Some("web"), &spec).await.unwrap();
        let container = host.inspect_container("web").await.unwrap();
        let cells = |row: Row| {
            let text = Format::Table.render(&COLUMNS[1..], &[row]).unwrap();
            let line = text.lines().nth(1).unwrap().to_owned();
            line.split("  ")
                .map(str::trim)
                .filter(|cell| !cell.is_empty())
                .map(str::to_owned)
                .collect::<Vec<_>>()
        };
        assert_eq!(
            cells(row(&container, None, None, false)),
            [
                "web", "0.00%", "0B / 0B", "0.00%", "0B / 0B", "0B / 0B", "0"
            ]
        );
        host.start_container("web").await.unwrap();
        let previous = Stats {
            read_at: Time::from_secs(1),
            cpu_ns: Some(500_000_000),
            ..host.stats("web").await.unwrap()
        };
        let current = Stats {
            read_at: Time::from_secs(3),
            cpu_ns: Some(1_500_000_000),
            ..previous.clone()
        };
        assert_eq!(
            cells(row(&container, Some(&current), Some(&previous), false)),
            [
                "web",
                "50.00%",
                "2MiB / 1GiB",
                "0.20%",
                "0B / 0B",
                "4.1kB / 8.19kB",
                "1"
            ]
        );
    }
}
