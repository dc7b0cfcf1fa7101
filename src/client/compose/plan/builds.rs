//! Plans image builds in dependency order.

use std::collections::BTreeMap;

use orc_base::{Error, Result};

use crate::image_build::Overrides;
use crate::lower::builds;
use crate::model::Project;
use crate::model::service::Service;
use crate::plan::preflight::{self, PreflightErrors};
use crate::plan::{Action, Build, Plan};
use crate::state::observe::Observed;

/// The build and pull steps planned so far.
pub(super) struct Builds<'a> {
    pub(super) project: &'a Project,
    pub(super) observed: &'a Observed,
    pub(super) overrides: &'a Overrides,
    /// The step that produces each image, by image name.
    pub(super) steps: BTreeMap<String, usize>,
    /// The services currently being added, to detect cycles.
    stack: Vec<String>,
}

impl<'a> Builds<'a> {
    pub(super) fn new(
        project: &'a Project,
        observed: &'a Observed,
        overrides: &'a Overrides,
    ) -> Self {
        Self {
            project,
            observed,
            overrides,
            steps: BTreeMap::new(),
            stack: Vec::new(),
        }
    }

    /// Adds the build of a service's image, at most once. It runs after the builds of its `service:`
    /// contexts, if those are planned or missing. Returns `None` if the service has no `build` section.
    pub(super) fn add(
        &mut self,
        plan: &mut Plan,
        service: &Service,
        cause: &str,
    ) -> Result<Option<usize>> {
        self.add_step(plan, service, cause, false)
    }

    /// Like [`Self::add`], but the image is built only if it cannot be pulled.
    pub(super) fn add_after_pull(
        &mut self,
        plan: &mut Plan,
        service: &Service,
        cause: &str,
    ) -> Result<Option<usize>> {
        self.add_step(plan, service, cause, true)
    }

    fn add_step(
        &mut self,
        plan: &mut Plan,
        service: &Service,
        cause: &str,
        pull_first: bool,
    ) -> Result<Option<usize>> {
        let Some(section) = &service.build else {
            return Ok(None);
        };
        let image = service.image_name(&self.project.name);
        if let Some(step) = self.steps.get(&image) {
            return Ok(Some(*step));
        }
        if self.stack.contains(&service.name) {
            return Err(Error::invalid(format!(
                "build dependency cycle detected among {}",
                self.stack.join(", ")
            )));
        }
        self.stack.push(service.name.clone());
        let mut after = Vec::new();
        for other in section.services() {
            let other = self
                .project
                .service(other)
                .ok_or_else(|| self.project.no_such_service(other))?;
            let name = other.image_name(&self.project.name);
            let is_present = self.observed.image(&name).is_some();
            if !is_present || self.steps.contains_key(&name) {
                let cause = format!("build context of {}", service.name);
                after.extend(self.add(plan, other, &cause)?);
            }
        }
        self.stack.pop();
        let build = Box::new(builds::build(
            self.project,
            service,
            section,
            self.overrides,
        )?);
        let action = if pull_first {
            Action::PullImage {
                image: image.clone(),
                platform: service.platform.clone(),
                fallback_build: Some(build),
            }
        } else {
            let image = image.clone();
            Action::BuildImage { image, build }
        };
        let step = plan.add(Some(&service.name), action, cause, after);
        self.steps.insert(image, step);
        Ok(Some(step))
    }
}

/// Plans [`crate::plan::Goal::Build`].
pub(super) fn plan(project: &Project, observed: &Observed, options: &Build) -> Result<Plan> {
    let selected = project.select(&options.services)?;
    let scope = match options.with_dependencies {
        true => project.with_dependencies(&selected),
        false => selected,
    };
    let mut plan = Plan::default();
    let mut errors = PreflightErrors::default();
    preflight::check_build_findings(project, &scope, &mut plan, &mut errors);
    errors.into_result()?;
    let mut builds = Builds::new(project, observed, &options.overrides);
    // Services used as build contexts come first, so that their dependents see the new images.
    let mut ordered: Vec<&Service> = Vec::new();
    for name in &scope {
        push_in_build_order(project, name, &scope, &mut ordered, 0)?;
    }
    for service in ordered {
        builds.add(&mut plan, service, "requested")?;
    }
    if plan.is_empty() {
        plan.warn("no services to build: none has a `build` section");
    }
    Ok(plan)
}

/// Appends a service to `ordered`, after the services in `scope` that its build uses.
fn push_in_build_order<'p>(
    project: &'p Project,
    name: &str,
    scope: &std::collections::BTreeSet<String>,
    ordered: &mut Vec<&'p Service>,
    depth: usize,
) -> Result<()> {
    let Some(service) = project.service(name) else {
        return Ok(());
    };
    if depth > project.services.len() + project.disabled.len() {
        return Err(Error::invalid(format!(
            "build of {name} depends on itself through `service:` contexts"
        )));
    }
    if ordered.iter().any(|other| other.name == name) {
        return Ok(());
    }
    for other in service.build.iter().flat_map(|build| build.services()) {
        if scope.contains(other) {
            push_in_build_order(project, other, scope, ordered, depth + 1)?;
        }
    }
    if service.build.is_some() {
        ordered.push(service);
    }
    Ok(())
}
