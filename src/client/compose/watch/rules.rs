//! Builds a project's watch rules and warns about those that have no effect.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::{Error, Result};
use orc_host::exec::ExecSpec;
use orc_notation::git::is_remote_context;

use crate::key_files::KeyFiles;
use crate::load::files::join;
use crate::model::Project;
use crate::model::develop::{WatchAction, WatchExec, WatchRule};
use crate::model::service::{Service, ServiceVolume};
use crate::watch::rule::{BuildContext, Rule};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatchConfig {
    /// In service order.
    pub rules: Vec<Rule>,
    /// One warning for each rule or attribute that has no effect.
    pub warnings: Vec<String>,
}

/// Builds the rules of `services` and their dependencies, or of all services if the list is empty. Fails with
/// `Invalid` if there are no rules or if a rule can never be executed.
pub fn rules(project: &Project, services: &[String]) -> Result<WatchConfig> {
    let selected = project.with_dependencies(&project.select(services)?);
    let mut config = WatchConfig::default();
    let mut configured = false;
    for service in selected.iter().filter_map(|name| project.service(name)) {
        for rule in service.develop.iter().flat_map(|develop| &develop.watch) {
            configured = true;
            let added = add(&mut config, project, service, rule);
            added.map_err(|error| error.within(format!("watch of service {}", service.name)))?;
        }
    }
    match configured {
        true => Ok(config),
        false => Err(Error::invalid(
            "none of the selected services is configured for watch: add a `develop` section with `watch`",
        )),
    }
}

fn add(
    config: &mut WatchConfig,
    project: &Project,
    service: &Service,
    spec: &WatchRule,
) -> Result<()> {
    let mut rule = build_rule(project, service, spec)?;
    let path = spec.path.display();
    let mut note = |text: String| {
        let note = format!(
            "watch of {}: {path} ({}): {text}",
            service.name,
            spec.action.as_str()
        );
        config.warnings.push(note);
    };
    if !spec.action.syncs() {
        if spec.target.is_some() {
            note("`target` is ignored: this action does not sync files".into());
        }
        if spec.initial_sync {
            note("`initial_sync` is ignored: this action does not sync files".into());
        }
    }
    if spec.action == WatchAction::Rebuild && is_outside_build_context(service, &spec.path) {
        note(
            "path is outside the service's build contexts, so a rebuild will not change the image"
                .into(),
        );
    }
    if let Some(reason) = sync_skip_reason(service, &rule) {
        if spec.action == WatchAction::Sync {
            note(format!("not watched: {reason}"));
            return Ok(());
        }
        note(format!("files are not synced: {reason}"));
        rule.target = None;
        rule.initial_sync = false;
    }
    config.rules.push(rule);
    Ok(())
}

fn build_rule(project: &Project, service: &Service, spec: &WatchRule) -> Result<Rule> {
    if spec.action == WatchAction::Rebuild && service.build.is_none() {
        return Err(Error::invalid("action rebuild requires a `build` section"));
    }
    let exec = spec.exec.as_ref().filter(|exec| !exec.command.is_empty());
    if spec.action == WatchAction::SyncExec && exec.is_none() {
        return Err(Error::invalid(
            "action sync+exec requires `exec` with a `command`",
        ));
    }
    Ok(Rule {
        service: service.name.clone(),
        path: spec.path.clone(),
        action: spec.action,
        target: spec.target.clone().filter(|_| spec.action.syncs()),
        exec: exec
            .filter(|_| spec.action == WatchAction::SyncExec)
            .map(|exec| exec_spec(project, exec)),
        initial_sync: spec.initial_sync && spec.action.syncs(),
        ignore: spec.ignore.clone(),
        include: spec.include.clone(),
        context: context(service),
        definition_files: definition_files(project, service),
        key_files: KeyFiles::of(project),
    })
}

fn exec_spec(project: &Project, exec: &WatchExec) -> ExecSpec {
    let variable = |(name, value): (&String, &Option<String>)| {
        let value = value.as_ref().or_else(|| project.environment.get(name));
        value.map(|value| format!("{name}={value}"))
    };
    ExecSpec {
        command: exec.command.clone(),
        env: exec.environment.iter().filter_map(variable).collect(),
        working_dir: exec.working_dir.clone(),
        user: exec.user.clone(),
        stdout: true,
        stderr: true,
        privileged: exec.privileged,
        ..ExecSpec::default()
    }
}

/// The build context whose ignore file applies. Remote contexts have none.
fn context(service: &Service) -> Option<BuildContext> {
    let build = service.build.as_ref()?;
    let directory = build
        .context
        .as_deref()
        .filter(|text| !is_remote_context(text))?;
    Some(BuildContext {
        directory: directory.into(),
        dockerfile: build.dockerfile.clone().unwrap_or("Dockerfile".into()),
    })
}

/// The project's Compose files and the service's Dockerfile.
fn definition_files(project: &Project, service: &Service) -> Vec<PathBuf> {
    let dockerfile = context(service).map(|context| join(&context.directory, &context.dockerfile));
    project.files.iter().cloned().chain(dockerfile).collect()
}

/// Whether a rebuild would not see a change at `path`.
fn is_outside_build_context(service: &Service, path: &Path) -> bool {
    let Some(build) = &service.build else {
        return false;
    };
    let contexts = build
        .context
        .iter()
        .chain(build.additional_contexts.values());
    let dockerfile = context(service).map(|context| join(&context.directory, &context.dockerfile));
    let directories = contexts.map(PathBuf::from).chain(dockerfile);
    !directories
        .into_iter()
        .any(|directory| path.starts_with(&directory) || directory.starts_with(path))
}

/// The reason why syncing to the rule's target is impossible or unnecessary, if any.
fn sync_skip_reason(service: &Service, rule: &Rule) -> Option<String> {
    let target = rule.target.as_deref()?;
    match containing_mount(service, target) {
        Some(mount) if mount.read_only => Some(format!(
            "{} is mounted read-only at {}",
            mount.source.as_deref().unwrap_or(&mount.kind),
            mount.target
        )),
        Some(mount) if mount.kind == "bind" => {
            let source = mount.source.as_deref().unwrap_or_default();
            let relative = Path::new(target).strip_prefix(&mount.target).ok()?;
            let host_path = join(Path::new(source), &relative.to_string_lossy());
            Some(match host_path == rule.path {
                true => format!("{source} is already bind-mounted at {}", mount.target),
                false => format!(
                    "{} is a bind mount, so syncing would write to {} on the host",
                    target,
                    host_path.display()
                ),
            })
        }
        Some(_) => None,
        None if is_on_tmpfs(service, target) => None,
        None if service.read_only => {
            Some("the service is `read_only` and the target is not on a writable mount".into())
        }
        None => None,
    }
}

/// The innermost mount that contains a container path.
fn containing_mount<'s>(service: &'s Service, target: &str) -> Option<&'s ServiceVolume> {
    let contains_target = |mount: &&ServiceVolume| Path::new(target).starts_with(&mount.target);
    let mut found: BTreeMap<usize, &ServiceVolume> = BTreeMap::new();
    for mount in service.volumes.iter().filter(contains_target) {
        found.insert(mount.target.trim_end_matches('/').len(), mount);
    }
    found.into_values().next_back()
}

fn is_on_tmpfs(service: &Service, target: &str) -> bool {
    let mut mounts = service.tmpfs.iter();
    mounts.any(|text| {
        let mount_point = text.split(':').next().unwrap_or_default();
        Path::new(target).starts_with(mount_point)
    })
}
