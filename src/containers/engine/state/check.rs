//! Implements `orc system check`: verifies images, records and container file systems on disk.
//!
//! The image store checks and repairs its own files. This module checks the records of containers, networks
//! and volumes, and that each container has its image and rootfs. A damaged record is rewritten if the daemon
//! has it in memory. Data written by users or containers is never modified.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use orc_base::fs::Durability;
use orc_base::{Kind, Result};
use orc_host::storage::{CheckFinding, CheckOptions, CheckOutcome, CheckReport};
use orc_image::store::check::ImageUser;

use crate::container::handle::ContainerHandle;
use crate::container::lifecycle::Phase;
use crate::core::{Core, blocking};

pub(crate) async fn check(core: &Arc<Core>, options: CheckOptions) -> Result<CheckReport> {
    let mut report = core
        .request_images()
        .check(options, image_users(core))
        .await?;
    let core = core.clone();
    blocking(move || {
        report.findings.extend(check_containers(&core, options)?);
        report.findings.extend(check_orphans(&core, options)?);
        report
            .findings
            .extend(check_network_and_volume_records(&core, options)?);
        if !options.quick {
            report
                .findings
                .extend(crate::volume::standby::check(&core)?);
        }
        report.containers = core.containers.all().len() as u64;
        Ok(report)
    })
    .await
}

/// Each container with the image that it uses.
fn image_users(core: &Core) -> Vec<ImageUser> {
    let containers = core.containers.all();
    let user = |container: &Arc<ContainerHandle>| {
        let record = container.record();
        ImageUser {
            name: record.name.to_string(),
            image: record.image_id.clone(),
            is_running: !container.phase().is_stopped(),
        }
    };
    containers.iter().map(user).collect()
}

/// Checks that each container has its records, image and rootfs.
fn check_containers(core: &Core, options: CheckOptions) -> Result<Vec<CheckFinding>> {
    let snapshots: BTreeSet<_> = core.images.snapshots()?.into_iter().collect();
    let mut findings = Vec::new();
    for container in core.containers.all() {
        let (record, is_removed) = (container.record(), container.wait_state().removed);
        if is_removed {
            continue;
        }
        let name = record.name.to_string();
        let mut add = |mut finding: CheckFinding| {
            finding.needed_by = vec![name.clone()];
            findings.push(finding);
        };
        if let Some((path, error)) = core.store.unreadable_container_record(container.id()) {
            let hint =
                "run `orc system check --repair` to rewrite it from the daemon's in-memory copy";
            let mut finding = CheckFinding::new(
                "record",
                path.display().to_string(),
                error.to_string(),
                hint,
            );
            if options.repair {
                core.store.save_container(&record)?;
                container.save(&core.store, Durability::Synced)?;
                finding.resolve(CheckOutcome::Repaired, "rewritten");
            }
            add(finding);
        }
        check_network_files(core, &container)
            .into_iter()
            .for_each(&mut add);
        if !snapshots.contains(container.id()) {
            add(CheckFinding::new(
                "container",
                container.id().as_str(),
                "root filesystem is missing",
                "remove and recreate the container",
            ));
        }
        if let Err(error) = core.images.find(&record.image_id)
            && error.kind() == Kind::NotFound
        {
            add(CheckFinding::new(
                "container",
                container.id().as_str(),
                format!("image is missing: {error}"),
                "pull or build the image again, or remove the container",
            ));
        }
    }
    Ok(findings)
}

/// Reports lost files that have disconnected a running container from its networks.
fn check_network_files(core: &Core, container: &ContainerHandle) -> Vec<CheckFinding> {
    let (record, state) = (container.record(), container.state());
    if !matches!(state.lifecycle.phase, Phase::Running { .. }) || record.attachments.is_empty() {
        return Vec::new();
    }
    let finding = |path: PathBuf, problem, fix| {
        CheckFinding::new("record", path.display().to_string(), problem, fix)
    };
    let networks = record
        .attachments
        .iter()
        .filter(|attachment| attachment.overlay.is_none());
    let missing = networks
        .map(|attachment| core.store.network_file(&attachment.network))
        .filter(|path| !path.exists());
    let fix = "restore it and restart the daemon, or create the network and the container again";
    let mut findings = Vec::from_iter(
        missing.map(|path| finding(path, "the record of a network in use is missing", fix)),
    );
    if state.sandbox.is_none() {
        let path = core.store.state_file(container.id());
        findings.push(finding(
            path,
            "it was lost, and with it the container's addresses",
            "restart the container",
        ));
    }
    findings
}

/// Finds container directories and snapshots that belong to no loaded container.
fn check_orphans(core: &Core, options: CheckOptions) -> Result<Vec<CheckFinding>> {
    let (ids, _) = core.store.containers()?;
    let mut findings = Vec::new();
    let mut unreadable = BTreeSet::new();
    for id in ids {
        if core.containers.get(&id).is_some() || !core.store.is_complete(&id) {
            continue;
        }
        let Some((path, error)) = core.store.unreadable_container_record(&id) else {
            continue;
        };
        findings.push(CheckFinding::new(
            "record",
            path.display().to_string(),
            error.to_string(),
            "the container is unusable, but its data is preserved: restore the file, or remove the container's directory, and restart the daemon; until then no older volume can be removed",
        ));
        unreadable.insert(id);
    }
    for id in core.images.snapshots()? {
        let (dirs, known) = (core.store.dirs(), core.containers.get(&id).is_some());
        let known = known || core.debug_sessions.uses_snapshot(&id);
        // A container that is being created already has a directory.
        if known || unreadable.contains(&id) || dirs.container(&id).exists() {
            continue;
        }
        let mut finding = CheckFinding::new(
            "snapshot",
            id.as_str(),
            "not used by any container",
            "run `orc system check --repair` to remove it",
        );
        if options.repair {
            core.images.remove_snapshot(&id)?;
            finding.resolve(CheckOutcome::Removed, "removed");
        }
        findings.push(finding);
    }
    Ok(findings)
}

/// Checks the records of networks and volumes.
fn check_network_and_volume_records(
    core: &Core,
    options: CheckOptions,
) -> Result<Vec<CheckFinding>> {
    let mut findings = Vec::new();
    for (path, error) in core.store.unreadable_networks_and_volumes()? {
        let hint = "run `orc system check --repair` to rewrite it, if the daemon still has it in memory; otherwise restore it, or create the network or volume again, which keeps a volume's data";
        let mut finding = CheckFinding::new(
            "record",
            path.display().to_string(),
            error.to_string(),
            hint,
        );
        if options.repair && (core.networks.rewrite(&path)? || core.volumes.rewrite(&path)?) {
            finding.resolve(CheckOutcome::Repaired, "rewritten");
        }
        findings.push(finding);
    }
    Ok(findings)
}
