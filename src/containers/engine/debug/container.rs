//! Starts and removes the container of a debug session.
//!
//! A running target lends its namespaces and its tree of mounts. Any other is mounted under a layer that is
//! discarded, with read-only volumes, so it stays as it is and may start meanwhile.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_base::{Error, Id, Result, fs};
use orc_host::container::{self as host, NetworkMode};
use orc_host::exec::DEBUG_ROOT;
use orc_linux::root::{Root, clean};
use orc_notation::digest::Digest;
use orc_runtime::ShimHandle;
use orc_runtime::spec::{Mount, Namespace, Namespaces, Propagation, Rootfs, Submounts};

use crate::config::etc_files::{self, FILES, Params};
use crate::config::translate::{self, StartInputs};
use crate::config::{api_socket, mounts};
use crate::container::actions::tear_down;
use crate::container::handle::Run;
use crate::container::start::{attach_request, etc_files_dir};
use crate::core::{Core, blocking};
use crate::debug::plan::Target;
use crate::image::layers;
use crate::isolation::{self, users};
use crate::state::records::ContainerRecord;
use crate::system::info::hostname;

#[derive(Clone)]
pub(super) struct Container {
    pub core: Arc<Core>,
    pub record: Arc<ContainerRecord>,
    pub target: Arc<Target>,
    /// The snapshot that takes the writes to a target that is not running.
    pub scratch: Id,
}

/// How the container sees its target.
struct View {
    namespaces: Namespaces,
    hostname: String,
    mounts: Vec<Mount>,
    /// A path in the target, without symlinks.
    working_dir: PathBuf,
}

impl Container {
    /// Call [`Self::remove`] afterwards, also after an error.
    pub(super) async fn start(&self, output: OwnedFd) -> Result<ShimHandle> {
        let (core, record) = (&self.core, &self.record);
        let directory = core.store.dirs().run_container(&record.id);
        // Created before any resource that the next daemon may have to remove.
        fs::create_dir_all(&directory, 0o700)?;
        let view = match self.target.live() {
            Some((container, run)) => live_view(container, run),
            None => {
                let (this, (net, etc)) = (self.clone(), self.network(&directory).await?);
                // Mounting a volume may wait for a plugin or a file server.
                blocking(move || this.stopped_view(net, &etc)).await?
            }
        };
        let inputs = StartInputs {
            rootfs: self.new_rootfs(&record.id, &record.image_id)?,
            cgroup: core.cgroup_of(&record.id),
            state_dir: directory,
            log: None,
            collector: None,
            namespaces: view.namespaces,
            hostname: view.hostname,
            mounts: view.mounts,
            devices: Vec::new(),
            block_devices: Default::default(),
            host_limits: core.host_limits.clone(),
        };
        let spec = translate::container_spec(record, inputs)?;
        let mut spec = isolation::apply(core, record, spec).await?;
        spec.init = true;
        spec.process.cwd = format!("{DEBUG_ROOT}{}", view.working_dir.display());
        if let Some((container, _)) = self.target.live() {
            spec.process.isolation.users = users::container_namespace(core, container)?;
        }
        core.runtime.start_with(&spec, None, vec![output]).await
    }

    pub(super) async fn remove(&self) {
        let (this, id) = (self.clone(), &self.record.id);
        let torn_down = tear_down(&self.core, id, &self.core.cgroup_of(id)).await;
        let removed = blocking(move || {
            let remove = |id| this.core.images.remove_snapshot(id).err();
            Error::all(
                [&this.record.id, &this.scratch]
                    .into_iter()
                    .filter_map(remove),
            )
        });
        if let Err(error) = torn_down.and(removed.await) {
            tracing::warn!("{}", error.within("clean up after a debug session"));
        }
    }

    fn new_rootfs(&self, id: &Id, image: &str) -> Result<Rootfs> {
        let snapshot = self
            .core
            .images
            .create_snapshot(id, &Digest::parse(image)?)?;
        Ok(Rootfs {
            lowers: snapshot.lowers,
            upper: snapshot.upper,
            work: snapshot.work,
            readonly: false,
            volatile: true,
        })
    }

    /// The network for a target that is not running, and the directory with its `/etc` files.
    async fn network(&self, directory: &Path) -> Result<(Namespace, PathBuf)> {
        let (core, record) = (&self.core, &self.record);
        if let Some(container) = &self.target.container
            && let Some(namespace) = shared_network(core, container)
        {
            return Ok((namespace, etc_files_dir(core, container)?));
        }
        let (mut namespace, mut sandbox) = (Namespace::Host, None);
        if record.spec.network_mode != NetworkMode::Host {
            let path = core.net.create_namespace(&record.id).await?;
            if record.spec.joins_networks() {
                let request = attach_request(core, record, path.clone())?;
                sandbox = Some(core.net.attach(request).await?);
            }
            namespace = Namespace::Path(path);
        }
        let (etc, name) = (directory.join("files"), hostname(record));
        let (spec, config) = (&record.spec, core.net.config());
        let params = Params::container(spec, &record.attachments, &name, sandbox.as_ref(), config);
        fs::create_dir_all(&etc, 0o700)?;
        etc_files::write(&etc, &params)?;
        Ok((namespace, etc))
    }

    fn stopped_view(&self, net: Namespace, etc: &Path) -> Result<View> {
        let (core, target) = (&self.core, &self.target);
        let mut rootfs = self.new_rootfs(&self.scratch, &target.image_id)?;
        let mut own = Vec::new();
        if let Some(container) = &target.container {
            let image = Digest::parse(&target.image_id)?;
            rootfs
                .lowers
                .insert(0, core.images.snapshot(&container.id, &image)?.upper);
            own = read_only_mounts(core, container, &self.record.id)?;
        }
        let working_dir = stopped_working_dir(&rootfs, &own, &target.working_dir);
        let generated =
            FILES.map(|(name, path)| translate::generated_mount(etc.join(name), path, true));
        let mut all = generated.to_vec();
        all.push(Mount::Root {
            rootfs,
            mounts: mounts::merge(generated.into(), own),
            target: DEBUG_ROOT.into(),
        });
        Ok(View {
            namespaces: Namespaces {
                net,
                ..Namespaces::default()
            },
            hostname: hostname(&self.record),
            mounts: all,
            working_dir,
        })
    }
}

fn live_view(container: &ContainerRecord, run: &Run) -> View {
    let join = |name| Namespace::Path(run.shim.namespace_path(name));
    let borrow = |path: &str, target: &str| Mount::FromNamespace {
        namespace: run.shim.namespace_path("mnt"),
        path: path.into(),
        target: target.into(),
    };
    let mut mounts = Vec::from(FILES.map(|(_, path)| borrow(path, path)));
    mounts.push(borrow("/", DEBUG_ROOT));
    let root = Root::open(Path::new(&format!("/proc/{}/root", run.shim.pid())));
    let working_dir = root.and_then(|root| root.canonical(&container.effective.working_dir));
    View {
        namespaces: Namespaces {
            net: join("net"),
            ipc: join("ipc"),
            uts: join("uts"),
            pid: join("pid"),
            cgroup: Namespace::New,
        },
        hostname: hostname(container),
        mounts,
        working_dir: working_dir.unwrap_or_else(|_| "/".into()),
    }
}

/// The network namespace that outlasts the container's runs: its sandbox's, or another container's.
fn shared_network(core: &Core, container: &ContainerRecord) -> Option<Namespace> {
    let path = match (&container.sandbox, &container.spec.network_mode) {
        (Some(id), _) if core.sandboxes.get(id)?.spec.host_network => return Some(Namespace::Host),
        (Some(id), _) => core.net.namespace_path(id),
        (None, NetworkMode::Container(other)) => {
            core.find(other).ok()?.run()?.shim.namespace_path("net")
        }
        (None, _) => return None,
    };
    Some(Namespace::Path(path))
}

/// The container's mounts. Unlike a start, this leaves out a missing bind source, and does not create it.
fn read_only_mounts(core: &Core, container: &ContainerRecord, owner: &Id) -> Result<Vec<Mount>> {
    let mut container = container.clone();
    container.mounts.retain(|mount| match mount {
        host::Mount::Bind { source, .. } => api_socket::resolve(source, &core.socket).exists(),
        _ => true,
    });
    let mut mounts = mounts::resolve(core, &container, owner)?;
    // The files are copied in one step, so a missing one would take the others with it.
    mounts.retain(|mount| !matches!(mount, Mount::Copy { source, .. } if !source.exists()));
    for mount in &mut mounts {
        if let Mount::Bind { readonly, .. } | Mount::Subpath { readonly, .. } = mount {
            *readonly = true;
        }
        if let Mount::Bind {
            submounts,
            propagation,
            ..
        } = mount
        {
            *propagation = Propagation::Private;
            if *submounts == Submounts::Writable {
                *submounts = Submounts::Follow;
            }
        }
    }
    Ok(mounts)
}

/// The runtime creates a missing working directory, which it cannot do in a read-only volume.
fn stopped_working_dir(rootfs: &Rootfs, mounts: &[Mount], path: &str) -> PathBuf {
    let path = clean(path);
    let mut mounts = mounts
        .iter()
        .filter(|mount| path.starts_with(mount.target()));
    let found = match mounts.next_back() {
        Some(Mount::Bind { source, target, .. }) => {
            let rest = path.strip_prefix(target).unwrap_or(&path);
            let inside =
                Root::open(source).and_then(|root| root.canonical(Path::new("/").join(rest)));
            inside.map(|inside| clean(&format!("{target}{}", inside.display())))
        }
        Some(other) => Ok(other.target().into()),
        None => layers::open(&rootfs.lowers).and_then(|root| root.canonical(&path)),
    };
    found.unwrap_or_else(|_| "/".into())
}
