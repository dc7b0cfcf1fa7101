//! Connects the ingress to the daemon: its settings, the proxy's process and the packet filter.

mod listeners;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use clap::Args;
use orc_base::clock::SystemClock;
use orc_base::{Context as _, Error, Result, bridge_net, fs};
use orc_engine::{BeforeStart, Engine};
use orc_host::container::origin::{PROJECT_LABELS, SERVICE_LABELS};
use orc_host::ingress::policies::Delegation;
use orc_host::ingress::table::ListenerKind;
use orc_host::stream::Stream;
use orc_host::swarm::{LocalState, Membership as _};
use orc_host::system::proxy::Proxies;
use orc_ingress::{CertificateStore, HostIngress, HostSystem, ListenerQuery, Redirect};
use orc_membership::Member;
use orc_net::intercept::{InterceptedNetwork, Interceptor};
use orc_registry::client::proxy;
use orc_runtime::cgroup::{Cgroup, Layout};
use serde_json::{Map, Value};
use tokio::sync::{Mutex, SetOnce};

const SELF_EXE: &str = "/proc/self/exe";

/// The `ingress` section of `daemon.json`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    listen: Listen,
    config: orc_ingress::Config,
    /// The key `service-names`, which is outside the section.
    pub(super) has_service_names: bool,
}

/// Where the proxy listens.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct Listen {
    /// Address to listen on [default: all]
    #[arg(long)]
    address: Option<IpAddr>,
    /// Port for HTTP [default: 80]
    #[arg(long)]
    http_port: Option<u16>,
    /// Port for HTTPS [default: 443]
    #[arg(long)]
    https_port: Option<u16>,
}

/// Makes ACME use the same HTTP proxies as registries.
pub(super) fn use_proxies(configured: Proxies) {
    let proxies = configured.or(&Proxies::from_env());
    orc_ingress::use_proxy(move |url| proxy::select(&proxies, url).ok()?);
}

fn may_bind_low_ports() -> bool {
    let unprivileged_port_start =
        || std::fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start");
    !bridge_net::is_separate()
        || unprivileged_port_start()
            .is_ok_and(|text| text.trim().parse().is_ok_and(|port: u16| port <= 80))
}

impl Listen {
    fn ports(self) -> [u16; 2] {
        let [http, https] = if may_bind_low_ports() {
            [80, 443]
        } else {
            [8080, 8443]
        };
        [
            self.http_port.unwrap_or(http),
            self.https_port.unwrap_or(https),
        ]
    }

    /// The entry point of the proxy process.
    pub(crate) fn serve(
        self,
        socket: PathBuf,
        network: Option<&Path>,
        access_log: Option<PathBuf>,
    ) -> Result<()> {
        super::log::init("info");
        orc_runtime::sys::process_state::reset()?;
        super::log_rotation::enable(socket.with_extension("log"));
        let _ = rustix::thread::set_name(c"orc-proxy");
        if let Some(path) = network {
            bridge_net::set(std::fs::File::open(path)?.into())?;
        }
        let ([http_port, https_port], address) = (self.ports(), self.address);
        orc_proxy::run(&orc_proxy::Options {
            socket,
            address,
            http_port,
            https_port,
            access_log,
        })
    }
}

impl Settings {
    pub(super) fn ports(&self) -> [u16; 2] {
        self.listen.ports()
    }

    /// Listens on `address`, unless the section names one.
    pub(super) fn set_default_address(&mut self, address: Option<IpAddr>) {
        self.listen.address = self.listen.address.or(address);
    }

    pub(super) fn parse(mut keys: Map<String, Value>) -> Result<Self> {
        fn take<T: serde::de::DeserializeOwned>(
            keys: &mut Map<String, Value>,
            key: &str,
        ) -> Result<Option<T>> {
            let value = keys.remove(key).unwrap_or_default();
            serde_json::from_value(value).map_err(|error| Error::invalid(format!("{key}: {error}")))
        }
        let mut port =
            |key| Ok::<_, Error>(take::<std::num::NonZeroU16>(&mut keys, key)?.map(u16::from));
        let (http_port, https_port) = (port("http-port")?, port("https-port")?);
        let listen = Listen {
            address: take(&mut keys, "address")?,
            http_port,
            https_port,
        };
        let config = orc_ingress::Config::parse(&keys.into())?;
        if config.has_federation() {
            return Err(Error::invalid(
                "federation belongs in the annotation orc.dev/ingress of a cluster's IngressClass",
            ));
        }
        Ok(Self {
            listen,
            config,
            has_service_names: false,
        })
    }

    pub(super) fn open(
        self,
        dirs: &orc_base::dirs::Dirs,
        tag: &str,
        cgroup: Option<String>,
        engine: Arc<Engine>,
        member: Arc<Member>,
    ) -> Arc<HostIngress> {
        let daemon = Daemon {
            listen: self.listen,
            has_service_names: self.has_service_names,
            engine: engine.clone(),
            cgroup,
            access_log: dirs.data().join("ingress/access.log"),
            network: bridge_net::is_separate().then(|| super::rootless::network_file(dirs)),
            interceptor: Mutex::new(Interceptor::new(tag)),
            member,
        };
        let (system, clock) = (Box::new(daemon), Arc::new(SystemClock));
        let named = self.has_service_names.then(|| engine.clone());
        let ingress = HostIngress::open(dirs, self.config, engine, system, clock);
        if let Some(engine) = named {
            // The routes own the engine.
            let routes = Arc::downgrade(&ingress);
            engine.net().port_claims.on_claim(Box::new(move |ports| {
                let routes = routes.upgrade();
                Box::pin(async move {
                    if let Some(routes) = routes {
                        routes.release_ports(&ports).await;
                    }
                })
            }));
        }
        ingress
    }
}

/// Holds a Compose container back until its internal routes protect it. After a boot, restart policies start it before
/// the `routes` are open.
pub(super) fn before_start(routes: Arc<SetOnce<Weak<HostIngress>>>) -> BeforeStart {
    Box::new(move |labels| {
        let names = [PROJECT_LABELS[0], SERVICE_LABELS[0]].map(|key| labels.get(key).cloned());
        let routes = routes.clone();
        Box::pin(async move {
            if let [Some(project), Some(service)] = names
                && let Some(routes) = routes.wait().await.upgrade()
            {
                routes.protect_replicas(&project, &service).await?;
            }
            Ok(())
        })
    })
}

struct Daemon {
    engine: Arc<Engine>,
    listen: Listen,
    has_service_names: bool,
    /// The proxy's cgroup, which is outside the daemon's systemd unit.
    cgroup: Option<String>,
    /// The namespace of a rootless daemon's bridges.
    network: Option<PathBuf>,
    access_log: PathBuf,
    interceptor: Mutex<Interceptor>,

    member: Arc<Member>,
}

impl Daemon {
    fn arguments(&self, socket: &Path) -> Vec<OsString> {
        let [http, https] = self.listen.ports();
        let mut args = vec!["daemon".into(), "proxy".into(), socket.into()];
        args.extend([
            format!("--http-port={http}").into(),
            format!("--https-port={https}").into(),
        ]);
        args.extend(
            self.listen
                .address
                .map(|address| format!("--address={address}").into()),
        );
        args.extend(
            self.network
                .iter()
                .flat_map(|path| ["--network".into(), path.into()]),
        );
        args.extend(["--access-log".into(), self.access_log.clone().into()]);
        args
    }
}

#[async_trait]
impl HostSystem for Daemon {
    fn spawn_proxy(&self, socket: &Path) -> Result<()> {
        fs::create_dir_all(socket.parent().unwrap_or(socket), 0o700)?;
        // The proxy reports a log that it cannot open, and serves without it.
        let _ = self
            .access_log
            .parent()
            .map(|directory| fs::create_dir_all(directory, 0o700));
        let log = std::fs::File::create(socket.with_extension("log"))
            .context(|| "create the proxy's log")?;
        // Prefer the real path, which sets the process name, unless an upgrade has deleted it.
        let binary = std::env::current_exe().ok().filter(|path| path.exists());
        let child = tokio::process::Command::new(binary.unwrap_or(SELF_EXE.into()))
            .args(self.arguments(socket))
            .env_clear()
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()?;
        if let (Some(cgroup), Some(pid)) = (&self.cgroup, child.id()) {
            Cgroup::new(&Layout::for_parent(cgroup)?, cgroup)?.add_process(pid)?;
        }
        Ok(())
    }

    fn is_current_proxy(&self, pid: u32, socket: &Path) -> bool {
        let identity = |path: &str| {
            std::fs::metadata(path)
                .ok()
                .map(|file| (file.dev(), file.ino()))
        };
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let args = line
            .strip_suffix(&[0])
            .unwrap_or_default()
            .split(|byte| *byte == 0)
            .skip(1);
        identity(&format!("/proc/{pid}/exe")) == identity(SELF_EXE)
            && args.eq(self.arguments(socket).iter().map(|arg| arg.as_bytes()))
    }

    fn ports(&self) -> [u16; 2] {
        self.listen.ports()
    }

    fn address(&self) -> IpAddr {
        self.listen.address.unwrap_or([0, 0, 0, 0].into())
    }

    fn name_ports(&self) -> Option<[Option<u16>; 2]> {
        // Without root, routes use 8080 and 8443, which the user's own servers are likely to need.
        self.has_service_names.then(|| {
            let standard = |port| may_bind_low_ports().then_some(port);
            [
                self.listen.http_port.or_else(|| standard(80)),
                self.listen.https_port.or_else(|| standard(443)),
            ]
        })
    }

    fn claimed_ports(&self) -> BTreeSet<u16> {
        self.engine.net().claimed_ports()
    }

    fn listeners(&self, namespace: &Path, guest: Option<i32>) -> Result<ListenerQuery> {
        listeners::query(namespace, guest)
    }

    async fn blocked_ports(&self, ports: &[u16]) -> Result<Vec<u16>> {
        let address = self.listen.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        self.engine.blocked_listeners(address, ports).await
    }

    async fn lock_project(&self, project: &str) -> Result<Stream<bool>> {
        Ok(crate::daemon::projects::lock(
            &self.engine,
            &project.parse()?,
        ))
    }

    fn check_port(&self, entry: &ListenerKind) -> Result<()> {
        let (port, key) = match (entry, self.listen.ports()) {
            (ListenerKind::Http, [port, _]) => (port, "http-port"),
            (ListenerKind::Https, [_, port]) => (port, "https-port"),
            (ListenerKind::Internal(_), _) => return Ok(()),
        };
        let address = self.listen.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        TcpListener::bind((address, port)).map(drop).map_err(|error| {
            Error::conflict(format!(
                "routes need port {port} on {address}: {}; stop what uses it, or set `ingress.{key}` in daemon.json",
                error.kind()
            ))
        })
    }

    async fn set_redirects(&self, redirects: &[Redirect], port: u16) -> Result<()> {
        let networks: Vec<_> = redirects
            .iter()
            .map(|redirect| InterceptedNetwork {
                subnet: redirect.subnet,
                gateway: redirect.gateway,
                targets: &redirect.targets,
                protected: &redirect.protected,
            })
            .collect();
        let mut interceptor = self.interceptor.lock().await;
        let applied = interceptor.set(self.engine.net(), &networks, port).await;
        applied.context(|| "redirect calls between services")
    }

    async fn delegate(&self, mut delegation: Delegation) -> Result<()> {
        delegation.address = self.listen.address;
        self.engine.set_delegation(delegation).await
    }

    async fn cluster_certificates(&self) -> Result<CertificateStore> {
        orc_membership::certificate_store(self.member.clone().cluster_objects().await?).await
    }

    async fn is_in_cluster(&self) -> bool {
        // The state is locked while the node starts, and routes must not wait for that.
        let state =
            tokio::time::timeout(std::time::Duration::from_millis(20), self.member.state()).await;
        !matches!(state, Ok(Ok(LocalState::Inactive)))
    }
}
