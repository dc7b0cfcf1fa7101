//! The planner's entry points: list the external sources of a build, then plan it.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Context, Result};
use orc_registry::oci::config::{ConfigFile, validate};

use crate::graph::{Bases, Plan, Source};
use crate::plan::arguments;
use crate::plan::findings::Findings;
use crate::plan::options::PlanOptions;
use crate::plan::stages::{Origin, Requirement, Stages};
use crate::plan::steps::Steps;
use crate::plan::walk::{Planner, StageState};
use crate::syntax::ast::Dockerfile;

/// Returns the images and contexts that the target stage needs.
///
/// `bases` holds the configs resolved so far. A base image's `ONBUILD` triggers may need further sources, so
/// call this again with the new configs until the result stops growing. The result may include the main
/// context even if nothing is read from it, because that depends on variables.
///
/// Fails with `Invalid`, naming the line, or with `NotFound` for an unknown target.
pub fn required_sources(
    dockerfile: &Dockerfile,
    options: &PlanOptions,
    bases: &Bases,
) -> Result<BTreeMap<Source, Requirement>> {
    let mut findings = Findings::new(dockerfile);
    let globals = arguments::globals(dockerfile, options)?;
    Stages::resolve(dockerfile, options, &globals, bases, &mut findings)?.required_sources()
}

/// Plans the steps of a build and the config of the resulting image.
///
/// `bases` must hold every image config that [`required_sources`] asked for. A context without a config is a
/// plain directory.
///
/// Fails with `Invalid`, naming the line; `Denied` for a missing entitlement; `NotFound` for an unknown
/// target; or `Exhausted` if variable expansion makes the plan too large.
pub fn plan(dockerfile: &Dockerfile, options: &PlanOptions, bases: &Bases) -> Result<Plan> {
    let mut findings = Findings::new(dockerfile);
    let globals = arguments::globals(dockerfile, options)?;
    arguments::check_defaults(dockerfile, options, &mut findings);
    let stages = Stages::resolve(dockerfile, options, &globals, bases, &mut findings)?;
    let triggers = stages.nodes.iter().flat_map(|node| &node.triggers);
    arguments::check_unused_args(dockerfile, triggers, options, &mut findings);
    let mut planner = Planner {
        stages: &stages,
        globals: &globals,
        bases,
        findings: &mut findings,
        steps: Steps::default(),
        states: vec![None; stages.nodes.len()],
    };
    for index in &stages.needed {
        planner.plan_stage(*index)?;
    }
    let state = planner.state(stages.target)?.clone();
    let lineage = ancestors(&stages);
    let steps = planner.steps.finish(|stage| lineage.contains(&stage));
    let platform = state.platform.clone();
    Ok(Plan {
        steps,
        result: state.result,
        config: image_config(state, options)?,
        platform,
        warnings: findings.finish()?,
    })
}

/// The target stage and its chain of base stages.
fn ancestors(stages: &Stages<'_>) -> BTreeSet<usize> {
    let mut lineage = BTreeSet::new();
    let mut next = Some(stages.target);
    while let Some(index) = next {
        lineage.insert(index);
        next = match stages.nodes[index].base {
            Origin::Stage(parent) => Some(parent),
            _ => None,
        };
    }
    lineage
}

fn image_config(state: StageState, options: &PlanOptions) -> Result<ConfigFile> {
    let mut file = state.file;
    file.config = state.metadata.config;
    file.author = state.metadata.author;
    let labels = options.labels.iter();
    file.config
        .labels
        .extend(labels.map(|(name, value)| (name.clone(), value.clone())));
    if let Some(platform) = &options.platform {
        let same = file.os == platform.os && file.architecture == platform.architecture;
        file.os.clone_from(&platform.os);
        file.architecture.clone_from(&platform.architecture);
        if !platform.variant.is_empty() || !same {
            file.variant.clone_from(&platform.variant);
        }
    }
    validate(&file.config).context(|| "validate the resulting image config")?;
    Ok(file)
}
