//! Tests of the ledger's totals across restarts, crashes and expiry.

use orc_host::container::origin::Origin;
use orc_host::container::stats::Stats;

use super::*;

/// 2026-12-01T00:00:00Z.
const START: i64 = 1_796_083_200;

fn at(seconds: i64) -> Time {
    Time::from_secs(START + seconds)
}

/// A stats sample of a container of the project `shop` that uses 2 GiB.
fn sample(started: i64, sampled_at: i64, cpu_seconds: u64) -> [ContainerStats; 1] {
    [ContainerStats {
        origin: Origin {
            id: "c".into(),
            project: "shop".into(),
            ..Origin::default()
        },
        started: at(started),
        stats: Stats {
            read_at: at(sampled_at),
            cpu_ns: Some(cpu_seconds * 1_000_000_000),
            memory_bytes: Some(2 << 30),
            ..Stats::default()
        },
        ..ContainerStats::default()
    }]
}

/// CPU-seconds and GiB-seconds.
fn total(ledger: &Ledger, since: i64, until: i64) -> (i64, i64) {
    let rows = ledger.total(at(since), at(until)).unwrap();
    let sum = |field: fn(&Usage) -> f64| rows.iter().map(field).sum::<f64>().round() as i64;
    (
        sum(|row| row.cpu_seconds),
        sum(|row| row.gib_hours * 3600.0),
    )
}

#[test]
fn restarted_container_is_charged_for_both_runs() {
    let directory = tempfile::tempdir().unwrap();
    let mut ledger = Ledger::open(directory.path().into());
    ledger.charge(&sample(0, 10, 5), &[], at(10)).unwrap();
    ledger
        .charge(&sample(15, 20, 1), &sample(0, 14, 8), at(20))
        .unwrap();
    ledger.charge(&sample(15, 30, 3), &[], at(30)).unwrap();
    assert_eq!(total(&ledger, 0, 30), (8 + 3, 2 * (14 + 15)));
}

#[test]
fn total_counts_only_the_requested_period() {
    let directory = tempfile::tempdir().unwrap();
    let mut ledger = Ledger::open(directory.path().into());
    for second in (10..=1200).step_by(10) {
        let cpu = (second - 900).max(0) as u64;
        ledger
            .charge(&sample(0, second, cpu), &[], at(second))
            .unwrap();
    }
    assert_eq!(total(&ledger, 0, 800), (0, 1600));
    assert_eq!(total(&ledger, 1000, 1200), (200, 400));
}

#[test]
fn a_crash_between_the_two_writes_charges_once() {
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join(CHECKPOINT_FILE);
    let mut ledger = Ledger::open(directory.path().into());
    ledger.charge(&sample(0, 60, 6), &[], at(60)).unwrap();
    let before = std::fs::read(&state).unwrap();
    ledger.charge(&sample(0, 120, 12), &[], at(120)).unwrap();
    std::fs::write(&state, before).unwrap();

    // The daemon comes back on the next day.
    let mut ledger = Ledger::open(directory.path().into());
    assert_eq!(total(&ledger, 0, SECONDS_PER_DAY), (6, 120));
    ledger
        .charge(
            &sample(0, SECONDS_PER_DAY + 5, 20),
            &[],
            at(SECONDS_PER_DAY + 5),
        )
        .unwrap();
    assert_eq!(
        total(&ledger, 0, 2 * SECONDS_PER_DAY),
        (20, 2 * (SECONDS_PER_DAY + 5))
    );
}

#[test]
fn old_days_are_downsampled_and_then_expire() {
    let directory = tempfile::tempdir().unwrap();
    let mut ledger = Ledger::open(directory.path().into());
    for second in (60..7200).step_by(60) {
        ledger
            .charge(&sample(0, second, second as u64), &[], at(second))
            .unwrap();
    }
    let mut run_on = |day: i64| {
        let exited = sample(day * SECONDS_PER_DAY, day * SECONDS_PER_DAY + 1, 1);
        ledger
            .charge(&[], &exited, at(day * SECONDS_PER_DAY + 1))
            .unwrap();
        total(&ledger, 0, SECONDS_PER_DAY).0
    };
    assert_eq!(run_on(3), 7140);
    let hours = std::fs::read_to_string(directory.path().join("2026-12-01.hours")).unwrap();
    assert_eq!(hours.lines().count(), 2);
    assert_eq!(run_on(400), 7140);
    assert_eq!(run_on(401), 0);
}

#[test]
fn reads_format_1_and_preserves_newer_formats() {
    crate::fixtures::assert_round_trip::<Checkpoint>("records/usage.json");
    crate::fixtures::assert_round_trip::<Record>("records/usage-minutes.json");
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/fixtures/usage-1");
    let ledger = Ledger::open(fixture);
    assert_eq!(total(&ledger, 0, 5 * SECONDS_PER_DAY), (36 + 6, 7200 + 120));

    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join(CHECKPOINT_FILE), r#"{"format":2}"#).unwrap();
    let mut ledger = Ledger::open(directory.path().into());
    ledger.charge(&sample(0, 60, 6), &[], at(60)).unwrap();
    assert_eq!(
        ledger.total(at(0), at(60)).unwrap_err().kind(),
        Kind::Unsupported
    );
    assert_eq!(fs::list(directory.path()).unwrap().len(), 1);
}
