//! Finds the names to offer, in the project and on the daemon that the line selects.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clap::ArgMatches;
use clap_complete::engine::ValueCompleter as _;
use clap_complete::{CompletionCandidate, PathCompleter};
use orc_base::Result;
use orc_commands::remote::address::Address;
use orc_commands::remote::context::DEFAULT;
use orc_commands::remote::endpoint::Endpoint;
use orc_compose::model::Project;
use orc_compose::record::Location;
use orc_compose::state::{labels, names};
use orc_deploy::select::all_containers;
use orc_host::container::{Container, ContainerFilter, State};
use orc_host::swarm::Services;
use orc_terminal::out;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};

use crate::endpoint::DaemonEndpoint;
use crate::environment;
use crate::session::Session;

/// For all requests of one completion. The shell is blocked meanwhile.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// Those in an accepted state.
    Containers(fn(&State) -> bool),
    /// The services that a container command takes: those with a replica in an accepted state.
    DeployedServices(fn(&State) -> bool),
    Services,
    Profiles,
    Projects,
    Images,
    Volumes,
    Networks,
    ClusterServices,
    Nodes,
    Contexts,
    Files,
}

/// The words before the cursor.
pub(super) struct Line {
    pub(super) matches: ArgMatches,
    pub(super) endpoint: DaemonEndpoint,
}

impl Line {
    pub(super) fn values(&self, id: &str) -> Vec<String> {
        environment::values(&self.matches, id)
    }

    /// The names that start with `current`, each followed by `suffix`.
    pub(super) fn candidates(
        &self,
        kinds: &[Kind],
        suffix: &str,
        current: &str,
    ) -> Vec<CompletionCandidate> {
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
        else {
            return Vec::new();
        };
        let search = Search {
            line: self,
            current,
            daemon: OnceCell::new(),
        };
        let mut found = BTreeMap::new();
        for kind in kinds {
            let (names, _) = runtime.block_on(out::collect_notes(search.names(*kind)));
            for name in names.unwrap_or_default() {
                found.entry(name + suffix).or_insert(kind.description());
            }
        }
        // Do not wait for a DNS lookup.
        runtime.shutdown_background();
        found.retain(|name, _| name.starts_with(current) && !name.contains(char::is_control));
        let describe = |(name, description): (String, &'static str)| {
            CompletionCandidate::new(name).help((kinds.len() > 1).then(|| description.into()))
        };
        let mut candidates = Vec::from_iter(found.into_iter().map(describe));
        if kinds.iter().any(|kind| matches!(kind, Kind::Files)) {
            candidates.extend(PathCompleter::any().complete(current.as_ref()));
        }
        candidates
    }
}

impl Kind {
    /// Tells apart the kinds that are offered together.
    fn description(self) -> &'static str {
        match self {
            Self::Containers(_) => "container",
            Self::DeployedServices(_) | Self::Services => "service",
            Self::Images => "image",
            Self::Volumes => "volume",
            _ => "",
        }
    }
}

struct Search<'a> {
    line: &'a Line,
    /// The word at the cursor.
    current: &'a str,
    /// With the deadline for its answers.
    daemon: OnceCell<Option<(Session, Instant)>>,
}

impl Search<'_> {
    /// `None` if they are unknown.
    async fn names(&self, kind: Kind) -> Option<Vec<String>> {
        let endpoint = &self.line.endpoint;
        Some(match kind {
            Kind::Files => return None,
            Kind::DeployedServices(_) if endpoint.client.as_docker => return None,
            Kind::Contexts => {
                let stored = endpoint
                    .contexts()
                    .and_then(|store| store.list())
                    .unwrap_or_default();
                stored
                    .into_iter()
                    .map(|context| context.name)
                    .chain([DEFAULT.to_owned()])
                    .collect()
            }
            Kind::Profiles => {
                let project = self.project()?;
                let services = project
                    .services
                    .into_values()
                    .chain(project.disabled.into_values());
                services.flat_map(|service| service.profiles).collect()
            }
            Kind::Services | Kind::DeployedServices(_) => {
                let project = self.project()?;
                let deployed = match kind {
                    Kind::DeployedServices(accepts) => {
                        self.deployed_services(&project, accepts).await
                    }
                    _ if project.files.is_empty() => {
                        self.deployed_services(&project, |_| true).await
                    }
                    _ => None,
                };
                deployed.unwrap_or_else(|| {
                    project
                        .services
                        .into_keys()
                        .chain(project.disabled.into_keys())
                        .collect()
                })
            }
            Kind::Projects => {
                let containers = self.project_containers().await?.into_iter();
                containers
                    .filter_map(|mut container| container.labels.remove(labels::PROJECT))
                    .collect()
            }
            Kind::Containers(accepts) => {
                // Each container comes with all its details, so the daemon narrows the list.
                let filter = ContainerFilter {
                    names: Vec::from_iter(
                        (!self.current.is_empty()).then(|| self.current.to_owned()),
                    ),
                    ..ContainerFilter::everything()
                };
                let all = self
                    .ask(async |daemon| daemon.host().await?.list_containers(&filter).await)
                    .await?;
                all.into_iter()
                    .filter(|one| accepts(&one.state))
                    .map(|one| one.name)
                    .collect()
            }
            Kind::Images => {
                let all = self
                    .ask(async |daemon| daemon.host().await?.list_images().await)
                    .await?;
                all.into_iter().flat_map(|image| image.tags).collect()
            }
            Kind::Volumes => {
                let all = self
                    .ask(async |daemon| daemon.host().await?.list_volumes().await)
                    .await?;
                all.into_iter().map(|volume| volume.name).collect()
            }
            Kind::Networks => {
                let all = self
                    .ask(async |daemon| daemon.host().await?.list_networks().await)
                    .await?;
                let overlays = self
                    .ask(async |daemon| cluster(daemon).await?.list_networks().await)
                    .await;
                all.into_iter()
                    .chain(overlays.unwrap_or_default())
                    .map(|network| network.spec.name)
                    .collect()
            }
            Kind::ClusterServices => {
                let all = self
                    .ask(async |daemon| cluster(daemon).await?.list_services().await)
                    .await?;
                all.into_iter().map(|service| service.spec.name).collect()
            }
            Kind::Nodes => {
                let all = self
                    .ask(async |daemon| daemon.membership().await?.nodes().await)
                    .await?;
                all.into_iter().map(|node| node.name).collect()
            }
        })
    }

    fn project(&self) -> Option<Project> {
        let mut flags = environment::project_flags(&self.line.endpoint, &self.line.matches);
        flags.member = self.line.endpoint.member_name();
        flags.load_offline().ok()
    }

    async fn deployed_services(
        &self,
        project: &Project,
        accepts: fn(&State) -> bool,
    ) -> Option<Vec<String>> {
        let mut all = self.project_containers().await?;
        all.retain(|one| {
            one.labels.get(labels::PROJECT) == Some(&project.name)
                && !names::is_one_off(one)
                && accepts(&one.state)
        });
        Some(Vec::from_iter(
            all.iter().map(|one| names::service(one).to_owned()),
        ))
    }

    /// A cluster that does not answer leaves those of the host.
    async fn project_containers(&self) -> Option<Vec<Container>> {
        let at = async |location| {
            self.ask(async |daemon| all_containers(daemon, Some(location)).await)
                .await
        };
        let mut all = at(Location::Host).await?;
        all.extend(at(Location::Cluster).await.unwrap_or_default());
        Some(all)
    }

    async fn ask<T>(&self, request: impl AsyncFnOnce(&Session) -> Result<T>) -> Option<T> {
        let connect = || async {
            let (endpoint, deadline) = (&self.line.endpoint, Instant::now() + DAEMON_TIMEOUT);
            let client = timeout_at(deadline, harmless_address(endpoint)?.connect())
                .await
                .ok()?
                .ok()?;
            Some((
                Session::with_client(endpoint.clone(), Arc::new(client)),
                deadline,
            ))
        };
        let (session, deadline) = self.daemon.get_or_init(connect).await.as_ref()?;
        timeout_at(*deadline, request(session)).await.ok()?.ok()
    }
}

async fn cluster(daemon: &Session) -> Result<Arc<dyn Services>> {
    daemon.membership().await?.services().await
}

/// The selected daemon, unless a connection could prompt or start it, as `ssh` may do both. An environment's daemon
/// is unknown without the values of encrypted files.
fn harmless_address(endpoint: &DaemonEndpoint) -> Option<Endpoint> {
    if endpoint.kubeconfig().is_some() || endpoint.client.env_name.is_some() {
        return None;
    }
    let selected = match endpoint.remote().ok()? {
        Some(remote) => Endpoint::new(remote.host, remote.tls),
        None => Endpoint::new(
            format!("unix://{}", orc_base::os::to_slash(endpoint.socket().ok()?)),
            None,
        ),
    };
    match selected.host.parse().ok()? {
        Address::Unix(socket) if !endpoint.local.is_stopped(endpoint, &socket) => Some(selected),
        Address::Tcp { .. } => Some(selected),
        Address::Unix(_) | Address::Ssh(_) => None,
    }
}
