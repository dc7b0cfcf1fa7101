//! Generates a Compose file from existing containers.
//!
//! The conversion is pure. It writes the settings that a container was created with and omits those inherited
//! from its image. Networks and volumes keep their host names and are marked `external`, so that the file
//! refers to the same objects. Settings that cannot be expressed produce a warning.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_host::container::{
    Container, EARLY_PROBES_LABEL, LATE_BINDS_LABEL, Mount, NamespaceMode, NetworkMode,
    RESERVED_ADDRESSES_LABEL, RestartPolicy,
};
use orc_host::image::{Healthcheck, ImageConfig};
use orc_host::network::PortBinding;
use serde_json::{Map, Value, json};

use crate::output::render::escape_dollars;
use crate::state::labels;
use crate::state::observe::{is_one_off, label};

/// A generated Compose file, and warnings about what it omits.
#[derive(Debug)]
pub struct Generated {
    /// The document. Every `$` is escaped to prevent interpolation.
    pub file: Value,
    pub warnings: Vec<String>,
}

/// Generates a file from containers and their image configs. Containers of the same service become its
/// replicas.
pub fn generate(name: Option<&str>, containers: &[(Container, ImageConfig)]) -> Generated {
    let mut generator = Generator::default();
    for (container, image) in containers {
        generator.add(container, image);
    }
    let mut file = Map::new();
    insert_some(&mut file, "name", name.map(Value::from));
    file.insert("services".into(), generator.services.into());
    for (section, names) in [
        ("networks", generator.networks),
        ("volumes", generator.volumes),
    ] {
        let external =
            |(key, name): (String, String)| (key, json!({"name": name, "external": true}));
        let resources: Map<String, Value> = names.into_iter().map(external).collect();
        insert_some(
            &mut file,
            section,
            (!resources.is_empty()).then(|| resources.into()),
        );
    }
    let mut file = Value::Object(file);
    escape_dollars(&mut file);
    Generated {
        file,
        warnings: generator.warnings,
    }
}

#[derive(Default)]
struct Generator {
    services: Map<String, Value>,
    /// Host-level names, by key in the file.
    networks: BTreeMap<String, String>,
    volumes: BTreeMap<String, String>,
    warnings: Vec<String>,
}

impl Generator {
    fn add(&mut self, container: &Container, image: &ImageConfig) {
        let service_label = label(container, labels::SERVICE).filter(|_| !is_one_off(container));
        let name = service_label.unwrap_or(&container.name).to_owned();
        if let Some(service) = self.services.get_mut(&name) {
            let count = service["scale"].as_u64().unwrap_or(1) + 1;
            service["scale"] = count.into();
            return;
        }
        let mut service = process_settings(container, image);
        let ports: Vec<Value> = container.spec.ports.iter().map(port).collect();
        insert_some(
            &mut service,
            "ports",
            (!ports.is_empty()).then(|| ports.into()),
        );
        self.add_mounts(&name, container, &mut service);
        self.add_network_mode(&name, container, &mut service);
        self.warn_about_omitted(&name, container);
        self.services.insert(name, service.into());
    }

    fn add_mounts(&mut self, name: &str, container: &Container, service: &mut Map<String, Value>) {
        let mut mounts = Vec::new();
        for mount in &container.spec.mounts {
            let mut entry = json!({"target": mount.target()});
            match mount {
                Mount::Bind {
                    source, read_only, ..
                } => {
                    entry["type"] = "bind".into();
                    entry["source"] = source.to_string_lossy().into();
                    insert_if_true(&mut entry, "read_only", *read_only);
                }
                Mount::Volume {
                    name: volume,
                    read_only,
                    subpath,
                    ..
                } => {
                    entry["type"] = "volume".into();
                    insert_if_true(&mut entry, "read_only", *read_only);
                    if let Some(path) = subpath {
                        entry["volume"] = json!({"subpath": path});
                    }
                    if is_anonymous(volume) {
                        let target = mount.target();
                        self.warnings.push(format!(
                            "{name}: the volume at {target} is anonymous: the new container gets a new volume"
                        ));
                    } else {
                        let key = section_key(volume);
                        entry["source"] = key.as_str().into();
                        self.volumes.insert(key, volume.clone());
                    }
                }
                Mount::Image { image, subpath, .. } => {
                    entry["type"] = "image".into();
                    entry["source"] = image.as_str().into();
                    if let Some(path) = subpath {
                        entry["image"] = json!({"subpath": path});
                    }
                }
                Mount::Tmpfs {
                    size_bytes, mode, ..
                } => {
                    entry["type"] = "tmpfs".into();
                    let mut options = Map::new();
                    insert_some(&mut options, "size", size_bytes.map(Value::from));
                    insert_some(&mut options, "mode", mode.map(Value::from));
                    if !options.is_empty() {
                        entry["tmpfs"] = options.into();
                    }
                }
            }
            mounts.push(entry);
        }
        insert_some(
            service,
            "volumes",
            (!mounts.is_empty()).then(|| mounts.into()),
        );
    }

    fn add_network_mode(
        &mut self,
        name: &str,
        container: &Container,
        service: &mut Map<String, Value>,
    ) {
        let mode = match &container.spec.network_mode {
            NetworkMode::None => "none".to_owned(),
            NetworkMode::Host => "host".to_owned(),
            NetworkMode::Container(other) => format!("container:{other}"),
            NetworkMode::Networks => {
                return self.networks(name, container, service);
            }
        };
        service.insert("network_mode".into(), mode.into());
    }

    fn networks(&mut self, name: &str, container: &Container, service: &mut Map<String, Value>) {
        let mut networks = Map::new();
        for endpoint in &container.endpoints {
            // The default bridge cannot be listed under `networks`.
            if endpoint.network_name == "bridge" {
                continue;
            }
            let mut attachment = Map::new();
            let is_explicit = |alias: &&String| {
                **alias != container.name
                    && !container.id.starts_with(alias.as_str())
                    && *alias != name
            };
            let aliases: Vec<&String> = endpoint.spec.aliases.iter().filter(is_explicit).collect();
            insert_some(
                &mut attachment,
                "aliases",
                (!aliases.is_empty()).then(|| json!(aliases)),
            );
            insert_some(
                &mut attachment,
                "ipv4_address",
                endpoint.spec.ipv4.map(|ip| json!(ip.to_string())),
            );
            insert_some(
                &mut attachment,
                "ipv6_address",
                endpoint.spec.ipv6.map(|ip| json!(ip.to_string())),
            );
            let key = section_key(&endpoint.network_name);
            self.networks
                .insert(key.clone(), endpoint.network_name.clone());
            networks.insert(key, attachment.into());
        }
        match networks.is_empty() {
            true => service.insert("network_mode".into(), "bridge".into()),
            false => service.insert("networks".into(), networks.into()),
        };
    }

    /// Warns about container settings that the file does not include.
    fn warn_about_omitted(&mut self, name: &str, container: &Container) {
        let spec = &container.spec;
        for (key, is_present) in [
            ("volumes_from", !spec.volumes_from.is_empty()),
            ("custom seccomp profile", spec.seccomp_profile.is_some()),
            ("GPUs and CDI devices", !spec.device_requests.is_empty()),
            ("device cgroup rules", !spec.device_rules.is_empty()),
            (
                "in-memory files (secrets and configs)",
                !spec.files.is_empty(),
            ),
            ("publishing of all exposed ports", spec.publish_all),
        ] {
            if is_present {
                self.warnings.push(format!("{name}: omitted: {key}"));
            }
        }
    }
}

/// Returns the service attributes, omitting those equal to the image's defaults.
fn process_settings(container: &Container, image: &ImageConfig) -> Map<String, Value> {
    let spec = &container.spec;
    let mut service = Map::new();
    service.insert("image".into(), spec.image.as_str().into());
    let differs = |value: &Option<Vec<String>>, image: &Option<Vec<String>>| {
        value
            .as_ref()
            .filter(|_| value != image)
            .map(|words| json!(words))
    };
    insert_some(
        &mut service,
        "entrypoint",
        differs(&spec.entrypoint, &image.entrypoint),
    );
    insert_some(
        &mut service,
        "command",
        differs(&spec.command, &image.command),
    );
    let environment: Map<String, Value> = spec
        .env
        .iter()
        .filter(|line| !image.env.contains(line))
        .map(|line| match line.split_once('=') {
            Some((name, value)) => (name.to_owned(), json!(value)),
            None => (line.clone(), Value::Null),
        })
        .collect();
    insert_some(
        &mut service,
        "environment",
        (!environment.is_empty()).then(|| environment.into()),
    );
    let labels: Map<String, Value> = spec
        .labels
        .iter()
        .filter(|(key, value)| image.labels.get(*key) != Some(value) && !is_tool_label(key))
        .map(|(key, value)| (key.clone(), json!(value)))
        .collect();
    insert_some(
        &mut service,
        "labels",
        (!labels.is_empty()).then(|| labels.into()),
    );
    let text = |value: &Option<String>, image: &str| {
        let value = value
            .as_deref()
            .filter(|value| !value.is_empty() && *value != image);
        value.map(Value::from)
    };
    insert_some(
        &mut service,
        "working_dir",
        text(&spec.working_dir, &image.working_dir),
    );
    insert_some(&mut service, "user", text(&spec.user, &image.user));
    let id = container.id.get(..12).unwrap_or_default();
    insert_some(&mut service, "hostname", text(&spec.hostname, id));
    insert_some(&mut service, "domainname", text(&spec.domainname, ""));
    let signal = image.stop_signal.as_deref().unwrap_or("SIGTERM");
    insert_some(&mut service, "stop_signal", text(&spec.stop_signal, signal));
    insert_some(
        &mut service,
        "stop_grace_period",
        spec.stop_timeout.map(duration),
    );
    let check = spec.healthcheck.as_ref();
    let check = check.filter(|check| image.healthcheck.as_ref() != Some(check));
    insert_some(&mut service, "healthcheck", check.map(healthcheck));
    insert_some(&mut service, "restart", restart(spec.restart));
    for (key, on) in [
        ("tty", spec.tty),
        ("stdin_open", spec.open_stdin),
        ("init", spec.init),
        ("privileged", spec.privileged),
        ("read_only", spec.read_only),
    ] {
        insert_some(&mut service, key, on.then_some(json!(true)));
    }
    add_host_settings(container, &mut service);
    service
}

fn add_host_settings(container: &Container, service: &mut Map<String, Value>) {
    let spec = &container.spec;
    let list = |items: &[String]| (!items.is_empty()).then(|| json!(items));
    insert_some(service, "group_add", list(&spec.groups));
    insert_some(service, "cap_add", list(&spec.cap_add));
    insert_some(service, "cap_drop", list(&spec.cap_drop));
    insert_some(service, "dns", list(&spec.dns));
    insert_some(service, "dns_search", list(&spec.dns_search));
    insert_some(service, "dns_opt", list(&spec.dns_options));
    let hosts = spec.extra_hosts.iter();
    let hosts: Vec<String> = hosts.map(|(name, ip)| format!("{name}={ip}")).collect();
    insert_some(service, "extra_hosts", list(&hosts));
    let mut security = Vec::new();
    if spec.no_new_privileges {
        security.push("no-new-privileges".to_owned());
    }
    if spec.seccomp_unconfined {
        security.push("seccomp=unconfined".to_owned());
    }
    insert_some(service, "security_opt", list(&security));
    let sysctls = &spec.sysctls;
    insert_some(
        service,
        "sysctls",
        (!sysctls.is_empty()).then(|| json!(sysctls)),
    );
    let ulimits = spec.ulimits.iter();
    let ulimits: Map<String, Value> = ulimits
        .map(|limit| {
            let both = json!({"soft": limit.soft, "hard": limit.hard});
            (limit.name.clone(), both)
        })
        .collect();
    insert_some(
        service,
        "ulimits",
        (!ulimits.is_empty()).then(|| ulimits.into()),
    );
    let devices = spec.devices.iter();
    let devices: Vec<String> = devices
        .map(|device| format!("{}:{}:{}", device.source, device.target, device.permissions))
        .collect();
    insert_some(service, "devices", list(&devices));
    let resources = &spec.resources;
    insert_some(
        service,
        "mem_limit",
        resources.memory_bytes.map(|bytes| json!(bytes.to_string())),
    );
    let reserved = resources.memory_reservation_bytes;
    insert_some(
        service,
        "mem_reservation",
        reserved.map(|bytes| json!(bytes.to_string())),
    );
    insert_some(
        service,
        "memswap_limit",
        resources.memory_swap_bytes.map(Value::from),
    );
    #[expect(
        clippy::cast_precision_loss,
        reason = "nano CPU counts are far below 2^53"
    )]
    let cpus = resources.nano_cpus.map(|nano| json!(nano as f64 / 1e9));
    insert_some(service, "cpus", cpus);
    insert_some(service, "cpu_shares", resources.cpu_shares.map(Value::from));
    insert_some(
        service,
        "cpuset",
        resources.cpuset_cpus.as_deref().map(Value::from),
    );
    insert_some(service, "pids_limit", resources.pids.map(Value::from));
    insert_some(
        service,
        "shm_size",
        spec.shm_bytes.map(|bytes| json!(bytes.to_string())),
    );
    for (key, mode) in [("ipc", &spec.ipc), ("pid", &spec.pid), ("uts", &spec.uts)] {
        let mode = match mode {
            NamespaceMode::Host => Some("host".to_owned()),
            NamespaceMode::Container(other) => Some(format!("container:{other}")),
            _ => None,
        };
        insert_some(service, key, mode.map(Value::from));
    }
}

fn insert_some(map: &mut Map<String, Value>, key: &str, value: Option<Value>) {
    if let Some(value) = value {
        map.insert(key.to_owned(), value);
    }
}

fn insert_if_true(entry: &mut Value, key: &str, enabled: bool) {
    if enabled {
        entry[key] = true.into();
    }
}

fn port(binding: &PortBinding) -> Value {
    let mut entry = json!({
        "target": binding.port.number,
        "protocol": binding.port.protocol.to_string(),
    });
    if let Some(ip) = binding.host_ip {
        entry["host_ip"] = ip.to_string().into();
    }
    match binding.host_ports {
        Some((first, last)) if first == last => entry["published"] = first.to_string().into(),
        Some((first, last)) => entry["published"] = format!("{first}-{last}").into(),
        None => {}
    }
    entry
}

fn healthcheck(check: &Healthcheck) -> Value {
    if check.test.first().is_some_and(|word| word == "NONE") {
        return json!({"disable": true});
    }
    let mut map = Map::new();
    insert_some(
        &mut map,
        "test",
        (!check.test.is_empty()).then(|| json!(check.test)),
    );
    for (key, time) in [
        ("interval", check.interval),
        ("timeout", check.timeout),
        ("start_period", check.start_period),
        ("start_interval", check.start_interval),
    ] {
        insert_some(&mut map, key, time.map(duration));
    }
    insert_some(&mut map, "retries", check.retries.map(Value::from));
    map.into()
}

/// Uses whole units only, which every Compose implementation accepts.
fn duration(time: Duration) -> Value {
    match time.subsec_nanos() {
        0 => format!("{}s", time.as_secs()).into(),
        _ => format!("{}us", time.as_micros()).into(),
    }
}

fn restart(policy: RestartPolicy) -> Option<Value> {
    Some(match policy {
        RestartPolicy::No => return None,
        RestartPolicy::Always => "always".into(),
        RestartPolicy::UnlessStopped => "unless-stopped".into(),
        RestartPolicy::OnFailure { max_retries: None } => "on-failure".into(),
        RestartPolicy::OnFailure {
            max_retries: Some(count),
        } => format!("on-failure:{count}").into(),
    })
}

/// Converts a name to a valid section key by replacing other characters with `-`.
fn section_key(name: &str) -> String {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let keep = |c: char| if is_allowed(c) { c } else { '-' };
    name.chars().map(keep).collect()
}

/// Whether `name` is that of an anonymous volume.
fn is_anonymous(name: &str) -> bool {
    name.is_empty() || (name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Whether a label is internal to Compose, Docker Desktop or orc.
fn is_tool_label(key: &str) -> bool {
    let prefixes = ["com.docker.compose.", "desktop.docker.io", "orc.compose."];
    prefixes.iter().any(|prefix| key.starts_with(prefix))
        || [
            EARLY_PROBES_LABEL,
            LATE_BINDS_LABEL,
            RESERVED_ADDRESSES_LABEL,
        ]
        .contains(&key)
}
