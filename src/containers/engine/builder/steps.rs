//! Runs the processes of build steps. They are isolated like containers, but are not listed as containers.
//!
//! A step is a container without a stored record. Its resources are named after the step's ID and tracked in
//! its run directory, so the next daemon removes them like those of any unknown container (see `recover`).
//! `stubs` removes the mount points afterwards, so they do not appear in the layer.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use orc_base::fs;
use orc_base::{Error, Kind, Result};
use orc_builder::runner::{RunStep, StepMount, StepOutput, StepRunner};
use orc_dockerfile::graph::Network;
use orc_host::container::{ContainerSpec, NetworkMode, Resources, Ulimit};
use orc_host::image::ImageConfig;
use orc_host::image::build::DebugShell;
use orc_host::network::EndpointSpec;
use orc_net::model::{AttachRequest, Sandbox};
use orc_runtime::log::Stream;
use orc_runtime::spec::{Mount, Namespace, Namespaces, Propagation, Rootfs, Submounts};
use orc_runtime::{Attachment, ShimHandle};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use crate::builder::priority;
use crate::builder::ssh_agents::AgentSocket;
use crate::builder::stubs::Stubs;
use crate::config::effective::effective;
use crate::config::etc_files::{self, Params};
use crate::config::mounts::merge;
use crate::config::translate::{self, StartInputs};
use crate::config::validate::validate;
use crate::container::actions::tear_down;
use crate::core::Core;
use crate::network::endpoints;
use crate::state::records::{ContainerRecord, FORMAT};

/// Fixed, so that builds are reproducible. Scripts recognize a build by BuildKit's.
const HOSTNAME: &str = "buildkitsandbox";
const OUTPUT_BUFFER_CHUNKS: usize = 64;
/// Mount points of the kernel file systems, present in every rootfs.
const KERNEL_MOUNTS: [&str; 3] = ["/proc", "/sys", "/dev"];

/// Container settings shared by all steps of a build. The `Debug` output is part of the cache key.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    /// Additional entries for `/etc/hosts`.
    pub extra_hosts: Vec<(String, String)>,
    /// Size of `/dev/shm`.
    pub shm_bytes: Option<u64>,
    /// See setrlimit(2).
    pub ulimits: Vec<Ulimit>,
    /// Resource limits of each step, including its child processes.
    pub resources: Resources,
}

impl Settings {
    /// Rejects settings that are invalid for any container.
    pub(crate) fn validate(&self) -> Result<()> {
        validate(&self.apply_to(ContainerSpec::default())).map(drop)
    }

    fn apply_to(&self, spec: ContainerSpec) -> ContainerSpec {
        ContainerSpec {
            extra_hosts: self.extra_hosts.clone(),
            shm_bytes: self.shm_bytes,
            ulimits: self.ulimits.clone(),
            resources: self.resources.clone(),
            ..spec
        }
    }
}

/// The step runner of one build.
pub(crate) struct Steps {
    core: Arc<Core>,
    settings: Settings,
    /// Replaces the default network. Unlike the settings, it is not part of cache keys.
    network: Option<String>,
    /// The number of steps that are not cleaned up yet.
    active: Arc<watch::Sender<usize>>,
    cancelled: watch::Sender<bool>,
}

impl Steps {
    pub(crate) fn new(core: Arc<Core>, settings: Settings, network: Option<String>) -> Self {
        Self {
            core,
            settings,
            network,
            active: Arc::new(watch::channel(0).0),
            cancelled: watch::channel(false).0,
        }
    }

    /// Kills the running steps and prevents new ones. Returns when all are cleaned up.
    pub(crate) async fn cancel(&self) {
        self.cancelled.send_replace(true);
        self.wait_for_cleanup().await;
    }

    /// Waits until every step has been cleaned up.
    pub(crate) async fn wait_for_cleanup(&self) {
        let mut active = self.active.subscribe();
        // Cannot fail, because `self` holds the sender.
        let _ = active.wait_for(|count| *count == 0).await;
    }

    fn spawn(&self, step: &RunStep, record: ContainerRecord, started: Option<Started>) -> Running {
        let (chunks, output) = mpsc::channel(OUTPUT_BUFFER_CHUNKS);
        let (caller_alive, caller_gone) = oneshot::channel();
        let run = StepContainer {
            core: self.core.clone(),
            record,
            step: step.clone(),
            chunks,
            started,
        };
        let count = ActiveGuard::new(&self.active);
        let mut cancelled = self.cancelled.subscribe();
        let task = tokio::spawn(async move {
            let cancelled = async move {
                tokio::select! {
                    _ = caller_gone => {}
                    _ = cancelled.wait_for(|cancelled| *cancelled) => {}
                }
            };
            run.run_and_clean_up(cancelled, count).await
        });
        Running {
            output,
            task,
            _caller_alive: caller_alive,
        }
    }
}

/// Receives the shim of a step once its process has started.
type Started = mpsc::UnboundedSender<Arc<ShimHandle>>;

/// A step that is killed when this is dropped.
struct Running {
    /// The flag is `true` for stderr.
    output: mpsc::Receiver<(bool, Vec<u8>)>,
    task: JoinHandle<Result<i32>>,
    /// Never used to send.
    _caller_alive: oneshot::Sender<()>,
}

impl Running {
    async fn exit_code(self) -> Result<i32> {
        self.task.await.unwrap_or_else(|error| {
            Err(Error::internal(format!(
                "internal error (this is a bug in orc): {error}"
            )))
        })
    }
}

/// Counts a step as active until dropped.
struct ActiveGuard(Arc<watch::Sender<usize>>);

impl ActiveGuard {
    fn new(count: &Arc<watch::Sender<usize>>) -> Self {
        count.send_modify(|count| *count += 1);
        Self(count.clone())
    }
}

impl Drop for ActiveGuard {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

#[async_trait]
impl StepRunner for Steps {
    async fn run(&self, step: &RunStep, output: &StepOutput<'_>) -> Result<i32> {
        let mut running = self.spawn(step, step_record(step, self)?, None);
        while let Some((stderr, bytes)) = running.output.recv().await {
            output(stderr, &bytes);
        }
        running.exit_code().await
    }

    async fn open_shell(
        &self,
        step: &RunStep,
        shell: DebugShell,
        on_open: &(dyn Fn(String) + Sync),
    ) -> Result<()> {
        // The failed command had the same upper directory.
        self.wait_for_cleanup().await;
        let mut record = step_record(step, self)?;
        let spec = &mut record.spec;
        (spec.open_stdin, spec.tty, spec.console_size) = (true, shell.tty, shell.size);
        let (started, mut shims) = mpsc::unbounded_channel();
        let running = self.spawn(step, record, Some(started));
        let Some(shim) = shims.recv().await else {
            return running.exit_code().await.map(drop);
        };
        let (shells, id) = (&self.core.builds.shells, step.id.as_str());
        let offered = shells.offer(id, shim, running.output, shell.tty, on_open);
        let result = offered.await;
        self.cancel().await;
        result
    }

    fn settings(&self) -> String {
        format!("{:?}", self.settings)
    }
}

/// Describes a step as a container record, so that steps and containers share the isolation code. The record
/// is never stored.
fn step_record(step: &RunStep, steps: &Steps) -> Result<ContainerRecord> {
    let (settings, core) = (&steps.settings, &steps.core);
    let network = steps
        .network
        .iter()
        .filter(|_| step.network == Network::Default);
    let networks = network.map(|name| EndpointSpec {
        network: name.clone(),
        ..EndpointSpec::default()
    });
    let mut env: BTreeMap<&str, &String> = BTreeMap::new();
    let mut names = Vec::with_capacity(step.env.len());
    for entry in &step.env {
        let name = entry.split('=').next().unwrap_or_default();
        if env.insert(name, entry).is_none() {
            names.push(name);
        }
    }
    let mut spec = settings.apply_to(ContainerSpec {
        image: "a build step".into(),
        entrypoint: Some(Vec::new()),
        command: Some(step.argv.clone()),
        env: names.iter().map(|name| env[name].clone()).collect(),
        working_dir: Some(step.working_dir.clone()).filter(|dir| !dir.is_empty()),
        user: Some(step.user.clone()).filter(|user| !user.is_empty()),
        hostname: Some(HOSTNAME.into()),
        privileged: step.insecure,
        network_mode: match step.network {
            Network::Default => NetworkMode::Networks,
            Network::None => NetworkMode::None,
            Network::Host => NetworkMode::Host,
        },
        networks: networks.collect(),
        ..ContainerSpec::default()
    });
    // The name resolves on every network, also on the host's.
    spec.extra_hosts.push((HOSTNAME.into(), "127.0.0.1".into()));
    priority::lower(core, &mut spec);
    let mut record = ContainerRecord {
        format: FORMAT,
        name: format!("build-{}", step.id.short()).parse()?,
        created: core.now(),
        image_id: String::new(),
        effective: effective(&step.id, &spec, &ImageConfig::default())?,
        sandbox: None,
        attachments: endpoints::container_attachments(&spec, |network| {
            core.networks.find(network)
        })?,
        mounts: Vec::new(),
        anonymous: Vec::new(),
        files: Vec::new(),
        id: step.id.clone(),
        spec,
    };
    crate::isolation::configure(core, &mut record, None)?;
    Ok(record)
}

/// The container of one build step.
struct StepContainer {
    core: Arc<Core>,
    record: ContainerRecord,
    step: RunStep,
    chunks: mpsc::Sender<(bool, Vec<u8>)>,
    started: Option<Started>,
}

impl StepContainer {
    /// Runs the step and cleans up on every path. `guard` is dropped when the cleanup has finished.
    async fn run_and_clean_up(
        self,
        cancel: impl Future<Output = ()> + Send,
        guard: ActiveGuard,
    ) -> Result<i32> {
        let stubs = self.find_stubs()?;
        let result = self.run_to_exit(cancel).await;
        // The output ends when the reader sees the channel close.
        let Self {
            core, step, record, ..
        } = self;
        // No process is left, so the layer can be read while the teardown runs. If the daemon is killed here,
        // the next one removes the leftovers.
        tokio::spawn(async move {
            let _guard = guard;
            let id = &record.id;
            if let Err(error) = tear_down(&core, id, &core.cgroup_of(id)).await {
                tracing::warn!("{}", error.within("clean up after a build step"));
            }
        });
        let code = result?;
        stubs.remove(&step.rootfs.upper)?;
        Ok(code)
    }

    /// Finds the mount points that do not exist in the rootfs.
    fn find_stubs(&self) -> Result<Stubs> {
        let step_mounts = self.step.mounts.iter().map(|mount| match mount {
            StepMount::Bind { target, .. }
            | StepMount::Tmpfs { target, .. }
            | StepMount::Agent { target, .. } => target.as_str(),
        });
        let generated = generated_files().map(|(_, target)| target);
        Stubs::find(
            &self.step.rootfs.lowers,
            KERNEL_MOUNTS
                .into_iter()
                .chain(generated)
                .chain(step_mounts),
        )
    }

    async fn run_to_exit(&self, cancel: impl Future<Output = ()> + Send) -> Result<i32> {
        let mut cancel = std::pin::pin!(cancel);
        let directory = self.core.store.dirs().run_container(&self.record.id);
        // Created before any resource that the next daemon may have to remove.
        fs::create_dir_all(&directory, 0o700)?;
        let (mut output, socket) = Attachment::new()?;
        let (shim, _agents) = tokio::select! {
            biased;
            () = &mut cancel => return Err(cancelled_error()),
            started = self.start(&directory, socket) => started?,
        };
        let shim = Arc::new(shim);
        if let Some(started) = &self.started {
            // If the receiver is gone, `cancel` fires.
            let _ = started.send(shim.clone());
        }
        let finished = async {
            while let Some(record) = output.next().await? {
                let chunk = (record.stream == Stream::Stderr, record.bytes);
                // If the reader is gone, `cancel` fires as well.
                let _ = self.chunks.send(chunk).await;
            }
            Ok(shim.wait().await)
        };
        let exit = tokio::select! {
            exit = finished => exit,
            () = &mut cancel => Err(cancelled_error()),
        };
        match exit {
            Ok(exit) if exit.code != 0 && exit.oom_killed => {
                Err(priority::out_of_memory(&self.record.spec, exit.code))
            }
            Ok(exit) => Ok(exit.code),
            Err(error) => {
                let _ = shim.signal(orc_runtime::signal::KILL);
                shim.wait().await;
                Err(error)
            }
        }
    }

    async fn start(
        &self,
        directory: &Path,
        output: OwnedFd,
    ) -> Result<(ShimHandle, Vec<AgentSocket>)> {
        let (net, sandbox) = self.set_up_network().await?;
        let generated = directory.join("files");
        fs::create_dir_all(&generated, 0o700)?;
        let hostname = crate::system::info::hostname(&self.record);
        let (record, config) = (&self.record, self.core.net.config());
        let params = Params::container(
            &record.spec,
            &record.attachments,
            &hostname,
            sandbox.as_ref(),
            config,
        );
        etc_files::write(&generated, &params)?;
        let mut mounts: Vec<Mount> = generated_files()
            .map(|(name, target)| translate::generated_mount(generated.join(name), target, false))
            .collect();
        let (step_mounts, agents) = self.mounts(directory)?;
        mounts = merge(mounts, step_mounts);
        let inputs = StartInputs {
            rootfs: Rootfs {
                lowers: self.step.rootfs.lowers.clone(),
                upper: self.step.rootfs.upper.clone(),
                work: self.step.rootfs.work.clone(),
                readonly: false,
                volatile: true,
            },
            cgroup: self.core.cgroup_of(&self.record.id),
            state_dir: directory.to_owned(),
            log: None,
            collector: None,
            namespaces: Namespaces {
                net,
                ..Namespaces::default()
            },
            hostname,
            mounts,
            devices: Vec::new(),
            block_devices: Default::default(),
            host_limits: self.core.host_limits.clone(),
        };
        let mut spec = translate::container_spec(&self.record, inputs)?;
        // As in BuildKit, only the Dockerfile sets this variable.
        let is_hostname = |entry: &String| entry.starts_with("HOSTNAME=");
        if !self.step.env.iter().any(is_hostname) {
            spec.process.env.retain(|entry| !is_hostname(entry));
        }
        let spec =
            crate::isolation::apply(&self.core, &Arc::new(self.record.clone()), spec).await?;
        let shim = self
            .core
            .runtime
            .start_with(&spec, None, vec![output])
            .await?;
        priority::renice(&self.core, shim.pid());
        Ok((shim, agents))
    }

    /// Creates the step's network namespace and, unless networking is disabled, attaches it to the build's
    /// network.
    async fn set_up_network(&self) -> Result<(Namespace, Option<Sandbox>)> {
        let (core, record) = (&self.core, &self.record);
        let prepared = async {
            if self.step.network == Network::Host {
                return Ok((Namespace::Host, None));
            }
            let namespace = core.net.create_namespace(&record.id).await?;
            if self.step.network == Network::None {
                return Ok((Namespace::Path(namespace), None));
            }
            let endpoints = record
                .attachments
                .iter()
                .map(|attachment| endpoints::endpoint_spec(attachment, &record.effective.hostname))
                .collect::<Result<_>>()?;
            let request = AttachRequest {
                container: record.id.clone(),
                name: record.name.clone(),
                namespace: namespace.clone(),
                endpoints,
                ports: Vec::new(),
                dns: Vec::new(),
                allow_forwarding: record.spec.privileged,
            };
            let sandbox = core.net.attach(request).await?;
            Ok((Namespace::Path(namespace), Some(sandbox)))
        };
        // A missing network must not be reported as a missing executable.
        prepared.await.map_err(|error: Error| match error.kind() {
            Kind::NotFound => error.with_kind(Kind::Unavailable),
            _ => error,
        })
    }

    fn mounts(&self, directory: &Path) -> Result<(Vec<Mount>, Vec<AgentSocket>)> {
        let (mut mounts, mut agents) = (Vec::new(), Vec::new());
        let bind = |source: std::path::PathBuf, target: &String, readonly| Mount::Bind {
            source,
            target: target.clone(),
            readonly,
            submounts: Submounts::Leave,
            propagation: Propagation::Private,
        };
        for mount in &self.step.mounts {
            mounts.push(match mount {
                StepMount::Bind {
                    source,
                    target,
                    readonly,
                } => bind(source.clone(), target, *readonly),
                StepMount::Tmpfs {
                    target,
                    size_bytes,
                    readonly,
                } => Mount::Tmpfs {
                    target: target.clone(),
                    size_bytes: *size_bytes,
                    mode: None,
                    uid: None,
                    gid: None,
                    readonly: *readonly,
                    exec: true,
                    options: vec!["dev".into()],
                },
                StepMount::Agent {
                    socket,
                    target,
                    mode,
                    owner,
                } => {
                    let path = directory.join(format!("agent-{}", agents.len()));
                    agents.push(AgentSocket::listen(&path, socket.clone(), *mode, *owner)?);
                    bind(path, target, false)
                }
            });
        }
        Ok((mounts, agents))
    }
}

/// As in BuildKit, `/etc/hostname` is a file of the image, which a step can write.
fn generated_files() -> impl Iterator<Item = (&'static str, &'static str)> {
    etc_files::FILES
        .into_iter()
        .filter(|(name, _)| *name != "hostname")
}

fn cancelled_error() -> Error {
    Error::unavailable("the build was cancelled")
}
