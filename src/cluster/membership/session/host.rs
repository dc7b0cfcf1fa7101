//! The container and image operations that a namespace session may use.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};
use orc_base::{Error, Kind, Result};
use orc_host::container::archive::{CommitSpec, PathArchive, PathChange, PathStat, WriteOptions};
use orc_host::container::stats::Stats;
use orc_host::container::stop::StopOptions;
use orc_host::container::update::ContainerUpdate;
use orc_host::container::{
    Container, ContainerFilter, ContainerSpec, Created, Exit, RemoveOptions, Top, WaitFor,
};
use orc_host::event::{Event, EventFilter};
use orc_host::exec::{Exec, ExecSpec};
use orc_host::image::build::{BuildEvent, BuildRequest};
use orc_host::image::registry::{Login, RemoteManifest};
use orc_host::image::{Credentials, Image, ImportSource, Progress, Removal};
use orc_host::image_owner;
use orc_host::network::cluster::POD_NAMESPACE;
use orc_host::network::{EndpointSpec, Network, NetworkSpec};
use orc_host::storage::unused::{PruneReport, PruneRequest};
use orc_host::stream::{Attached, Begin, Bytes, LogLine, LogOptions, Stream, TerminalSize};
use orc_host::swarm::Membership as _;
use orc_host::system::Info;
use orc_host::volume::{Volume, VolumeSpec};
use orc_host::{
    Containers, Execs, Files, Images, Networks, Registries, Sandboxes, System, Volumes,
};
use orc_kube::Target;
use orc_kube::kinds::{POD, SECRET};

use crate::session::view::{ScopedDaemon, restricted};

impl ScopedDaemon {
    /// A container of another namespace is reported as not found.
    async fn namespace_container(&self, name: &str) -> Result<Container> {
        let is_own = |container: &Container| {
            container.spec.sandbox.is_some()
                && container
                    .labels
                    .get(POD_NAMESPACE)
                    .is_some_and(|namespace| namespace == self.session.namespace())
        };
        match self.daemon.inspect_container(name).await {
            Ok(container) if is_own(&container) => Ok(container),
            Err(error) if !matches!(error.kind(), Kind::NotFound | Kind::Invalid) => Err(error),
            _ => Err(Error::not_found(format!("No such container: {name}"))),
        }
    }

    /// A user who may create pods can already pull and run the images that have no owner.
    async fn authorize_images(&self) -> Result<()> {
        self.authorize("create", &POD).await
    }

    fn is_foreign(&self, image: &Image) -> bool {
        image_owner::is_foreign(&image_owner::names(image), self.session.namespace())
    }

    /// Whether the image is another project's, and no administrator has deployed it in this namespace.
    async fn is_hidden(&self, image: &Image) -> Result<bool> {
        if !self.is_foreign(image) {
            return Ok(false);
        }
        let deployed = self.namespace_images().await?;
        Ok(deployed.iter().all(|other| other.id != image.id))
    }

    /// Other projects share this node's tags, so a pull must not move a tag to another platform or away from
    /// a local build. The node may garbage-collect a newly pulled image later.
    async fn pull(
        &self,
        name: &str,
        platform: Option<&str>,
        credentials: Option<Credentials>,
    ) -> Result<Stream<Progress>> {
        let native = [
            std::env::consts::ARCH,
            if cfg!(target_arch = "aarch64") {
                "arm64"
            } else {
                "amd64"
            },
        ];
        let architecture = platform.and_then(|platform| platform.split('/').nth(1));
        let existing = self.daemon.inspect_image(name).await;
        if let Ok(image) = &existing
            && self.is_hidden(image).await?
        {
            return Err(Error::denied(image_owner::refusal(name)));
        }
        if architecture.is_some_and(|architecture| !native.contains(&architecture))
            || existing.is_ok_and(|image| name.contains('@') || image.digests.is_empty())
        {
            return Ok(stream::empty().boxed());
        }
        let before = self.daemon.list_images().await?;
        // An invalid name may hold a password.
        if name
            .split_once('@')
            .is_none_or(|(_, digest)| !digest.contains('/'))
        {
            self.session.audit_docker("images", name, "");
        }
        let progress = self.daemon.pull_image(name, None, credentials).await?;
        let (daemon, name) = (self.daemon.clone(), name.to_owned());
        let adopt = stream::once(async move {
            let image = daemon.inspect_image(&name).await.ok()?;
            if before.iter().any(|old| old.id == image.id) {
                return None;
            }
            daemon.adopt_image(&image.id).await.err().map(Err)
        });
        Ok(progress.chain(adopt.filter_map(std::future::ready)).boxed())
    }

    /// The images that the namespace's services run.
    async fn namespace_images(&self) -> Result<Vec<Image>> {
        let services = orc_host::swarm::Services::list_services(&*self.swarm).await?;
        let tasks = services
            .iter()
            .flat_map(|service| service.spec.containers());
        let names = BTreeSet::from_iter(tasks.map(|task| &task.container.image));
        let mut images = BTreeMap::new();
        for name in names {
            match self.daemon.inspect_image(name).await {
                // Admission has checked an ID, but a service can have any other name.
                Ok(image) if image.id != *name && self.is_foreign(&image) => {}
                Ok(image) => drop(images.insert(image.id.clone(), image)),
                Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Invalid) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(images.into_values().collect())
    }
}

restricted! {
    Containers deny {
        create_container(Option<&str>, &ContainerSpec) -> Created;
        start_container(&str) -> ();
        kill_container(&str, Option<&str>) -> ();
        restart_container(&str, &StopOptions) -> ();
        pause_container(&str) -> ();
        unpause_container(&str) -> ();
        rename_container(&str, &str) -> ();
        update_container(&str, &ContainerUpdate) -> Vec<String>;
        remove_container(&str, RemoveOptions) -> ();
        list_containers(&ContainerFilter) -> Vec<Container>;
        wait_container(&str, WaitFor) -> Exit;
        attach_container(&str, Begin) -> Attached;
        resize_container(&str, TerminalSize) -> ();
        top(&str) -> Top;
        stats(&str) -> Stats;
    }

    // The environment and the arguments may hold values of Secrets.
    async fn inspect_container(&self, name: &str) -> Result<Container> {
        self.authorize("get", &SECRET).await?;
        self.namespace_container(name).await
    }

    async fn logs(&self, name: &str, options: &LogOptions) -> Result<Stream<LogLine>> {
        let pods = Target::new(&POD, self.session.namespace(), "");
        self.session.authorize("get", &pods, "log").await?;
        let id = self.namespace_container(name).await?.id;
        self.daemon.logs(&id, options).await
    }

    async fn stop_container(&self, name: &str, stop_options: &StopOptions) -> Result<()> {
        self.authorize("delete", &POD).await?;
        let id = self.namespace_container(name).await?.id;
        self.session.audit_docker("containers", &id, "stop");
        self.daemon.stop_container(&id, stop_options).await
    }
}

restricted! {
    Images deny {
        push_image(&str, Option<Credentials>) -> Stream<Progress>;
        tag_image(&str, &str) -> ();
        remove_image(&str, bool) -> Vec<Removal>;
        import_image(ImportSource) -> Stream<Progress>;
        save_images(&[String]) -> Stream<Bytes>;
        load_images(Stream<Bytes>) -> Stream<Progress>;
        build_image(BuildRequest) -> Stream<BuildEvent>;
    }

    async fn pull_image(
        &self,
        reference: &str,
        platform: Option<&str>,
        credentials: Option<Credentials>,
    ) -> Result<Stream<Progress>> {
        self.authorize_images().await?;
        self.pull(reference, platform, credentials).await
    }

    async fn list_images(&self) -> Result<Vec<Image>> {
        self.namespace_images().await
    }

    async fn inspect_image(&self, name: &str) -> Result<Image> {
        self.authorize_images().await?;
        let image = self.daemon.inspect_image(name).await?;
        if self.is_hidden(&image).await? {
            return Err(Error::not_found(format!("No such image: {name}")));
        }
        Ok(image)
    }
}

restricted! {
    Registries deny {}

    // A real login would make the daemon trust the registry's token service for all its users.
    async fn log_in(&self, _: &str, _: &Credentials) -> Result<Login> {
        Ok(Login {
            status: "Credentials saved, but not verified until the first pull".into(),
            identity_token: String::new(),
            token_service: Default::default(),
        })
    }

    async fn resolve_image(&self, name: &str, credentials: Option<Credentials>) -> Result<RemoteManifest> {
        self.authorize_images().await?;
        self.daemon.resolve_image(name, credentials).await
    }

    async fn check_image(&self, name: &str, credentials: Option<Credentials>) -> Result<()> {
        self.authorize_images().await?;
        self.daemon.check_image(name, credentials).await
    }
}

// The handlers fall back to overlay networks when the host has no network of that name.
restricted! {
    Networks deny {
        create_network(&NetworkSpec) -> String;
        connect_network(&str, &EndpointSpec) -> ();
        disconnect_network(&str, &str, bool) -> ();
    }

    async fn list_networks(&self) -> Result<Vec<Network>> {
        Ok(Vec::new())
    }

    async fn inspect_network(&self, name: &str) -> Result<Network> {
        Err(Error::not_found(format!("network {name} not found")))
    }

    async fn remove_network(&self, name: &str) -> Result<()> {
        self.inspect_network(name).await.map(drop)
    }
}

restricted! {
    System deny {
        events(EventFilter) -> Stream<Event>;
        prune(&PruneRequest) -> PruneReport;
    }

    async fn info(&self) -> Result<Info> {
        let Info { version, architecture, .. } = self.daemon.info().await?;
        Ok(Info { version, architecture, ..Info::default() })
    }
}

restricted! {
    Execs deny {
        create_exec(&str, &ExecSpec) -> String;
        start_exec(&str, bool) -> Attached;
        inspect_exec(&str) -> Exec;
        resize_exec(&str, TerminalSize) -> ();
    }
}

restricted! {
    Files deny {
        stat_path(&str, &str) -> PathStat;
        read_path(&str, &str) -> PathArchive;
        write_path(&str, &str, Stream<Bytes>, WriteOptions) -> ();
        export_container(&str) -> Stream<Bytes>;
        container_changes(&str) -> Vec<PathChange>;
        commit_container(&str, &CommitSpec) -> String;
    }
}

restricted! {
    Volumes deny {
        create_volume(&VolumeSpec) -> Volume;
        remove_volume(&str, bool) -> ();
        inspect_volume(&str) -> Volume;
        list_volumes() -> Vec<Volume>;
    }
}

impl Sandboxes for ScopedDaemon {}
