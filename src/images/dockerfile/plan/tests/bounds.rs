//! Tests the limits with oversized, pathological and corrupted Dockerfiles.

use super::golden;
use crate::syntax::ast::Dockerfile;

fn first_error_line(text: &str) -> String {
    let error = golden::plan(text, &golden::options(""))
        .unwrap_err()
        .to_string();
    error.lines().next().unwrap().to_owned()
}

#[test]
fn size_limits() {
    let large = Dockerfile::parse("Dockerfile", &vec![b'#'; (1 << 20) + 1]).unwrap_err();
    assert_eq!(
        large.to_string(),
        "Dockerfile exceeds the limit of 1048576 bytes"
    );
    let many = format!("FROM a\n{}", "USER a\n".repeat(10_000));
    assert_eq!(
        first_error_line(&many),
        "Dockerfile exceeds the limit of 10000 instructions"
    );
    let stages = "FROM scratch\n".repeat(1001);
    assert_eq!(
        first_error_line(&stages),
        "Dockerfile exceeds the limit of 1000 stages"
    );
}

#[test]
fn expansion_limits() {
    let doubling = format!("FROM a\nENV A=aaaaaaaaaa\n{}", "ENV A=$A$A\n".repeat(40));
    assert!(
        first_error_line(&doubling).contains("exceeds 1048576 bytes"),
        "{}",
        first_error_line(&doubling)
    );
    let long = "x".repeat(500_000);
    let copied = format!("FROM a\nENV A={long}\n{}", "RUN true\n".repeat(500));
    assert!(first_error_line(&copied).contains("Dockerfile exceeds 67108864 bytes"));
    let stages: String = (1..200)
        .map(|n| format!("FROM s{} AS s{n}\n", n - 1))
        .collect();
    let stages = format!("FROM scratch AS s0\nENV A={long}\n{stages}");
    assert!(first_error_line(&stages).contains("Dockerfile exceeds 67108864 bytes"));
}

/// Each of these inputs would take minutes with a quadratic algorithm.
#[test]
fn repetitive_input_is_not_quadratic() {
    let many = |prefix: &str, each: &dyn Fn(usize) -> String| {
        let mut text = format!("FROM a\n{prefix}");
        for number in 0.. {
            let next = each(number);
            let lines = if next.starts_with("FROM") { 900 } else { 9_000 };
            let enough = next.ends_with('\n') && number == lines;
            if enough || text.len() + next.len() > 400_000 {
                return text;
            }
            text.push_str(&next);
        }
        text
    };
    for (prefix, each, expected) in [
        (
            "ENV",
            " a#=1",
            Some("too many environment variables (limit 4096)"),
        ),
        ("ARG", " a#", Some("too many build arguments (limit 4096)")),
        ("COPY", " --a#", Some("unknown flag --a0 for COPY")),
        ("RUN", " --mount=typ#=x", Some("unknown mount option typ0")),
        ("LABEL x=\"", "$a# ", Some("unterminated double quote")),
        ("LABEL x=", "$a#", None),
        ("", "FROM --platform=$A# b\n", Some("is empty")),
        ("", "COPY --from=image# a b\n", None),
    ] {
        let text = many(prefix, &|number| each.replace('#', &number.to_string()));
        let result = golden::plan(&text, &golden::options(""));
        match (expected, result) {
            (Some(expected), Err(error)) => {
                assert!(error.to_string().contains(expected), "{error}");
            }
            (None, Ok((_, plan))) => assert!(plan.warnings.len() <= 210),
            (expected, result) => panic!("{prefix} {expected:?} {:?}", result.map(|_| ())),
        }
    }
}

#[test]
fn binary_and_empty_files_are_rejected() {
    for (bytes, expected) in [
        (
            &b"FROM a\n\nRUN \xff\n"[..],
            "Dockerfile:3: invalid UTF-8: save the file as UTF-8",
        ),
        (
            b"FROM a\nRUN \0\n",
            "Dockerfile:2: unexpected NUL byte: save the file as UTF-8",
        ),
        (
            b"",
            "Dockerfile: the Dockerfile is empty: it must contain at least a FROM instruction",
        ),
        (
            b"# only\n\n",
            "Dockerfile: the Dockerfile is empty: it must contain at least a FROM instruction",
        ),
        (
            b"ARG A\n",
            "Dockerfile: no FROM instruction: a build must start from an image or from scratch",
        ),
    ] {
        let error = Dockerfile::parse("Dockerfile", bytes).unwrap_err();
        assert_eq!(error.to_string(), expected);
    }
}

#[test]
fn error_list_is_truncated() {
    let text = format!("FROM a\n{}", "COYP a b\n".repeat(100));
    let error = golden::plan(&text, &golden::options(""))
        .unwrap_err()
        .to_string();
    assert_eq!(error.matches("did you mean COPY?").count(), 20);
    assert!(error.ends_with("and 80 more"));
}

/// Randomly mutates and truncates the golden files. Planning may fail, but must never panic.
#[test]
fn mutated_files_never_panic() {
    let mut seed = 1u64;
    let mut random = |bound: usize| {
        seed = seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize % bound.max(1)
    };
    let parts = [
        "<<", "<<EOF", "EOF", "\\", "\n", "${", "}", "$", "\"", "'", "[", "]", "--", "=", ",", "#",
        "ONBUILD ", "FROM ", "COPY ", "RUN ", "--from=", "--mount=", "`", "é", "\r\n", "\t", ":-",
        "//", "**", "ARG A=$A", " ",
    ];
    let paths = golden::cases("plans", "dockerfile").into_iter();
    for path in paths.chain(golden::cases("instructions", "dockerfile")) {
        let text: Vec<char> = std::fs::read_to_string(&path).unwrap().chars().collect();
        for _ in 0..60 {
            let mut garbled = text.clone();
            for _ in 0..=random(4) {
                let at = random(garbled.len());
                let part = parts[random(parts.len())].chars();
                let end = (at + random(6)).min(garbled.len());
                garbled.splice(at..end, part);
            }
            garbled.truncate(random(garbled.len() * 3));
            let garbled: String = garbled.into_iter().collect();
            drop(golden::plan(&garbled, &golden::options("")));
        }
    }
}
