//! Implements [`orc_host::Host`] for the engine: resolves names and delegates to the other modules. Mutating operations
//! run to completion even if the caller is cancelled.

use std::sync::Arc;

use async_trait::async_trait;
use orc_base::{Error, Id, Result};
use orc_host::container::archive::{CommitSpec, PathArchive, PathChange, PathStat, WriteOptions};
use orc_host::container::sandbox::{
    Connection, Destination, LayerSource, PathType, Sandbox, SandboxSpec,
};
use orc_host::container::stats::Stats;
use orc_host::container::stop::StopOptions;
use orc_host::container::update::ContainerUpdate;
use orc_host::container::{
    Container, ContainerFilter, ContainerSpec, Created, Exit, RemoveOptions, Top, WaitFor,
};
use orc_host::event::{Event, EventFilter, Subject};
use orc_host::exec::{DebugSpec, Exec, ExecSpec};
use orc_host::image::build::{BuildEvent, BuildRequest};
use orc_host::image::registry::{
    Artifact, KnownImage, Login, PulledArtifact, RemoteManifest, ServeEvent, ServeSpec,
    TagComparison,
};
use orc_host::image::{Credentials, Image, ImportSource, Progress, Removal};
use orc_host::network::{EndpointSpec, Network, NetworkSpec};
use orc_host::storage::in_use::{ReferenceKind, References};
use orc_host::storage::unused::{PruneKind, PruneReport, PruneRequest};
use orc_host::storage::{CachePrune, CheckOptions, CheckReport, DiskUsage, UsageQuery};
use orc_host::stream::{Attached, Begin, Bytes, LogLine, LogOptions, Stream, TerminalSize};
use orc_host::system::Info;
use orc_host::system::doctor::{BlockedPort, Check};
use orc_host::system::proxy::Proxies;
use orc_host::volume::csi::{self, CsiNode};
use orc_host::volume::{Volume, VolumeContent, VolumeSpec};

use crate::builder::builds;
use crate::config::{limits, termination_log};
use crate::container::handle::ContainerHandle;
use crate::container::{archive, commit, create, inspect, layer, remove, start, stats, stop, top};
use crate::core::{Core, blocking, run_to_completion};
use crate::engine::Engine;
use crate::image::{images, registries};
use crate::network::{connect, overlays};
use crate::sandbox::{host_path, namespaces};
use crate::state::check;
use crate::stdio::{attach, logs, run_exec};
use crate::system::{info, usage};

impl Engine {
    /// Looks up a container and runs an operation on it to completion.
    async fn with_container<W, T>(
        &self,
        name: &str,
        work: impl FnOnce(Arc<Core>, Arc<ContainerHandle>) -> W,
    ) -> Result<T>
    where
        W: Future<Output = Result<T>> + Send + 'static,
        T: Send + 'static,
    {
        let handle = self.core.find(name)?;
        run_to_completion(work(self.core.clone(), handle)).await
    }
}

#[async_trait]
impl orc_host::System for Engine {
    async fn info(&self) -> Result<Info> {
        let core = self.core.clone();
        blocking(move || Ok(info::info(&core))).await
    }

    async fn events(&self, filter: EventFilter) -> Result<Stream<Event>> {
        Ok(self.core.events.subscribe(filter))
    }

    async fn disk_usage(&self, of: &UsageQuery) -> Result<DiskUsage> {
        usage::disk_usage(&self.core, of).await
    }

    async fn references(&self, to: ReferenceKind) -> Result<References> {
        match self.core.references.get() {
            Some(lookup) => lookup(to).await,
            None => Ok(References::default()),
        }
    }

    async fn prune(&self, prune: &PruneRequest) -> Result<PruneReport> {
        let pruned = orc_host::storage::prune::prune(self, prune).await?;
        let subject = match prune.kind {
            PruneKind::Containers => Subject::Container,
            PruneKind::Networks => Subject::Network,
            PruneKind::Volumes { .. } => Subject::Volume,
            PruneKind::Images { .. } => Subject::Image,
        };
        let reclaimed = pruned.bytes.to_string();
        self.core
            .emit_for(subject, "prune", "", &[("reclaimed", &reclaimed)]);
        Ok(pruned)
    }

    async fn prune_build_cache(&self, prune: &CachePrune) -> Result<PruneReport> {
        let (removed, bytes) = usage::prune_build_cache(&self.core, prune).await?;
        Ok(PruneReport {
            removed,
            bytes,
            ..PruneReport::default()
        })
    }

    async fn diagnose(&self) -> Result<Vec<Check>> {
        let core = self.core.clone();
        run_to_completion(async move { crate::system::doctor::diagnose(&core).await }).await
    }

    async fn blocked_ports(&self) -> Result<Vec<BlockedPort>> {
        crate::system::doctor::blocked_ports(&self.core).await
    }

    async fn check_storage(&self, options: CheckOptions) -> Result<CheckReport> {
        let core = self.core.clone();
        let check = async move { check::check(&core, options).await };
        let mut report = run_to_completion(Proxies::for_current_request().scope(check)).await?;
        if let Some(check) = self.file_check.get() {
            report.findings.extend(check(options.repair).await?);
        }
        Ok(report)
    }
}

#[async_trait]
impl orc_host::Containers for Engine {
    async fn create_container(&self, name: Option<&str>, spec: &ContainerSpec) -> Result<Created> {
        let (core, name, spec) = (self.core.clone(), name.map(str::to_owned), spec.clone());
        run_to_completion(async move { create::create(&core, name.as_deref(), spec).await }).await
    }

    async fn start_container(&self, name: &str) -> Result<()> {
        self.with_container(name, |core, handle| async move {
            start::start(&core, &handle).await
        })
        .await
    }

    async fn stop_container(&self, name: &str, options: &StopOptions) -> Result<()> {
        let options = options.clone();
        self.with_container(name, |core, handle| async move {
            stop::stop(&core, &handle, &options).await
        })
        .await
    }

    async fn kill_container(&self, name: &str, signal: Option<&str>) -> Result<()> {
        let signal = signal.map(str::to_owned);
        self.with_container(name, |core, handle| async move {
            stop::signal(&core, &handle, signal.as_deref()).await
        })
        .await
    }

    async fn restart_container(&self, name: &str, options: &StopOptions) -> Result<()> {
        let options = options.clone();
        self.with_container(name, |core, handle| async move {
            stop::restart(&core, &handle, &options).await
        })
        .await
    }

    async fn pause_container(&self, name: &str) -> Result<()> {
        self.with_container(name, |core, handle| async move {
            stop::pause(&core, &handle).await
        })
        .await
    }

    async fn unpause_container(&self, name: &str) -> Result<()> {
        self.with_container(name, |core, handle| async move {
            stop::unpause(&core, &handle).await
        })
        .await
    }

    async fn rename_container(&self, name: &str, new_name: &str) -> Result<()> {
        let new_name = new_name.to_owned();
        self.with_container(name, |core, handle| async move {
            remove::rename(&core, &handle, &new_name).await
        })
        .await
    }

    async fn update_container(&self, name: &str, update: &ContainerUpdate) -> Result<Vec<String>> {
        let update = update.clone();
        self.with_container(name, |core, handle| async move {
            limits::update(&core, &handle, &update).await
        })
        .await
    }

    async fn remove_container(&self, name: &str, options: RemoveOptions) -> Result<()> {
        self.with_container(name, move |core, handle| async move {
            remove::remove(&core, &handle, options).await
        })
        .await
    }

    async fn inspect_container(&self, name: &str) -> Result<Container> {
        let handle = self.core.find(name)?;
        let mut found = inspect::inspect(&self.core, &handle);
        found.details.exec_ids = self.core.execs.unfinished(handle.id());
        found.details.is_listening = found.health.is_none()
            && found.state.is_running()
            && crate::container::early_probes::is_listening(&self.core, &handle);
        Ok(found)
    }

    async fn list_containers(&self, filter: &ContainerFilter) -> Result<Vec<Container>> {
        Ok(inspect::list(&self.core, filter))
    }

    async fn wait_container(&self, name: &str, until: WaitFor) -> Result<Exit> {
        let handle = match self.core.find(name) {
            Ok(handle) => handle,
            Err(error) => {
                let exits = &self.core.containers.recent_exits;
                return exits.find(name, self.core.now()).ok_or(error);
            }
        };
        let exit_count = handle.wait_state().exit_count;
        let state = handle
            .wait_until(|state| match until {
                _ if state.removed => true,
                WaitFor::NotRunning => state.stopped || state.exit_count > exit_count,
                WaitFor::NextExit => state.exit_count > exit_count,
                WaitFor::Removed => false,
            })
            .await;
        // As in Docker, a container that never ran reports exit code 0.
        Ok(state.exit.unwrap_or(Exit {
            code: 0,
            error: None,
            oom_killed: false,
            started_at: None,
            finished_at: self.core.now(),
        }))
    }

    async fn logs(&self, name: &str, options: &LogOptions) -> Result<Stream<LogLine>> {
        let handle = self.core.find(name)?;
        logs::lines(&self.core, &handle, options).await
    }

    async fn termination_message(&self, name: &str) -> Result<String> {
        let handle = self.core.find(name)?;
        let path = self
            .core
            .store
            .generated_file(handle.id(), termination_log::FILE_NAME);
        blocking(move || termination_log::read_message(&path)).await
    }

    async fn attach_container(&self, name: &str, from: Begin) -> Result<Attached> {
        let handle = self.core.find(name)?;
        attach::attach(&self.core, &handle, from).await
    }

    async fn resize_container(&self, name: &str, size: TerminalSize) -> Result<()> {
        let container = self.core.find(name)?;
        let run = container.require_running()?;
        if container.record().spec.tty {
            run.shim.resize(size.rows, size.columns)?;
        }
        self.core.emit(
            &container,
            "resize",
            &[
                ("height", size.rows.to_string()),
                ("width", size.columns.to_string()),
            ],
        );
        Ok(())
    }

    async fn top(&self, name: &str) -> Result<Top> {
        let (pids, now) = (top::processes(&self.core, name).await?, self.core.now());
        blocking(move || top::top(&pids, now)).await
    }

    async fn top_with_ps_args(&self, name: &str, arguments: &str) -> Result<Top> {
        let pids = top::processes(&self.core, name).await?;
        crate::container::ps::list(&pids, arguments).await
    }

    async fn stats(&self, name: &str) -> Result<Stats> {
        let handle = self.core.find(name)?;
        handle.require_running()?;
        let cgroup = self
            .core
            .runtime
            .cgroup(&self.core.cgroup_of(handle.id()))?;
        let uses_host_network = info::uses_host_network(&self.core, &handle.record());
        let pid = handle.phase().state().pid().filter(|_| !uses_host_network);
        let now = self.core.now();
        blocking(move || stats::sample(&cgroup, pid, now)).await
    }
}

#[async_trait]
impl orc_host::Files for Engine {
    async fn stat_path(&self, name: &str, path: &str) -> Result<PathStat> {
        let handle = self.core.find(name)?;
        archive::stat(&self.core, &handle, path).await
    }

    async fn read_path(&self, name: &str, path: &str) -> Result<PathArchive> {
        let handle = self.core.find(name)?;
        archive::read(&self.core, &handle, path).await
    }

    async fn write_path(
        &self,
        name: &str,
        path: &str,
        tar: Stream<Bytes>,
        options: WriteOptions,
    ) -> Result<()> {
        let handle = self.core.find(name)?;
        archive::write(&self.core, &handle, path, tar, options).await
    }

    async fn remove_paths(&self, name: &str, paths: &[String]) -> Result<()> {
        let handle = self.core.find(name)?;
        archive::remove(&self.core, &handle, paths).await
    }

    async fn export_container(&self, name: &str) -> Result<Stream<Bytes>> {
        let handle = self.core.find(name)?;
        archive::export(&self.core, &handle).await
    }

    async fn container_changes(&self, name: &str) -> Result<Vec<PathChange>> {
        let handle = self.core.find(name)?;
        commit::changes(&self.core, &handle).await
    }

    async fn commit_container(&self, name: &str, spec: &CommitSpec) -> Result<String> {
        let spec = spec.clone();
        self.with_container(name, |core, handle| async move {
            commit::commit(&core, &handle, &spec).await
        })
        .await
    }
}

#[async_trait]
impl orc_host::Execs for Engine {
    async fn create_exec(&self, name: &str, spec: &ExecSpec) -> Result<String> {
        let handle = self.core.find(name)?;
        run_exec::create(&self.core, &handle, spec)
    }

    async fn create_debug(&self, spec: &DebugSpec) -> Result<String> {
        crate::debug::run::create(&self.core, spec)
    }

    async fn start_exec(&self, exec: &str, detach: bool) -> Result<Attached> {
        if let Some(shell) = self.core.builds.shells.attach(exec) {
            return shell;
        }
        let (core, exec) = (self.core.clone(), exec.to_owned());
        if let Some(spec) = core.execs.debug_spec(&exec) {
            return run_to_completion(crate::debug::run::start(core, exec, spec)).await;
        }
        run_to_completion(async move { run_exec::start(&core, &exec, detach).await }).await
    }

    async fn inspect_exec(&self, exec: &str) -> Result<Exec> {
        self.core.execs.inspect(exec)
    }

    async fn resize_exec(&self, exec: &str, size: TerminalSize) -> Result<()> {
        let shell = self.core.builds.shells.resize(exec, size);
        shell.unwrap_or_else(|| self.core.execs.resize(exec, size))
    }
}

#[async_trait]
impl orc_host::Images for Engine {
    async fn pull_image(
        &self,
        reference: &str,
        platform: Option<&str>,
        credentials: Option<Credentials>,
    ) -> Result<Stream<Progress>> {
        images::pull(&self.core, reference, platform, credentials)
    }

    async fn push_image(
        &self,
        reference: &str,
        credentials: Option<Credentials>,
    ) -> Result<Stream<Progress>> {
        images::push(&self.core, reference, credentials)
    }

    async fn tag_image(&self, name: &str, reference: &str) -> Result<()> {
        images::tag(&self.core, name, reference).await
    }

    async fn list_images(&self) -> Result<Vec<Image>> {
        images::list(&self.core).await
    }

    async fn inspect_image(&self, name: &str) -> Result<Image> {
        images::inspect(&self.core, name).await
    }

    async fn remove_image(&self, name: &str, force: bool) -> Result<Vec<Removal>> {
        images::remove(&self.core, name, force).await
    }

    async fn import_image(&self, source: ImportSource) -> Result<Stream<Progress>> {
        images::import(&self.core, source)
    }

    async fn save_images(&self, names: &[String]) -> Result<Stream<Bytes>> {
        images::save(&self.core, names, &[]).await
    }

    async fn load_images(&self, tar: Stream<Bytes>) -> Result<Stream<Progress>> {
        Ok(images::load(&self.core, tar))
    }

    async fn build_image(&self, request: BuildRequest) -> Result<Stream<BuildEvent>> {
        builds::build(&self.core, request).await
    }
}

#[async_trait]
impl orc_host::Registries for Engine {
    async fn log_in(&self, registry: &str, credentials: &Credentials) -> Result<Login> {
        registries::log_in(&self.core, registry, credentials).await
    }

    async fn list_tags(
        &self,
        repository: &str,
        credentials: Option<Credentials>,
    ) -> Result<Vec<String>> {
        registries::list_tags(&self.core, repository, credentials).await
    }

    async fn resolve_image(
        &self,
        reference: &str,
        credentials: Option<Credentials>,
    ) -> Result<RemoteManifest> {
        registries::resolve_manifest(&self.core, reference, credentials).await
    }

    async fn check_image(&self, reference: &str, credentials: Option<Credentials>) -> Result<()> {
        registries::check_manifest(&self.core, reference, credentials).await
    }

    async fn compare_tag(
        &self,
        reference: &str,
        known: &KnownImage,
        credentials: Option<Credentials>,
    ) -> Result<TagComparison> {
        registries::compare_tag(&self.core, reference, known, credentials).await
    }

    async fn push_artifact(
        &self,
        reference: &str,
        artifact: &Artifact,
        credentials: Option<Credentials>,
    ) -> Result<String> {
        registries::push_artifact(&self.core, reference, artifact, credentials).await
    }

    async fn pull_artifact(
        &self,
        reference: &str,
        media_type: &str,
        credentials: Option<Credentials>,
    ) -> Result<PulledArtifact> {
        registries::pull_artifact(&self.core, reference, media_type, credentials).await
    }

    async fn serve_registry(&self, spec: &ServeSpec) -> Result<Stream<ServeEvent>> {
        registries::serve(&self.core, spec).await
    }
}

#[async_trait]
impl orc_host::Sandboxes for Engine {
    async fn create_sandbox(&self, spec: &SandboxSpec) -> Result<Sandbox> {
        let (core, spec) = (self.core.clone(), spec.clone());
        run_to_completion(async move { namespaces::create(&core, spec).await }).await
    }

    async fn resize_sandbox(
        &self,
        name: &str,
        resources: &orc_host::container::Resources,
    ) -> Result<()> {
        let (core, name, resources) = (self.core.clone(), name.to_owned(), resources.clone());
        blocking(move || namespaces::resize(&core, &name, &resources)).await
    }

    async fn remove_sandbox(&self, name: &str) -> Result<()> {
        let (core, name) = (self.core.clone(), name.to_owned());
        run_to_completion(async move { namespaces::remove(&core, &name).await }).await
    }

    async fn list_sandboxes(&self) -> Result<Vec<Sandbox>> {
        let all = self.core.sandboxes.all();
        Ok(all
            .iter()
            .map(|record| namespaces::to_api_sandbox(record))
            .collect())
    }

    async fn prepare_host_path(&self, path: &str, path_type: PathType) -> Result<()> {
        let path = path.to_owned();
        crate::core::blocking(move || host_path::prepare(path.as_ref(), path_type)).await
    }

    async fn keep_layer(&self, container: &str, name: &str) -> Result<()> {
        layer::keep(&self.core, container, name.parse()?).await
    }

    async fn inherit_layer(&self, container: &str, from: LayerSource<'_>) -> Result<()> {
        layer::inherit(&self.core, container, from).await
    }

    async fn kept_layers(&self) -> Result<Vec<String>> {
        let core = self.core.clone();
        blocking(move || core.images.snapshot_store().kept()).await
    }

    async fn remove_kept_layer(&self, name: &str) -> Result<()> {
        let (core, name) = (self.core.clone(), name.parse()?);
        blocking(move || core.images.snapshot_store().remove_kept(&name)).await
    }

    async fn connect_to_container(&self, name: &str, port: u16) -> Result<Box<dyn Connection>> {
        let stream = crate::network::forward::connect(&self.core, name, port).await?;
        Ok(Box::new(stream))
    }

    async fn connect_to_sandbox(
        &self,
        name: &str,
        to: Destination,
        port: u16,
    ) -> Result<Box<dyn Connection>> {
        namespaces::connect(&self.core, name, to, port).await
    }
}

#[async_trait]
impl orc_host::Networks for Engine {
    async fn create_network(&self, spec: &NetworkSpec) -> Result<String> {
        let (core, spec) = (self.core.clone(), spec.clone());
        run_to_completion(async move {
            let record = core.networks.create(&core.net, &spec, core.now()).await?;
            core.emit_network("create", &record);
            Ok(record.network.id.to_string())
        })
        .await
    }

    async fn remove_network(&self, name: &str) -> Result<()> {
        let (core, name) = (self.core.clone(), name.to_owned());
        run_to_completion(async move {
            overlays::check_local(&core, &name).await?;
            if let Ok(record) = core.networks.find(&name) {
                core.debug_sessions.end_on(&record.network.id).await;
            }
            let record = core.networks.remove(&core.net, &name).await?;
            core.emit_network("destroy", &record);
            Ok(())
        })
        .await
    }

    async fn inspect_network(&self, name: &str) -> Result<Network> {
        let members = |id: &Id| connect::network_endpoints(&self.core, id);
        let local = overlays::check_local(&self.core, name).await;
        match local.and_then(|()| self.core.networks.inspect(&self.core.net, name, members)) {
            Err(error) if error.kind() == orc_base::Kind::NotFound => {
                connect::inspect_overlay(&self.core, name)
                    .await
                    .ok_or(error)
            }
            found => found,
        }
    }

    async fn list_networks(&self) -> Result<Vec<Network>> {
        let members = |id: &Id| connect::network_endpoints(&self.core, id);
        Ok(self.core.networks.list(&self.core.net, members))
    }

    async fn connect_network(&self, container: &str, endpoint: &EndpointSpec) -> Result<()> {
        let endpoint = endpoint.clone();
        self.with_container(container, |core, handle| async move {
            connect::connect(&core, &handle, &endpoint).await
        })
        .await
    }

    async fn disconnect_network(&self, network: &str, container: &str, force: bool) -> Result<()> {
        let network = network.to_owned();
        let result = self
            .with_container(container, |core, handle| async move {
                connect::disconnect(&core, &handle, &network).await
            })
            .await;
        match result {
            // A forced disconnect succeeds if the container no longer exists.
            Err(error)
                if force
                    && error.kind() == orc_base::Kind::NotFound
                    && self.core.find(container).is_err() =>
            {
                Ok(())
            }
            other => other,
        }
    }
}

#[async_trait]
impl orc_host::Volumes for Engine {
    async fn create_volume(&self, spec: &VolumeSpec) -> Result<Volume> {
        let (core, spec) = (self.core.clone(), spec.clone());
        blocking(move || {
            let (volume, is_new) = core.volumes.create(&spec, false, core.now())?;
            if is_new {
                core.emit_volume("create", &volume.name, &volume.driver);
            }
            Ok(volume)
        })
        .await
    }

    async fn remove_volume(&self, name: &str, force: bool) -> Result<()> {
        let (core, name) = (self.core.clone(), name.to_owned());
        blocking(move || {
            let device = core.volumes.get(&name).unwrap_or_default().mountpoint;
            let removed = core.volumes.remove(&name, |name| {
                core.volume_user(name).or_else(|| core.device_user(&device))
            });
            match removed {
                Ok(volume) => core.emit_volume("destroy", &name, &volume.driver),
                // The only way to remove the record if the plugin is permanently gone.
                Err(error) if force && error.kind() == orc_base::Kind::Unavailable => {
                    let driver = core.volumes.get(&name).map(|volume| volume.driver);
                    core.volumes.driver_of(&name).forget(&name)?;
                    if driver.is_ok_and(|driver| driver == csi::DRIVER) {
                        core.emit_volume("destroy", &name, csi::DRIVER);
                    }
                }
                Err(error) if force && error.kind() == orc_base::Kind::NotFound => {}
                Err(error) => return Err::<(), Error>(error),
            }
            Ok(())
        })
        .await
    }

    async fn inspect_volume(&self, name: &str) -> Result<Volume> {
        let (core, name) = (self.core.clone(), name.to_owned());
        blocking(move || core.volumes.inspect(&name)).await
    }

    async fn list_volumes(&self) -> Result<Vec<Volume>> {
        let core = self.core.clone();
        blocking(move || Ok(core.volumes.list_with(core.volumes.plugins.list()))).await
    }

    async fn list_known_volumes(&self) -> Result<Vec<Volume>> {
        Ok(self.core.volumes.list())
    }

    fn csi(&self) -> Option<&dyn CsiNode> {
        Some(self)
    }

    async fn write_volume(&self, name: &str, content: &VolumeContent) -> Result<()> {
        let (core, name, content) = (self.core.clone(), name.to_owned(), content.clone());
        blocking(move || core.volumes.write(&name, &content)).await
    }
}
