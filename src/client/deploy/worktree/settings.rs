//! Chooses a copy's name and ports, gets consent for the data that it shares, and stores all three.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::Path;

use orc_base::fs::{Durability, write_atomic};
use orc_base::{Error, Result, os};
use orc_compose::load::files::LocalFiles;
use orc_compose::model::Project;
use orc_compose::model::resources::Volume;
use orc_compose::record::Location;
use orc_compose::record::paths::written_volumes;
use orc_compose::state::labels;
use orc_compose::worktree::checkout::Checkout;
use orc_compose::worktree::{
    PORTS, SETTINGS_FILE, Settings, Stored, WorktreeCopy, port_candidates,
};
use orc_host::container::Container;
use orc_host::volume::is_data_path;
use orc_terminal::{escape, out};

use crate::connection::Connection;
use crate::context::ProjectContext;
use crate::protection::environment::ask;
use crate::select;
use crate::worktree::repository;

const MAX_NAME_ATTEMPTS: u32 = 100;

/// For a command that creates containers. Returns whether the settings have changed, so that `project` must be loaded again.
pub async fn establish(connection: &dyn Connection, project: &Project, yes: bool) -> Result<bool> {
    let Some((copy, directory)) = project
        .worktree
        .as_ref()
        .and_then(|copy| Some((copy, copy.checkout.linked.as_ref()?)))
    else {
        return Ok(false);
    };
    let mut copy = copy.clone();
    let unconfirmed = &shared_data(project, &copy) - &copy.settings.shared;
    if !unconfirmed.is_empty() && !yes {
        let all = Vec::from_iter(unconfirmed.iter().map(String::as_str)).join(", ");
        ask(&format!(
            "the copy of project {} would write to data that other checkouts use too ({all})",
            copy.original
        ))
        .await?;
    }
    copy.settings.shared.extend(unconfirmed);
    let containers = select::all_containers(connection, None).await?;
    let mut name = project.name.clone();
    if copy.is_new {
        choose_suffix(connection, &mut copy, &containers).await?;
        name = copy.settings.name_of(&copy.original);
    }
    let renamed = copy.containers.iter();
    let renamed = renamed.map(|(old, rest)| (old.clone(), format!("{name}{rest}")));
    // `-p` with another name makes no copy of that project.
    let is_copy = name != copy.original;
    copy.settings.containers.extend(renamed.filter(|_| is_copy));
    let is_local = !connection.is_remote().await?;
    choose_ports(&mut copy, &name, &containers, is_local)?;

    let (mut stored, settings) = (Stored::read(&LocalFiles, directory)?, &copy.settings);
    if stored.copies.contains(settings) {
        return Ok(false);
    }
    remove_entry(&mut stored, settings);
    stored.copies.push(settings.clone());
    store(directory, &stored)?;
    if copy.is_new {
        out::note(&format!(
            "This worktree runs project {name}, a copy of {}",
            copy.original
        ));
        for note in &copy.notes {
            out::note(&escape::line(&format!("In the copy, {note}")));
        }
    }
    Ok(true)
}

/// Undoes [`establish`] after a failure, unless the copy has something that `down` must find.
pub async fn forget_if_empty(context: &ProjectContext<'_>) -> Result<()> {
    if let Some(copy) = &context.project.worktree
        && let Some(directory) = &copy.checkout.linked
        && !context.options.dry_run
        && context.is_empty().await?
    {
        let mut stored = Stored::read(&LocalFiles, directory)?;
        remove_entry(&mut stored, &copy.settings);
        store(directory, &stored)?;
        out::note("This worktree runs no copy");
    }
    Ok(())
}

fn remove_entry(stored: &mut Stored, settings: &Settings) {
    stored.copies.retain(|other| {
        (&other.directory, &other.daemon) != (&settings.directory, &settings.daemon)
    });
}

fn store(directory: &Path, stored: &Stored) -> Result<()> {
    let text = serde_json::to_string_pretty(stored)? + "\n";
    write_atomic(
        &directory.join(SETTINGS_FILE),
        text.as_bytes(),
        Durability::Synced,
    )
}

/// The container that `name` means in `directory`: the copy's, if the original has a container of that name.
pub fn container_name(
    directory: &Path,
    daemon: impl FnOnce() -> String,
    name: &str,
) -> Result<String> {
    let own = Checkout::containing(&LocalFiles, directory).and_then(|checkout| checkout.linked);
    let Some(own) = own else {
        return Ok(name.to_owned());
    };
    let (copies, daemon) = (Stored::read(&LocalFiles, &own)?.copies, daemon());
    let mut copies = copies.iter().filter(|copy| copy.daemon == daemon);
    let renamed = copies.find_map(|copy| copy.containers.get(name));
    Ok(renamed.map_or(name, String::as_str).to_owned())
}

/// Whether others reach the volume's data under another name, or the same.
pub(crate) fn is_shared(volume: &Volume, copy: &WorktreeCopy) -> bool {
    let device = volume.driver_opts.get("device");
    let is_outside =
        |device: &String| device.contains('/') && !copy.checkout.contains(Path::new(device));
    volume.external || device.is_some_and(is_outside)
}

/// What the copy writes to outside its worktree and its own volumes.
pub(super) fn shared_data(project: &Project, copy: &WorktreeCopy) -> BTreeSet<String> {
    let volumes = written_volumes(project).filter(|volume| is_shared(volume, copy));
    let mut shared = BTreeSet::from_iter(volumes.map(|volume| {
        let device = volume.driver_opts.get("device");
        device.map_or_else(|| format!("volume {}", volume.name), String::clone)
    }));
    for service in project.services.values() {
        let binds = service.volumes.iter();
        let binds = binds.filter(|mount| mount.kind == "bind" && !mount.read_only);
        let paths = binds.filter_map(|mount| Some(Path::new(mount.source.as_ref()?)));
        let outside = paths.filter(|path| is_data_path(path) && !copy.checkout.contains(path));
        shared.extend(outside.map(os::to_slash));
        let containers = service.volumes_from.iter();
        let containers = containers.filter(|source| !source.ends_with(":ro"));
        let containers = containers.filter_map(|source| source.strip_prefix("container:"));
        shared.extend(containers.map(|name| format!("the volumes of container {name}")));
    }
    shared
}

/// Adds a number while the name is that of a project from another directory, or of another worktree's copy.
async fn choose_suffix(
    connection: &dyn Connection,
    copy: &mut WorktreeCopy,
    containers: &[Container],
) -> Result<()> {
    let checkout = copy.checkout.clone();
    let is_foreign = |directory: &Path| !checkout.contains(directory);
    let mut taken = BTreeSet::new();
    for own in repository::linked(&checkout) {
        // The commands of that worktree report a damaged file.
        let stored = Stored::read(&LocalFiles, &own).into_iter();
        for other in stored.flat_map(|stored| stored.copies) {
            taken.extend(other.originals.iter().map(|name| other.name_of(name)));
        }
    }
    for container in containers {
        let directory = container.labels.get(labels::WORKING_DIR);
        if directory.is_some_and(|directory| is_foreign(Path::new(directory))) {
            taken.extend(container.labels.get(labels::PROJECT).cloned());
        }
    }
    let (label, projects) = (copy.settings.suffix.clone(), connection.projects().await?);
    for number in 2..MAX_NAME_ATTEMPTS {
        let name = copy.settings.name_of(&copy.original);
        if !taken.contains(&name) {
            let record = projects.record(&name, Location::Host).await?;
            let latest = record.revisions.last();
            if !latest.is_some_and(|latest| is_foreign(&latest.working_dir)) {
                return Ok(());
            }
        }
        copy.settings.suffix = format!("{label}-{number}");
    }
    Err(Error::exhausted(format!(
        "{MAX_NAME_ATTEMPTS} projects are named like {}-{label}: rename the worktree",
        copy.original
    )))
}

/// Keeps each port that is the copy's or still free. The ports of a remote host are known only from its containers.
fn choose_ports(
    copy: &mut WorktreeCopy,
    project: &str,
    containers: &[Container],
    is_local: bool,
) -> Result<()> {
    let (mut own, mut others) = (BTreeSet::new(), BTreeSet::new());
    for container in containers {
        let name = container.labels.get(labels::PROJECT);
        let is_own = name.is_some_and(|name| name == project);
        let ports = container.published.iter().map(|port| port.host_port);
        if is_own { &mut own } else { &mut others }.extend(ports);
    }
    let is_free = |port: u16| {
        let address = (Ipv4Addr::UNSPECIFIED, port);
        let can_bind = || TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok();
        own.contains(&port) || !others.contains(&port) && (!is_local || can_bind())
    };
    let chosen = &mut copy.settings.ports;
    let mut assigned = BTreeSet::from_iter(chosen.values().copied());
    for fixed in copy.ports.keys() {
        if !chosen.get(fixed).is_some_and(|port| is_free(*port)) {
            let mut candidates = port_candidates(project, *fixed);
            let port = candidates.find(|port| assigned.insert(*port) && is_free(*port));
            let port = port.ok_or_else(|| {
                Error::exhausted(format!(
                    "no port from {} to {} is free in place of {fixed}",
                    PORTS.start,
                    PORTS.end - 1
                ))
            })?;
            chosen.insert(*fixed, port);
        }
    }
    Ok(())
}
