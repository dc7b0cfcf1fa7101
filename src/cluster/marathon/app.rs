//! An app definition, with the defaults of Marathon's `app.raml`. It is stored in this form too.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::container::{DockerNetwork, Parameter, VolumeMode};
use crate::id::PathId;
use crate::input::{Invalid, OtherFields, decode, ensure, remove_nulls};
use crate::limits::{Budget, MAX_DEPENDENCIES, at_most, check_lists};

/// A definition that was read from the API has these.
const READ_ONLY: &str = "deployments lastTaskFailure readinessCheckResults tasks taskStats tasksStats tasksHealthy tasksRunning tasksStaged tasksUnhealthy version versionInfo";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct App {
    pub id: PathId,
    pub cmd: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    pub user: Option<String>,
    #[serde(default)]
    pub env: BTreeMap<String, Value>,
    #[serde(default = "number::<_, 1>")]
    pub instances: i32,
    #[serde(default = "number::<_, 1>")]
    pub cpus: f64,
    #[serde(default = "number::<_, 128>")]
    pub mem: f64,
    #[serde(default)]
    pub disk: f64,
    #[serde(default)]
    pub container: Container,
    #[serde(default)]
    pub constraints: Vec<Vec<String>>,
    #[serde(default)]
    pub dependencies: BTreeSet<PathId>,
    #[serde(default)]
    pub health_checks: Vec<HealthCheck>,
    #[serde(default)]
    pub readiness_checks: Vec<ReadinessCheck>,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    #[serde(default)]
    pub(crate) networks: Vec<Network>,
    pub port_definitions: Option<Vec<PortDefinition>>,
    #[serde(skip_serializing)]
    ports: Option<Vec<u16>>,
    #[serde(default)]
    pub require_ports: bool,
    pub task_kill_grace_period_seconds: Option<u32>,
    #[serde(default)]
    pub upgrade_strategy: UpgradeStrategy,
    pub tty: Option<bool>,
    /// Given fields that have no effect and are not stored.
    #[serde(skip)]
    pub(crate) dropped: Vec<String>,
    #[serde(flatten)]
    pub(crate) other: OtherFields,
}

fn number<T: From<u16>, const N: u16>() -> T {
    N.into()
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Container {
    pub docker: Docker,
    pub port_mappings: Option<Vec<PortMapping>>,
    pub volumes: Vec<Volume>,
    #[serde(flatten)]
    pub(crate) other: OtherFields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Docker {
    pub image: String,
    pub force_pull_image: bool,
    pub privileged: bool,
    pub parameters: Vec<Parameter>,
    #[serde(skip_serializing)]
    network: Option<DockerNetwork>,
    #[serde(skip_serializing)]
    port_mappings: Vec<PortMapping>,
    #[serde(flatten)]
    pub(crate) other: OtherFields,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    pub container_path: String,
    #[serde(default)]
    pub host_path: String,
    pub mode: Option<VolumeMode>,
    #[serde(flatten)]
    pub(crate) other: OtherFields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Network {
    mode: NetworkMode,
    #[serde(flatten)]
    pub(crate) other: OtherFields,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum NetworkMode {
    #[default]
    Container,
    #[serde(rename = "container/bridge")]
    Bridge,
    Host,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    #[default]
    Tcp,
    Udp,
    #[serde(rename = "udp,tcp", alias = "tcp,udp")]
    Both,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PortMapping {
    pub container_port: u16,
    pub host_port: Option<u16>,
    pub service_port: u16,
    pub protocol: Protocol,
    pub name: Option<String>,
    #[serde(flatten)]
    pub(crate) other: OtherFields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PortDefinition {
    pub port: u16,
    pub protocol: Protocol,
    pub name: Option<String>,
    #[serde(flatten)]
    pub(crate) other: OtherFields,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HealthCheck {
    pub protocol: Option<String>,
    pub command: Option<Value>,
    pub path: Option<String>,
    pub port: Option<u16>,
    pub port_index: Option<usize>,
    #[serde(default = "number::<_, 300>")]
    pub grace_period_seconds: i32,
    #[serde(default = "number::<_, 60>")]
    pub interval_seconds: i32,
    #[serde(default = "number::<_, 20>")]
    pub timeout_seconds: i32,
    #[serde(default = "number::<_, 3>")]
    pub max_consecutive_failures: i32,
    #[serde(default = "number::<_, 15>")]
    pub delay_seconds: i32,
    #[serde(flatten)]
    pub(crate) other: OtherFields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReadinessCheck {
    pub protocol: Option<String>,
    pub path: Option<String>,
    pub(crate) port_name: Option<String>,
    pub interval_seconds: Option<i32>,
    pub timeout_seconds: Option<i32>,
    pub(crate) http_status_codes_for_ready: Option<Vec<u16>>,
    #[serde(flatten)]
    pub(crate) other: OtherFields,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct UpgradeStrategy {
    pub(crate) minimum_health_capacity: f64,
    pub(crate) maximum_over_capacity: f64,
}

impl Default for UpgradeStrategy {
    fn default() -> Self {
        Self {
            minimum_health_capacity: 1.0,
            maximum_over_capacity: 1.0,
        }
    }
}

/// The `id` of an app or a group in `parent`.
pub fn id_of(definition: &Value, parent: &PathId) -> Result<PathId, Invalid> {
    let id = parent.join(
        definition["id"]
            .as_str()
            .ok_or_else(|| Invalid::new("id", "a string is required"))?,
    )?;
    ensure(
        parent.contains(&id),
        "id",
        &format!("{id} is not in group {parent}"),
    )?;
    Ok(id)
}

/// The `dependencies` of the group `base`, or of an app in it.
pub(crate) fn dependencies_of(
    definition: &Value,
    base: &PathId,
) -> Result<BTreeSet<PathId>, Invalid> {
    let count = orc_kube::json::items(definition, "dependencies").len();
    at_most("dependencies", count, MAX_DEPENDENCIES)?;
    let paths = decode::<Option<Vec<String>>>(definition["dependencies"].clone());
    let ids = paths.and_then(|paths| paths.iter().flatten().map(|path| base.join(path)).collect());
    ids.map_err(|error| Invalid::new("dependencies", error.message))
}

impl App {
    /// Missing fields get the values of `base`, or else their defaults. `lower` validates the result.
    pub fn parse(id: &PathId, mut definition: Value, base: Option<&Self>) -> Result<Self, Invalid> {
        remove_nulls(&mut definition);
        let Value::Object(mut fields) = definition else {
            return Err(Invalid::new("app", "expected an object"));
        };
        fields.retain(|name, _| !READ_ONLY.split(' ').any(|read_only| read_only == name));
        if let Some(Value::Object(mut old)) = base.map(Self::to_json) {
            for (given, replaced) in [
                ("ports", "portDefinitions"),
                ("args", "cmd"),
                ("cmd", "args"),
            ] {
                if fields.get(given).is_some_and(|value| *value != json!([])) {
                    old.remove(replaced);
                }
            }
            old.extend(fields);
            fields = old;
        }
        let mut definition = Value::Object(fields);
        check_lists(&definition)?;
        Budget::for_request().spend_on(&definition)?;
        definition["id"] = json!(id);
        definition["dependencies"] = json!(dependencies_of(&definition, &id.parent())?);
        let mut app: Self = decode(definition)?;
        app.normalize_networks()?;
        // The name of the default executor.
        app.other
            .0
            .retain(|name, value| name != "executor" || value != "//cmd");
        Ok(app)
    }

    pub fn with_instances(&self, instances: i32) -> Self {
        Self {
            instances,
            ..self.clone()
        }
    }

    pub fn to_json(&self) -> Value {
        let mut value = json!(self);
        remove_nulls(&mut value);
        orc_kube::json::set_default(&mut value["container"], "type", "DOCKER");
        value
    }

    /// Converts the fields of Marathon 1.4. Afterwards, the app has either port definitions or port mappings.
    fn normalize_networks(&mut self) -> Result<(), Invalid> {
        let Container {
            docker,
            port_mappings,
            ..
        } = &mut self.container;
        if docker.network.is_some() || self.networks.is_empty() {
            let mode = match docker.network.take() {
                None | Some(DockerNetwork::Host) => NetworkMode::Host,
                Some(DockerNetwork::Bridge) => NetworkMode::Bridge,
                Some(DockerNetwork::User) => NetworkMode::Container,
            };
            self.networks = vec![Network {
                mode,
                ..Network::default()
            }];
        }
        if !docker.port_mappings.is_empty() {
            *port_mappings = Some(std::mem::take(&mut docker.port_mappings));
        }
        let (mode, ports) = (self.networks[0].mode, self.ports.take().unwrap_or(vec![0]));
        if mode == NetworkMode::Host {
            let has_no_mappings = port_mappings.take().is_none_or(|all| all.is_empty());
            ensure(
                has_no_mappings,
                "container.portMappings",
                "requires the network mode container/bridge or container",
            )?;
            let definitions = ports.into_iter().map(|port| PortDefinition {
                port,
                ..Default::default()
            });
            self.port_definitions.get_or_insert(definitions.collect());
        } else {
            if self
                .port_definitions
                .take()
                .is_some_and(|all| !all.is_empty())
            {
                self.dropped.push("portDefinitions".into());
            } else if ports.iter().any(|port| *port != 0) {
                self.dropped.push("ports".into());
            }
            for mapping in port_mappings.get_or_insert(vec![PortMapping::default()]) {
                mapping.host_port = mapping
                    .host_port
                    .or((mode == NetworkMode::Bridge).then_some(0));
            }
        }
        Ok(())
    }
}
