//! The daemon's configuration file: a JSON object with the key names of Docker's `daemon.json`.
//!
//! Reading it has no side effects, so a bad file is rejected before anything on the host changes.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use orc_archive::limits::Limits;
use orc_base::dirs::Dirs;
use orc_base::{Context, Error, Kind, Result, spelling, units};
use orc_host::container::Ulimit;
use orc_net::firewall;
use orc_registry::client::proxy;
use orc_runtime::spec::OciRuntime;
use orc_store::Timing;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::daemon::{ingress, network_config as network};

const MAX_BYTES: u64 = 1 << 20;
/// The kernel's `PID_MAX_LIMIT`, above which it rejects `pids.max`.
const MAX_PIDS: i64 = 1 << 22;

/// Every key of [`Config::set`] with a valid value, which errors show as an example.
const EXAMPLES: &[(&str, &str)] = &[
    (
        "alerts",
        r#"{"url": "https://ntfy.example/orc", "format": "ntfy"}"#,
    ),
    ("bip", r#""10.200.0.1/24""#),
    ("build-cache-limit", r#""20GB""#),
    ("cdi-spec-dirs", r#"["/etc/cdi", "/var/run/cdi"]"#),
    ("cgroup-parent", r#""/orc""#),
    ("data-root", r#""/srv/orc""#),
    ("debug", "true"),
    (
        "default-address-pools",
        r#"[{"base": "10.201.0.0/16", "size": 24}]"#,
    ),
    (
        "default-network-opts",
        r#"{"bridge": {"com.docker.network.driver.mtu": "1400"}}"#,
    ),
    ("default-pids-limit", "4096"),
    ("default-shm-size", r#""256M""#),
    (
        "default-ulimits",
        r#"{"nofile": {"Name": "nofile", "Soft": 20000, "Hard": 40000}}"#,
    ),
    ("dns", r#"["192.0.2.53"]"#),
    ("dns-opts", r#"["ndots:2"]"#),
    ("dns-search", r#"["example.com"]"#),
    ("firewall", r#""bypass-ufw""#),
    ("host-gateway-ip", r#""192.0.2.1""#),
    (
        "ingress",
        r#"{"http-port": 8080, "acme-email": "ops@example.com"}"#,
    ),
    (
        "insecure-registries",
        r#"["reg.example:5000", "10.0.0.0/24"]"#,
    ),
    ("ip", r#""127.0.0.1""#),
    ("ip-forward", "false"),
    ("ip-forward-no-drop", "true"),
    ("iptables", "false"),
    (
        "kubernetes",
        r#"{"audit-log-path": "/var/log/orc-audit.log"}"#,
    ),
    ("log-driver", r#""json-file""#),
    ("log-level", r#""warn""#),
    ("log-opts", r#"{"max-size": "10m", "max-file": "3"}"#),
    ("marathon", "true"),
    (
        "mesos",
        r#"{"offer-timeout": "30s", "weights": {"batch": 0.5}}"#,
    ),
    ("metrics-addr", r#""127.0.0.1:9323""#),
    ("mtu", "1400"),
    ("node", r#"{"system-reserved": {"memory": "512Mi"}}"#),
    ("proc-limits", "true"),
    (
        "proxies",
        r#"{"https-proxy": "http://proxy.example:3128", "no-proxy": ".corp.example"}"#,
    ),
    (
        "raft",
        r#"{"heartbeat-interval": "1s", "election-timeout": "10s"}"#,
    ),
    ("registry-mirrors", r#"["https://mirror.example"]"#),
    ("runtimes", r#"{"runsc": {"path": "/usr/bin/runsc"}}"#),
    ("selinux-enabled", "true"),
    ("service-names", "true"),
    ("unpack-limits", r#"{"ratio": 1000}"#),
];

/// Keys of dockerd that are safe to ignore, so that its file can be copied. Others, such as
/// `userns-remap` or `icc`, are errors: ignoring them would weaken isolation.
const IGNORED: &[&str] = &[
    "builder",
    "containerd",
    "exec-opts",
    "experimental",
    "features",
    "labels",
    "layer-format",
    "live-restore",
    "max-concurrent-downloads",
    "max-concurrent-uploads",
    "max-download-attempts",
    "shutdown-timeout",
    "storage-driver",
    "userland-proxy",
];

/// The daemon's settings.
pub(crate) struct Config {
    pub(crate) engine: orc_engine::Options,
    /// If unset, the default depends on whether the host runs systemd.
    pub(crate) cgroup_parent: Option<String>,
    pub(crate) manager: orc_membership::ManagerOptions,
    pub(crate) ingress: ingress::Settings,
    pub(crate) alerts: Vec<orc_alerts::Webhook>,
    /// The listen address for Prometheus metrics.
    pub(crate) metrics_address: Option<SocketAddr>,
    pub(crate) log_level: &'static str,
    /// One for each ignored key.
    pub(crate) warnings: Vec<String>,
    /// The raw content of the file.
    pub(crate) text: Vec<u8>,
}

impl Config {
    /// Reads the named file, or the default file if there is one.
    pub(crate) fn load(named: Option<&Path>, default: &Path, dirs: Dirs) -> Result<Self> {
        let path = named.unwrap_or(default);
        let text = match orc_base::fs::read_limited(path, MAX_BYTES) {
            Err(error) if error.kind() == Kind::NotFound && named.is_none() => Vec::new(),
            other => other.context(|| "load the daemon's configuration")?,
        };
        Self::parse(text, dirs).context(|| path.display().to_string())
    }

    fn parse(text: Vec<u8>, dirs: Dirs) -> Result<Self> {
        let keys = parse_object(&text)?;
        let mut config = Self {
            engine: orc_engine::Options::new(dirs),
            cgroup_parent: None,
            manager: Default::default(),
            ingress: Default::default(),
            alerts: Vec::new(),
            metrics_address: None,
            log_level: "info",
            warnings: Vec::new(),
            text,
        };
        let given = keys.iter().filter(|(_, value)| !value.is_null());
        Error::all(given.filter_map(|(key, value)| {
            let error = config.set(key, value).err()?;
            let example = EXAMPLES.iter().find(|(known, _)| known == key);
            let example = example.map(|(_, value)| format!(" (example: {key:?}: {value})"));
            let example = example.unwrap_or_default();
            Some(Error::invalid(format!("{key:?}: {error}{example}")))
        }))?;
        config
            .ingress
            .set_default_address(config.engine.net.host_ip);
        for webhook in &mut config.alerts {
            webhook.proxy = proxy::select(&config.engine.registries.proxies, &webhook.url)?;
        }
        let proxies = config.engine.registries.proxies.clone();
        config
            .manager
            .api
            .use_proxy(move |url| proxy::select(&proxies, url).ok()?);
        if keys.get("debug") == Some(&Value::Bool(true)) {
            config.log_level = "debug";
        }
        config.ingress.has_service_names = keys.get("service-names") == Some(&Value::Bool(true));
        Ok(config)
    }

    fn set(&mut self, key: &str, value: &Value) -> Result<()> {
        let engine = &mut self.engine;
        match key {
            "alerts" => self.alerts = orc_alerts::Webhook::parse_all(value)?,
            "bip" => {
                engine.net.bridge_address =
                    network::bridge_address(&deserialize::<String>(value)?)?;
            }
            "build-cache-limit" => engine.build_cache_limit = Some(parse_size(value)?),
            "cdi-spec-dirs" => {
                let directories = deserialize::<Vec<Value>>(value)?;
                engine.cdi_spec_dirs = directories
                    .iter()
                    .map(absolute_path)
                    .collect::<Result<_>>()?;
            }
            "cgroup-parent" => {
                self.cgroup_parent = cgroup_parent(deserialize::<String>(value)?.as_str())?;
            }
            "data-root" => engine.dirs = Dirs::new(absolute_path(value)?, engine.dirs.run()),
            // Applied last, because it overrides `log-level`.
            "debug" => deserialize::<bool>(value).map(drop)?,
            "default-address-pools" => engine.net.pools = network::pools(deserialize(value)?)?,
            "default-network-opts" => {
                engine.net.network_mtu = network::network_mtu(deserialize(value)?)?;
            }
            "default-pids-limit" => engine.default_limits.pids = pids_limit(deserialize(value)?)?,
            "default-shm-size" => engine.default_limits.shm_bytes = shm_size(parse_size(value)?)?,
            "default-ulimits" => {
                engine.default_limits.ulimits = ulimits(value)?;
                engine.default_limits.validate()?;
            }
            "dns" => engine.net.dns.nameservers = network::servers(deserialize(value)?),
            "dns-opts" => {
                engine.net.dns.options =
                    network::resolv_conf_entries("resolver option", deserialize(value)?)?;
            }
            "dns-search" => {
                engine.net.dns.search =
                    network::resolv_conf_entries("search domain", deserialize(value)?)?;
            }
            "firewall" => engine.net.firewall.mode = deserialize::<String>(value)?.parse()?,
            "host-gateway-ip" => {
                engine.net.host_gateway = network::address(&deserialize::<String>(value)?)?;
            }
            "ingress" => self.ingress = ingress::Settings::parse(deserialize(value)?)?,
            "insecure-registries" => deserialize::<Vec<String>>(value)?
                .iter()
                .try_for_each(|entry| engine.registries.add_insecure(entry))?,
            "ip" => {
                let address = network::address(&deserialize::<String>(value)?)?;
                engine.net.host_ip = address.filter(|address| *address != Ipv4Addr::UNSPECIFIED);
            }
            "ip-forward" => engine.net.firewall.ip_forward = deserialize(value)?,
            "ip-forward-no-drop" => engine.net.firewall.ip_forward_no_drop = deserialize(value)?,
            "iptables" => {
                if !deserialize::<bool>(value)? {
                    engine.net.firewall.mode = firewall::Mode::Off;
                }
            }
            "kubernetes" => self.manager.api = orc_membership::ApiConfig::load(value)?.into(),
            "log-driver" => {
                engine.log.driver = deserialize(value)?;
                orc_engine::check_log_config(&engine.log)?;
            }
            "log-level" => self.log_level = log_level(&deserialize::<String>(value)?)?,
            "log-opts" => {
                engine.log.options = deserialize(value)?;
                orc_engine::check_log_config(&engine.log)?;
            }
            "marathon" => self.manager.marathon = deserialize(value)?,
            "mesos" => self.manager.mesos = orc_membership::MesosSettings::parse(value)?,
            "metrics-addr" => {
                self.metrics_address = listen_address(&deserialize::<String>(value)?)?;
            }
            "mtu" => engine.net.bridge_mtu = network::mtu(deserialize(value)?)?,
            "node" => self.manager.limits = orc_membership::NodeLimits::parse(value)?,
            "proc-limits" => engine.isolation.proc_limits = deserialize(value)?,
            "proxies" => engine.registries.proxies = proxy::from_json(value)?,
            "raft" => self.manager.timing = raft_timing(value)?,
            "registry-mirrors" => deserialize::<Vec<String>>(value)?
                .iter()
                .try_for_each(|url| engine.registries.add_hub_mirror(url))?,
            "runtimes" => engine.isolation.runtimes = runtimes(value, &mut self.warnings)?,
            "selinux-enabled" => engine.isolation.selinux = Some(deserialize(value)?),
            // Applied last, because `ingress` replaces what holds it.
            "service-names" => deserialize::<bool>(value).map(drop)?,
            "unpack-limits" => engine.unpack_limits = Limits::from_json(value)?,
            _ if IGNORED.contains(&key) => self
                .warnings
                .push(format!("the setting {key:?} has no effect in orc")),
            _ => return Err(unknown_key_error(key)),
        }
        Ok(())
    }
}

/// As in dockerd, an empty value disables the listener, and an empty host means all addresses.
fn listen_address(text: &str) -> Result<Option<SocketAddr>> {
    let address = match text.split_once(':') {
        None if text.is_empty() => return Ok(None),
        Some(("", port)) => format!("0.0.0.0:{port}"),
        Some(("localhost", port)) => format!("127.0.0.1:{port}"),
        _ => text.to_owned(),
    };
    address
        .parse()
        .map(Some)
        .map_err(|_| Error::invalid("expected an IP address and a port"))
}

/// Warns about entries that have no effect: `nvidia` always means the built-in runtime with CDI devices, and
/// entries without a `path` name containerd shims, which orc does not support.
fn runtimes(value: &Value, warnings: &mut Vec<String>) -> Result<BTreeMap<String, OciRuntime>> {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Entry {
        path: Option<PathBuf>,
        runtime_args: Option<Vec<String>>,
    }
    let mut runtimes = BTreeMap::new();
    for (name, entry) in deserialize::<BTreeMap<String, Entry>>(value)? {
        match entry.path.filter(|path| !path.as_os_str().is_empty()) {
            Some(path) if !matches!(name.as_str(), "nvidia" | "orc") => {
                let args = entry.runtime_args.unwrap_or_default();
                runtimes.insert(name, OciRuntime { path, args });
            }
            _ => warnings.push(format!("the runtime {name:?} has no effect in orc")),
        }
    }
    Ok(runtimes)
}

/// Zero means unset.
fn pids_limit(limit: i64) -> Result<Option<i64>> {
    match limit {
        0 => Ok(None),
        -1..=MAX_PIDS => Ok(Some(limit)),
        _ => Err(Error::invalid(format!(
            "must be at most {MAX_PIDS}, or -1 for no limit"
        ))),
    }
}

/// Zero means unset. The API reports the size as a signed number.
fn shm_size(bytes: u64) -> Result<Option<u64>> {
    i64::try_from(bytes).map_err(|_| Error::invalid("the size is too large"))?;
    Ok((bytes > 0).then_some(bytes))
}

fn ulimits(value: &Value) -> Result<Vec<Ulimit>> {
    #[derive(serde::Deserialize)]
    #[serde(
        rename_all = "PascalCase",
        deny_unknown_fields,
        expecting = "an object with Soft and Hard"
    )]
    struct Entry {
        #[serde(alias = "name")]
        name: Option<String>,
        #[serde(alias = "soft")]
        soft: i64,
        #[serde(alias = "hard")]
        hard: i64,
    }
    let entries = deserialize::<BTreeMap<String, Entry>>(value)?.into_iter();
    // dockerd applies the limit that `Name` names, whatever the key is.
    let limits = entries.map(|(key, Entry { name, soft, hard })| Ulimit {
        name: name.filter(|name| !name.is_empty()).unwrap_or(key),
        soft,
        hard,
    });
    Ok(limits.collect())
}

fn raft_timing(value: &Value) -> Result<Timing> {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "kebab-case", deny_unknown_fields)]
    struct Timers {
        heartbeat_interval: Option<String>,
        election_timeout: Option<String>,
    }
    let (timers, default) = (deserialize::<Timers>(value)?, Timing::default());
    let parse = |text: Option<String>, default| {
        text.map_or(Ok(default), |text| orc_base::units::parse_duration(&text))
    };
    Timing::new(
        parse(timers.heartbeat_interval, default.heartbeat)?,
        parse(timers.election_timeout, default.lease)?,
    )
}

/// A copy of the file that the last daemon started with.
pub(crate) fn last_good_path(dirs: &Dirs) -> PathBuf {
    dirs.run().join("daemon.json")
}

fn parse_object(text: &[u8]) -> Result<Map<String, Value>> {
    let text = &orc_base::text::decode("daemon.json", text)?;
    if text.trim().is_empty() {
        return Ok(Map::new());
    }
    serde_json::from_str(text).map_err(|error| {
        Error::invalid(format!(
            "{error}: the file must be one JSON object, without comments or trailing commas"
        ))
    })
}

fn unknown_key_error(key: &str) -> Error {
    let known = EXAMPLES.iter().map(|(key, _)| *key);
    Error::invalid(match spelling::nearest(key, known.clone()) {
        Some(nearest) => format!("unknown key: did you mean {nearest:?}?"),
        None => format!(
            "unsupported key: remove it (supported: {})",
            known.collect::<Vec<_>>().join(", ")
        ),
    })
}

fn deserialize<T: DeserializeOwned>(value: &Value) -> Result<T> {
    T::deserialize(value).map_err(|error| Error::invalid(error.to_string()))
}

/// A number of bytes, or a size with a unit.
fn parse_size(value: &Value) -> Result<u64> {
    match value {
        Value::String(text) => units::parse_bytes(text),
        number => deserialize(number),
    }
}

fn absolute_path(value: &Value) -> Result<PathBuf> {
    Some(deserialize::<PathBuf>(value)?)
        .filter(|path| path.is_absolute())
        .ok_or_else(|| Error::invalid("must be an absolute path"))
}

/// Normalises a cgroup path; an empty one means the default.
pub(crate) fn cgroup_parent(text: &str) -> Result<Option<String>> {
    if text.is_empty() {
        return Ok(None);
    }
    let parent = format!("/{}", text.trim_matches('/'));
    if orc_runtime::cgroup::Cgroup::new(&Default::default(), &format!("{parent}/name")).is_err() {
        return Err(Error::invalid(
            "must be a path under the root cgroup, such as /orc",
        ));
    }
    Ok(Some(parent))
}

pub(crate) fn log_level(text: &str) -> Result<&'static str> {
    const LEVELS: [&str; 5] = ["error", "warn", "info", "debug", "trace"];
    let level = LEVELS.into_iter().find(|level| *level == text);
    level.ok_or_else(|| Error::invalid(format!("must be one of {}", LEVELS.join(", "))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Config> {
        Config::parse(text.into(), Dirs::default())
    }

    fn error(text: &str) -> String {
        parse(text).err().expect(text).to_string()
    }

    #[test]
    fn examples_are_valid_and_shown_in_type_errors() {
        for (key, value) in EXAMPLES {
            let config = parse(&format!("{{{key:?}: {value}}}")).expect(key);
            assert!(config.warnings.is_empty(), "{key}");
            let error = error(&format!("{{{key:?}: -1.5}}"));
            assert!(error.contains(&format!("{key:?}: {value}")), "{error}");
        }
    }

    #[test]
    fn no_error_quotes_a_login() {
        for login in ["https://a:MARK@h", "ftp://a:MARK/b@h", "https://MARK@h/ x"] {
            for (key, example) in EXAMPLES {
                // In place of the whole value, and of each string in it.
                let parts = Vec::from_iter(example.split('"'));
                let inside = (1..parts.len()).step_by(2).map(|index| {
                    let mut parts = parts.clone();
                    parts[index] = login;
                    parts.join("\"")
                });
                for value in inside.chain([format!("{login:?}")]) {
                    if let Err(error) = parse(&format!("{{{key:?}: {value}}}")) {
                        assert!(!error.to_string().contains("MARK"), "{error}");
                    }
                }
            }
        }
    }

    #[test]
    fn accepts_what_dockerd_accepts() {
        for text in ["", " \r\n", "\u{feff}{}", r#"{"log-level": null}"#] {
            assert_eq!(parse(text).expect(text).log_level, "info");
        }
        let config =
            parse(r#"{"debug": true, "log-level": "warn", "live-restore": true}"#).unwrap();
        assert_eq!((config.log_level, config.warnings.len()), ("debug", 1));
    }

    #[test]
    fn errors_name_the_key_and_the_fix() {
        for (text, expected) in [
            (r#"{"log_level": "warn"}"#, r#"did you mean "log-level"?"#),
            (
                r#"{"userns-remap": "default"}"#,
                "unsupported key: remove it",
            ),
            (
                r#"{"data-root": "orc"}"#,
                r#""data-root": must be an absolute path"#,
            ),
            (r#"{"\u001b[2J": 1}"#, r#""\u{1b}[2J""#),
            ("{\n\"debug\": true,\n}", "trailing comma at line 3"),
            ("[]", "must be one JSON object"),
        ] {
            assert!(error(text).contains(expected), "{}", error(text));
        }
    }
}
