//! Lints individual services and their `depends_on` conditions.

use std::path::Path;

use crate::lint::sources::services;
use crate::lint::warning::{Report, Rule};
use crate::load::files::{Files, PathKind};
use crate::model::Project;
use crate::model::service::{Condition, Service};
use crate::spec::scalar_or_empty;
use crate::yaml::node::{FieldPath, Node, Span};

/// Words in a service name that suggest a one-shot job.
const JOB_KEYWORDS: [&str; 9] = [
    "init",
    "migrate",
    "migration",
    "migrations",
    "migrator",
    "seed",
    "setup",
    "bootstrap",
    "job",
];

/// Runs the per-service checks.
pub(crate) fn check(report: &mut Report, tree: &Node, project: &Project, files: &dyn Files) {
    let section = FieldPath::ROOT.key("services");
    for (name, node) in services(tree) {
        let Some(service) = project.service(name) else {
            continue;
        };
        report.service = Some(name.clone());
        let field_path = section.key(name);
        check_image_tag(report, node, &field_path);
        check_container_name(report, node, &field_path);
        check_bind_sources(report, node, &field_path, files);
        check_dependencies(report, project, service, node, &field_path);
    }
    report.service = None;
}

fn check_image_tag(report: &mut Report, node: &Node, field_path: &FieldPath<'_>) {
    let Some(image) = node.get("image").filter(|_| node.get("build").is_none()) else {
        return;
    };
    let name = image.text().unwrap_or_default();
    let last = name.rsplit('/').next().unwrap_or_default();
    let message = match last.split_once(':') {
        _ if name.is_empty() || name.contains('@') || name.starts_with("sha256:") => return,
        None => format!("`{name}` has no tag and defaults to `latest`"),
        Some((_, "latest")) => format!("`{name}` uses a floating tag"),
        Some(_) => return,
    };
    report.add(
        Rule::FloatingTag,
        &image.span,
        field_path.key("image"),
        message,
        "pin a version (`name:1.2`) or a digest (`name@sha256:…`)",
    );
}

fn check_container_name(report: &mut Report, node: &Node, field_path: &FieldPath<'_>) {
    let Some(name) = node.get("container_name") else {
        return;
    };
    let key = match node.get("scale") {
        Some(_) => "scale",
        None if node.at(&["deploy", "replicas"]).is_some() => "deploy.replicas",
        None => return,
    };
    report.add(
        Rule::ScaledContainerName,
        &name.span,
        field_path.key("container_name"),
        format!("a fixed container name is combined with `{key}`"),
        format!(
            "remove `container_name` (the service name resolves on the network), or remove `{key}`"
        ),
    );
}

fn check_bind_sources(
    report: &mut Report,
    node: &Node,
    field_path: &FieldPath<'_>,
    files: &dyn Files,
) {
    let field_path = field_path.key("volumes");
    let mounts = node.get("volumes").and_then(Node::list).unwrap_or_default();
    for (index, mount) in mounts.iter().enumerate() {
        let source = scalar_or_empty(mount, "source");
        let missing = scalar_or_empty(mount, "type") == "bind"
            && !source.is_empty()
            && files.stat(Path::new(&source)) == PathKind::Missing;
        if missing {
            report.add(
                Rule::MissingBindSource,
                &mount.span,
                field_path.index(index),
                format!("{source} does not exist"),
                "create it or fix the path",
            );
        }
    }
}

fn check_dependencies(
    report: &mut Report,
    project: &Project,
    service: &Service,
    node: &Node,
    field_path: &FieldPath<'_>,
) {
    let field_path = field_path.key("depends_on");
    for (other, dependency) in &service.depends_on {
        let Some(target) = project.service(other) else {
            continue;
        };
        let entry = node
            .get("depends_on")
            .and_then(Node::map)
            .and_then(|map| map.entry(other));
        let span = entry.map_or_else(Span::default, |entry| entry.key.clone());
        let field_path = field_path.key(other);
        match dependency.condition {
            Condition::ServiceHealthy => {
                check_healthy_dependency(report, target, &span, &field_path);
            }
            Condition::ServiceStarted => {
                check_started_dependency(report, project, target, &span, &field_path);
            }
            Condition::ServiceCompletedSuccessfully => {
                check_completed_dependency(report, target, &span, &field_path);
            }
        }
    }
}

fn check_healthy_dependency(
    report: &mut Report,
    target: &Service,
    span: &Span,
    field_path: &FieldPath<'_>,
) {
    let name = &target.name;
    let message = match &target.healthcheck {
        Some(check) if check.disable || check.test.first().is_some_and(|word| word == "NONE") => {
            format!("`{name}` disables its healthcheck")
        }
        Some(check) if !check.test.is_empty() => return,
        _ => {
            format!("`{name}` has no healthcheck in the Compose file, so its image must define one")
        }
    };
    report.add(
        Rule::MissingHealthcheck,
        span,
        field_path,
        message,
        format!("add a `healthcheck` with a `test` to `{name}`, or use `service_started`"),
    );
}

fn check_started_dependency(
    report: &mut Report,
    project: &Project,
    target: &Service,
    span: &Span,
    field_path: &FieldPath<'_>,
) {
    let Some(evidence) = one_shot_reason(project, target) else {
        return;
    };
    report.add(
        Rule::JobNotAwaited,
        span,
        field_path,
        format!(
            "`{}` looks like a job ({evidence}), but the dependency only waits for it to start",
            target.name
        ),
        "set `condition: service_completed_successfully`",
    );
}

/// Returns the reason the service looks like a one-shot job, if it does.
fn one_shot_reason(project: &Project, service: &Service) -> Option<String> {
    let mode = service
        .deploy
        .as_ref()
        .and_then(|deploy| deploy.mode.as_deref());
    if let Some(mode) = mode.filter(|mode| mode.ends_with("-job")) {
        return Some(format!("`deploy.mode: {mode}`"));
    }
    let dependent = project.services.values().find(|other| {
        let dependency = other.depends_on.get(&service.name);
        dependency.is_some_and(|dependency| {
            dependency.condition == Condition::ServiceCompletedSuccessfully
        })
    });
    if let Some(other) = dependent {
        return Some(format!("`{}` waits for it to complete", other.name));
    }
    let word = service
        .name
        .split(['-', '_', '.'])
        .find(|word| JOB_KEYWORDS.contains(word))?;
    let is_long_running = always_restart_policy(service).is_some()
        || !service.ports.is_empty()
        || service.healthcheck.is_some();
    (!is_long_running).then(|| format!("its name contains `{word}`"))
}

fn check_completed_dependency(
    report: &mut Report,
    target: &Service,
    span: &Span,
    field_path: &FieldPath<'_>,
) {
    let Some(policy) = always_restart_policy(target) else {
        return;
    };
    report.add(
        Rule::RestartingJob,
        span,
        field_path,
        format!(
            "`{}` has `{policy}`, but the dependency waits for it to complete",
            target.name
        ),
        "set `restart: \"no\"` or `on-failure` on that service",
    );
}

/// Returns the setting, if any, that restarts the service even after a successful exit.
fn always_restart_policy(service: &Service) -> Option<String> {
    let deploy = service.deploy.as_ref();
    if let Some(policy) = deploy.and_then(|deploy| deploy.restart_policy.as_ref()) {
        let any = matches!(policy.condition.as_deref(), None | Some("any"));
        return any.then(|| "deploy.restart_policy.condition: any".to_owned());
    }
    match service.restart.as_deref()? {
        policy @ ("always" | "unless-stopped") => Some(format!("restart: {policy}")),
        _ => None,
    }
}
