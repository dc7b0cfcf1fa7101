//! Pushes and pulls a project's images concurrently, with progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orc_base::Result;
use orc_compose::converge::{Observer, OperationEvent, Phase};
use orc_compose::events::{ResourceEvent, Status};
use orc_compose::model::Project;
use orc_compose::plan::{Action, Plan};
use orc_host::Host;
use orc_terminal::progress::Mode;

use crate::containers::actions::{self, Task};
use crate::context::ProjectContext;
use crate::options::RunOptions;

/// The images of the `selected` services to push, each with the name of a service that builds it.
pub fn images_to_push(project: &Project, selected: &BTreeSet<String>) -> BTreeMap<String, String> {
    let mut images = BTreeMap::new();
    for service in selected.iter().filter_map(|name| project.service(name)) {
        let (Some(build), Some(image)) = (&service.build, &service.image) else {
            continue;
        };
        for image in std::iter::once(image).chain(&build.tags) {
            images
                .entry(image.clone())
                .or_insert_with(|| service.name.clone());
        }
    }
    images
}

/// Reports the `selected` services that have nothing to push.
pub fn report_not_pushed(options: RunOptions, project: &Project, selected: &BTreeSet<String>) {
    let display = options.display("push");
    for service in selected.iter().filter_map(|name| project.service(name)) {
        if service.build.is_none() || service.image.is_none() {
            display.report(&ResourceEvent::new(&service.name, Status::Done, "Skipped"));
        }
    }
}

/// Pushes images with progress. The results are in the order of `images`.
pub async fn push(host: &Arc<dyn Host>, options: RunOptions, images: &[String]) -> Vec<Result<()>> {
    let display = &options.display("push");
    let tasks = images.iter().enumerate().map(|(id, image)| {
        let subject = if display.shows_compose_events() {
            image.clone()
        } else {
            format!("Image {image}")
        };
        let (host, progress_subject) = (Arc::clone(host), subject.clone());
        let push_image = async move {
            if options.dry_run {
                return Ok(());
            }
            let steps = host.push_image(image, None).await?;
            actions::show_progress(display, id, &progress_subject, steps).await
        };
        Task {
            subject,
            labels: ("Pushing", "Pushed"),
            future: Box::pin(push_image),
        }
    });
    actions::run_all(display, options.parallel, tasks.collect()).await
}

/// Reports the images that a `pull` skips.
pub fn report_skipped(mut options: RunOptions, plan: &Plan) {
    // They are not among the steps that a dry run prints.
    options.dry_run &= options.events.as_docker || options.progress == Mode::Json;
    let display = options.display("pull");
    // Compose's events are part of the plan.
    if display.shows_compose_events() {
        return;
    }
    for (id, (image, reason)) in plan.skipped.iter().enumerate() {
        display.event(OperationEvent {
            id,
            subject: format!("Image {image}"),
            text: format!("Skipped ({reason})"),
            phase: Phase::Done,
        });
    }
    display.finish();
}

/// Pulls every image of a plan, and continues after failures. Returns the errors.
pub async fn pull_all(context: &ProjectContext<'_>, plan: &Plan) -> Vec<orc_base::Error> {
    let display = &context.options.display("pull");
    display.announce(&plan.outline());
    let dry_run = context.options.dry_run;
    let images = plan
        .operations()
        .iter()
        .filter_map(|operation| match &operation.action {
            Action::PullImage {
                image, platform, ..
            } => Some((image, platform)),
            _ => None,
        });
    let tasks = images.enumerate().map(|(id, (image, platform))| {
        let subject = format!("Image {image}");
        let (host, progress_subject) = (Arc::clone(&context.host), subject.clone());
        let fetch = async move {
            if dry_run {
                return host.resolve_image(image, None).await.map(drop);
            }
            let steps = host.pull_image(image, platform.as_deref(), None).await?;
            actions::show_progress(display, id, &progress_subject, steps).await
        };
        Task {
            subject,
            labels: ("Pulling", "Pulled"),
            future: Box::pin(fetch),
        }
    });
    let results = actions::run_all(display, context.options.parallel, tasks.collect()).await;
    results.into_iter().filter_map(Result::err).collect()
}
