//! Orders services by their dependencies.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};

use crate::model::Project;

/// Returns the services of `scope`, each after its dependencies.
pub(crate) fn dependency_order(project: &Project, scope: &BTreeSet<String>) -> Result<Vec<String>> {
    topological_sort(scope, |name| dependencies(project, name).collect())
}

/// Sorts `scope` by an arbitrary dependency function. Fails on a cycle.
pub(crate) fn topological_sort<'a>(
    scope: &'a BTreeSet<String>,
    dependencies_of: impl Fn(&str) -> Vec<&'a str>,
) -> Result<Vec<String>> {
    let mut in_degree: BTreeMap<&str, usize> = BTreeMap::new();
    let mut dependents: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for name in scope {
        let in_scope = dependencies_of(name)
            .into_iter()
            .filter(|other| scope.contains(*other));
        let mut count = 0;
        for other in in_scope {
            dependents.entry(other).or_default().push(name);
            count += 1;
        }
        in_degree.insert(name, count);
    }
    let mut ready: BTreeSet<&str> = in_degree
        .iter()
        .filter(|(_, count)| **count == 0)
        .map(|(name, _)| *name)
        .collect();
    let mut order = Vec::with_capacity(scope.len());
    while let Some(name) = ready.pop_first() {
        order.push(name.to_owned());
        for dependent in dependents.remove(name).unwrap_or_default() {
            if let Some(count) = in_degree.get_mut(dependent) {
                *count -= 1;
                if *count == 0 {
                    ready.insert(dependent);
                }
            }
        }
    }
    match order.len() == scope.len() {
        true => Ok(order),
        false => {
            let stuck: Vec<_> = scope
                .iter()
                .filter(|name| !order.contains(name))
                .cloned()
                .collect();
            Err(Error::invalid(format!(
                "dependency cycle detected among {}",
                stuck.join(", ")
            )))
        }
    }
}

/// Returns the services in a service's `depends_on`.
pub(crate) fn dependencies<'a>(project: &'a Project, name: &str) -> impl Iterator<Item = &'a str> {
    let service = project.service(name);
    service
        .into_iter()
        .flat_map(|service| service.depends_on.keys())
        .map(String::as_str)
}

/// Returns the services of `scope` that depend on `name`.
pub(crate) fn dependents<'a>(
    project: &'a Project,
    scope: &'a BTreeSet<String>,
    name: &'a str,
) -> impl Iterator<Item = &'a str> {
    scope
        .iter()
        .map(String::as_str)
        .filter(move |other| dependencies(project, other).any(|needed| needed == name))
}
