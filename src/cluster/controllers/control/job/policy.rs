//! A Job's `podFailurePolicy` and `successPolicy`.

use k8s_openapi::api::batch::v1::{JobSpec, PodFailurePolicyRule};
use k8s_openapi::api::core::v1::Pod;
use orc_reconcile::object::ResourceExt;

use crate::control::job::indexes::Indexes;

/// The action of the first rule that matches a failed pod, and a message that describes the match.
pub(super) fn on_failure<'s>(spec: &'s JobSpec, pod: &Pod) -> Option<(&'s str, String)> {
    let mut rules = spec
        .pod_failure_policy
        .iter()
        .flat_map(|policy| &policy.rules)
        .enumerate();
    rules.find_map(|(index, rule)| {
        Some((
            rule.action.as_str(),
            format!(
                "{} matching {} rule at index {index}",
                describe_match(rule, pod)?,
                rule.action
            ),
        ))
    })
}

/// Whether an `Ignore` rule is the first to match a failed pod.
pub(super) fn ignores(spec: &JobSpec, pod: &Pod) -> bool {
    matches!(on_failure(spec, pod), Some(("Ignore", _)))
}

fn describe_match(rule: &PodFailurePolicyRule, pod: &Pod) -> Option<String> {
    let (status, path) = (
        pod.status.as_ref()?,
        format!("{}/{}", pod.namespace(), pod.name()),
    );
    if let Some(codes) = &rule.on_exit_codes {
        let containers = status
            .container_statuses
            .iter()
            .chain(&status.init_container_statuses)
            .flatten();
        let mut named = containers.filter(|container| {
            codes
                .container_name
                .as_ref()
                .is_none_or(|name| *name == container.name)
        });
        return named.find_map(|container| {
            let code = container.state.as_ref()?.terminated.as_ref()?.exit_code;
            (code != 0 && codes.values.contains(&code) == (codes.operator == "In")).then(|| {
                format!(
                    "Container {} for pod {path} failed with exit code {code}",
                    container.name
                )
            })
        });
    }
    let mut patterns = rule.on_pod_conditions.iter().flatten();
    let found = patterns.find(|pattern| {
        let mut conditions = status.conditions.iter().flatten();
        conditions.any(|condition| {
            condition.type_ == pattern.type_
                && condition.status == pattern.status.as_deref().unwrap_or("True")
        })
    });
    Some(format!("Pod {path} has condition {}", found?.type_))
}

/// The position of the first `successPolicy` rule that the succeeded indexes satisfy.
pub(super) fn matching_success_rule(spec: &JobSpec, succeeded: &Indexes) -> Option<usize> {
    spec.success_policy
        .iter()
        .flat_map(|policy| &policy.rules)
        .position(|rule| {
            let listed = rule.succeeded_indexes.as_deref();
            let listed = listed.map(|text| Indexes::parse(text, spec.completions.unwrap_or(0)));
            let count = listed
                .as_ref()
                .map_or(succeeded.count(), |listed| listed.count_common(succeeded));
            let mut needed = rule
                .succeeded_count
                .into_iter()
                .chain(listed.map(|listed| listed.count()));
            needed.any(|needed| count >= needed.max(1))
        })
}
