//! Combines everything that `up` will do into one plan.
//!
//! A real `up` has two phases: it refreshes images, then observes the host again. A preview has only one
//! observation, so changes that depend on the refreshed images become warnings instead of steps.

use std::collections::BTreeMap;

use orc_base::Result;

use crate::model::Project;
use crate::plan::{Action, Operation, Plan, Up, images, up};
use crate::state::observe::Observed;

/// See [`crate::plan::preview()`].
pub(super) fn preview(project: &Project, observed: &Observed, options: &Up) -> Result<Plan> {
    let first = images::refresh(project, observed, options)?;
    let rest = up::plan(
        project,
        observed,
        &Up {
            refreshed: true,
            ..options.clone()
        },
    )?;
    let mut combined = concat(first.clone(), rest);
    for image in first.operations.iter().filter_map(produced_image) {
        if observed.image(image).is_some() {
            combined.warn(format!(
                "image {image} will be pulled or rebuilt: its containers are recreated if it changes"
            ));
        }
    }
    Ok(combined)
}

/// Concatenates two plans: no step of `next` starts before all of `first` is done. An image that `first`
/// pulls or builds is not pulled or built again.
pub(super) fn concat(first: Plan, next: Plan) -> Plan {
    let mut combined = first;
    combined.skip_in_use |= next.skip_in_use;
    combined.has_interim_specs |= next.has_interim_specs;
    combined.rolls_back_for = combined.rolls_back_for.or(next.rolls_back_for);
    let before: Vec<usize> = combined.operations.iter().map(|step| step.id).collect();
    let produced_by: BTreeMap<String, usize> = combined
        .operations
        .iter()
        .filter_map(|step| Some((produced_image(step)?.to_owned(), step.id)))
        .collect();
    let mut new_ids: Vec<usize> = Vec::new();
    for step in next.operations {
        let earlier = produced_image(&step).and_then(|image| produced_by.get(image));
        new_ids.push(match earlier {
            Some(number) => *number,
            None => {
                let mut after: Vec<usize> = step.after.iter().map(|id| new_ids[*id]).collect();
                if after.iter().all(|id| *id < before.len()) {
                    after.extend(&before);
                }
                combined.add(step.service.as_deref(), step.action, step.cause, after)
            }
        });
    }
    for warning in next.warnings {
        combined.warn(warning);
    }
    combined
}

/// Returns the image that a step pulls or builds.
fn produced_image(step: &Operation) -> Option<&str> {
    match &step.action {
        Action::PullImage { image, .. } | Action::BuildImage { image, .. } => Some(image),
        _ => None,
    }
}
