//! Notices when a plain `up` is about to start without the data that Docker has, or on data that Docker still uses.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use orc_base::{Error, Result, os};
use orc_commands::remote::dockerd;
use orc_compose::load::normalize_name;
use orc_compose::model::Project;
use orc_compose::model::service::Service;
use orc_compose::plan::Up;
use orc_compose::record::{Location, paths};
use orc_compose::state::labels;
use orc_docker_api::dockerd::Source;
use orc_host::volume::is_data_path;
use orc_terminal::out;

use crate::context::ProjectContext;
use crate::from_docker::survey::{belongs_to, label};

/// How long a dockerd that hangs may delay `up`.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Found {
    /// What Docker has for the volumes which `up` would create.
    data: BTreeSet<String>,
    /// Some of that is a volume which is surely the project's, and for which orc has none.
    has_volume: bool,
    /// Docker's name for the project, if that is another.
    name: Option<String>,
    /// The same service in Docker, and the directory that both would write to.
    writer: Option<(String, String)>,
    /// A takeover would have to replace it.
    has_own_data: bool,
}

impl Found {
    pub(crate) fn data(&self) -> Option<String> {
        (!self.data.is_empty()).then(|| Vec::from_iter(self.data.clone()).join(", "))
    }

    /// A database's lock file does not work between two PID namespaces.
    pub(crate) fn check_writer(&self) -> Result<()> {
        Error::all(self.writer.iter().map(|(container, path)| {
            Error::conflict(format!(
                "Docker's container {container} is running on {path}: stop it, move the project to orc with `{}`, or share the data with `--allow-empty-volumes`",
                self.command()
            ))
        }))
    }

    fn command(&self) -> String {
        let name = self.name.iter().map(|name| format!(" -p {name}"));
        format!("orc up{} --from-docker", String::from_iter(name))
    }
}

pub(crate) async fn find(context: &ProjectContext<'_>, up: &Up) -> Found {
    if up.allow_empty_volumes {
        return Found::default();
    }
    let found = tokio::time::timeout(TIMEOUT, left_in_docker(context, up)).await;
    found.ok().and_then(Result::ok).unwrap_or_default()
}

pub(crate) async fn check(context: &ProjectContext<'_>, up: &Up) -> Result<()> {
    let found = find(context, up).await;

    found.check_writer()?;
    check_data(context, &found)
}

/// Fails for a volume, and warns of what only may be the project's data.
pub(crate) fn check_data(context: &ProjectContext<'_>, found: &Found) -> Result<()> {
    if let Some(data) = found.data() {
        let advice = if found.has_own_data {
            "if you need that, copy it with `orc volume import`".to_owned()
        } else if found.has_volume {
            format!("move that to orc with `{}`", found.command())
        } else {
            format!(
                "to move that to orc, delete orc's data with `orc down --volumes`, and run `{}`",
                found.command()
            )
        };
        if found.has_volume {
            return Err(Error::conflict(format!(
                "project {} would start with empty volumes, although Docker has data for it ({data}): {advice}, or start without it with `orc up --allow-empty-volumes`",
                context.project.name
            )));
        }
        out::warning(&format!(
            "project {} starts with empty volumes, although Docker has data for it ({data}): {advice}",
            context.project.name
        ));
    }
    Ok(())
}

/// Those of this host that a service writes its data to.
fn directories<'p>(project: &'p Project, service: &'p Service) -> impl Iterator<Item = &'p Path> {
    let mounts = service.volumes.iter().filter(|mount| !mount.read_only);
    let paths = mounts.filter_map(|mount| {
        let source = mount.source.as_ref()?;
        match project.volumes.get(source) {
            Some(volume) => volume.driver_opts.get("device"),
            None => Some(source),
        }
    });
    paths.map(Path::new).filter(|path| {
        path.has_root()
            && path.is_dir()
            && is_data_path(path)
            && !project.working_dir.starts_with(path)
    })
}

fn has_default_name(project: &Project) -> bool {
    let directory = project.working_dir.file_name().unwrap_or_default();
    normalize_name(&directory.to_string_lossy()) == project.name
}

async fn left_in_docker(context: &ProjectContext<'_>, up: &Up) -> Result<Found> {
    let (project, mut found) = (context.project, Found::default());
    let Some(endpoint) = context.connection.local_dockerd() else {
        return Ok(found);
    };
    let observed = &context.observe().await?;
    let (running, (data, journal)) = (
        context.running(observed).await?,
        Box::pin(context.survey()).await?,
    );
    let (mut named, mut with_anonymous) = (BTreeSet::new(), BTreeSet::new());
    let (mut binds, mut written) = (Vec::new(), BTreeSet::new());
    let scope = up.scope(project)?;
    for service in scope
        .iter()
        .filter(|name| !running.services.contains_key(*name))
        .filter_map(|name| project.service(name))
    {
        binds.extend(
            paths::binds(project, service)
                .filter(|(_, mount)| !mount.read_only)
                .map(|(path, mount)| (&service.name, path, &mount.target)),
        );
        written.extend(directories(project, service).map(|path| (&service.name, path)));
        let mut mounts = service
            .volumes
            .iter()
            .filter(|mount| mount.kind == "volume");
        let declared = mounts
            .clone()
            .filter_map(|mount| project.volumes.get(mount.source.as_ref()?));
        named.extend(
            declared
                .map(|volume| &volume.name)
                .filter(|name| !observed.volumes.contains_key(*name)),
        );
        let has_anonymous = mounts.any(|mount| mount.source.is_none())
            || observed
                .image_of(project, service)
                .is_none_or(|image| !image.config.volumes.is_empty());
        if has_anonymous
            && !journal
                .replicas
                .contains_key(&format!("{}_{}", project.name, service.name))
        {
            with_anonymous.insert(service.name.as_str());
        }
    }
    if named.is_empty() && with_anonymous.is_empty() && binds.is_empty() && written.is_empty() {
        return Ok(found);
    }
    let docker = dockerd::connect(&endpoint).await?;
    let mut own = BTreeSet::from_iter(
        context
            .host
            .list_known_volumes()
            .await?
            .into_iter()
            .map(|volume| volume.name),
    );
    if context.location == Location::Cluster {
        let copies = context.cluster_volumes().await?;
        own.extend(copies.into_iter().map(|copy| copy.name));
    }

    found.has_own_data = !data.mounts.is_empty() || !data.anonymous.is_empty();
    let labelled =
        async |key: &str, value: &str| docker.containers(Some(&format!("{key}={value}"))).await;
    let mut containers = labelled(labels::PROJECT, &project.name).await?;
    // Dokploy and Coolify generate the name. An environment has its own on purpose.
    if containers.is_empty() && project.selected.is_none() && !found.has_own_data {
        containers = labelled(labels::WORKING_DIR, &os::to_slash(&project.working_dir)).await?;
        found.name = containers
            .first()
            .map(|first| label(first, labels::PROJECT).to_owned());
    }
    containers.retain(|one| belongs_to(one, found.name.as_ref().unwrap_or(&project.name)));
    let real = |path: &Path| os::canonicalize(path).unwrap_or(path.into());
    for (service, path, target) in binds {
        let is_known = path.is_file() || data.mounts.iter().any(|known| known.target == *target);
        for container in containers
            .iter()
            .filter(|container| label(container, labels::SERVICE) == service)
        {
            let mounts = container.mounts.iter();
            for mount in mounts.filter(|mount| mount.target == *target) {
                let Source::Path(old) = &mount.source else {
                    continue;
                };
                if !is_known && real(old.as_ref()) != real(path) {
                    found.data.insert(old.clone());
                }
            }
        }
    }
    let mut volumes = docker.volumes().await?;
    for (service, path) in written {
        for twin in labelled(labels::SERVICE, service).await? {
            let mut mounts = twin
                .mounts
                .iter()
                .filter(|mount| twin.is_running && mount.is_writable);
            let is_shared = mounts.any(|mount| {
                let old = match &mount.source {
                    Source::Path(old) => Some(old),
                    Source::Volume(name) => {
                        let volume = volumes.iter().find(|volume| volume.name == *name);
                        volume.and_then(|volume| volume.options.get("device"))
                    }
                };
                old.is_some_and(|old| real(old.as_ref()) == real(path))
            });
            if is_shared {
                let name = label(&twin, labels::PROJECT).to_owned();
                found.name = Some(name).filter(|name| *name != project.name);
                found.writer = Some((twin.name, os::to_slash(path)));
                return Ok(found);
            }
        }
    }
    // Whoever chooses another name than Docker's may want a second project.
    let is_same = found.name.is_none() || has_default_name(project);
    // A takeover keeps the names of volumes.
    volumes.retain(|volume| volume.owns_data() && !own.contains(&volume.name));
    for volume in volumes {
        let source = Source::Volume(volume.name.clone());
        let user = containers
            .iter()
            .find(|container| container.mounts.iter().any(|mount| mount.source == source));
        let service = user.map(|user| label(user, labels::SERVICE));
        if volume.anonymous {
            let service = service.filter(|name| with_anonymous.contains(name));
            let text = service.map(|name| format!("anonymous volumes of service {name}"));
            // orc's own have other names.
            found.has_volume |= is_same && text.is_some() && !found.has_own_data;
            found.data.extend(text);
        } else if named.contains(&volume.name) || found.name.is_some() && user.is_some() {
            found.has_volume |= is_same || named.contains(&volume.name);
            found.data.insert(format!("volume {}", volume.name));
        }
    }
    Ok(found)
}
