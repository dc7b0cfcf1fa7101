//! Implements the traits that make up [`Host`](orc_host::Host) for [`Client`].
//!
//! Each method makes one API call, and the methods are in the order of the trait.

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use orc_base::{Error, Result};
use orc_host::container::archive::{CommitSpec, PathArchive, PathChange, PathStat, WriteOptions};
use orc_host::container::stats::Stats;
use orc_host::container::stop::StopOptions;
use orc_host::container::update::ContainerUpdate;
use orc_host::container::{
    Container, ContainerFilter, ContainerSpec, Created, Exit, RemoveOptions, Top, WaitFor,
};
use orc_host::event::{Event, EventFilter};
use orc_host::exec::{DebugSpec, DebugTarget, Exec, ExecSpec};
use orc_host::image::build::{BuildEvent, BuildRequest};
use orc_host::image::registry::{
    Artifact, KnownImage, Login, PulledArtifact, RemoteManifest, ServeEvent, ServeSpec,
    TagComparison,
};
use orc_host::image::{Credentials, Image, ImportSource, ImportTar, Progress, Removal};
use orc_host::network::{EndpointSpec, Network, NetworkSpec};
use orc_host::storage::in_use::{ReferenceKind, References};
use orc_host::storage::unused::{PruneKind, PruneReport, PruneRequest};
use orc_host::storage::{CachePrune, CheckOptions, CheckReport, DiskUsage, UsageQuery};
use orc_host::stream::{Attached, Begin, Bytes, LogLine, LogOptions, Stream, TerminalSize};
use orc_host::system::Info;
use orc_host::system::doctor::{BlockedPort, Check};
use orc_host::volume::{Volume, VolumeSpec};

use crate::body;
use crate::client::request::ApiRequest;
use crate::client::uri::RequestUri;
use crate::client::{Client, attach, events_uri, log_uri, until_error};
use crate::convert::{
    archive, container, create, disk, endpoint, event, exec, image, info, kind, network, registry,
    stats, time, update, volume,
};
use crate::stream::{CHECKED, FrameDecoder, KEEP_ALIVE, parse_line};
use crate::wire;

#[async_trait]
impl orc_host::System for Client {
    fn ingress(&self) -> Option<&dyn orc_host::ingress::Ingress> {
        Some(self)
    }

    async fn info(&self) -> Result<Info> {
        info::from_wire(
            ApiRequest::get(RequestUri::new("/info"))
                .read(&self.connections)
                .await?,
        )
    }

    async fn events(&self, selection: EventFilter) -> Result<Stream<Event>> {
        let uri = events_uri(&selection);
        let lines = ApiRequest::get(uri).lines(&self.connections).await?;
        Ok(until_error(
            lines.map(|line| line.and_then(event::from_wire)),
        ))
    }

    async fn disk_usage(&self, scope: &UsageQuery) -> Result<DiskUsage> {
        let types = disk::usage_types(scope);
        let uri = types
            .iter()
            .fold(RequestUri::new("/system/df").extended(), |uri, kind| {
                uri.param("type", kind)
            });
        let uri = scope
            .only_containers
            .iter()
            .fold(uri, |uri, name| uri.param("container", name));
        let response: wire::disk::DiskUsage = ApiRequest::get(uri).read(&self.connections).await?;
        response
            .orc_usage
            .ok_or_else(|| Error::internal("incomplete response from the daemon"))
    }

    async fn references(&self, referent: ReferenceKind) -> Result<References> {
        self.connections
            .references(referent == ReferenceKind::Containers)
            .await
    }

    async fn prune(&self, prune: &PruneRequest) -> Result<PruneReport> {
        let (path, filters) = disk::prune_request(prune);
        let request = ApiRequest::post(RequestUri::new(path).filtered(&filters));
        let connections = &self.connections;
        Ok(match prune.kind {
            PruneKind::Containers => {
                let reply: wire::container::Pruned = request.read(connections).await?;
                PruneReport {
                    removed: reply.containers_deleted,
                    bytes: reply.space_reclaimed,
                    ..PruneReport::default()
                }
            }
            PruneKind::Networks => {
                let reply: wire::network::Pruned = request.read(connections).await?;
                PruneReport {
                    removed: reply.networks_deleted,
                    ..PruneReport::default()
                }
            }
            PruneKind::Volumes { .. } => {
                let reply: wire::volume::Pruned = request.read(connections).await?;
                PruneReport {
                    removed: reply.volumes_deleted,
                    bytes: reply.space_reclaimed,
                    ..PruneReport::default()
                }
            }
            PruneKind::Images { .. } => {
                let reply: wire::image::Pruned = request.read(connections).await?;
                let images = reply.images_deleted.into_iter();
                PruneReport {
                    images: images.map(image::removal_from_wire).collect(),
                    bytes: reply.space_reclaimed,
                    ..PruneReport::default()
                }
            }
        })
    }

    async fn prune_build_cache(&self, prune: &CachePrune) -> Result<PruneReport> {
        let keep = prune.keep_bytes.map(|bytes| bytes.to_string());
        let uri = RequestUri::new("/build/prune")
            .flag("all", prune.all)
            .optional_param("reserved-space", keep.as_deref())
            .filtered(&disk::cache_prune_filters(prune));
        let reply: wire::disk::BuildsPruned = ApiRequest::post(uri).read(&self.connections).await?;
        Ok(PruneReport {
            removed: reply.caches_deleted,
            bytes: reply.space_reclaimed,
            ..PruneReport::default()
        })
    }

    async fn diagnose(&self) -> Result<Vec<Check>> {
        self.connections.diagnose().await
    }

    async fn blocked_ports(&self) -> Result<Vec<BlockedPort>> {
        self.connections.blocked_ports().await
    }

    async fn check_storage(&self, options: CheckOptions) -> Result<CheckReport> {
        let request = self
            .connections
            .check_storage(options.quick, options.repair)
            .await?;
        let request = self.settings.add_proxies(request)?;
        request.read(&self.connections).await
    }
}

#[async_trait]
impl orc_host::Containers for Client {
    async fn create_container(&self, name: Option<&str>, spec: &ContainerSpec) -> Result<Created> {
        let uri = RequestUri::new("/containers/create")
            .optional_param("name", name)
            .optional_param("platform", spec.platform.as_deref())
            .extended();
        let reply: wire::container::CreateReply = ApiRequest::post(uri)
            .json(&create::body(
                &self.settings.apply_to_container(spec.clone()),
            )?)?
            .read(&self.connections)
            .await?;
        Ok(Created {
            id: reply.id,
            warnings: reply.warnings,
        })
    }

    async fn start_container(&self, name: &str) -> Result<()> {
        self.post("/containers/{}/start", name).await
    }

    async fn stop_container(&self, name: &str, options: &StopOptions) -> Result<()> {
        ApiRequest::post(stop_uri("/containers/{}/stop", name, options))
            .execute(&self.connections)
            .await
    }

    async fn kill_container(&self, name: &str, signal: Option<&str>) -> Result<()> {
        let uri =
            RequestUri::with_name("/containers/{}/kill", name).optional_param("signal", signal);
        ApiRequest::post(uri).execute(&self.connections).await
    }

    async fn restart_container(&self, name: &str, options: &StopOptions) -> Result<()> {
        ApiRequest::post(stop_uri("/containers/{}/restart", name, options))
            .execute(&self.connections)
            .await
    }

    async fn pause_container(&self, name: &str) -> Result<()> {
        self.post("/containers/{}/pause", name).await
    }

    async fn unpause_container(&self, name: &str) -> Result<()> {
        self.post("/containers/{}/unpause", name).await
    }

    async fn rename_container(&self, name: &str, new_name: &str) -> Result<()> {
        let uri = RequestUri::with_name("/containers/{}/rename", name).param("name", new_name);
        ApiRequest::post(uri).execute(&self.connections).await
    }

    async fn update_container(&self, name: &str, change: &ContainerUpdate) -> Result<Vec<String>> {
        let reply: wire::container::UpdateReply =
            ApiRequest::post(RequestUri::with_name("/containers/{}/update", name))
                .json(&update::to_wire(change))?
                .read(&self.connections)
                .await?;
        Ok(reply.warnings)
    }

    async fn remove_container(&self, name: &str, options: RemoveOptions) -> Result<()> {
        let uri = RequestUri::with_name("/containers/{}", name)
            .flag("force", options.force)
            .flag("v", options.volumes);
        ApiRequest::delete(uri).execute(&self.connections).await
    }

    async fn inspect_container(&self, name: &str) -> Result<Container> {
        let uri = RequestUri::with_name("/containers/{}/json", name).extended();
        container::from_wire(&ApiRequest::get(uri).read(&self.connections).await?)
    }

    async fn list_containers(&self, selection: &ContainerFilter) -> Result<Vec<Container>> {
        self.find_containers(selection, &[]).await
    }

    async fn wait_container(&self, name: &str, until: WaitFor) -> Result<Exit> {
        let condition = match until {
            WaitFor::NotRunning => "not-running",
            WaitFor::NextExit => "next-exit",
            WaitFor::Removed => "removed",
        };
        let uri = RequestUri::with_name("/containers/{}/wait", name).param("condition", condition);
        let reply: wire::container::WaitReply = ApiRequest::post(uri.extended())
            .read(&self.connections)
            .await?;
        match (reply.orc_exit, reply.error) {
            (_, Some(error)) => Err(Error::new(
                kind::from_wire(Some(&reply.orc_kind), 500),
                error.message,
            )),
            (Some(exit), None) => Ok(exit),
            (None, None) => Err(Error::internal("the daemon's response has no exit status")),
        }
    }

    async fn logs(&self, name: &str, options: &LogOptions) -> Result<Stream<LogLine>> {
        let uri = log_uri(RequestUri::with_name("/containers/{}/logs", name), options);
        let chunks = ApiRequest::get(uri)
            .decoded(&self.connections, FrameDecoder)
            .await?;
        Ok(until_error(chunks.map(|chunk| parse_line(&chunk?))))
    }

    async fn attach_container(&self, name: &str, from: Begin) -> Result<Attached> {
        let uri = RequestUri::with_name("/containers/{}/attach", name)
            .flag("logs", from == Begin::Start)
            .flag("stream", true)
            .flag("stdin", true)
            .flag("stdout", true)
            .flag("stderr", true)
            .flag(CHECKED, true)
            .extended();
        attach::open(ApiRequest::post(uri), &self.connections).await
    }

    async fn resize_container(&self, name: &str, size: TerminalSize) -> Result<()> {
        let uri = with_size(RequestUri::with_name("/containers/{}/resize", name), size);
        ApiRequest::post(uri).execute(&self.connections).await
    }

    async fn top(&self, name: &str) -> Result<Top> {
        self.top_with_ps_args(name, "-ef").await
    }

    async fn top_with_ps_args(&self, name: &str, arguments: &str) -> Result<Top> {
        let uri = RequestUri::with_name("/containers/{}/top", name).param("ps_args", arguments);
        let top: wire::container::Top = ApiRequest::get(uri).read(&self.connections).await?;
        Ok(Top {
            titles: top.titles,
            processes: top.processes,
        })
    }

    async fn stats(&self, name: &str) -> Result<Stats> {
        let uri = RequestUri::with_name("/containers/{}/stats", name).extended();
        stats::from_wire(ApiRequest::get(uri).read(&self.connections).await?)
    }
}

#[async_trait]
impl orc_host::Files for Client {
    async fn stat_path(&self, name: &str, path: &str) -> Result<PathStat> {
        let uri = RequestUri::with_name("/containers/{}/archive", name).param("path", path);
        let response = ApiRequest::head(uri).send(&self.connections).await;
        // A response to HEAD has no error message, so repeat the request with GET.
        let response = match response {
            Err(_) => return self.read_path(name, path).await.map(|found| found.stat),
            Ok(response) => response,
        };
        path_stat(response.headers())
    }

    async fn read_path(&self, name: &str, path: &str) -> Result<PathArchive> {
        let uri = RequestUri::with_name("/containers/{}/archive", name).param("path", path);
        let response = ApiRequest::get(uri).open(&self.connections).await?;
        Ok(PathArchive {
            stat: path_stat(response.headers())?,
            tar: body::stream(response.into_body(), "daemon"),
        })
    }

    async fn write_path(
        &self,
        name: &str,
        path: &str,
        tar: Stream<Bytes>,
        options: WriteOptions,
    ) -> Result<()> {
        let uri = RequestUri::with_name("/containers/{}/archive", name)
            .param("path", path)
            .flag("noOverwriteDirNonDir", options.no_overwrite_dir_non_dir)
            .flag("copyUIDGID", options.as_user);
        ApiRequest::put(uri)
            .tar(tar)
            .execute(&self.connections)
            .await
    }

    async fn remove_paths(&self, name: &str, paths: &[String]) -> Result<()> {
        self.connections.remove_paths(name, paths).await
    }

    async fn export_container(&self, name: &str) -> Result<Stream<Bytes>> {
        let uri = RequestUri::with_name("/containers/{}/export", name);
        ApiRequest::get(uri).bytes(&self.connections).await
    }

    async fn container_changes(&self, name: &str) -> Result<Vec<PathChange>> {
        let uri = RequestUri::with_name("/containers/{}/changes", name);
        let rows: Vec<wire::archive::Change> = ApiRequest::get(uri).read(&self.connections).await?;
        rows.into_iter().map(archive::change_from_wire).collect()
    }

    async fn commit_container(&self, name: &str, spec: &CommitSpec) -> Result<String> {
        let pause = if spec.pause { "1" } else { "0" };
        let uri = RequestUri::new("/commit")
            .param("container", name)
            .optional_param("repo", spec.reference.as_deref())
            .param("author", &spec.author)
            .param("comment", &spec.message)
            .param("pause", pause);
        let uri = spec
            .changes
            .iter()
            .fold(uri, |uri, change| uri.param("changes", change));
        let request = ApiRequest::post(uri).json(&image::config_to_wire(&spec.config))?;
        let reply: wire::archive::CommitReply = request.read(&self.connections).await?;
        Ok(reply.id)
    }
}

impl Client {
    /// Brings the tools image of a debug session to the host that has its target.
    pub async fn fetch_debug_image(&self, spec: &DebugSpec) -> Result<Stream<Progress>> {
        let container = spec.target.container().unwrap_or_default();
        let request = self
            .connections
            .fetch_debug_image(container, &spec.image)
            .await?;
        let request = request.uri(RequestUri::extended);
        self.transfer(
            self.settings
                .add_registry_auth(request, &spec.image, None)
                .await?,
        )
        .await
    }
}

#[async_trait]
impl orc_host::Execs for Client {
    async fn create_exec(&self, name: &str, spec: &ExecSpec) -> Result<String> {
        let request = ApiRequest::post(RequestUri::with_name("/containers/{}/exec", name))
            .json(&exec::body(spec))?;
        let reply: wire::exec::CreateReply = request.read(&self.connections).await?;
        Ok(reply.id)
    }

    async fn create_debug(&self, spec: &DebugSpec) -> Result<String> {
        let (DebugTarget::Container(name) | DebugTarget::Image(name)) = &spec.target;
        self.connections.create_debug(name, spec).await
    }

    async fn start_exec(&self, exec: &str, detach: bool) -> Result<Attached> {
        let body = wire::exec::StartBody {
            detach,
            ..Default::default()
        };
        let uri = RequestUri::with_name("/exec/{}/start", exec).flag(CHECKED, true);
        let uri = uri.flag(KEEP_ALIVE, true);
        let request = ApiRequest::post(uri.extended()).json(&body)?;
        if !detach {
            return attach::open(request, &self.connections).await;
        }
        request.execute(&self.connections).await?;
        Ok(Attached {
            input: None,
            output: Box::pin(stream::empty()),
            terminal: false,
        })
    }

    async fn inspect_exec(&self, exec: &str) -> Result<Exec> {
        let uri = RequestUri::with_name("/exec/{}/json", exec).extended();
        exec::from_wire(ApiRequest::get(uri).read(&self.connections).await?)
    }

    async fn resize_exec(&self, exec: &str, size: TerminalSize) -> Result<()> {
        let uri = with_size(RequestUri::with_name("/exec/{}/resize", exec), size);
        ApiRequest::post(uri).execute(&self.connections).await
    }
}

#[async_trait]
impl orc_host::Images for Client {
    async fn pull_image(
        &self,
        reference: &str,
        platform: Option<&str>,
        credentials: Option<Credentials>,
    ) -> Result<Stream<Progress>> {
        let uri = RequestUri::new("/images/create")
            .param("fromImage", reference)
            .optional_param("platform", platform)
            .extended();
        let request =
            self.settings
                .add_registry_auth(ApiRequest::post(uri), reference, credentials);
        self.transfer(request.await?).await
    }

    async fn push_image(
        &self,
        reference: &str,
        credentials: Option<Credentials>,
    ) -> Result<Stream<Progress>> {
        let uri = RequestUri::with_name("/images/{}/push", reference).extended();
        let request =
            self.settings
                .add_registry_auth(ApiRequest::post(uri), reference, credentials);
        self.transfer(request.await?).await
    }

    async fn tag_image(&self, name: &str, reference: &str) -> Result<()> {
        let uri = RequestUri::with_name("/images/{}/tag", name).param("repo", reference);
        ApiRequest::post(uri).execute(&self.connections).await
    }

    async fn list_images(&self) -> Result<Vec<Image>> {
        let uri = RequestUri::new("/images/json").extended();
        let rows: Vec<wire::image::Summary> = ApiRequest::get(uri).read(&self.connections).await?;
        rows.iter()
            .map(|row| match &row.orc_inspect {
                Some(inspect) => image::from_wire(inspect),
                None => Err(Error::internal("incomplete response from the daemon")),
            })
            .collect()
    }

    async fn inspect_image(&self, name: &str) -> Result<Image> {
        let uri = RequestUri::with_name("/images/{}/json", name).extended();
        image::from_wire(&ApiRequest::get(uri).read(&self.connections).await?)
    }

    async fn remove_image(&self, name: &str, force: bool) -> Result<Vec<Removal>> {
        let uri = RequestUri::with_name("/images/{}", name).flag("force", force);
        let rows: Vec<wire::image::Removal> =
            ApiRequest::delete(uri).read(&self.connections).await?;
        Ok(rows.into_iter().map(image::removal_from_wire).collect())
    }

    async fn import_image(&self, source: ImportSource) -> Result<Stream<Progress>> {
        let from = match &source.tar {
            ImportTar::Sent(_) => "-",
            ImportTar::Remote(url) => url,
        };
        let uri = RequestUri::new("/images/create")
            .param("fromSrc", from)
            .optional_param("repo", source.reference.as_deref())
            .optional_param("message", source.message.as_deref())
            .optional_param("platform", source.platform.as_deref())
            .extended();
        let uri = source
            .changes
            .iter()
            .fold(uri, |uri, change| uri.param("changes", change));
        let request = ApiRequest::post(uri);
        self.transfer(match source.tar {
            ImportTar::Sent(tar) => request.tar(tar),
            ImportTar::Remote(_) => self.settings.add_proxies(request)?,
        })
        .await
    }

    async fn save_images(&self, names: &[String]) -> Result<Stream<Bytes>> {
        let uri = names
            .iter()
            .fold(RequestUri::new("/images/get").extended(), |uri, name| {
                uri.param("names", name)
            });
        ApiRequest::get(uri).bytes(&self.connections).await
    }

    async fn load_images(&self, tar: Stream<Bytes>) -> Result<Stream<Progress>> {
        let uri = RequestUri::new("/images/load").extended();
        self.transfer(ApiRequest::post(uri).tar(tar)).await
    }

    async fn build_image(&self, mut request: BuildRequest) -> Result<Stream<BuildEvent>> {
        if let Some(builder) = &self.builder {
            return builder(request).await;
        }
        let architecture = orc_host::System::info(self).await?.architecture;
        request.spec = self
            .settings
            .apply_to_build(request.spec, &architecture)
            .await;
        match self.build_hook {
            Some(hook) => hook(self.clone(), request).await,
            None => self.send_build(request, None).await,
        }
    }
}

#[async_trait]
impl orc_host::Registries for Client {
    async fn log_in(&self, registry: &str, credentials: &Credentials) -> Result<Login> {
        let body = registry::login_to_wire(registry, credentials);
        let request = ApiRequest::post(RequestUri::new("/auth")).json(&body)?;
        let request = self.settings.add_proxies(request)?;
        let reply: wire::registry::LoginReply = request.read(&self.connections).await?;
        Ok(Login {
            status: reply.status,
            identity_token: reply.identity_token,
            token_service: reply.orc_token_service,
        })
    }

    async fn list_tags(
        &self,
        repository: &str,
        credentials: Option<Credentials>,
    ) -> Result<Vec<String>> {
        let request = self.connections.list_tags(repository).await?;
        let request = self
            .settings
            .add_registry_auth(request, repository, credentials)
            .await?;
        let reply: wire::registry::Tags = request.read(&self.connections).await?;
        Ok(reply.tags)
    }

    async fn resolve_image(
        &self,
        reference: &str,
        credentials: Option<Credentials>,
    ) -> Result<RemoteManifest> {
        let request = ApiRequest::get(RequestUri::with_name("/distribution/{}/json", reference));
        let request = self
            .settings
            .add_registry_auth(request, reference, credentials)
            .await?;
        let reply: wire::registry::Distribution = request.read(&self.connections).await?;
        Ok(registry::manifest_from_wire(reply))
    }

    async fn check_image(&self, reference: &str, credentials: Option<Credentials>) -> Result<()> {
        let uri = RequestUri::with_name("/distribution/{}/json", reference).param("orc-check", "1");
        let request = self
            .settings
            .add_registry_auth(ApiRequest::get(uri), reference, credentials)
            .await?;
        request.execute(&self.connections).await
    }

    async fn compare_tag(
        &self,
        reference: &str,
        known: &KnownImage,
        credentials: Option<Credentials>,
    ) -> Result<TagComparison> {
        let request = self.connections.compare_tag(reference, known).await?;
        let request = self
            .settings
            .add_registry_auth(request, reference, credentials)
            .await?;
        request.read(&self.connections).await
    }

    async fn push_artifact(
        &self,
        reference: &str,
        artifact: &Artifact,
        credentials: Option<Credentials>,
    ) -> Result<String> {
        let request = self.connections.push_artifact(reference, artifact).await?;
        let request = self
            .settings
            .add_registry_auth(request, reference, credentials)
            .await?;
        let reply: wire::registry::Stored = request.read(&self.connections).await?;
        Ok(reply.digest)
    }

    async fn pull_artifact(
        &self,
        reference: &str,
        media_type: &str,
        credentials: Option<Credentials>,
    ) -> Result<PulledArtifact> {
        let request = self
            .connections
            .pull_artifact(reference, media_type)
            .await?;
        self.settings
            .add_registry_auth(request, reference, credentials)
            .await?
            .read(&self.connections)
            .await
    }

    async fn serve_registry(&self, spec: &ServeSpec) -> Result<Stream<ServeEvent>> {
        self.connections.serve_registry(spec).await
    }
}

#[async_trait]
#[async_trait]
impl orc_host::Networks for Client {
    async fn create_network(&self, spec: &NetworkSpec) -> Result<String> {
        let request = ApiRequest::post(RequestUri::new("/networks/create"))
            .json(&network::create_body(spec))?;
        let reply: wire::network::CreateReply = request.read(&self.connections).await?;
        Ok(reply.id)
    }

    async fn remove_network(&self, name: &str) -> Result<()> {
        ApiRequest::delete(RequestUri::with_name("/networks/{}", name))
            .execute(&self.connections)
            .await
    }

    async fn inspect_network(&self, name: &str) -> Result<Network> {
        // Without a scope, because containers can also join overlay networks.
        let uri = RequestUri::with_name("/networks/{}", name);
        network::from_wire(&ApiRequest::get(uri).read(&self.connections).await?)
    }

    async fn list_networks(&self) -> Result<Vec<Network>> {
        self.networks("local").await
    }

    async fn connect_network(&self, container: &str, spec: &EndpointSpec) -> Result<()> {
        let body = wire::network::ConnectBody {
            container: container.into(),
            endpoint_config: Some(endpoint::spec_to_wire(spec)),
        };
        let uri = RequestUri::with_name("/networks/{}/connect", &spec.network);
        ApiRequest::post(uri)
            .json(&body)?
            .execute(&self.connections)
            .await
    }

    async fn disconnect_network(&self, network: &str, container: &str, force: bool) -> Result<()> {
        let body = wire::network::DisconnectBody {
            container: container.into(),
            force,
        };
        let uri = RequestUri::with_name("/networks/{}/disconnect", network);
        ApiRequest::post(uri)
            .json(&body)?
            .execute(&self.connections)
            .await
    }
}

#[async_trait]
impl orc_host::Volumes for Client {
    async fn create_volume(&self, spec: &VolumeSpec) -> Result<Volume> {
        let uri = RequestUri::new("/volumes/create").extended();
        volume::from_wire(
            &ApiRequest::post(uri)
                .json(&volume::create_body(spec))?
                .read(&self.connections)
                .await?,
        )
    }

    async fn remove_volume(&self, name: &str, force: bool) -> Result<()> {
        let uri = RequestUri::with_name("/volumes/{}", name).flag("force", force);
        ApiRequest::delete(uri).execute(&self.connections).await
    }

    async fn inspect_volume(&self, name: &str) -> Result<Volume> {
        let uri = RequestUri::with_name("/volumes/{}", name).extended();
        volume::from_wire(&ApiRequest::get(uri).read(&self.connections).await?)
    }

    async fn list_volumes(&self) -> Result<Vec<Volume>> {
        let uri = RequestUri::new("/volumes").extended();
        let list: wire::volume::VolumeList = ApiRequest::get(uri).read(&self.connections).await?;
        list.volumes.iter().map(volume::from_wire).collect()
    }
}

/// The URI of a stop or restart request. The timeout may have fractional seconds, which orc's server accepts
/// but Docker's does not.
fn stop_uri(path: &'static str, name: &str, options: &StopOptions) -> RequestUri {
    let seconds = options
        .timeout
        .map(|timeout| time::seconds_value(timeout).to_string());
    RequestUri::with_name(path, name)
        .optional_param("t", seconds.as_deref())
        .optional_param("signal", options.signal.as_deref())
}

fn with_size(uri: RequestUri, size: TerminalSize) -> RequestUri {
    uri.param("h", &size.rows.to_string())
        .param("w", &size.columns.to_string())
}

fn path_stat(headers: &hyper::HeaderMap) -> Result<PathStat> {
    let header = headers.get(archive::PATH_STAT);
    let header = header.and_then(|value| value.to_str().ok());
    archive::stat_from_header(header.unwrap_or_default())
}
