//! `stats`.

use orc_base::units;
use orc_host::container::Container;
use orc_host::stats::Stats;

use crate::format::{Column, Row};
use crate::views::describe;

/// What is not known.
const UNKNOWN: &str = "--";

/// The default columns.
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

/// One container with Docker's fields.
pub fn row(container: &Container, now: Option<&Stats>, before: Option<&Stats>, whole: bool) -> Row {
    let id = match whole {
        true => container.id.as_str(),
        false => describe::short_id(&container.id),
    };
    // A container that is not running uses nothing.
    let unknown = |zero: &str| {
        let shown = if container.state.is_running() {
            UNKNOWN
        } else {
            zero
        };
        shown.to_owned()
    };
    let pair = |one: u64, other: u64| {
        let bytes = units::format_bytes;
        format!("{} / {}", bytes(one), bytes(other))
    };
    let blocks = now.and_then(|now| now.read_bytes.zip(now.written_bytes));
    let cpu = now
        .zip(before)
        .map(|(now, before)| format!("{:.2}%", now.cpu_percent_since(before)));
    let none = || format!("{0} / {0}", unknown("0B"));
    let no_share = || unknown("0.00%");
    Row::labelled(&container.labels)
        .with(
            "BlockIO",
            blocks.map_or_else(none, |(read, written)| pair(read, written)),
        )
        .with("CPUPerc", cpu.unwrap_or_else(no_share))
        .with("Container", id)
        .with("ID", id)
        .with(
            "MemPerc",
            now.map_or_else(no_share, |now| {
                let share = match now.memory_limit_bytes {
                    0 => 0.0,
                    limit => now.memory_used_bytes() as f64 / limit as f64 * 100.0,
                };
                format!("{share:.2}%")
            }),
        )
        .with(
            "MemUsage",
            now.map_or_else(none, |now| {
                let bytes = units::format_bytes_binary;
                let (used, limit) = (now.memory_used_bytes(), now.memory_limit_bytes);
                format!("{} / {}", bytes(used), bytes(limit))
            }),
        )
        .with("Name", container.name.clone())
        .with(
            "NetIO",
            now.map_or_else(none, |now| {
                let sum = |of: fn(&orc_host::stats::NetworkUse) -> u64| {
                    now.networks.values().map(of).fold(0, u64::saturating_add)
                };
                pair(sum(|used| used.received_bytes), sum(|used| used.sent_bytes))
            }),
        )
        .with(
            "PIDs",
            now.and_then(|now| now.pids)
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
    async fn a_line_is_what_docker_shows() {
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
        let before = Stats {
            read: Time::from_secs(1),
            cpu_ns: Some(500_000_000),
            ..host.stats("web").await.unwrap()
        };
        let now = Stats {
            read: Time::from_secs(3),
            cpu_ns: Some(1_500_000_000),
            ..before.clone()
        };
        assert_eq!(
            cells(row(&container, Some(&now), Some(&before), false)),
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
