//! Allocates the devices of device plugins to pods.
//!
//! A pod holds its devices while it has a sandbox. Its containers record them in a label, from which a restarted
//! daemon recovers them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use orc_base::task::Tasks;
use orc_base::{Context, Error, Result};
use orc_engine::Engine;
use orc_host::Sandboxes as _;
use orc_host::container::device_request::DeviceRequest;
use orc_host::container::{ContainerSpec, Device, Mount, Submounts};
use orc_host::volume::csi::CsiNode as _;
use orc_kubelet::DeviceShare;
use tokio::sync::{Mutex, OnceCell};

use crate::kubelet::containers::pod_containers;
use crate::kubelet::device_proto::{self as proto, ContainerAllocation, DeviceIds, List};
use crate::kubelet::device_registry::{Plugin, Registry};

pub(super) const DIRECTORY: &str = "/var/lib/kubelet/device-plugins";
/// The pod's [`Allocation`], as JSON.
const LABEL: &str = "io.kubernetes.pod.devices";

/// Device IDs by resource.
type Allocation = BTreeMap<String, Vec<String>>;

pub(super) struct DevicePlugins {
    engine: Arc<Engine>,
    registry: Arc<Registry>,
    server: OnceCell<Tasks>,
    /// By sandbox ID.
    allocations: Mutex<BTreeMap<String, Allocation>>,
}

impl DevicePlugins {
    pub(super) fn new(engine: Arc<Engine>, directory: &Path) -> Self {
        Self {
            engine,
            registry: Arc::new(Registry::load(directory)),
            server: OnceCell::new(),
            allocations: Mutex::default(),
        }
    }

    /// Opens the registration socket. Idempotent.
    pub(super) async fn start(&self) -> Result<()> {
        let started = self.server.get_or_try_init(|| async {
            let directory = self
                .engine
                .kubelet_path(DIRECTORY)
                .await?
                .unwrap_or_default();
            self.registry.clone().serve(Path::new(&directory))
        });
        started
            .await
            .map(drop)
            .context(|| "listen for device plugins")
    }

    pub(super) fn counts(&self) -> BTreeMap<String, [usize; 2]> {
        let count = |plugin: &Plugin| {
            [
                plugin.devices.len(),
                plugin
                    .devices
                    .values()
                    .filter(|is_healthy| **is_healthy)
                    .count(),
            ]
        };
        self.registry
            .plugins()
            .iter()
            .map(|(name, plugin)| (name.clone(), plugin.as_ref().map_or([0; 2], count)))
            .collect()
    }

    pub(super) async fn changed(&self) {
        self.registry.changed.notified().await;
    }

    pub(super) async fn add_to(
        &self,
        shares: &[DeviceShare],
        spec: &mut ContainerSpec,
    ) -> Result<()> {
        spec.labels.remove(LABEL);
        for share in shares {
            // An administrator can also advertise a resource, which then has no devices.
            let Some(plugin) = self.registry.plugins().get(&share.resource).cloned() else {
                continue;
            };
            let added = async {
                let plugin =
                    plugin.ok_or_else(|| Error::unavailable("its device plugin is not running"))?;
                let allocation = self
                    .reserve(spec.sandbox.as_deref().unwrap_or_default(), share, &plugin)
                    .await?;
                let ids = DeviceIds {
                    ids: allocation[&share.resource][share.range.clone()].to_vec(),
                    allocation_size: 0,
                };
                let mut response: List<ContainerAllocation> = plugin
                    .call(
                        proto::ALLOCATE,
                        &List {
                            items: vec![ids.clone()],
                        },
                    )
                    .await?;
                apply(
                    response
                        .items
                        .pop()
                        .ok_or_else(|| Error::invalid("its device plugin returned no container"))?,
                    spec,
                );
                spec.labels
                    .insert(LABEL.to_owned(), serde_json::to_string(&allocation)?);
                if plugin.options.pre_start_required {
                    plugin.call::<()>(proto::PRE_START, &ids).await?;
                }
                Ok::<_, Error>(())
            };
            added
                .await
                .context(|| format!("allocate {}", share.resource))?;
        }
        Ok(())
    }

    /// Returns the pod's allocation, which has `share.total` devices of the resource.
    async fn reserve(
        &self,
        sandbox: &str,
        share: &DeviceShare,
        plugin: &Plugin,
    ) -> Result<Allocation> {
        let mut allocations = self.allocations.lock().await;
        for container in pod_containers(&*self.engine).await? {
            let recorded = container
                .spec
                .labels
                .get(LABEL)
                .and_then(|text| serde_json::from_str::<Allocation>(text).ok());
            if let Some((sandbox, recorded)) = container.spec.sandbox.zip(recorded) {
                allocations.entry(sandbox).or_default().extend(recorded);
            }
        }
        let sandboxes = self.engine.list_sandboxes().await?;
        allocations.retain(|id, _| sandboxes.iter().any(|sandbox| sandbox.id == *id));
        let held = allocations
            .get(sandbox)
            .and_then(|allocation| allocation.get(&share.resource));
        if held.is_none_or(|ids| ids.len() != share.total) {
            let taken = BTreeSet::from_iter(
                allocations
                    .values()
                    .filter_map(|allocation| allocation.get(&share.resource))
                    .flatten(),
            );
            let free = plugin
                .devices
                .iter()
                .filter(|(id, is_healthy)| **is_healthy && !taken.contains(id));
            let free = free.map(|(id, _)| id.clone()).collect();
            let chosen = choose(plugin, free, share.total).await?;
            allocations
                .entry(sandbox.to_owned())
                .or_default()
                .insert(share.resource.clone(), chosen);
        }
        Ok(allocations[sandbox].clone())
    }
}

async fn choose(plugin: &Plugin, mut free: Vec<String>, count: usize) -> Result<Vec<String>> {
    if free.len() < count {
        return Err(Error::exhausted(format!(
            "the pod needs {count} devices, and {} healthy ones are free",
            free.len()
        )));
    }
    if plugin.options.get_preferred_allocation_available {
        let request = DeviceIds {
            ids: free.clone(),
            allocation_size: count.try_into().unwrap_or(i32::MAX),
        };
        let preferred: List<DeviceIds> = plugin
            .call(
                proto::PREFERRED,
                &List {
                    items: vec![request],
                },
            )
            .await?;
        free.sort_by_key(|id| !preferred.items.iter().any(|item| item.ids.contains(id)));
    }
    free.truncate(count);
    Ok(free)
}

/// As with the kubelet, the container's own variables and mounts take precedence.
fn apply(
    ContainerAllocation {
        envs,
        mounts,
        devices,
        annotations,
        mut cdi_devices,
    }: ContainerAllocation,
    spec: &mut ContainerSpec,
) {
    spec.env.splice(
        ..0,
        envs.iter().map(|(name, value)| format!("{name}={value}")),
    );
    for mount in mounts {
        if spec
            .mounts
            .iter()
            .all(|other| other.target() != mount.container_path)
        {
            spec.mounts.push(Mount::Bind {
                source: mount.host_path.into(),
                target: mount.container_path,
                read_only: mount.read_only,
                propagation: None,
                create_source: false,
                submounts: Submounts::Follow,
            });
        }
    }
    for device in devices {
        if spec
            .devices
            .iter()
            .all(|other| other.target != device.container_path)
        {
            spec.devices.push(Device {
                source: device.host_path,
                target: device.container_path,
                permissions: device.permissions,
            });
        }
    }
    let annotated = annotations
        .iter()
        .filter(|(key, _)| key.starts_with("cdi.k8s.io/"));
    cdi_devices.extend(
        annotated
            .flat_map(|(_, names)| names.split(','))
            .map(str::to_owned),
    );
    spec.device_requests
        .extend(DeviceRequest::from_cdi_names(cdi_devices));
    spec.annotations.extend(annotations);
}
