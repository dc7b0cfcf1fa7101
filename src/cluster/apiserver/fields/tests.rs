//! Checks the rules against the schema, the manual and the tests of the cluster.

use std::collections::BTreeSet;

use orc_kube::field::Path;
use orc_kube::messages::{self, Type, message};
use orc_kube::rules::{RULES, Rule};

use super::*;

/// Includes inlined fields.
fn fields_of(name: &'static str) -> Vec<(&'static str, &'static str, Type)> {
    Vec::from_iter(message(name).unwrap().fields.values().flat_map(|field| {
        match (field.name, field.value) {
            (None, Type::Message(inner)) => fields_of(inner),
            (key, value) => vec![(name, key.unwrap(), value)],
        }
    }))
}

#[test]
fn every_rule_names_a_field_and_runs() {
    for (name, rules) in RULES.iter() {
        let fields = Vec::from_iter(
            messages::names()
                .filter(|full| [*full, short_name(full)].contains(name))
                .flat_map(fields_of),
        );
        for rule in rules {
            let first = rule.parents.first().unwrap_or(&rule.field);
            assert!(
                fields.iter().any(|(_, field, _)| field == first),
                "{name}.{first}"
            );
            rule.check(
                &serde_json::json!({ rule.field: { "a": "b" } }),
                &Path::new(""),
                &mut Causes::default(),
            );
        }
    }
}

#[test]
fn the_manual_lists_the_unsupported_fields() {
    let row = |(name, rules): (&&str, &Vec<Rule>)| {
        let fields = Vec::from_iter(
            rules
                .iter()
                .filter(|rule| rule.name == "unsupported")
                .map(|rule| rule.field),
        );
        (!fields.is_empty()).then(|| format!("| {name} | `{}` |\n", fields.join("`, `")))
    };
    let table = format!(
        "| type | fields |\n|---|---|\n{}\n",
        String::from_iter(BTreeSet::from_iter(RULES.iter().filter_map(row)))
    );
    let manual = std::fs::read_to_string(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../docs/reference/kubernetes.md"
    ))
    .unwrap();
    assert!(manual.contains(&table), "{table}");
}

fn words_of_tests(path: &std::path::Path, words: &mut BTreeSet<String>) {
    for entry in path.read_dir().into_iter().flatten() {
        words_of_tests(&entry.unwrap().path(), words);
    }
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let tests = if path.to_str().unwrap().contains("test") {
        &text
    } else {
        text.split_once("#[cfg(test)]").unwrap_or_default().1
    };
    words.extend(
        tests
            .split(|c: char| !c.is_alphanumeric())
            .map(str::to_owned),
    );
}

/// This only finds the field's name in a test of the cluster. That the test checks its effect is a matter for review.
#[test]
fn every_field_is_tested_or_unsupported() {
    let mut words = BTreeSet::new();
    for directory in [
        "../controllers",
        "../kubelet",
        "../reconcile",
        "../scheduler",
        "../swarm-api",
        "../volumes",
        "../../routing/ingress-controller",
        "../../../tests/e2e",
        "../../../tests/simulation",
    ] {
        assert!(
            std::path::Path::new(directory).is_dir(),
            "{directory} is missing"
        );
        words_of_tests(directory.as_ref(), &mut words);
    }
    let mut pending = vec![
        "apps.v1.DaemonSetSpec",
        "apps.v1.DeploymentSpec",
        "apps.v1.ReplicaSetSpec",
        "apps.v1.StatefulSetSpec",
        "batch.v1.CronJobSpec",
        "core.v1.ServiceSpec",
    ];
    let mut missing = BTreeSet::new();
    while let Some(name) = pending.pop() {
        for (owner, field, value) in fields_of(name) {
            if rules_of(owner).any(|rule| rule.name == "unsupported" && rule.field == field) {
                continue;
            }
            missing.extend((!words.contains(field)).then_some((owner, field)));
            if let Type::Message(inner) = value
                && !matches!(field, "metadata" | "status")
            {
                pending.push(inner);
            }
        }
    }
    assert!(missing.is_empty(), "{missing:?}");
}
