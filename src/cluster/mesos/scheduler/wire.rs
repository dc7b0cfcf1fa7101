//! The calls of `mesos/v1/scheduler/scheduler.proto`, in their JSON form.

use std::collections::BTreeSet;

use orc_marathon::container::{DockerNetwork, Parameter, VolumeMode};
use orc_marathon::input::{Invalid, OtherFields, ensure};
use orc_marathon::limits::{Budget, at_most};
use serde::de::{Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

const MAX_ROLES: usize = 100;
const MAX_CAPABILITIES: usize = 100;
/// For one `ACCEPT`, whose tasks all run on one node.
const MAX_LAUNCHES: usize = 1000;
const MAX_IDS: usize = 50_000;

/// A list of at most `N` items.
fn bounded<'de, D, C, const N: usize>(deserializer: D) -> Result<C, D::Error>
where
    D: Deserializer<'de>,
    C: IntoIterator + FromIterator<<C as IntoIterator>::Item>,
    <C as IntoIterator>::Item: Deserialize<'de>,
{
    let items = Vec::<<C as IntoIterator>::Item>::deserialize(deserializer)?;
    at_most("", items.len(), N).map_err(D::Error::custom)?;
    Ok(items.into_iter().collect())
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Id {
    pub(super) value: String,
}

/// Protobuf libraries write 64-bit integers as strings.
#[derive(Clone, Copy, Deserialize)]
#[serde(try_from = "Value")]
pub(super) struct Number(pub(super) f64);

impl TryFrom<Value> for Number {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let number = value.as_f64().or_else(|| value.as_str()?.parse().ok());
        number
            .filter(|number| *number >= 0.0)
            .map(Self)
            .ok_or("expected a non-negative number")
    }
}

#[derive(Deserialize)]
pub(super) struct Call {
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) framework_id: Option<Id>,
    pub(super) subscribe: Option<Subscribe>,
    pub(super) accept: Option<Accept>,
    pub(super) decline: Option<Accept>,
    pub(super) revive: Option<Roles>,
    pub(super) suppress: Option<Roles>,
    pub(super) kill: Option<TaskCall>,
    pub(super) acknowledge: Option<TaskCall>,
    pub(super) reconcile: Option<Reconcile>,
}

#[derive(Deserialize)]
pub(super) struct Subscribe {
    pub(super) framework_info: FrameworkInfo,
    #[serde(default, deserialize_with = "bounded::<_, _, MAX_ROLES>")]
    pub(super) suppressed_roles: BTreeSet<String>,
    pub(super) offer_constraints: Option<IgnoredAny>,
}

/// It is also stored in the framework's ConfigMap.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FrameworkInfo {
    pub(super) name: String,
    #[serde(skip_serializing)]
    pub(super) id: Option<Id>,
    #[serde(default)]
    pub(super) failover_timeout: f64,
    role: Option<String>,
    #[serde(default)]
    roles: BTreeSet<String>,
    #[serde(default)]
    pub(super) capabilities: Vec<Value>,
    /// Not stored, because a framework subscribes again before it launches tasks.
    #[serde(default, skip_serializing)]
    pub(super) user: String,
    #[serde(skip_serializing)]
    pub(super) principal: Option<IgnoredAny>,
    #[serde(skip_serializing)]
    pub(super) webui_url: Option<IgnoredAny>,
    #[serde(skip_serializing)]
    pub(super) labels: Option<IgnoredAny>,
    #[serde(skip_serializing)]
    pub(super) offer_filters: Option<IgnoredAny>,
}

impl FrameworkInfo {
    pub(super) fn has_capability(&self, name: &str) -> bool {
        self.capabilities
            .iter()
            .any(|capability| capability["type"] == name)
    }

    /// `state`, unless the framework predates it and expects `TASK_LOST`.
    pub(super) fn or_lost(&self, state: &'static str) -> &'static str {
        if self.has_capability("PARTITION_AWARE") {
            state
        } else {
            "TASK_LOST"
        }
    }

    pub(super) fn roles(&self) -> Vec<&str> {
        if self.has_capability("MULTI_ROLE") {
            self.roles.iter().map(String::as_str).collect()
        } else {
            vec![self.role.as_deref().unwrap_or("*")]
        }
    }

    pub(super) fn validate(&self) -> Result<(), Invalid> {
        ensure(
            self.roles.is_empty() || self.has_capability("MULTI_ROLE"),
            "roles",
            "requires the capability MULTI_ROLE",
        )?;
        at_most("roles", self.roles.len(), MAX_ROLES)?;
        at_most("capabilities", self.capabilities.len(), MAX_CAPABILITIES)?;
        for role in self.roles() {
            ensure(
                !role.contains('/'),
                "role",
                "hierarchical roles are not supported",
            )?;
            ensure(
                is_valid_name(role) && !role.contains(' ') && !role.starts_with('-'),
                "role",
                "invalid name",
            )?;
        }
        ensure(
            self.failover_timeout >= 0.0,
            "failover_timeout",
            "must not be negative",
        )
    }
}

/// Mesos uses IDs and roles as file names.
pub(super) fn is_valid_name(text: &str) -> bool {
    !matches!(text, "" | "." | "..")
        && text.len() <= 255
        && !text.contains(|c: char| c.is_control() || matches!(c, '/' | '\\'))
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Accept {
    #[serde(deserialize_with = "bounded::<_, _, MAX_IDS>")]
    pub(super) offer_ids: Vec<Id>,
    #[serde(deserialize_with = "bounded::<_, _, MAX_LAUNCHES>")]
    pub(super) operations: Vec<Operation>,
    pub(super) filters: Filters,
}

impl Accept {
    /// The limits on the tasks of all operations together.
    pub(super) fn check_size(&self) -> Result<(), Invalid> {
        let operations = self.operations.iter();
        let mut tasks = operations.flat_map(|operation| &operation.launch.task_infos);
        at_most("task_infos", tasks.clone().count(), MAX_LAUNCHES)?;
        let mut budget = Budget::for_request();
        tasks.try_for_each(|task| budget.spend_on(&task.info))
    }
}

#[derive(Default, Deserialize)]
pub(super) struct Filters {
    pub(super) refuse_seconds: Option<f64>,
}

#[derive(Deserialize)]
pub(super) struct Operation {
    #[serde(rename = "type")]
    pub(super) kind: String,
    #[serde(default)]
    pub(super) launch: Launch,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Launch {
    #[serde(deserialize_with = "bounded::<_, _, MAX_LAUNCHES>")]
    pub(super) task_infos: Vec<TaskHeader>,
}

/// The rest of the task is decoded later, because its errors are reported as status updates.
#[derive(Deserialize)]
pub(super) struct TaskHeader {
    pub(super) task_id: Id,
    #[serde(flatten)]
    pub(super) info: Value,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Roles {
    #[serde(deserialize_with = "bounded::<_, _, MAX_ROLES>")]
    pub(super) roles: Vec<String>,
}

#[derive(Deserialize)]
pub(super) struct TaskCall {
    pub(super) task_id: Id,
    pub(super) uuid: Option<String>,
    #[serde(default)]
    pub(super) kill_policy: KillPolicy,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Reconcile {
    #[serde(deserialize_with = "bounded::<_, _, MAX_IDS>")]
    pub(super) tasks: Vec<TaskCall>,
}

#[derive(Default, Deserialize)]
pub(super) struct KillPolicy {
    pub(super) grace_period: Option<DurationInfo>,
}

#[derive(Clone, Copy, Deserialize)]
pub(super) struct DurationInfo {
    nanoseconds: Number,
}

impl DurationInfo {
    /// At least 1: a pod with no grace period is removed without waiting for its node.
    pub(super) fn seconds(self) -> i64 {
        ((self.nanoseconds.0 / 1e9).ceil() as i32).max(1).into()
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct TaskInfo {
    pub(super) name: String,
    pub(super) agent_id: Option<Id>,
    pub(super) resources: Vec<Resource>,
    pub(super) command: CommandInfo,
    pub(super) container: ContainerInfo,
    pub(super) health_check: Option<HealthCheck>,
    pub(super) kill_policy: KillPolicy,
    pub(super) max_completion_time: Option<DurationInfo>,
    #[serde(flatten)]
    pub(super) other: OtherFields,
}

#[derive(Deserialize)]
pub(super) struct Resource {
    pub(super) name: String,
    pub(super) scalar: Option<Scalar>,
    pub(super) ranges: Option<Ranges>,
    #[serde(flatten)]
    pub(super) other: OtherFields,
}

#[derive(Deserialize)]
pub(super) struct Scalar {
    pub(super) value: Number,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Ranges {
    pub(super) range: Vec<Range>,
}

#[derive(Deserialize)]
pub(super) struct Range {
    pub(super) begin: Number,
    pub(super) end: Number,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct CommandInfo {
    pub(super) shell: Option<bool>,
    pub(super) value: Option<String>,
    pub(super) arguments: Vec<String>,
    pub(super) environment: Environment,
    pub(super) user: Option<String>,
    #[serde(flatten)]
    pub(super) other: OtherFields,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Environment {
    pub(super) variables: Vec<Variable>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) value: String,
    #[serde(flatten)]
    pub(super) other: OtherFields,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ContainerInfo {
    #[serde(rename = "type")]
    pub(super) kind: Value,
    pub(super) docker: DockerInfo,
    pub(super) mesos: Value,
    pub(super) hostname: Option<String>,
    pub(super) volumes: Vec<Volume>,
    pub(super) network_infos: Vec<NetworkInfo>,
    #[serde(flatten)]
    pub(super) other: OtherFields,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct DockerInfo {
    pub(super) image: Option<String>,
    pub(super) network: Option<DockerNetwork>,
    pub(super) port_mappings: Vec<PortMapping>,
    pub(super) privileged: bool,
    pub(super) parameters: Vec<Parameter>,
    pub(super) force_pull_image: bool,
    #[serde(flatten)]
    pub(super) other: OtherFields,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct NetworkInfo {
    pub(super) ip_addresses: Vec<IpAddress>,
    pub(super) port_mappings: Vec<PortMapping>,
    #[serde(flatten)]
    pub(super) other: OtherFields,
}

#[derive(Deserialize)]
pub(super) struct IpAddress {
    pub(super) protocol: Option<String>,
    #[serde(flatten)]
    pub(super) other: OtherFields,
}

#[derive(Deserialize)]
pub(super) struct PortMapping {
    pub(super) host_port: u16,
    pub(super) container_port: u16,
    pub(super) protocol: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Volume {
    pub(super) container_path: String,
    #[serde(default)]
    pub(super) host_path: String,
    pub(super) mode: VolumeMode,
    #[serde(flatten)]
    pub(super) other: OtherFields,
}

#[derive(Deserialize)]
pub(super) struct HealthCheck {
    pub(super) delay_seconds: Option<Number>,
    pub(super) interval_seconds: Option<Number>,
    pub(super) timeout_seconds: Option<Number>,
    pub(super) consecutive_failures: Option<Number>,
    pub(super) grace_period_seconds: Option<Number>,
    pub(super) command: Option<CommandInfo>,
    pub(super) http: Option<PortCheck>,
    pub(super) tcp: Option<PortCheck>,
    #[serde(flatten)]
    pub(super) other: OtherFields,
}

#[derive(Deserialize)]
pub(super) struct PortCheck {
    pub(super) port: u16,
    pub(super) scheme: Option<String>,
    pub(super) path: Option<String>,
    #[serde(flatten)]
    pub(super) other: OtherFields,
}
