//! Runs the archive corpus in `tests/hostile` through every archive reader in this crate.
//!
//! For each case, nothing outside the target changes and the reader finishes in time. A rejection is a
//! one-line error that names the entry; an accepted archive yields exactly the model's tree. Afterwards no
//! files are left over and a valid archive is still accepted.
//!
//! `make test` runs only a sample of the cases through the slow readers; `CORPUS=all` (`make corpus`) runs
//! all of them.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use rustix::time::{ClockId, clock_gettime};

use orc_base::Result;
use orc_hostile::cases::{self, Case, Expected};
use orc_hostile::model::WhiteoutMode;
use orc_hostile::overlay;

use crate::unpack::tests::readers::{Harness, READERS, Reader};

const MAX_CASE_DURATION: Duration = Duration::from_secs(60);
/// Measured for the whole process, so it includes the CPU time of other tests.
const MAX_BOMB_CPU_TIME: Duration = Duration::from_secs(40);
/// CPU time is measured per process, so the bomb test takes this lock exclusively and the other corpus tests
/// share it.
static CPU_TIME_LOCK: RwLock<()> = RwLock::new(());

fn use_full_corpus() -> bool {
    std::env::var_os("CORPUS").is_some_and(|value| value == "all")
}

fn reader_by_name(name: &str) -> &'static Reader {
    READERS.iter().find(|reader| reader.name == name).unwrap()
}

fn process_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Runs one case. Returns a description of the failure, if any.
fn check_case(harness: &Harness, reader: &Reader, case: &Case) -> Option<String> {
    let start = Instant::now();
    let outcome = (reader.unpack)(harness, &case.layers);
    let elapsed = start.elapsed();
    let failure = check_outcome(harness, reader, case, &outcome);
    let failure = match elapsed > MAX_CASE_DURATION {
        true => Some(format!("took {elapsed:?}")),
        false => failure,
    };
    finish_case(harness, reader, case, failure)
}

/// Like `check_case`, but also bounds CPU time, because wall-clock time varies on a busy host.
fn check_bomb(harness: &Harness, reader: &Reader, case: &Case) -> Option<String> {
    let (start, before) = (Instant::now(), process_cpu_time());
    let outcome = (reader.unpack)(harness, &case.layers);
    let (elapsed, cpu_time) = (start.elapsed(), process_cpu_time() - before);
    println!(
        "{}: {}: {cpu_time:?} of work in {elapsed:?}",
        reader.name, case.name
    );
    let failure = check_outcome(harness, reader, case, &outcome);
    let failure = match cpu_time > MAX_BOMB_CPU_TIME || elapsed > MAX_CASE_DURATION {
        true => Some(format!("took {cpu_time:?} of work in {elapsed:?}")),
        false => failure,
    };
    finish_case(harness, reader, case, failure)
}

/// Describes how the outcome differs from the case's expectation, if it does.
fn check_outcome(
    harness: &Harness,
    reader: &Reader,
    case: &Case,
    outcome: &Result<Vec<PathBuf>>,
) -> Option<String> {
    // Like Docker's, `import` accepts an unpadded end.
    // A build reads whatever Go's tar reader does, which stops before the end of the stream.
    let is_build = reader.whiteout_mode == WhiteoutMode::Build;
    let is_tolerated = is_build || (case.is_unpadded && reader.name == "import");
    let has_trailer = ["gzip", "bzip2"].iter().any(|name| {
        case.name
            .ends_with(&format!("{name} with garbage behind it"))
    });
    let lacks_digest = case.needs_digest && !reader.verifies_digest && !is_tolerated;
    match (case.expected(reader.whiteout_mode), outcome) {
        (_, Err(error)) if !is_one_line(&error.to_string()) => {
            Some(format!("says it in no short line: {error}"))
        }
        (Expected::Contained, _) => None,
        (_, Err(_)) if reader.rejects_all => None,
        (_, Ok(_)) if reader.rejects_all => Some("is taken for images".into()),
        (_, Ok(_)) if is_build && has_trailer => None,
        (_, Err(_)) if lacks_digest => None,
        (_, Ok(_)) if lacks_digest => Some("is accepted without a digest".into()),
        (Expected::Rejected(_), Ok(_)) => Some("is not refused".into()),
        (Expected::Rejected(words), Err(error)) => {
            let text = error.to_string();
            let any_error_ok = reader.is_concurrent && case.layers.len() > 1;
            let words = if any_error_ok { &[] } else { &words[..] };
            let missing = words.iter().find(|word| !text.contains(*word));
            missing.map(|word| format!("is refused without the words {word:?}: {text}"))
        }
        (Expected::Tree(_), Err(error)) => Some(format!("is refused: {error}")),
        (Expected::Tree(view), Ok(lowers)) => {
            let mut lowers = lowers.clone();
            lowers.push(harness.sentinel.path().join("empty"));
            let found = overlay::merged_tree(&lowers).unwrap();
            let differences = view.differences(&found);
            (!differences.is_empty()).then(|| format!("lands as {differences:?}"))
        }
    }
}

/// Asserts that nothing outside the target changed, cleans up, and labels the failure with the reader and the
/// case.
fn finish_case(
    harness: &Harness,
    reader: &Reader,
    case: &Case,
    failure: Option<String>,
) -> Option<String> {
    harness.sentinel.assert_unchanged(&case.name);
    harness.reset();
    failure.map(|text| format!("{}: {} {text}", reader.name, case.name))
}

fn is_one_line(text: &str) -> bool {
    !text.is_empty() && !text.contains('\n') && text.len() < 2_000
}

/// Runs every case that the reader supports and returns their number.
fn run_cases(harness: &Harness, reader: &Reader, cases: &[Case]) -> usize {
    let _shared = CPU_TIME_LOCK.read();
    let mut failures = Vec::new();
    let mut count = 0;
    for case in cases
        .iter()
        .filter(|case| reader.supports_multiple_layers || case.layers.len() == 1)
    {
        failures.extend(check_case(harness, reader, case));
        count += 1;
        if count % 100 == 0 {
            harness.assert_still_works();
        }
    }
    harness.assert_still_works();
    let shown = failures.iter().take(20).cloned().collect::<Vec<_>>();
    assert!(
        failures.is_empty(),
        "{} of {count} cases failed:\n{}",
        failures.len(),
        shown.join("\n")
    );
    count
}

/// Picks a few hundred cases, spread over all families. The offset depends on the reader's name, so readers
/// get different samples.
fn sample(name: &str, cases: Vec<Case>) -> Vec<Case> {
    if use_full_corpus() {
        return cases;
    }
    let step = 7;
    let start = name.len() % step;
    cases.into_iter().skip(start).step_by(step).collect()
}

fn run_sample(name: &str) {
    let harness = Harness::new();
    let cases = sample(name, cases::corpus(&harness.sentinel.outside()));
    let count = run_cases(&harness, reader_by_name(name), &cases);
    assert!(count > 150, "{count}");
}

#[test]
fn corpus_via_unpacker() {
    let harness = Harness::new();
    let cases = cases::corpus(&harness.sentinel.outside());
    let count = run_cases(&harness, reader_by_name("layer"), &cases);
    assert!(count > 2_000, "{count}");
}

#[test]
fn redirected_directories_keep_their_mtime() {
    let (harness, cases) = (Harness::on_disk(), cases::redirected_directories());
    for name in ["layer", "files into a tree", "files of a build"] {
        run_cases(&harness, reader_by_name(name), &cases);
    }
}

#[test]
fn corpus_via_pull() {
    run_sample("pull");
}

#[test]
fn corpus_via_docker_load() {
    run_sample("load of Docker's format");
}

#[test]
fn corpus_via_oci_load() {
    run_sample("load of an OCI layout");
}

#[test]
fn corpus_as_image_archive() {
    run_sample("load of the archive itself");
}

#[test]
fn corpus_via_import() {
    run_sample("import");
}

#[test]
fn corpus_via_copy_into_container() {
    run_sample("files into a tree");
}

#[test]
fn corpus_as_build_input() {
    run_sample("files of a build");
}

#[test]
fn every_reader_has_a_test() {
    let text = include_str!("corpus.rs");
    for reader in &READERS {
        assert!(
            text.contains(&format!("(\"{}\")", reader.name)),
            "{}",
            reader.name
        );
    }
}

/// Random layers must unpack to the tree that the model predicts. Most are unrealistic, and many are rejected
/// partway through.
#[test]
fn random_layers_match_the_model() {
    let harness = Harness::new();
    let count = if use_full_corpus() { 20_000 } else { 1_500 };
    let cases: Vec<_> = (0..count)
        .map(|seed| cases::random(seed, 2 + seed as usize % 2))
        .collect();
    let is_accepted =
        |case: &&Case| matches!(case.expected(WhiteoutMode::Layer), Expected::Tree(_));
    assert!(cases.iter().filter(is_accepted).count() > cases.len() / 10);
    run_cases(&harness, reader_by_name("layer"), &cases);
    run_cases(&harness, reader_by_name("files into a tree"), &cases);
}

/// Every link type with every target. There are too many cases for any reader but the layer unpacker.
#[test]
#[ignore = "tens of thousands of cases: `make corpus` runs them"]
fn every_link_with_every_target() {
    let harness = Harness::new();
    let cases = cases::all_link_cases(&harness.sentinel.outside());
    let count = run_cases(&harness, reader_by_name("layer"), &cases);
    assert!(count > 20_000, "{count}");
}

/// Archives that try to exhaust disk space, inodes or memory.
#[test]
#[ignore = "takes minutes: `make corpus` runs it"]
fn archive_bombs_are_bounded() {
    let harness = Harness::new();
    let cases = cases::bombs();
    let _exclusive = CPU_TIME_LOCK.write();
    for case in cases {
        for reader in READERS.iter().filter(|reader| !reader.rejects_all) {
            assert_eq!(check_bomb(&harness, reader, &case), None);
        }
    }
    harness.assert_still_works();
}
