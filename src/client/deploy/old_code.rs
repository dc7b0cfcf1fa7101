//! Tells which services have older code than the project's files: in their image, or in a mount.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use orc_base::{Result, os};
use orc_commands::build::inputs::{ChangedFile, DOCKERFILE, Difference, directories};
use orc_compose::key_files::KeyFiles;
use orc_compose::model::Project;
use orc_compose::model::service::{Build, Service};
use orc_compose::plan::compare::divergence;
use orc_compose::plan::{BuildPolicy, PullPolicy, Recreate, Up};
use orc_compose::record::Location;
use orc_compose::record::paths::{binds, mounted_files, relative_path};
use orc_compose::state::{names, stale_mounts};
use orc_compose::watch::rules::rules;
use orc_dockerfile::syntax::ignore::Ignore;
use orc_notation::reference;

use crate::backup::environment::is_data;
use crate::built::Records;
use crate::context::ProjectContext;
use crate::submit::digests;
use crate::watch::patterns::{ALWAYS_IGNORED, Patterns};

/// How many changes a message names.
const MAX_NAMED: usize = 3;
/// How many files are fetched from a container to see whether `watch` has kept it up to date.
const MAX_FETCHED: usize = 8;

/// One sentence for each service whose outdated image `up` would keep.
pub async fn kept_images(context: &ProjectContext<'_>, up: &Up) -> Vec<String> {
    let project = context.project;
    let is_refreshed = |service: &Service| match (up.build, service.pull_policy.as_deref()) {
        (BuildPolicy::Always, _) | (BuildPolicy::Missing, Some("build")) => true,
        (_, policy) => {
            let is_always = |policy| policy == PullPolicy::Always;
            service.image.is_some() && up.pull.map_or(policy == Some("always"), is_always)
        }
    };
    let scope = up.scope(project).unwrap_or_default();
    let services = Vec::from_iter(scope.iter().filter_map(|name| project.service(name)));
    let refreshed = services
        .iter()
        .filter(|service| service.build.is_some() && is_refreshed(service));
    let refreshed = BTreeSet::from_iter(refreshed.map(|it| it.image_name(&project.name)));
    let is_kept = |service: &&Service| !refreshed.contains(&service.image_name(&project.name));
    images(context, services.into_iter().filter(is_kept), up.recreate).await
}

/// All that is outdated in running services, for `why`.
pub async fn explain(context: &ProjectContext<'_>, services: &[String]) -> Result<Vec<String>> {
    let project = context.project;
    let defined = services.iter().filter_map(|name| project.service(name));
    let mut findings = images(context, defined, Recreate::Never).await;
    if context.location == Location::Host {
        let mut containers = context.containers(services).await?;
        containers.retain(|it| names::belongs_to_any(it, services) && !names::is_one_off(it));
        let inspect = async |path: &Path| context.inspect_path("", path).await;
        let stale = stale_mounts::find(project, &containers, inspect).await;
        findings.extend(stale.into_iter().map(|(_, text)| text));
        for container in &containers {
            let built = project.service(names::service(container));
            if let Some(service) = built.filter(|service| service.build.is_some())
                && let name = service.image_name(&project.name)
                && let Ok(image) = context.host.inspect_image(&name).await
                && image.id != container.image_id
            {
                findings.push(format!(
                    "service {} does not run the current image {name}: `orc up` recreates its container",
                    service.name
                ));
            }
        }
        findings.dedup();
    }
    findings.extend(copies(context, services).await?);
    Ok(findings)
}

/// One sentence for each service that mounts a copy of project files which have changed since they were sent.
pub async fn copies(context: &ProjectContext<'_>, services: &[String]) -> Result<Vec<String>> {
    let (project, mut findings) = (context.project, Vec::new());
    let mounts = |service: &&Service| mounted_files(project, service).next().is_some();
    let defined = services.iter().filter_map(|name| project.service(name));
    let services = Vec::from_iter(defined.filter(mounts));
    if services.is_empty() {
        return Ok(findings);
    }
    let (record, current) = (context.record().await?, digests::of(project));
    let running = context.running(&context.observe().await?).await?;
    for service in services {
        let Some(revision) = record.version_of(&service.name, &running) else {
            continue;
        };
        let changed = mounted_files(project, service).filter_map(|(target, path)| {
            let old = revision.services.get(&service.name)?.files.get(&target)?;
            let new = current.get(&os::daemon_path(path))?.digest.as_ref()?;
            (old.sent.is_some() && old.digest.as_ref()? != new)
                .then(|| relative_path(project, path))
        });
        findings.extend(enumerate(changed.collect()).map(|files| {
            let name = &service.name;
            format!("service {name} still sees the old {files}, of which it mounts a copy: `orc up` sends the new one")
        }));
    }
    Ok(findings)
}

/// Sends no request unless one of `services` has an image that the project builds.
async fn images<'p>(
    context: &ProjectContext<'p>,
    services: impl Iterator<Item = &'p Service>,
    recreate: Recreate,
) -> Vec<String> {
    let project = context.project;
    let image_name = |service: &Service| reference::normalize(&service.image_name(&project.name));
    let all = project.services.values().chain(project.disabled.values());
    // By image: the services that build it, and those that run it.
    let mut groups = BTreeMap::<String, (Vec<_>, Vec<_>)>::new();
    for builder in all.filter(|service| service.build.is_some() && !project.as_docker) {
        let group = groups.entry(image_name(builder)).or_default();
        group.0.push(builder);
    }
    for service in services {
        if let Some((_, users)) = groups.get_mut(&image_name(service)) {
            users.push(service);
        }
    }
    groups.retain(|_, (_, users)| !users.is_empty());
    let Some(records) = &(!groups.is_empty()).then(Records::open).flatten() else {
        return Vec::new();
    };
    // One after the other, since each further connection over SSH costs several round trips.
    let mut present = Vec::new();
    for (name, group) in &groups {
        present.extend(context.host.inspect_image(name).await.ok().zip(Some(group)));
    }
    let checks = present.iter().map(|(image, (builders, users))| async move {
        let (build, mut difference) = records.compare(project, builders, image).await?;
        drop_incidental(project, &build, &mut difference.files);
        let mut findings = Vec::new();
        for service in users {
            findings.extend(describe(context, service, &build, &difference, recreate).await);
        }
        Some(findings)
    });
    let findings = join_all(checks).await;
    findings.into_iter().flatten().flatten().collect()
}

/// Drops key files, which no build gets, and what `COPY . .` takes only by accident: Compose files, those of editors, and
/// the data that services write, such as logs.
fn drop_incidental(project: &Project, build: &Build, files: &mut Vec<ChangedFile>) {
    if files.is_empty() {
        return;
    }
    let roots = || directories(build).map(|(_, root)| root);
    let keys = KeyFiles::of(project).find_near(roots().collect::<Vec<_>>().into_iter());
    let editors = Ignore::from_patterns(&ALWAYS_IGNORED.map(String::from)).unwrap_or_default();
    let mounts = project
        .services
        .values()
        .flat_map(|service| binds(project, service));
    let mut written = BTreeSet::from_iter(
        mounts
            .filter(|(_, mount)| !mount.read_only)
            .map(|(path, _)| path),
    );
    written.retain(|path| {
        files.iter().any(|file| file.path.starts_with(path)) && is_data(project, path)
    });
    files.retain(|file| {
        let name = roots().find_map(|root| file.path.strip_prefix(root).ok());
        let name = os::to_slash(name.unwrap_or(&file.path));
        // A top-level `.git` is listed only if an instruction names it.
        let is_incidental = project.files.contains(&file.path)
            || written.iter().any(|path| file.path.starts_with(path))
            || editors.excludes(&name) && !name.starts_with(".git/");
        !keys.contains(&file.path) && (file.fate.is_named || !is_incidental)
    });
}

/// `None` if a rebuild would change nothing that the service's containers see.
async fn describe(
    context: &ProjectContext<'_>,
    service: &Service,
    build: &Build,
    difference: &Difference,
    recreate: Recreate,
) -> Option<String> {
    let project = context.project;
    let is_visible = |file: &&ChangedFile| {
        let mut copies = file.fate.copies.iter();
        file.fate.is_consumed || copies.any(|copy| !is_mounted_over(service, copy, &file.path))
    };
    let mut files = Vec::from_iter(difference.files.iter().filter(is_visible));
    files.sort_by_key(|file| std::cmp::Reverse(file.modified));
    let synced = synced(context, service, &files, recreate)
        .await
        .unwrap_or_default();
    files.retain(|file| !synced.contains(&file.path));
    let dockerfile = build.dockerfile_path();
    let settings = difference.settings.iter().map(|key| match &dockerfile {
        _ if key != DOCKERFILE => key.clone(),
        Some(path) => relative_path(project, path),
        None => "build.dockerfile_inline".into(),
    });
    files.retain(|file| Some(&file.path) != dockerfile.as_ref());
    files.sort_by_key(|file| (!file.fate.is_consumed, &file.path));
    let is_consumed = files.first().is_some_and(|file| file.fate.is_consumed);
    let volume = kept_output(service).filter(|_| is_consumed);
    let volume = volume.map(|target| {
        format!(", and renew the volume at {target}, which keeps what the old image had there")
    });
    let files = files.iter().map(|file| {
        let note = match (file.is_new, file.modified) {
            (true, _) => " (new)",
            (_, None) => " (deleted)",
            _ => "",
        };
        relative_path(project, &file.path) + note
    });
    Some(format!(
        "service {}: {} changed since its image was built: rebuild it with `orc up --build`{}",
        service.name,
        enumerate(settings.chain(files).collect())?,
        volume.unwrap_or_default()
    ))
}

/// A volume inside a bind mount, such as `/app/node_modules`, is there to keep what the build has installed.
fn kept_output(service: &Service) -> Option<&str> {
    let targets = |kind: &'static str| {
        let mounts = service
            .volumes
            .iter()
            .filter(move |mount| mount.kind == kind);
        mounts.map(|mount| mount.target.as_str())
    };
    targets("volume").find(|volume| targets("bind").any(|bind| Path::new(volume).starts_with(bind)))
}

/// Whether a bind mount hides the `copy` in the image that was made of `file`.
fn is_mounted_over(service: &Service, copy: &str, file: &Path) -> bool {
    // The target of `COPY` may be an existing directory.
    let path = Path::new(copy).join(file.file_name().unwrap_or_default());
    let volumes = service.volumes.iter();
    let mounts = volumes.map(|mount| (mount.target.clone(), mount.kind == "bind"));
    let configs = service.configs.iter().map(|it| (it.config_target(), true));
    let above = mounts.chain(configs).filter(|(it, _)| path.starts_with(it));
    let innermost = above.max_by_key(|(target, _)| target.len());
    innermost.is_some_and(|(_, is_bind)| is_bind)
}

/// Those of `files`, which have the newest first, that `watch` has put into the service's containers. A rule alone
/// proves nothing, because `watch` may not have been running, and a container that `up` recreates loses the files.
async fn synced<'f>(
    context: &ProjectContext<'_>,
    service: &Service,
    files: &[&'f ChangedFile],
    recreate: Recreate,
) -> Option<BTreeSet<&'f PathBuf>> {
    let own = std::slice::from_ref(&service.name);
    files.first().and(service.develop.as_ref())?;
    let mut covered = Vec::new();
    for rule in rules(context.project, own).ok()?.rules {
        let patterns = Patterns::for_rule(&rule).ok()?;
        covered.extend(files.iter().filter_map(|file| {
            let relative = file.path.strip_prefix(&rule.path).ok()?;
            let target = rule.container_path(relative)?;
            // The command of `sync+exec` does again what the build did with the file.
            let is_enough = !file.fate.is_consumed || rule.exec.is_some();
            (rule.service == service.name && is_enough && patterns.matches(relative))
                .then_some((*file, target))
        }));
    }
    covered.first()?;
    covered.sort_by_key(|(file, _)| {
        std::cmp::Reverse(file.modified.unwrap_or(context.connection.now()))
    });
    let mut containers = context.containers(own).await.ok()?.into_iter();
    let container = containers.find(|it| {
        names::belongs_to_any(it, own) && !names::is_one_off(it) && it.state.is_running()
    })?;
    let stays = match recreate {
        Recreate::Diverged if context.location == Location::Host => {
            let observed = context.observe().await.ok()?;
            divergence(context.project, service, &observed, &container).is_none()
        }
        recreate => recreate != Recreate::Force,
    };
    stays.then_some(())?;
    for (file, target) in covered.iter().take(MAX_FETCHED) {
        let is_current = file.is_in(&*context.host, &container.id, target).await;
        is_current.ok()?.then_some(())?;
    }
    Some(covered.into_iter().map(|(file, _)| &file.path).collect())
}

/// `a, b, c and 2 more`. `None` if there are no names.
fn enumerate(mut names: Vec<String>) -> Option<String> {
    let rest = names.split_off(names.len().min(MAX_NAMED)).len();
    match rest {
        _ if names.is_empty() => None,
        0 => Some(names.join(", ")),
        _ => Some(format!("{} and {rest} more", names.join(", "))),
    }
}
