//! Volumes provided by plugins. The plugin owns the data; the engine's record adds labels and tracks mounts.
//!
//! Plugins count mounts, so each `Mount` needs exactly one `Unmount`. A mount's ID is recorded before `Mount`
//! is sent, and stays until the plugin has responded to `Unmount`. A recorded mount that is not in use is
//! stale, and is released by the next operation on the volume or by the next daemon.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use orc_base::{Context, Error, Id, Kind, Result, Time};
use orc_host::volume::Volume;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::state::records::{FORMAT, VolumeRecord};
use crate::volume::driver::{CheckUnused, Records, VolumeDriver};
use crate::volume::name_locks::NameLocks;
use crate::volume::plugin::client::{Client, json_field, json_str};
use crate::volume::plugin::discovery;

/// After a boot, containers may start before their plugin. Docker also waits 15 s for it.
const MOUNT_RETRIES: u32 = 30;
const MOUNT_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The outcome of a plugin's handshake.
#[derive(Clone, Copy)]
struct Activation {
    /// The modification time of the socket, which changes when the plugin restarts.
    socket_mtime: Option<SystemTime>,
    is_volume_driver: bool,
    global: bool,
}

/// An activated volume plugin.
struct Plugin {
    client: Client,
    global: bool,
}

pub(crate) struct PluginVolumes {
    /// The directory under which plugins are discovered.
    host_root: PathBuf,
    records: Records,
    /// The mount points in use, by mount ID and volume.
    active: Mutex<BTreeMap<(Id, String), PathBuf>>,
    activations: Mutex<BTreeMap<String, Activation>>,
    names: Arc<NameLocks>,
}

impl PluginVolumes {
    /// Loads the records without contacting any plugin.
    pub(crate) fn new(records: Records, names: Arc<NameLocks>, host_root: &Path) -> Self {
        Self {
            host_root: host_root.to_owned(),
            records,
            active: Mutex::default(),
            activations: Mutex::default(),
            names,
        }
    }

    /// The volume drivers that have been activated.
    pub(crate) fn drivers(&self) -> Vec<String> {
        let mut activations = self.activations.lock().clone();
        activations.retain(|_, activation| activation.is_volume_driver);
        activations.into_keys().collect()
    }

    /// The volumes of all plugins. For a plugin that does not respond, the records are used instead.
    pub(crate) fn list(&self) -> Vec<Volume> {
        let (mut listed, mut recorded) = (Vec::new(), self.records.list());
        for plugin in self.installed() {
            match plugin.client.query("VolumeDriver.List", &json!({})) {
                Ok(response) => {
                    let volumes = json_field(&response, "Volumes")
                        .as_array()
                        .into_iter()
                        .flatten();
                    listed.extend(volumes.map(|reported| {
                        self.to_volume(&plugin, json_str(reported, "Name"), reported)
                    }));
                    recorded.retain(|volume| volume.driver != plugin.client.name);
                }
                Err(error) => tracing::warn!(%error, "cannot list the volumes of a plugin"),
            }
        }
        listed.retain(|volume| {
            let record = self.records.get(&volume.name);
            record.is_none_or(|record| record.driver == volume.driver)
        });
        listed.extend(recorded);
        listed
    }

    fn try_create(&self, requested: Volume) -> Result<(Volume, bool)> {
        let (plugin, name) = (self.plugin(&requested.driver)?, requested.name.clone());
        let has_record = self.records.get(&name).is_some();
        self.records.check_no_local_data(&name)?;
        let mountpoint = match self.fetch(&plugin, &name)? {
            Some(volume) if has_record => return Ok((volume, false)),
            Some(volume) => volume.mountpoint,
            None => {
                let arguments = json!({ "Name": name, "Opts": requested.options });
                plugin.client.change("VolumeDriver.Create", &arguments)?;
                String::new()
            }
        };
        let volume = Volume {
            mountpoint,
            global: plugin.global,
            ..requested
        };
        let mounts = self
            .records
            .lock()
            .get(&name)
            .map(|record| record.mounts.clone());
        self.records.save(VolumeRecord {
            format: FORMAT,
            volume: volume.clone(),
            mounts: mounts.unwrap_or_default(),
        })?;
        Ok((volume, true))
    }

    fn mount_with_retries(&self, name: &str, owner: &Id) -> Result<PathBuf> {
        let _guard = self.names.lock(name);
        for _ in 0..MOUNT_RETRIES {
            match self.try_mount(name, owner) {
                Err(error) if error.kind() == Kind::Unavailable => {
                    std::thread::sleep(MOUNT_RETRY_DELAY);
                }
                other => return other,
            }
        }
        self.try_mount(name, owner)
    }

    fn try_mount(&self, name: &str, owner: &Id) -> Result<PathBuf> {
        let key = (owner.clone(), name.to_owned());
        if let Some(path) = self.active.lock().get(&key) {
            return Ok(path.clone());
        }
        self.release_stale(name)?;
        let mut record = self.records.record(name)?;
        let client = self.plugin_for_volume(&record.volume)?.client;
        record.mounts.insert(owner.clone());
        self.records.save(record.clone())?;
        let mounted = client.change("VolumeDriver.Mount", &json!({ "Name": name, "ID": owner }));
        if mounted
            .as_ref()
            .is_err_and(|error| error.kind() != Kind::Timeout)
        {
            record.mounts.remove(owner);
            self.records.save(record.clone())?;
        }
        let mountpoint = json_str(&mounted?, "Mountpoint").to_owned();
        let path = PathBuf::from(&mountpoint);
        // From here on, releasing `owner` unmounts the volume.
        self.active.lock().insert(key, path.clone());
        if !path.is_absolute() {
            return Err(Error::internal(format!(
                "plugin {} returned the mount point {mountpoint:?}, which is not an absolute path",
                client.name
            )));
        }
        if record.volume.mountpoint != mountpoint {
            record.volume.mountpoint = mountpoint;
            self.records.save(record)?;
        }
        Ok(path)
    }

    /// Marks the mounts of `owner` as stale, and returns their volumes for [`Self::unmount_stale`].
    pub(crate) fn deactivate(&self, owner: &Id) -> Vec<String> {
        let mut active = self.active.lock();
        let released = active.extract_if(.., |(id, _), _| id == owner);
        released.map(|((_, name), _)| name).collect()
    }

    /// The volumes that have a recorded mount.
    pub(crate) fn mounted(&self) -> Vec<String> {
        let records = self.records.lock();
        let mounted = records
            .iter()
            .filter(|(_, record)| !record.mounts.is_empty());
        mounted.map(|(name, _)| name.clone()).collect()
    }

    /// Unmounts the stale mounts of these volumes. Failures are logged and retried later.
    pub(crate) fn unmount_stale(&self, names: &[String]) {
        for name in names {
            let _guard = self.names.lock(name);
            if let Err(error) = self.release_stale(name) {
                tracing::warn!(%error, "cannot unmount volume {name}; retrying when it is next used");
            }
        }
    }

    fn release_stale(&self, name: &str) -> Result<()> {
        let Ok(mut record) = self.records.record(name) else {
            return Ok(());
        };
        for id in record.mounts.clone() {
            if self
                .active
                .lock()
                .contains_key(&(id.clone(), name.to_owned()))
            {
                continue;
            }
            let client = self.plugin_for_volume(&record.volume)?.client;
            match client.change("VolumeDriver.Unmount", &json!({ "Name": name, "ID": id })) {
                Ok(_) => {}
                // A plugin that restarted may not know the mount, and would reject it forever.
                Err(error) if error.kind() == Kind::Internal => {
                    tracing::warn!(%error, "cannot unmount volume {name}");
                }
                Err(error) => return Err(error),
            }
            record.mounts.remove(&id);
            self.records.save(record.clone())?;
        }
        Ok(())
    }

    /// The protocol has no error codes, so any error from the plugin is taken to mean that the volume does
    /// not exist.
    fn fetch(&self, plugin: &Plugin, name: &str) -> Result<Option<Volume>> {
        let arguments = json!({ "Name": name });
        let response = match plugin.client.query("VolumeDriver.Get", &arguments) {
            Err(error) if error.kind() == Kind::Internal => return Ok(None),
            other => other?,
        };
        let found = json_field(&response, "Volume");
        if found.is_null() {
            return Ok(None);
        }
        let mut volume = self.to_volume(plugin, name, found);
        let status = json_field(found, "Status").as_object();
        volume.status = status.cloned().into_iter().flatten().collect();
        if volume.mountpoint.is_empty()
            && let Ok(response) = plugin.client.query("VolumeDriver.Path", &arguments)
        {
            volume.mountpoint = json_str(&response, "Mountpoint").to_owned();
        }
        Ok(Some(volume))
    }

    /// Combines what a plugin reports with the record.
    fn to_volume(&self, plugin: &Plugin, name: &str, reported: &Value) -> Volume {
        let recorded = self.records.get(name).unwrap_or_default();
        Volume {
            name: name.to_owned(),
            driver: plugin.client.name.clone(),
            mountpoint: json_str(reported, "Mountpoint").to_owned(),
            created: json_str(reported, "CreatedAt")
                .parse::<Time>()
                .unwrap_or(recorded.created),
            global: plugin.global,
            ..recorded
        }
    }

    /// The volume plugins that respond to the handshake.
    fn installed(&self) -> impl Iterator<Item = Plugin> {
        discovery::names(&self.host_root)
            .into_iter()
            .filter_map(|name| {
                self.plugin(&name)
                    .inspect_err(|error| tracing::debug!(%error, "skipping plugin"))
                    .ok()
            })
    }

    /// The plugin of an existing volume. A missing plugin is `Unavailable`, because `NotFound` would suggest
    /// that the volume is missing.
    fn plugin_for_volume(&self, volume: &Volume) -> Result<Plugin> {
        self.plugin(&volume.driver)
            .map_err(|error| match error.kind() {
                Kind::NotFound => error.with_kind(Kind::Unavailable),
                _ => error,
            })
    }

    fn plugin(&self, name: &str) -> Result<Plugin> {
        let client = Client {
            name: name.to_owned(),
            socket: discovery::socket(&self.host_root, name)?,
        };
        let socket_mtime = client
            .socket
            .metadata()
            .and_then(|socket| socket.modified())
            .ok();
        let known = self.activations.lock().get(name).copied();
        let activation = match known.filter(|known| known.socket_mtime == socket_mtime) {
            Some(activation) => activation,
            None => activate(&client, socket_mtime)?,
        };
        self.activations.lock().insert(name.to_owned(), activation);
        if !activation.is_volume_driver {
            return Err(Error::invalid(format!(
                "plugin {name} is not a volume driver"
            )));
        }
        Ok(Plugin {
            client,
            global: activation.global,
        })
    }
}

impl VolumeDriver for PluginVolumes {
    fn records(&self) -> &Records {
        &self.records
    }

    /// Queries the volume's plugin or, if there is no record, all plugins.
    fn inspect(&self, name: &str) -> Result<Option<Volume>> {
        if let Some(volume) = self.records.get(name) {
            return self.fetch(&self.plugin_for_volume(&volume)?, name);
        }
        Ok(self.installed().find_map(|plugin| {
            self.fetch(&plugin, name)
                .inspect_err(|error| tracing::warn!(%error, "cannot look for volume {name}"))
                .ok()?
        }))
    }

    fn create(&self, requested: Volume) -> Result<(Volume, bool)> {
        let action = format!("create volume {}", requested.name);
        self.try_create(requested).context(|| action)
    }

    fn mount(&self, name: &str, owner: &Id) -> Result<PathBuf> {
        self.mount_with_retries(name, owner)
            .context(|| format!("mount volume {name}"))
    }

    fn adopt_mount(&self, name: &str, owner: &Id) {
        if let Some(volume) = self.records.get(name) {
            self.active
                .lock()
                .insert((owner.clone(), volume.name), volume.mountpoint.into());
        }
    }

    fn remove(&self, name: &str, check_unused: CheckUnused<'_>) -> Result<Option<Volume>> {
        let _guard = self.names.lock(name);
        check_unused()?;
        if self.active.lock().keys().any(|(_, volume)| volume == name) {
            return Err(Error::conflict(format!("remove {name}: volume is in use")));
        }
        self.release_stale(name)?;
        let volume = self.inspect(name)?;
        if let Some(volume) = &volume {
            let client = self.plugin_for_volume(volume)?.client;
            client.change("VolumeDriver.Remove", &json!({ "Name": name }))?;
        }
        self.records.remove(name)?;
        Ok(volume)
    }

    fn release(&self, owner: &Id) -> Result<()> {
        self.unmount_stale(&self.deactivate(owner));
        Ok(())
    }

    fn data_dir(&self, name: &str) -> Result<PathBuf> {
        let driver = self.records.record(name)?.volume.driver;
        Err(Error::unsupported(format!(
            "the data of volume {name} is managed by plugin {driver}"
        )))
    }

    fn forget(&self, name: &str) -> Result<()> {
        let _guard = self.names.lock(name);
        self.records.remove(name)
    }
}

fn activate(client: &Client, socket_mtime: Option<SystemTime>) -> Result<Activation> {
    let manifest = client.query("Plugin.Activate", &json!({}))?;
    let mut implements = json_field(&manifest, "Implements")
        .as_array()
        .into_iter()
        .flatten();
    let is_volume_driver = implements.any(|name| name == "VolumeDriver");
    // `Capabilities` is optional.
    let global = is_volume_driver
        && client
            .query("VolumeDriver.Capabilities", &json!({}))
            .is_ok_and(|response| {
                json_str(json_field(&response, "Capabilities"), "Scope")
                    .eq_ignore_ascii_case("global")
            });
    Ok(Activation {
        socket_mtime,
        is_volume_driver,
        global,
    })
}
