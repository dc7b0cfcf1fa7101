//! What this process tells Prometheus: the figures of all layers, and its own.
//!
//! `docs/metrics.md` is the list of them, written by `BLESS=1 cargo test -p orc-node metrics`.

use std::sync::Arc;

use orc_base::metrics::{Metric, Number, labels, page};
use orc_kube::server::state::Metrics;
use orc_store::RaftStore;

/// Everything, layer by layer.
const ALL: [&[&dyn Metric]; 4] = [
    orc_kube::metrics::FIGURES,
    orc_cluster::metrics::FIGURES,
    orc_store::metrics::FIGURES,
    &[
        &BUILD, &PROCESSOR, &RESIDENT, &VIRTUAL, &OPEN, &MOST_OPEN, &BEGAN,
    ],
];

static BUILD: Number = Number::gauge("orc_build_info", "Always 1, labeled with the orc version.");
static PROCESSOR: Number = Number::counter(
    "process_cpu_seconds_total",
    "Total user and system CPU time used by the daemon, in seconds.",
);
static RESIDENT: Number = Number::gauge(
    "process_resident_memory_bytes",
    "Resident memory size of the daemon, in bytes.",
);
static VIRTUAL: Number = Number::gauge(
    "process_virtual_memory_bytes",
    "Virtual memory size of the daemon, in bytes.",
);
static OPEN: Number = Number::gauge("process_open_fds", "Number of open file descriptors.");
static MOST_OPEN: Number = Number::gauge(
    "process_max_fds",
    "Maximum number of open file descriptors.",
);
static BEGAN: Number = Number::gauge(
    "process_start_time_seconds",
    "Start time of the daemon, in seconds since the Unix epoch.",
);

/// Ticks of `/proc` in a second: Linux shows all programs 100 (time(7)).
const TICKS: f64 = 100.0;

/// Writes the figures of this process; those of the store too, where there is one.
pub(crate) fn of(store: Option<RaftStore>) -> Metrics {
    Arc::new(move || {
        store.iter().for_each(RaftStore::count);
        look();
        page(&ALL)
    })
}

/// Takes what the kernel counts. What it does not say stays as it was.
fn look() {
    BUILD.set(&labels(&[("version", env!("CARGO_PKG_VERSION"))]), 1.0);
    let read = |file: &str| std::fs::read_to_string(format!("/proc/{file}")).unwrap_or_default();
    let number = |text: &str, line: &str, word: usize| -> Option<f64> {
        let line = text.lines().find_map(|one| one.strip_prefix(line))?;
        line.split_whitespace().nth(word)?.parse().ok()
    };
    let put = |figure: &Number, value: Option<f64>| {
        if let Some(value) = value {
            figure.set("", value);
        }
    };
    let status = read("self/status");
    put(
        &RESIDENT,
        number(&status, "VmRSS:", 0).map(|kib| kib * 1024.0),
    );
    put(
        &VIRTUAL,
        number(&status, "VmSize:", 0).map(|kib| kib * 1024.0),
    );
    let limits = read("self/limits");
    put(&MOST_OPEN, number(&limits, "Max open files", 0));
    let open = std::fs::read_dir("/proc/self/fd");
    put(&OPEN, open.ok().map(|open| open.count() as f64));
    // The second field is a name in brackets, which may have anything in it (proc_pid_stat(5)).
    let stat = read("self/stat");
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    let ticks = |field: usize| number(fields, "", field - 3).map(|ticks| ticks / TICKS);
    let used = ticks(14).zip(ticks(15));
    put(&PROCESSOR, used.map(|(user, system)| user + system));
    let boot = number(&read("stat"), "btime", 0);
    put(
        &BEGAN,
        boot.zip(ticks(22)).map(|(boot, since)| boot + since),
    );
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const HEAD: &str = include_str!("metrics.md");

    #[test]
    fn are_documented_as_they_are() {
        let mut text = HEAD.to_owned();
        for figure in ALL.iter().copied().flatten() {
            let about = figure.about();
            text += &format!("| `{}` | {} | {} |\n", about.name, about.sort, about.help);
        }
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/metrics.md");
        if std::env::var_os("BLESS").is_some() {
            std::fs::write(&file, &text).unwrap();
        }
        assert!(
            std::fs::read_to_string(&file).unwrap_or_default() == text,
            "docs/metrics.md is out of date: run `BLESS=1 cargo test -p orc-node metrics`"
        );
    }

    #[test]
    fn tell_of_this_process() {
        let text = of(None)();
        for name in [
            "process_cpu_seconds_total",
            "process_resident_memory_bytes",
            "process_open_fds",
            "process_max_fds",
            "process_start_time_seconds",
        ] {
            let value = text
                .lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            let value: f64 = value.expect(name).parse().expect(name);
            assert!(value >= 0.0, "{name} {value}");
        }
    }
}
