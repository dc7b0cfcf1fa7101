//! Converts an app's constraints to scheduling rules. Agent attributes are node labels.

use k8s_openapi::api::core::v1::{
    NodeSelectorRequirement, PodAffinityTerm, TopologySpreadConstraint,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use orc_swarm::node_labels::encode;
use regex_syntax::hir::literal::Extractor;
use regex_syntax::hir::{Class, Hir, HirKind};

use crate::container::PodBuilder;
use crate::limits::Budget;

const MAX_ALTERNATIVES: usize = 1000;
const MAX_PATTERN_BYTES: usize = 64 << 10;

/// `tasks` selects the app's pods.
pub(crate) fn add(
    builder: &mut PodBuilder,
    constraint: &[String],
    tasks: &LabelSelector,
    budget: &mut Budget,
) -> Result<(), String> {
    let (field, operator, value) = match constraint {
        [field, operator] => (field, operator, ""),
        [field, operator, value] => (field, operator, value.as_str()),
        _ => return Err("expected a field, an operator and an optional value".into()),
    };
    let label = match field.as_str() {
        "hostname" | "@hostname" => "kubernetes.io/hostname",
        "@region" => "topology.kubernetes.io/region",
        "@zone" => "topology.kubernetes.io/zone",
        attribute => attribute,
    };
    let key = encode(label, "").0;
    let count = || {
        value
            .parse::<i32>()
            .ok()
            .filter(|count| *count > 0)
            .ok_or(format!("{operator} needs a positive number"))
    };
    let require = |builder: &mut PodBuilder, operator: &str, values: &[String]| {
        builder
            .node_term()
            .match_expressions
            .get_or_insert_default()
            .push(NodeSelectorRequirement {
                key: key.clone(),
                operator: operator.into(),
                values: (!values.is_empty())
                    .then(|| values.iter().map(|value| encode(&key, value).1).collect()),
            });
    };
    let spread = |builder: &mut PodBuilder, max_skew, min_domains| {
        builder
            .pod
            .topology_spread_constraints
            .get_or_insert_default()
            .push(TopologySpreadConstraint {
                topology_key: key.clone(),
                max_skew,
                min_domains,
                when_unsatisfiable: "DoNotSchedule".into(),
                label_selector: Some(tasks.clone()),
                // Tasks of the previous version must not block an upgrade, nor must a node that is down.
                match_label_keys: Some(vec!["pod-template-hash".into()]),
                node_taints_policy: Some("Honor".into()),
                node_affinity_policy: None,
            });
    };
    match (operator.as_str(), value) {
        // With fewer domains than `minDomains`, `maxSkew` is a limit for each.
        ("UNIQUE", _) => spread(builder, 1, Some(i32::MAX)),
        ("MAX_PER", _) => spread(builder, count()?, Some(i32::MAX)),
        ("GROUP_BY", "") => spread(builder, 1, None),
        ("GROUP_BY", _) => spread(builder, 1, Some(count()?)),
        ("CLUSTER", "") => {
            let affinity = builder
                .pod
                .affinity
                .get_or_insert_default()
                .pod_affinity
                .get_or_insert_default();
            let term = PodAffinityTerm {
                topology_key: key,
                label_selector: Some(tasks.clone()),
                ..Default::default()
            };
            affinity
                .required_during_scheduling_ignored_during_execution
                .get_or_insert_default()
                .push(term);
        }
        ("IS" | "LIKE" | "UNLIKE", "") => return Err(format!("{operator} needs a value")),
        ("CLUSTER" | "IS", _) => require(builder, "In", &[value.into()]),
        ("LIKE", ".*" | ".+") => require(builder, "Exists", &[]),
        ("UNLIKE", ".*" | ".+") => require(builder, "DoesNotExist", &[]),
        ("LIKE", _) => require(builder, "In", &alternatives(value, budget)?),
        ("UNLIKE", _) => require(builder, "NotIn", &alternatives(value, budget)?),
        _ => return Err(format!("unknown operator {operator:?}")),
    }
    Ok(())
}

/// All strings that a regular expression matches.
fn alternatives(pattern: &str, budget: &mut Budget) -> Result<Vec<String>, String> {
    if pattern.len() > MAX_PATTERN_BYTES {
        return Err(format!(
            "the pattern is too long: the limit is {MAX_PATTERN_BYTES} bytes"
        ));
    }
    // The dots of host names are rarely escaped.
    let mut escaped = String::new();
    for (index, c) in pattern.char_indices() {
        if c == '.'
            && escaped.ends_with(|c: char| c.is_alphanumeric() || "])".contains(c))
            && pattern[index + 1..].starts_with(char::is_alphanumeric)
        {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    let parsed = regex_syntax::ParserBuilder::new()
        .unicode(false)
        .build()
        .parse(&escaped);
    if let Ok(parsed) = &parsed {
        let mut work = 0;
        count_matches(parsed, &mut work);
        budget.spend(work).map_err(|error| error.message)?;
    }
    let all = parsed.ok().map(|parsed| {
        Extractor::new()
            .limit_class(64)
            .limit_total(MAX_ALTERNATIVES)
            .extract(&parsed)
    });
    let literals = all
        .as_ref()
        .filter(|all| all.is_exact())
        .and_then(|all| all.literals());
    let literals = literals.ok_or_else(|| format!("the pattern {pattern:?} is not supported: it must match at most {MAX_ALTERNATIVES} values, as rack-[1-3] does"))?;
    Ok(literals
        .iter()
        .map(|literal| String::from_utf8_lossy(literal.as_bytes()).into_owned())
        .collect())
}

/// Also adds to `work` the strings that [`Extractor`] builds on the way. They can be far more than its result:
/// each `()` after `[0-9]{3}` copies a thousand.
fn count_matches(pattern: &Hir, work: &mut usize) -> usize {
    let count: usize = match pattern.kind() {
        HirKind::Empty | HirKind::Literal(_) | HirKind::Look(_) => 1,
        HirKind::Class(Class::Bytes(class)) => class.iter().map(|range| range.len()).sum(),
        HirKind::Class(Class::Unicode(class)) => class.iter().map(|range| range.len()).sum(),
        HirKind::Capture(group) => count_matches(&group.sub, work),
        HirKind::Repetition(repeated) => count_matches(&repeated.sub, work)
            .saturating_pow(repeated.min.max(1))
            .saturating_add(usize::from(repeated.min == 0)),
        HirKind::Alternation(parts) => parts.iter().map(|part| count_matches(part, work)).sum(),
        HirKind::Concat(parts) => parts.iter().fold(1, |count: usize, part| {
            *work += count;
            MAX_ALTERNATIVES.min(count * count_matches(part, work))
        }),
    };
    let count = count.min(MAX_ALTERNATIVES);
    *work += count;
    count
}
