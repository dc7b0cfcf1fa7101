//! Describes a plan with one line for each service.

use std::collections::BTreeMap;

use crate::plan::{Operation, Plan};

impl Plan {
    /// `changed_keys` says how the definition of each service differs from what runs.
    pub fn summary(&self, changed_keys: &BTreeMap<String, Vec<String>>) -> Vec<String> {
        let (mut lines, mut seen) = (Vec::new(), Vec::new());
        for step in &self.operations {
            match &step.service {
                None => lines.push(format!("{}  ({})", step.action, step.cause)),
                Some(service) if !seen.contains(&service) => {
                    seen.push(service);
                    let steps = Vec::from_iter(
                        self.operations
                            .iter()
                            .filter(|other| other.service == step.service),
                    );
                    let (verb, cause) =
                        main_step(&steps).unwrap_or((step.action.verb(), &step.cause));
                    let keys = changed_keys.get(service).filter(|_| verb == "update");
                    let cause = keys.map_or(cause.to_owned(), |keys| keys.join(", "));
                    lines.push(format!("{verb} {service}  ({cause})"));
                }
                Some(_) => {}
            }
        }
        lines
    }
}

/// The verb and the cause that stand for all steps of a service.
fn main_step<'p>(steps: &[&'p Operation]) -> Option<(&'p str, &'p str)> {
    let cause = |verb: &str| {
        steps
            .iter()
            .find(|step| step.action.verb() == verb)
            .map(|step| step.cause.as_str())
    };
    let replaced = cause("remove").and(cause("create"));
    if let Some(cause) = replaced.or(cause("update")).or(cause("rollback")) {
        return Some(("update", cause));
    }
    ["create", "remove", "restart", "start"]
        .into_iter()
        .find_map(|verb| Some((verb, cause(verb)?)))
}
