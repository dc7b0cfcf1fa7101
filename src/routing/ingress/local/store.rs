//! The files of a host's ingress: routes and certificates in the data root, the cluster's table in the run root.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use orc_base::dirs::Dirs;
use orc_base::format::Format;
use orc_base::fs::{self, Durability};
use orc_base::task::blocking;
use orc_base::{Kind, Result, Time};
use orc_host::ingress::{ClusterRoutes, ServiceRoutes};
use orc_identity::CertificateAuthority;
use serde::{Deserialize, Serialize};

use crate::certificates::Vault;
use crate::local::hosts::Inherited;

const FORMAT: Format = Format {
    name: "routes",
    version: 1,
};
const DIRECTORY: &str = "ingress";
const MAX_BYTES: u64 = 64 << 20;

/// The routes of all Compose projects.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Records {
    /// By `PROJECT/SERVICE`.
    pub(super) services: BTreeMap<String, Record>,
    /// `None` until the routes stored by an earlier release have been compared with the cluster's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) inherited: Option<Inherited>,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Record {
    #[serde(flatten)]
    pub(super) routes: ServiceRoutes,
    /// When the service got its first route.
    pub(super) created: Time,
    /// The containers that were stopped for being idle.
    #[serde(default)]
    pub(super) idle: Vec<String>,
}

#[derive(Clone)]
pub(super) struct Store {
    pub(super) dirs: Dirs,
    data: PathBuf,
    run: PathBuf,
}

impl Store {
    pub(super) fn new(dirs: &Dirs) -> Self {
        Self {
            dirs: dirs.clone(),
            data: dirs.data().join(DIRECTORY),
            run: dirs.run().join(DIRECTORY),
        }
    }

    pub(super) fn load_records(&self) -> Result<Records> {
        Ok(FORMAT
            .read(&self.data.join("routes.json"), MAX_BYTES)?
            .unwrap_or_default())
    }

    pub(super) async fn save_records(&self, records: &Records) -> Result<()> {
        let (directory, records) = (self.data.clone(), records.clone());
        blocking(move || {
            FORMAT.write(
                &private_path(&directory, "routes.json")?,
                &records,
                Durability::Synced,
            )
        })
        .await
    }

    /// An unreadable file is not an error, because the leader sends the routes again.
    pub(super) fn load_cluster(&self) -> ClusterRoutes {
        let stored = FORMAT.read(&self.run.join("cluster.json"), MAX_BYTES);
        let mut routes: ClusterRoutes = stored.ok().flatten().unwrap_or_default();
        // An earlier release stored only the fields that it knew. Changing the version makes the leader
        // resend everything.
        if !routes.version.is_empty() {
            routes.version += "-stored";
        }
        routes
    }

    pub(super) fn save_cluster(&self, routes: &ClusterRoutes) -> Result<()> {
        if routes.version.is_empty() {
            return fs::remove_file(&self.run.join("cluster.json"));
        }
        FORMAT.write(
            &private_path(&self.run, "cluster.json")?,
            routes,
            Durability::Process,
        )
    }

    pub(super) fn socket(&self) -> PathBuf {
        self.run.join("proxy.sock")
    }
}

/// The host's key and certificate store.
pub fn host_vault(dirs: &Dirs) -> Arc<dyn Vault> {
    Arc::new(Store::new(dirs))
}

/// The directory with the DNS hooks that a cluster may run.
pub fn hook_directory(dirs: &Dirs) -> PathBuf {
    dirs.data().join("acme-hooks")
}

/// Creates `directory` with mode 0700 and returns the path of `name` in it.
fn private_path(directory: &Path, name: &str) -> Result<PathBuf> {
    fs::create_dir_all(directory, 0o700).map(|()| directory.join(name))
}

#[async_trait]
impl Vault for Store {
    async fn load(&self, name: &str) -> Result<Option<String>> {
        match fs::read_limited(&self.data.join(name), MAX_BYTES) {
            Err(error) if error.kind() == Kind::NotFound => Ok(None),
            bytes => Ok(Some(String::from_utf8_lossy(&bytes?).into_owned())),
        }
    }

    async fn save(&self, name: &str, text: &str) -> Result<()> {
        let (path, text) = (private_path(&self.data, name)?, text.to_owned());
        blocking(move || fs::write_atomic(&path, text.as_bytes(), Durability::Synced)).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<String>> {
        let paths = fs::list(&self.data)?;
        let names = paths.iter().filter_map(|path| path.file_name()?.to_str());
        let names = names.filter(|name| name.starts_with(prefix) && !name.contains('.'));
        Ok(names.map(str::to_owned).collect())
    }

    async fn credential(&self, source: &str) -> Result<String> {
        let path = Some(Path::new(source)).filter(|path| path.is_absolute() && path.is_file());
        let path = path.ok_or_else(|| {
            orc_base::Error::not_found("expected the absolute path of an existing file")
        })?;
        Ok(String::from_utf8_lossy(&fs::read_limited(path, MAX_BYTES)?).into_owned())
    }

    async fn identity_ca(&self) -> Result<CertificateAuthority> {
        let dirs = self.dirs.clone();
        blocking(move || CertificateAuthority::for_host(&dirs)).await
    }

    async fn remove(&self, name: &str) -> Result<()> {
        fs::remove_file(&self.data.join(name))
    }
}

#[test]
fn reads_format_1() {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/v1");
    let records = Store::new(&Dirs::new(data, "/nonexistent"))
        .load_records()
        .unwrap();
    let record = &records.services["shop/web"];
    assert_eq!(record.routes.settings["host"], "shop.localhost");
    assert!(
        record.routes.certificates["site"]
            .chain
            .starts_with("-----BEGIN CERTIFICATE")
    );
    assert_eq!(record.idle.len(), 1);
    assert!(record.routes.secrets["users"].starts_with("ann:"));
    assert_eq!(records.inherited, None);
}

#[test]
fn reads_optional_fields_of_cluster_routes() {
    use orc_host::ingress::CertificateState::{Failed, Local};
    let run = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/v1");
    let cluster = Store::new(&Dirs::new("/nonexistent", run)).load_cluster();
    let table = &cluster.table;
    assert!(table.routes[0].access.basic_auth.is_some() && !table.routes[0].backends.is_empty());
    assert!(table.upstreams["web.shop:80"].tls.is_some() && table.access_log);
    assert_eq!(
        (table.trusted_proxies.len(), table.proxy_protocol.len()),
        (1, 1)
    );
    let route = &cluster.report.routes[0];
    assert_eq!(route.upstreams, ["web.shop:80"]);
    assert_eq!(route.certificates["shop.localhost"], Local);
    assert_eq!(
        route.certificates["shop.example"],
        Failed("timed out".into())
    );
}

#[test]
fn reads_the_network_policies_of_cluster_routes() {
    let stored = include_str!("../../../../tests/fixtures/optional-members/route-policies.json");
    let policies: orc_host::ingress::policies::RoutePolicies =
        serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&policies).unwrap(), stored.trim_end());
    let allows =
        |client: &str| policies.allows(client.parse().ok(), "10.244.0.2:80".parse().unwrap());
    assert_eq!(
        ["192.0.2.1", "fd00::af4:3", "10.244.0.5"].map(allows),
        [true, true, false]
    );
}

#[test]
fn reads_the_hosts_that_were_shared_with_the_cluster() {
    let stored = include_str!("../../../../tests/fixtures/optional-members/inherited-hosts.json");
    let records: Records = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&records).unwrap(), stored.trim_end());
}

#[test]
fn reads_the_federation_of_cluster_routes() {
    let stored = include_str!("../../../../tests/fixtures/optional-members/federation.json");
    let table: orc_host::ingress::table::RouteTable = serde_json::from_str(stored).unwrap();
    assert!(table.routes[0].policy.failover);
    assert!(stored.contains(&serde_json::to_string(&table.federation).unwrap()));
}
