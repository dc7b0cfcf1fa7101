//! Creates a container without starting it: its name, directories, volumes and record.
//!
//! The record is written last and synced. After a crash before that point, recovery finds a directory without
//! a record and removes it, along with the anonymous volumes listed in its intent file.

use std::sync::Arc;

use orc_base::failpoint::failpoint;
use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Id, Name, Result};
use orc_host::container::{
    ContainerSpec, Created, IMAGE_VIEW_LABEL, InjectedFile, LATE_BINDS_LABEL, Mount, NamespaceMode,
    NetworkMode,
};
use orc_host::volume::VolumeSpec;
use orc_image::image::Image;
use orc_registry::oci::platform::Platform;

use crate::config::effective::effective;
use crate::config::translate::host_limit_warnings;
use crate::config::validate::validate;
use crate::config::{limits, mounts, secret_files};
use crate::container::handle::ContainerHandle;
use crate::container::start::populate_volumes;
use crate::core::{Core, blocking};
use crate::network::{links, overlays};
use crate::state::records::{ContainerRecord, FORMAT, StateRecord};
use crate::stdio::log_config;

pub(crate) async fn create(
    core: &Arc<Core>,
    name: Option<&str>,
    mut spec: ContainerSpec,
) -> Result<Created> {
    let _in_flight = crate::system::in_flight::Creation::begin(core, &spec);
    let name: Option<Name> = name
        .map(|name| name.trim_start_matches('/').parse())
        .transpose()?;
    log_config::apply_defaults(&mut spec.log, &core.log_defaults);
    if spec.sandbox.is_none() {
        spec.shm_bytes = core.host_limits.defaults.shm_bytes(spec.shm_bytes);
    }
    let mut warnings = validate(&spec)?;
    warnings.extend(host_limit_warnings(&spec, &core.host_limits));
    warnings.extend(limits::warnings(core, &spec)?);
    let image = select_image(core, &spec)?;
    check_namespace_owners(core, &spec)?;
    let sandbox = spec.sandbox.as_deref();
    let sandbox = sandbox.map(|name| core.sandboxes.join(name)).transpose()?;
    let id = sandbox
        .as_ref()
        .and_then(|sandbox| crate::sandbox::namespaces::container_id(core, &sandbox.record))
        .unwrap_or_else(Id::random);
    let reservation = core.containers.reserve(name, &id)?;
    let mut effective = effective(&id, &spec, &image.config)?;
    if let Some(sandbox) = &sandbox {
        effective.hostname.clone_from(&sandbox.record.hostname);
    }
    if let NetworkMode::Container(other) = &spec.network_mode {
        effective.hostname = crate::system::info::hostname(&core.find(other)?.record());
    }
    let (file_records, files) = secret_files::extract(&mut spec)?;
    let inherited = mounts::inherited(core, &spec)?;
    let attachments = overlays::container_attachments(core, &spec).await?;
    let image_id = |name: &str| Ok(core.images.find(name)?.id.to_string());
    let plan = mounts::plan(&spec, &effective, inherited, &image_id)?;
    if !spec.labels.contains_key(LATE_BINDS_LABEL) {
        mounts::check_sources(&plan.mounts, &core.socket)?;
    }
    warnings.extend(crate::config::api_socket::warnings(
        &plan.mounts,
        &core.socket,
    ));
    let mut record = ContainerRecord {
        format: FORMAT,
        name: reservation.name().clone(),
        created: core.now(),
        image_id: image.id.to_string(),
        attachments,
        mounts: plan.mounts,
        anonymous: plan.anonymous,
        files: file_records,
        sandbox: sandbox.as_ref().map(|sandbox| sandbox.record.id.clone()),
        effective,
        spec,
        id: id.clone(),
    };
    warnings.extend(crate::isolation::configure(
        core,
        &mut record,
        Some(&image),
    )?);
    links::check_exist(core, &record)?;
    crate::volume::sent::follow_task(core, &record.spec).await;
    if let Err(error) = create_on_disk(core, &record, &image, &files).await {
        roll_back(core, &record).await;
        return Err(error.within(format!("create container {}", record.name)));
    }
    warnings.extend(crate::container::shutdown::boot_warning(core, &record.spec));
    failpoint("create", "recorded");
    let container = Arc::new(ContainerHandle::new(
        record,
        StateRecord::new(&core.boot_id),
    ));
    core.containers.insert(container.clone());
    drop(sandbox);
    reservation.commit();
    crate::volume::sent::await_update(&container.record().spec).await?;
    core.emit(&container, "create", &[]);
    Ok(Created {
        id: id.to_string(),
        warnings,
    })
}

/// Selects the image for the requested platform, or else for the host's.
///
/// A tag refers to the variant that was pulled last. The other variants are found by the index digest that
/// they share with it.
fn select_image(core: &Core, spec: &ContainerSpec) -> Result<Image> {
    let tagged = core.images.find(&spec.image)?;
    let requested = spec.platform.as_deref().filter(|text| !text.is_empty());
    let wanted = requested.map_or_else(|| Ok(Platform::host()), str::parse)?;
    let platform = |image: &Image| Platform::new(&image.os, &image.architecture, &image.variant);
    if wanted.os != "linux" {
        return Err(Error::invalid(format!(
            "the platform {wanted} cannot run on this Linux host"
        )));
    }
    if wanted.accepts(&platform(&tagged)) {
        return Ok(tagged);
    }
    let id = spec.image.trim_start_matches("sha256:");
    let is_variant = |other: &Image| {
        let mut digests = other.repo_digests.iter();
        !tagged.id.hex().starts_with(id)
            && digests.any(|digest| tagged.repo_digests.contains(digest))
    };
    let variants = core.images.list()?.into_iter().filter(is_variant);
    let variants = variants.filter(|image| wanted.accepts(&platform(image)));
    match variants.max_by_key(|image| image.created) {
        Some(image) => Ok(image),
        // An emulator may run another architecture, but nothing runs another operating system.
        None if requested.is_none() && matches!(tagged.os.as_str(), "" | "linux") => Ok(tagged),
        None if requested.is_none() => Err(Error::invalid(format!(
            "image {} has the platform {}, which cannot run on this Linux host",
            spec.image,
            platform(&tagged)
        ))),
        None => Err(Error::not_found(format!(
            "image {} was found but its platform ({}) does not match the specified platform ({wanted})",
            spec.image,
            platform(&tagged)
        ))),
    }
}

/// Containers whose namespaces are joined must exist at creation. They must be running only at start.
fn check_namespace_owners(core: &Core, spec: &ContainerSpec) -> Result<()> {
    if let NetworkMode::Container(other) = &spec.network_mode {
        core.find(other)?;
    }
    for mode in [&spec.ipc, &spec.pid, &spec.uts] {
        if let NamespaceMode::Container(other) = mode {
            core.find(other)?;
        }
    }
    Ok(())
}

async fn create_on_disk(
    core: &Arc<Core>,
    record: &ContainerRecord,
    image: &Image,
    files: &[InjectedFile],
) -> Result<()> {
    // Create the log directory now, so that an attach before the first start can watch it.
    fs::create_dir_all(&core.store.log_dir(&record.id), 0o700)?;
    if !record.anonymous.is_empty() {
        core.store.save_intent(&record.id, &record.anonymous)?;
    }
    secret_files::save_contents(&core.store, &record.id, files)?;
    failpoint("create", "intent");
    let snapshot = core.images.create_snapshot(&record.id, &image.id)?;
    if !record.spec.labels.contains_key(IMAGE_VIEW_LABEL) {
        orc_image::store::init_files::create(&snapshot.upper, &snapshot.lowers)
            .context(|| "create /.dockerenv and /etc/mtab")?;
    }
    failpoint("create", "snapshot");
    create_volumes(core, record).await?;
    failpoint("create", "volumes");
    populate_volumes(core, record).await?;
    failpoint("create", "filled");
    core.store.save_state(
        &record.id,
        &StateRecord::new(&core.boot_id),
        Durability::Process,
    )?;
    let (core, record) = (core.clone(), record.clone());
    blocking(move || {
        core.store.save_container(&record)?;
        core.store.mark_created(&record.id);
        Ok(())
    })
    .await
}

async fn create_volumes(core: &Arc<Core>, record: &ContainerRecord) -> Result<()> {
    let volumes: Vec<(VolumeSpec, bool)> = record
        .mounts
        .iter()
        .filter_map(|mount| match mount {
            Mount::Volume {
                name,
                labels,
                driver,
                options,
                ..
            } => {
                let spec = VolumeSpec {
                    name: name.clone(),
                    labels: labels.clone(),
                    driver: driver.clone(),
                    options: options.clone(),
                };
                Some((spec, record.anonymous.contains(name)))
            }
            _ => None,
        })
        .collect();
    if volumes.is_empty() {
        return Ok(());
    }
    let core = core.clone();
    blocking(move || {
        for (spec, anonymous) in volumes {
            let (volume, is_new) = core.volumes.get_or_create(&spec, anonymous, core.now())?;
            if is_new {
                core.emit_volume("create", &volume.name, &volume.driver);
            }
        }
        Ok(())
    })
    .await
}

async fn roll_back(core: &Arc<Core>, record: &ContainerRecord) {
    let (core, id, volumes) = (core.clone(), record.id.clone(), record.anonymous.clone());
    let result = blocking(move || remove_partial(&core, &id, &volumes));
    if let Err(error) = result.await {
        tracing::warn!("{}", error.within("clean up after a failed create"));
    }
}

/// Removes the resources of a create that did not complete.
pub(crate) fn remove_partial(core: &Core, id: &Id, volumes: &[String]) -> Result<()> {
    let removed = volumes.iter().map(|name| {
        core.volumes
            .remove(name, |_| None)
            .map(drop)
            .or_else(|error| match error.kind() {
                orc_base::Kind::NotFound => Ok(()),
                _ => Err(error),
            })
    });
    let mut errors: Vec<Error> = removed.filter_map(Result::err).collect();
    errors.extend(core.images.remove_snapshot(id).err());
    // Removed last, because it holds the intent file that lists the volumes.
    if errors.is_empty() {
        errors.extend(fs::remove_dir_all(&core.store.dirs().container(id)).err());
    }
    Error::all(errors).context(|| format!("remove partially created container {}", id.short()))
}
