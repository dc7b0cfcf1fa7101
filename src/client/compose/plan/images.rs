//! Decides which images are pulled or built.

use std::collections::BTreeSet;

use orc_base::{Error, Result};
use orc_notation::reference;

use crate::events::{ResourceEvent, Status};
use crate::image_build::Overrides;
use crate::model::Project;
use crate::model::service::Service;
use crate::plan::builds::Builds;
use crate::plan::{Action, BuildPolicy, Plan, Pull, PullPolicy, Up};
use crate::spec::notation::{self, PullWhen};
use crate::state::observe::Observed;

const PRESENT: &str = "image is already present";

/// Plans [`crate::plan::Goal::Refresh`]: runs the forced builds, and pulls the present images whose policy is
/// `always`.
pub(super) fn refresh(project: &Project, observed: &Observed, options: &Up) -> Result<Plan> {
    let scope = options.scope(project)?;
    let mut plan = Plan::default();
    let mut seen = BTreeSet::new();
    let overrides = Overrides::default();
    let mut builds = Builds::new(project, observed, &overrides);
    for service in scope.iter().filter_map(|name| project.service(name)) {
        if let Some(cause) = forced_build_cause(service, options) {
            builds.add(&mut plan, service, cause)?;
            continue;
        }
        let image = service.image_name(&project.name);
        let is_present = service.image.is_some() && observed.image(&image).is_some();
        let (policy, cause) = effective_policy(project, service, observed, options.pull)?;
        if is_present && policy == PullPolicy::Always && seen.insert(image) {
            pull_or_build(&mut plan, &mut builds, service, options, &cause)?;
        }
    }
    Ok(plan)
}

/// See [`crate::plan::images()`].
pub(super) fn plan_all(
    project: &Project,
    observed: &Observed,
    options: &Up,
    available: &BTreeSet<String>,
) -> Result<Plan> {
    let (mut plan, overrides) = (Plan::default(), Overrides::default());
    let mut builds = Builds::new(project, observed, &overrides);
    let scope = options.scope(project)?;
    let mut services = Vec::from_iter(scope.iter().filter_map(|name| project.service(name)));
    // Services with a `build` section go first, so that others that name the same image use that build.
    services.sort_by_key(|service| service.build.is_none());
    for service in services
        .into_iter()
        .filter(|service| service.provider.is_none())
    {
        let is_available = service.build.is_none()
            && available.contains(&reference::normalize(&service.image_name(&project.name)))
            && effective_policy(project, service, observed, options.pull)?.0 != PullPolicy::Always;
        ensure_additional_images(&mut plan, &mut builds, service, options)?;
        if !is_available {
            ensure_image(&mut plan, &mut builds, service, options)?;
        }
    }
    Ok(plan)
}

/// Plans [`crate::plan::Goal::Pull`].
pub(super) fn pull(project: &Project, observed: &Observed, options: &Pull) -> Result<Plan> {
    let selected = project.select(&options.services)?;
    let scope = match options.include_deps {
        true => project.with_dependencies(&selected),
        false => selected,
    };
    let mut plan = Plan::default();
    let mut seen = BTreeSet::new();
    let services = scope.iter().filter_map(|name| project.service(name));
    for service in services.filter(|service| service.provider.is_none()) {
        if service.image.is_none() && project.as_docker {
            let event = ResourceEvent::new(&service.name, Status::Done, "Skipped");
            plan.stepless
                .push(event.with_details("No image to be pulled"));
        } else if service.image.is_none() {
            plan.warn(format!(
                "service {} has no image to pull: it must be built",
                service.name
            ));
        }
        let hook_images = service
            .pre_start
            .iter()
            .filter_map(|hook| hook.image.as_ref());
        let hook_images = hook_images.filter(|image| service_that_builds(project, image).is_none());
        for image in service.image.iter().chain(hook_images) {
            match reason_to_skip(service, image, observed, options.policy)? {
                Some(reason) => plan.skipped.push((image.clone(), reason)),
                None if seen.insert(image.clone()) => {
                    add_pull(&mut plan, project, service, image, "requested");
                }
                None => {}
            }
        }
    }
    plan.skipped.retain(|(image, _)| !seen.contains(image));
    plan.skipped.dedup();
    for (image, reason) in &plan.skipped {
        let event = ResourceEvent::new(format!("Image {image}"), Status::Done, "Skipped");
        plan.stepless.push(match *reason {
            PRESENT => event.with_details("Image is already present locally"),
            _ => event,
        });
    }
    Ok(plan)
}

/// Why an explicit `pull` skips an image. It ignores refresh intervals, and `missing` does not apply
/// to the tag `latest`.
fn reason_to_skip(
    service: &Service,
    image: &str,
    observed: &Observed,
    policy: Option<PullPolicy>,
) -> Result<Option<&'static str>> {
    let when = match (policy, &service.pull_policy) {
        (Some(PullPolicy::Always), _) | (None, None) => PullWhen::Always,
        (Some(PullPolicy::Missing), _) => PullWhen::Missing,
        (Some(PullPolicy::Never), _) => PullWhen::Never,
        (None, Some(_)) => pull_when(service)?,
    };
    let is_latest = matches!(reference::split(image), (_, None | Some("latest"), None));
    Ok(match when {
        PullWhen::Never => Some("pull policy is never"),
        PullWhen::Build => Some("pull policy is build"),
        PullWhen::Missing if !is_latest && observed.image(image).is_some() => Some(PRESENT),
        PullWhen::Missing | PullWhen::Always | PullWhen::OlderThan(_) => None,
    })
}

/// Returns the reason to build a service's image even if it is present.
fn forced_build_cause(service: &Service, options: &Up) -> Option<&'static str> {
    service.build.as_ref()?;
    match (options.build, service.pull_policy.as_deref()) {
        (BuildPolicy::Never, _) => None,
        (BuildPolicy::Always, _) => Some("build requested"),
        (BuildPolicy::Missing, Some("build")) => Some("pull policy is build"),
        (BuildPolicy::Missing, _) => None,
    }
}

/// Adds the pull or build that a container of `service` needs, at most once per image. Returns the step to
/// wait for.
pub(super) fn ensure_image(
    plan: &mut Plan,
    builds: &mut Builds<'_>,
    service: &Service,
    options: &Up,
) -> Result<Option<usize>> {
    let (project, observed) = (builds.project, builds.observed);
    let image = service.image_name(&project.name);
    if let Some(step) = builds.steps.get(&image) {
        return Ok(Some(*step));
    }
    let is_present = observed.image_of(project, service).is_some();
    if let Some(cause) = forced_build_cause(service, options).filter(|_| !options.refreshed) {
        return builds.add(plan, service, cause);
    }
    let (policy, cause_if_present) = effective_policy(project, service, observed, options.pull)?;
    let only_built = service.image.is_none()
        || (options.pull.is_none() && service.pull_policy.as_deref() == Some("build"));
    match policy {
        _ if only_built => {}
        PullPolicy::Always if !is_present || !options.refreshed => {
            return pull_or_build(plan, builds, service, options, &cause_if_present);
        }
        PullPolicy::Missing if !is_present => {
            return pull_or_build(plan, builds, service, options, "image is missing");
        }
        _ => {}
    }
    match (is_present, &service.build, options.build) {
        (true, ..) => Ok(None),
        (false, Some(_), BuildPolicy::Never) => Err(Error::not_found(format!(
            "service {}: image {image} not found and building is disabled: build or load it first",
            service.name
        ))),
        (false, Some(_), _) => builds.add(plan, service, "image is missing"),
        (false, None, _) => Err(Error::not_found(format!(
            "service {}: image {image} not found and the pull policy is `never`: pull or load it first",
            service.name
        ))),
    }
}

/// Pulls a service's image, falling back to a build if some service has a `build` section for it.
fn pull_or_build(
    plan: &mut Plan,
    builds: &mut Builds<'_>,
    service: &Service,
    options: &Up,
    cause: &str,
) -> Result<Option<usize>> {
    let image = service.image_name(&builds.project.name);
    let builder = if service.build.is_some() {
        Some(service)
    } else {
        service_that_builds(builds.project, &image)
    };
    if let Some(builder) = builder.filter(|_| options.build != BuildPolicy::Never) {
        return builds.add_after_pull(plan, builder, cause);
    }
    let step = add_pull(plan, builds.project, service, &image, cause);
    builds.steps.insert(image, step);
    Ok(Some(step))
}

/// The service whose `build` section produces `image`.
fn service_that_builds<'p>(project: &'p Project, image: &str) -> Option<&'p Service> {
    let mut all = project.services.values().chain(project.disabled.values());
    all.find(|service| service.build.is_some() && service.image_name(&project.name) == image)
}

/// Adds steps for the additional images of a service, at most once per image. An image that the project
/// builds or already pulls comes from that step. Returns the steps to wait for.
pub(super) fn ensure_additional_images(
    plan: &mut Plan,
    builds: &mut Builds<'_>,
    service: &Service,
    options: &Up,
) -> Result<Vec<usize>> {
    let (project, observed) = (builds.project, builds.observed);
    let mut steps = Vec::new();
    for (image, cause) in service.additional_images() {
        if let Some(step) = builds.steps.get(image) {
            steps.push(*step);
            continue;
        }
        if observed.image(image).is_some() {
            continue;
        }
        if let Some(builder) = service_that_builds(project, image) {
            let cause = format!("required by {}", service.name);
            steps.extend(builds.add(plan, builder, &cause)?);
            continue;
        }
        if options.pull == Some(PullPolicy::Never) {
            return Err(Error::not_found(format!(
                "service {}: required image {image} not found and pulling is disabled: pull or load it first",
                service.name
            )));
        }
        let step = add_pull(plan, project, service, image, cause);
        builds.steps.insert(image.to_owned(), step);
        steps.push(step);
    }
    Ok(steps)
}

/// Pulls an image for each platform that the project uses it on, and returns the last step. The host's
/// platform comes last, because the tag names the variant that was pulled last.
fn add_pull(
    plan: &mut Plan,
    project: &Project,
    service: &Service,
    image: &str,
    cause: &str,
) -> usize {
    let users = project.services.values();
    let users = users.filter(|user| user.image.as_deref() == Some(image));
    let platforms: BTreeSet<_> = users.chain([service]).map(|user| &user.platform).collect();
    let mut after = Vec::new();
    for platform in platforms.into_iter().rev() {
        let action = Action::PullImage {
            image: image.to_owned(),
            platform: platform.clone(),
            fallback_build: None,
        };
        after = vec![plan.add(Some(&service.name), action, cause, after)];
    }
    after[0]
}

/// Returns the pull policy in effect, and the cause to show if the image is pulled although it is present.
fn effective_policy(
    project: &Project,
    service: &Service,
    observed: &Observed,
    requested: Option<PullPolicy>,
) -> Result<(PullPolicy, String)> {
    match requested {
        Some(policy) => Ok((policy, "pull policy is always".into())),
        None => declared_policy(project, service, observed),
    }
}

/// Returns the policy from the file. An age-based policy resolves to `always` or `missing`.
fn declared_policy(
    project: &Project,
    service: &Service,
    observed: &Observed,
) -> Result<(PullPolicy, String)> {
    let text = service.pull_policy.as_deref().unwrap_or_default();
    let policy = match pull_when(service)? {
        PullWhen::Always => PullPolicy::Always,
        PullWhen::Never => PullPolicy::Never,
        PullWhen::Missing | PullWhen::Build => PullPolicy::Missing,
        PullWhen::OlderThan(limit) => {
            let image = observed.image(&service.image_name(&project.name));
            return Ok(match image.map(|image| image.pulled) {
                None => (PullPolicy::Missing, String::new()),
                Some(None) => (
                    PullPolicy::Always,
                    format!("pull policy is {text}, image was never pulled"),
                ),
                Some(Some(pulled)) if observed.observed_at.since(pulled) > limit => (
                    PullPolicy::Always,
                    format!("pull policy is {text}, image was last pulled {pulled}"),
                ),
                Some(Some(_)) => (PullPolicy::Missing, String::new()),
            });
        }
    };
    Ok((policy, "pull policy is always".into()))
}

fn pull_when(service: &Service) -> Result<PullWhen> {
    let text = service.pull_policy.as_deref().unwrap_or_default();
    notation::pull_policy(text, service.pull_refresh_after.as_deref())
        .map_err(|error| error.within(format!("service {}", service.name)))
}
