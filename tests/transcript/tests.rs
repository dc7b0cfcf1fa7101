//! Runs transcripts in a real bash, and checks which of them fail and why.

use std::process::Command;

use crate::{Format, Shell, steps};

fn run(text: &str, format: Format) -> Result<(), String> {
    let directory = tempfile::tempdir().unwrap();
    std::panic::catch_unwind(|| {
        Shell::new(&mut Command::new("bash"), directory.path()).run(&steps(text, format));
    })
    .map_err(|panic| *panic.downcast().unwrap())
}

#[track_caller]
fn assert_all_fail(reason: &str, commands: &[&str]) {
    for command in commands {
        for (title, format) in [
            ("", Format::Terminal),
            ("", Format::Stdout),
            ("=== title\n", Format::Recorded),
        ] {
            let report = run(&format!("{title}$ {command}"), format).expect_err(command);
            assert!(report.contains(reason), "{command}: {report}");
        }
    }
}

#[test]
fn a_failure_anywhere_in_a_step_fails_it() {
    assert_all_fail(
        "one of its commands failed",
        &[
            "false; true",
            "false\n> true",
            "[[ a = b ]]; true",
            "((0)); true",
            "false | cat; true",
            "(false; true)",
            "(false && true); true",
            "{ false; true; } | cat",
            "true $(false)",
            "export a=$(false)",
            "cat <(false)",
            "for a in false true; do $a; done",
            "if true; then false; fi; true",
            "eval 'false; true'",
            "f() { false; true; }\n$ f",
            "f() { false; true; }\n$ quiet f",
            "f() { false && true; }\n$ f; true",
            "f() { ! true; }\n$ f; true",
            "{ false; true; } &\n> wait",
            "has a echo b; true",
            "fails true; true",
            "retry 'SECONDS=$((SECONDS + 30)); false'; true",
            "retry true\n$ false; true",
        ],
    );
}

#[test]
fn an_expected_status_covers_only_one_failure() {
    assert_all_fail(
        "one of its commands failed",
        &[
            "false; false\n[1]",
            "f() { false; false; }\n$ f\n[1]",
            "for a in 1 2; do false; done\n[1]",
        ],
    );
}

#[test]
fn the_exit_status_must_match() {
    assert_all_fail(
        "its exit status differs",
        &[
            "false",
            "! true",
            "false && true",
            "false | cat",
            "true\n[1]",
            "false\n[2]",
            "has '^$' true",
            "fails misspelled",
            "matching a /absent",
            "sleep() { SECONDS=999; }\n$ eventually false",
        ],
    );
}

#[test]
fn a_status_that_bash_would_drop_is_rejected() {
    assert_all_fail(
        "is lost if a command follows",
        &[
            "! true; true",
            "false && true; true",
            "false &&\n> true\n> true",
            "false || ! true; true",
            "f() { false && true; true; }",
            "{ false && true; }; true",
            "if true; then ! true; fi; true",
            "if true; then ! true; else true; fi; true",
            "for a in false true; do $a && true; done",
            "cat >a <<'EOF'\n> it's\n> EOF\n> ! true; true",
            "true \"$(echo \"'\")\" 2>&1 && true; true",
        ],
    );
}

#[test]
fn a_step_must_finish_and_print_what_is_expected() {
    assert_all_fail("it did not finish", &["exit 0", "fi"]);
    assert_all_fail("its output differs", &["echo a"]);
    assert!(run("$ echo a >&2", Format::Terminal).is_err());
    assert!(run("$ echo a\n…", Format::Stdout).is_err());
    assert!(run("output without a command", Format::Terminal).is_err());
}

#[test]
fn expected_failures_and_conditions_pass() {
    let text = r#"
$ false || true; true
$ false && true || true; true
$ if false && true; then false; fi; true
$ until ! false && [ -z "$(false)" ]; do false; done; true
$ true && for a in 1; do true; done
$ [[ a && b ]]; true
$ true '! a; b && c; d' "a && b; c" # a && b; c
$ inner() { echo out; sh -c 'exit 3'; }
$ outer() { true && inner; }
$ quiet outer | cat
out
[3]
$ (outer)
out
[3]
$ command false
[1]
$ eval false
[1]
$ fails outer
out
$ has out outer
$ has '^$' echo
$ echo a | matching -c b
0
$ retry '((++attempts == 2))'
$ eventually 'echo >>file; wc -l <file | grep 2'
2
"#;
    assert_eq!(run(text, Format::Terminal), Ok(()));
}

/// Also those that only `make test-long` runs.
#[test]
fn all_transcripts_are_valid() {
    let mut errors = Vec::new();
    for (directory, format) in [
        ("tests/e2e", Format::Terminal),
        ("tests/compat", Format::Recorded),
        ("compose-examples", Format::Stdout),
    ] {
        let found = Command::new("grep")
            .args(["-rl", "--include=*.txt", "^[$] "])
            .arg(format!("{}/../../{directory}", env!("CARGO_MANIFEST_DIR")))
            .output()
            .unwrap();
        assert!(found.status.success(), "no transcripts in {directory}");
        for path in String::from_utf8(found.stdout).unwrap().lines() {
            let parsed = crate::parse(&std::fs::read_to_string(path).unwrap(), format);
            errors.extend(parsed.err().map(|error| format!("{path}: {error}")));
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}
