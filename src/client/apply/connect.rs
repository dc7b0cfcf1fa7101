//! Connects to a cluster through a kubeconfig, and initializes a single-node cluster on demand.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use orc_base::clock::SystemClock;
use orc_base::{Context, Error, Kind, Result};
use orc_host::swarm::{InitSpec, LocalState, Membership, PORT};
use orc_kube::kinds::NAMESPACE;
use orc_kube::pki::reloadable::ReloadableCert;
use orc_kube::pki::tls;
use orc_kube::pki::trust::{TrustStore, allow_all_peers};
use orc_kube::remote::{Member, RemoteObjects};
use orc_kube::{Objects, Target};
use orc_terminal::out;
use serde_json::Value;
use tokio::time::Instant;

use crate::kubeconfig::{self, Access, Identity};

/// How long to wait for the `default` namespace of a new cluster.
const READY_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A client for a cluster.
#[derive(Clone)]
pub struct Cluster {
    pub objects: Arc<dyn Objects>,
    /// The default for objects that specify no namespace.
    pub namespace: String,
}

/// A kubeconfig and its origin.
pub struct LoadedConfig {
    pub config: Value,
    /// Whether this host is a member of that cluster.
    pub is_local: bool,
}

pub fn no_cluster_error() -> Error {
    Error::not_found(
        "this host is not part of a cluster: create one with `orc swarm init`, or connect to another with `--kubeconfig`",
    )
}

/// The kubeconfig that `KUBECONFIG` names, if it exists.
pub fn from_environment() -> Result<Option<LoadedConfig>> {
    let Some(files) = std::env::var_os("KUBECONFIG").filter(|files| !files.is_empty()) else {
        return Ok(None);
    };
    let files: Vec<PathBuf> = std::env::split_paths(&files).collect();
    match kubeconfig::load(&files) {
        Ok(config) => Ok(Some(LoadedConfig {
            config,
            is_local: false,
        })),
        // Not an error: kubectl creates the file on its first write.
        Err(error) if error.kind() == Kind::NotFound => Ok(None),
        Err(error) => Err(error.within("load KUBECONFIG")),
    }
}

/// The administrator's kubeconfig for the cluster that this host belongs to.
pub async fn local_config(membership: &dyn Membership) -> Result<LoadedConfig> {
    let text = membership.kubeconfig().await.map_err(|error| match error.kind() {
        Kind::Unavailable => error.within(
            "cannot get the cluster's kubeconfig on this node: run the command on a manager, or pass a manager's kubeconfig with `--kubeconfig`",
        ),
        _ => error,
    })?;
    Ok(LoadedConfig {
        config: kubeconfig::parse("the daemon's kubeconfig", &text)?,
        is_local: true,
    })
}

/// Points the result of [`local_config`] at an address that this process can reach. For a remote daemon this
/// is a forwarded port, which stays open until the process exits.
pub async fn with_forwarded_server(
    mut loaded: LoadedConfig,
    membership: &dyn Membership,
) -> Result<LoadedConfig> {
    let access = kubeconfig::access(&loaded.config, None)?;
    let Ok(ip) = access.host.parse() else {
        return Ok(loaded);
    };
    let remote = SocketAddr::new(ip, access.port);
    let local = membership.forward(remote).await?;
    if local != remote
        && let Some(Value::Object(cluster)) = loaded.config.pointer_mut("/clusters/0/cluster")
    {
        cluster.insert("server".into(), format!("https://{local}").into());
        cluster.insert("tls-server-name".into(), access.server_name.into());
    }
    Ok(loaded)
}

/// Initializes a cluster unless this host already belongs to one.
pub async fn ensure_cluster(membership: &dyn Membership) -> Result<()> {
    match membership.state().await? {
        LocalState::Inactive => init_cluster(membership).await,
        LocalState::Active(_) | LocalState::Error { .. } => Ok(()),
    }
}

/// Initializes a cluster that listens only on loopback, and waits until it accepts objects.
pub async fn init_cluster(membership: &dyn Membership) -> Result<()> {
    let loopback = SocketAddr::new(IpAddr::from([127, 0, 0, 1]), PORT);
    let spec = InitSpec {
        listen: Some(loopback),
        advertise: Some(loopback),
        ..InitSpec::default()
    };
    membership
        .init(&spec)
        .await
        .context(|| "initialize a swarm on this host")?;
    out::note(
        "No cluster found; initialized a single-node swarm on this host (undo with `orc swarm leave --force`)",
    );
    match with_forwarded_server(local_config(membership).await?, membership).await {
        Ok(loaded) => {
            wait_until_ready(&objects(&kubeconfig::access(&loaded.config, None)?).await?).await
        }
        // Swarm commands do not need the Kubernetes API.
        Err(error) if error.kind() == Kind::Unsupported => Ok(()),
        Err(error) => Err(error),
    }
}

/// Waits until the `default` namespace exists, so that objects can be created.
async fn wait_until_ready(objects: &dyn Objects) -> Result<()> {
    let deadline = Instant::now() + READY_TIMEOUT;
    let default_namespace = Target::new(&NAMESPACE, "", "default");
    loop {
        match objects.get(&default_namespace, "").await {
            Ok(_) => return Ok(()),
            Err(status) if Instant::now() >= deadline => {
                return Err(Error::from(status).within(format!(
                    "the new cluster is not ready after {}s",
                    READY_TIMEOUT.as_secs()
                )));
            }
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Builds an API client. It does not connect until the first request.
pub async fn objects(access: &Access) -> Result<RemoteObjects> {
    let addresses = tokio::net::lookup_host((access.host.as_str(), access.port)).await;
    let addresses = addresses.context(|| format!("resolve cluster host {}", access.host))?;
    let name = access.server_name.clone().try_into();
    let name =
        name.map_err(|_| Error::invalid(format!("invalid server name `{}`", access.server_name)))?;
    let member = |address| Member {
        address,
        name: Clone::clone(&name),
    };
    let members = addresses.map(member).collect();
    let objects = RemoteObjects::new(members, tls_config(access, tls::API_PROTOCOLS)?);
    match &access.identity {
        Identity::Certificate(..) => Ok(objects),
        Identity::Token(token) => objects.with_token(token),
    }
}

/// `protocols` are offered through ALPN.
pub fn tls_config(access: &Access, protocols: &[&str]) -> Result<rustls::ClientConfig> {
    let trust = Arc::new(TrustStore::new([access.roots.as_str()])?);
    let certificate = match &access.identity {
        Identity::Certificate(certificate, key) => {
            Some(Arc::new(ReloadableCert::new(certificate, key)?))
        }
        Identity::Token(_) => None,
    };
    let clock = Arc::new(SystemClock);
    tls::client_config(certificate, trust, allow_all_peers(), protocols, clock)
}
