//! Misspelled and misplaced `x-orc-*` keys.

use orc_base::Time;

use super::support::{load, load_error, load_with, options};
use crate::load::LoadOptions;
use crate::record::Revision;
use crate::state::observe::Observed;

const MISTAKES: [(&str, &str); 15] = [
    ("x-orc-backups: {}", "did you mean `x-orc-backup`?"),
    ("x-orc_backup: {}", "did you mean `x-orc-backup`?"),
    ("x-ocr-backup: {}", "did you mean `x-orc-backup`?"),
    ("x-ORC-Backup: {}", "did you mean `x-orc-backup`?"),
    ("x-orcbackup: {}", "did you mean `x-orc-backup`?"),
    ("x-orc-something-else: {}", "use one of x-orc-autoscale, "),
    ("x-orc-route: {}", "it belongs directly under a service"),
    ("x-orc-lint: {ignores: []}", "did you mean `ignore`?"),
    ("volumes: {x-orc-standby: {}}", "it belongs under an entry"),
    ("networks: {n: {x-orc-route: {}}}", "networks.n: misplaced"),
    (
        "x-common: &common {x-orc-routes: {}}\nservices: {a: {image: a, <<: *common}}",
        "services.a: unknown key `x-orc-routes`",
    ),
    (
        "services: {a: {image: a, labels: {x-orc-route: a}}}",
        "services.a.labels: misplaced",
    ),
    (
        "services: {a: {image: a, volumes: [{type: volume, target: /a, x-orc-concurrent: true}]}}",
        "services.a.volumes[0]: misplaced",
    ),
    (
        "services: {a: {image: a, profiles: [off], deploy: {x-orc-autoscale: {max: 2}}}}",
        "services.a.deploy: misplaced",
    ),
    (
        "secrets: {s: {environment: S, labels: {x-orc-sops: 'false'}}}",
        "secrets.s.labels: misplaced",
    ),
];

fn with_service(text: &str) -> String {
    if text.contains("services:") {
        text.to_owned()
    } else {
        format!("services: {{a: {{image: a}}}}\n{text}")
    }
}

#[test]
fn a_mistake_is_an_error_with_a_suggestion() {
    let in_environment = (
        "x-orc-environments: {live: {x-orc-backup: {}}}",
        "misplaced",
    );
    for (text, expected) in MISTAKES.into_iter().chain([in_environment]) {
        let error = load_error(&with_service(text));
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_revision_loads_with_its_mistakes() {
    let options = LoadOptions {
        was_deployed: true,
        ..options()
    };
    for (text, _) in MISTAKES {
        let loaded = load_with(&with_service(text), &[], &options).expect(text);
        let revision = Revision::describe(&loaded.project, &Observed::default(), Time::EPOCH, "up");
        revision.unwrap().definition("demo").expect(text);
    }
}

#[test]
fn other_keys_are_left_alone() {
    let loaded = load(
        "x-orchestrator: a\nx-org-backup: a\nx-unused: {x-orc-route: {}}\n\
         services: {x-app: {image: a, x-orc-route: {host: a, port: 80, headers: {x-orc-test: a}}}}",
    );
    assert_eq!(loaded.warnings, [""; 0]);
}

#[test]
fn an_included_file_cannot_stand_in_for_backup_settings() {
    let backup = "x-orc-backup: {repository: /r, password_file: key}\n";
    let file = "include: [part.yaml]\nservices: {a: {image: a}}\n";
    let error = load_with(file, &[("part.yaml", backup)], &options()).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("it belongs in the including file")
    );
    let both = format!("{backup}{file}");
    load_with(&both, &[("part.yaml", backup)], &options()).unwrap();
}
