//! Converts clusters, nodes and their requests to and from Docker's JSON.
//!
//! Docker has many raft and CA settings that orc manages itself. Such a setting is only recorded if that is
//! harmless. Otherwise it is rejected unless it equals the current value.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::swarm::{
    Availability, Cluster, ClusterSettings, InitSpec, JoinSpec, LocalNode, LocalState, Node,
    NodeSpec, PORT, parse_address,
};
use serde_json::{Value, json};

use crate::convert::unsupported::{self, Section, is_zero_value};
use crate::convert::{certificate, info, resources, time};
use crate::wire::cluster as wire;

/// The default listen address of Docker's CLI.
const DEFAULT_LISTEN_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), PORT);
/// The default VXLAN port (Docker's `DataPathPort`).
const DATA_PORT: u16 = 4789;

/// The value of the `Swarm` header in a ping response.
pub(crate) fn swarm_header(state: &LocalState) -> &'static str {
    match state {
        LocalState::Inactive => "inactive",
        LocalState::Active(node) if node.is_manager => "active/manager",
        LocalState::Active(_) => "active/worker",
        LocalState::Error { node, .. } if node.is_locked => "locked",
        LocalState::Error { .. } => "error",
    }
}

/// The `Swarm` field of `/info`.
pub(crate) fn local_state_to_wire(
    state: &LocalState,
    cluster: Option<wire::Cluster>,
) -> wire::Local {
    let (value, node, error) = match state {
        LocalState::Inactive => {
            return wire::Local {
                local_node_state: "inactive".into(),
                ..Default::default()
            };
        }
        LocalState::Error { node, error } if node.is_locked => {
            return wire::Local {
                local_node_state: "locked".into(),
                error: error.clone(),
                ..Default::default()
            };
        }
        LocalState::Active(node) => ("active", node, ""),
        LocalState::Error { node, error } => ("error", node, error.as_str()),
    };
    wire::Local {
        node_id: node.id.clone(),
        node_addr: node
            .address
            .map(|address| address.ip().to_string())
            .unwrap_or_default(),
        local_node_state: value.into(),
        control_available: node.is_manager,
        error: error.into(),
        remote_managers: Some(peers(node)),
        nodes: node.nodes,
        managers: if node.is_manager {
            node.managers.len()
        } else {
            0
        },
        cluster,
    }
}

fn peers(node: &LocalNode) -> Vec<wire::Peer> {
    let peer = |(id, address): &(String, SocketAddr)| wire::Peer {
        node_id: id.clone(),
        addr: address.to_string(),
    };
    node.managers.iter().map(peer).collect()
}

/// The response of `GET /swarm`. `/info` has the same object without the join tokens.
pub(crate) fn to_wire(cluster: &Cluster) -> wire::Cluster {
    wire::Cluster {
        id: cluster.id.clone(),
        version: wire::Version {
            index: cluster.version,
        },
        created_at: cluster.created.to_string(),
        updated_at: cluster.created.to_string(),
        spec: settings(cluster),
        tls_info: tls_info(cluster),
        root_rotation_in_progress: cluster.is_rotating,
        default_addr_pool: vec![cluster.task_addresses.clone()],
        subnet_size: cluster.task_prefix,
        data_path_port: cluster.data_port.unwrap_or(DATA_PORT),
        join_tokens: Some(wire::JoinTokens {
            worker: cluster.worker_token.clone(),
            manager: cluster.manager_token.clone(),
        }),
        orc_cluster: None,
    }
}

fn tls_info(cluster: &Cluster) -> wire::TlsInfo {
    let (subject, key) = certificate::issuer(&cluster.root_certificates).unwrap_or_default();
    wire::TlsInfo {
        trust_root: cluster.root_certificates.clone(),
        cert_issuer_subject: subject,
        cert_issuer_public_key: key,
    }
}

/// The TLS info reported for nodes. It is empty during a root rotation, because it is unknown which root a
/// given node has.
pub(crate) fn node_tls_info(cluster: &Cluster) -> wire::TlsInfo {
    match cluster.is_rotating {
        true => wire::TlsInfo::default(),
        false => tls_info(cluster),
    }
}

/// The `Spec` of a cluster, with its current settings.
fn settings(cluster: &Cluster) -> Value {
    let mut spec = json!({
        "Name": "default",
        "Labels": {},
        "Orchestration": {"TaskHistoryRetentionLimit": 5},
        "Raft": {
            "SnapshotInterval": 10000,
            "KeepOldSnapshots": 0,
            "LogEntriesForSlowFollowers": 500,
            "ElectionTick": 10,
            "HeartbeatTick": 1,
        },
        "Dispatcher": {"HeartbeatPeriod": time::nanos(Some(cluster.heartbeat))},
        "CAConfig": {"NodeCertExpiry": time::nanos(Some(cluster.certificate_lifetime))},
        "TaskDefaults": {},
        "EncryptionConfig": {"AutoLockManagers": cluster.autolock},
    });
    add_stored_only(&mut spec, &cluster.recorded);
    spec
}

/// Settings that are stored and returned but have no effect, because orc manages task history and its store
/// itself. Only a change of [`FORCE_ROTATE`] has one.
const STORED_ONLY: [&str; 8] = [
    LABELS,
    FORCE_ROTATE,
    "Orchestration.TaskHistoryRetentionLimit",
    "Raft.SnapshotInterval",
    "Raft.KeepOldSnapshots",
    "Raft.LogEntriesForSlowFollowers",
    "Raft.ElectionTick",
    "Raft.HeartbeatTick",
];
const LABELS: &str = "Labels";
const CERT_EXPIRY: &str = "CAConfig.NodeCertExpiry";
const AUTOLOCK: &str = "EncryptionConfig.AutoLockManagers";
/// An orc extension that appears only in requests.
const ENCRYPTED: &str = "OrcEncryptDataPath";
/// An orc extension that appears only in requests. An empty string removes the address.
const VIP: &str = "OrcVirtualIP";
/// An orc extension that appears only in requests. An empty list removes the addresses.
const API_ADDRESSES: &str = "OrcAPIAddresses";

fn add_stored_only(spec: &mut Value, recorded: &BTreeMap<String, String>) {
    for path in STORED_ONLY {
        if let Some(value) = recorded
            .get(path)
            .and_then(|text| serde_json::from_str(text).ok())
        {
            *path
                .split('.')
                .fold(&mut *spec, |value, member| &mut value[member]) = value;
        }
    }
}

/// Encodes `settings` as a `Spec`.
pub(crate) fn settings_body(settings: &ClusterSettings) -> Value {
    let mut spec = Value::Null;
    add_stored_only(&mut spec, &settings.recorded);
    if settings.certificate_lifetime.is_some() {
        spec["CAConfig"]["NodeCertExpiry"] = time::nanos(settings.certificate_lifetime).into();
    }
    if let Some(autolock) = settings.autolock {
        spec["EncryptionConfig"]["AutoLockManagers"] = autolock.into();
    }
    if let Some(encrypted) = settings.encrypted {
        spec[ENCRYPTED] = encrypted.into();
    }
    if let Some(vip) = settings.vip {
        spec[VIP] = vip.map(|vip| vip.to_string()).unwrap_or_default().into();
    }
    if let Some(addresses) = &settings.api_addresses {
        spec[API_ADDRESSES] = json!(addresses);
    }
    spec
}

/// The inverse of [`settings_body`], omitting settings that equal `current`.
fn changed_settings(requested: &Value, current: &Value) -> Result<ClusterSettings> {
    let changed = |path: &str| {
        let (new, old) = (setting(requested, path), setting(current, path));
        // Zero is a value only for the members that are pointers in Go.
        let is_unset =
            *new == 0 && !path.ends_with("KeepOldSnapshots") && !path.ends_with("RetentionLimit");
        Some(new).filter(|new| !new.is_null() && *new != old && !is_unset)
    };
    let invalid = |path: &str| Error::invalid(format!("invalid cluster setting `{path}`"));
    let mut settings = ClusterSettings::default();
    for path in STORED_ONLY {
        let Some(value) = changed(path) else { continue };
        let is_valid = match value {
            Value::Object(labels) => path == LABELS && labels.values().all(Value::is_string),
            other => {
                path != LABELS
                    && (other.is_u64() || other.is_i64() && path.starts_with("Orchestration."))
            }
        };
        if !is_valid {
            return Err(invalid(path));
        }
        settings.recorded.insert(path.to_owned(), value.to_string());
    }
    if let Some(value) = changed(CERT_EXPIRY) {
        let nanos = value.as_i64().ok_or_else(|| invalid(CERT_EXPIRY))?;
        settings.certificate_lifetime = time::from_nanos(CERT_EXPIRY, nanos)?;
    }
    let flag = |path| {
        let value = changed(path).map(|value| value.as_bool().ok_or_else(|| invalid(path)));
        value.transpose()
    };
    settings.encrypted = flag(ENCRYPTED)?;
    settings.autolock = flag(AUTOLOCK)?.filter(|on| *on || setting(current, AUTOLOCK) == true);
    settings.vip = match changed(VIP).map(Value::as_str) {
        None => None,
        Some(Some("")) => Some(None),
        Some(text) => Some(Some(
            text.and_then(|text| text.parse().ok())
                .ok_or_else(|| invalid(VIP))?,
        )),
    };
    settings.api_addresses = changed(API_ADDRESSES)
        .map(|value| serde_json::from_value(value.clone()).map_err(|_| invalid(API_ADDRESSES)))
        .transpose()?;
    Ok(settings)
}

/// Prefixes of Docker settings that cannot be changed in orc, each with the reason.
const IMMUTABLE: &[(&str, &str)] = &[
    (
        "CAConfig.",
        "the cluster generates its own root CA certificates",
    ),
    ("TaskDefaults.", "set it on each service instead"),
    ("Name", "a cluster is always named default"),
    ("", "not supported"),
];

/// Rejects a change to any immutable setting.
fn check_settings(requested: &Value, current: &Value, path: &str) -> Result<()> {
    if STORED_ONLY.contains(&path)
        || [AUTOLOCK, ENCRYPTED, VIP, API_ADDRESSES].contains(&path)
        || path == "Name" && requested == "default"
    {
        return Ok(());
    }
    if let Value::Object(members) = requested {
        return members.iter().try_for_each(|(member, value)| {
            let path = match path {
                "" => member.clone(),
                path => format!("{path}.{member}"),
            };
            check_settings(value, &current[member], &path)
        });
    }
    let same = requested == current || (is_zero_value(requested) && is_zero_value(current));
    if same || requested.is_null() || [HEARTBEAT, CERT_EXPIRY].contains(&path) {
        return Ok(());
    }
    let reason = IMMUTABLE
        .iter()
        .find(|(start, _)| path.starts_with(start))
        .map_or("", |(_, reason)| *reason);
    Err(Error::unsupported(format!(
        "cannot change cluster setting `{}`: {reason}",
        unsupported::printable(path)
    )))
}

/// Changing this number starts a root certificate rotation.
const FORCE_ROTATE: &str = "CAConfig.ForceRotate";
const HEARTBEAT: &str = "Dispatcher.HeartbeatPeriod";

fn setting<'a>(settings: &'a Value, path: &str) -> &'a Value {
    path.split('.')
        .fold(settings, |value, member| &value[member])
}

/// The requested node heartbeat interval, if any.
fn heartbeat(settings: &Value) -> Result<Option<Duration>> {
    let nanos = setting(settings, HEARTBEAT).as_i64().unwrap_or(0);
    time::from_nanos(HEARTBEAT, nanos)
}

/// The changes that a cluster update requests.
pub(crate) struct Changes {
    /// Set if the root certificate must be rotated: the new counter, to be stored afterwards.
    pub(crate) root_rotation: Option<ClusterSettings>,
    /// The new node heartbeat interval.
    pub(crate) heartbeat: Option<Duration>,
    pub(crate) settings: ClusterSettings,
}

/// Compares a requested `Spec` with the cluster. Fails if it changes an immutable setting.
pub(crate) fn changes(requested: &Value, cluster: &Cluster) -> Result<Changes> {
    check_settings(requested, &settings(cluster), "")?;
    let mut changed = changed_settings(requested, &settings(cluster))?;
    let counter = changed.recorded.remove_entry(FORCE_ROTATE);
    Ok(Changes {
        root_rotation: counter.map(|counter| ClusterSettings {
            recorded: [counter].into(),
            ..ClusterSettings::default()
        }),
        heartbeat: heartbeat(requested)?.filter(|interval| *interval != cluster.heartbeat),
        settings: changed,
    })
}

/// orc's client asks for a rotation with a constant. Replaces that with the next value of the counter.
pub(crate) fn advance_rotation_counter(requested: &mut Value, cluster: &Cluster) {
    if let Some(counter) = requested.pointer_mut("/CAConfig/ForceRotate") {
        let current = setting(&settings(cluster), FORCE_ROTATE)
            .as_u64()
            .unwrap_or(0);
        *counter = current.wrapping_add(1).max(1).into();
    }
}

/// Parses the body of `POST /swarm/init`.
pub(crate) fn init_spec(body: &wire::InitBody) -> Result<InitSpec> {
    unsupported::reject_all(Section::Other("Init"), &body.other)?;
    check_data_path(&body.data_path_addr, &body.advertise_addr)?;
    check_settings(&body.spec, &Value::Null, "")?;
    if body.force_new_cluster {
        return Err(Error::unsupported(
            "`ForceNewCluster` is not supported: use `orc swarm recover` to rebuild the cluster from the surviving state",
        ));
    }
    let mut settings = changed_settings(&body.spec, &Value::Null)?;
    if body.auto_lock_managers {
        settings.autolock = Some(true);
    }
    // All networks share one range, so further pools are never needed.
    let task_addresses = body.default_addr_pool.first().cloned();
    let data_port = u16::try_from(body.data_path_port)
        .map_err(|_| Error::invalid("`DataPathPort` is not in the range 1024-49151"))?;
    let (advertise, interface) = parse_advertise_address(&body.advertise_addr);
    Ok(InitSpec {
        name: resources::non_empty(&body.orc_name),
        listen: parse_listen_address(&body.listen_addr)?,
        advertise,
        interface,
        availability: availability(&body.availability)?,
        task_addresses,
        task_prefix: (body.subnet_size > 0).then_some(body.subnet_size),
        heartbeat: heartbeat(&body.spec)?,
        data_port: Some(data_port).filter(|port| ![0, DATA_PORT].contains(port)),
        dual_stack: body.orc_dual_stack,
        settings,
    })
}

/// The inverse of [`init_spec`].
pub(crate) fn init_body(spec: &InitSpec) -> wire::InitBody {
    let mut settings = settings_body(&spec.settings);
    if spec.heartbeat.is_some() {
        settings["Dispatcher"]["HeartbeatPeriod"] = time::nanos(spec.heartbeat).into();
    }
    wire::InitBody {
        orc_name: spec.name.clone().unwrap_or_default(),
        listen_addr: spec.listen.unwrap_or(DEFAULT_LISTEN_ADDRESS).to_string(),
        advertise_addr: format_advertise_address(spec.advertise, spec.interface.as_deref()),
        availability: spec.availability.as_str().into(),
        default_addr_pool: spec.task_addresses.iter().cloned().collect(),
        subnet_size: spec.task_prefix.unwrap_or_default(),
        spec: settings,
        orc_dual_stack: spec.dual_stack,
        auto_lock_managers: spec.settings.autolock == Some(true),
        data_path_port: spec.data_port.map_or(0, u32::from),
        ..Default::default()
    }
}

/// Parses the body of `POST /swarm/join`.
pub(crate) fn join_spec(body: &wire::JoinBody) -> Result<JoinSpec> {
    unsupported::reject_all(Section::Other("Join"), &body.other)?;
    check_data_path(&body.data_path_addr, &body.advertise_addr)?;
    let (advertise, interface) = parse_advertise_address(&body.advertise_addr);
    Ok(JoinSpec {
        token: body.join_token.clone(),
        remote: body.remote_addrs.clone(),
        name: resources::non_empty(&body.orc_name),
        listen: parse_listen_address(&body.listen_addr)?,
        advertise,
        interface,
        availability: availability(&body.availability)?,
    })
}

/// The inverse of [`join_spec`].
pub(crate) fn join_body(spec: &JoinSpec) -> wire::JoinBody {
    wire::JoinBody {
        orc_name: spec.name.clone().unwrap_or_default(),
        listen_addr: spec.listen.unwrap_or(DEFAULT_LISTEN_ADDRESS).to_string(),
        advertise_addr: format_advertise_address(spec.advertise, spec.interface.as_deref()),
        remote_addrs: spec.remote.clone(),
        join_token: spec.token.clone(),
        availability: spec.availability.as_str().into(),
        ..Default::default()
    }
}

fn check_data_path(data_path: &str, advertise: &str) -> Result<()> {
    let ip = |text| parse_address(text).map(|address| address.ip());
    if data_path.is_empty()
        || data_path == advertise
        || ip(data_path).is_some() && ip(data_path) == ip(advertise)
    {
        return Ok(());
    }
    Err(Error::unsupported(
        "`DataPathAddr` must equal `AdvertiseAddr`: data path traffic uses the node's advertise address",
    ))
}

fn parse_listen_address(text: &str) -> Result<Option<SocketAddr>> {
    let with_port = |address: SocketAddr| match address.port() {
        0 => SocketAddr::new(address.ip(), PORT),
        _ => address,
    };
    match parse_address(text).map(with_port) {
        _ if text.is_empty() => Ok(None),
        Some(DEFAULT_LISTEN_ADDRESS) => Ok(None),
        Some(address) => Ok(Some(address)),
        None => Err(Error::invalid(format!(
            "`ListenAddr`: invalid listen address `{}`: use an address such as 0.0.0.0:{PORT}",
            unsupported::printable(text)
        ))),
    }
}

/// Parses an IP address or, failing that, an interface name.
fn parse_advertise_address(text: &str) -> (Option<SocketAddr>, Option<String>) {
    match parse_address(text) {
        Some(address) => (Some(address), None),
        None => (None, resources::non_empty(text)),
    }
}

fn format_advertise_address(address: Option<SocketAddr>, interface: Option<&str>) -> String {
    match address {
        Some(address) if address.port() == 0 => address.ip().to_string(),
        Some(address) => address.to_string(),
        None => interface.unwrap_or_default().into(),
    }
}

fn availability(value: &str) -> Result<Availability> {
    if value.is_empty() {
        return Ok(Availability::Active);
    }
    [
        Availability::Active,
        Availability::Pause,
        Availability::Drain,
    ]
    .into_iter()
    .find(|availability| availability.as_str() == value)
    .ok_or_else(|| {
        Error::invalid(format!(
            "invalid Availability: `{}`: use active, pause or drain",
            unsupported::printable(value)
        ))
    })
}

pub(crate) fn role(is_manager: bool) -> &'static str {
    if is_manager { "manager" } else { "worker" }
}

/// Converts a node to the JSON that `docker node inspect` prints.
pub(crate) fn node_to_wire(node: &Node, tls_info: &wire::TlsInfo) -> wire::Node {
    wire::Node {
        id: node.id.clone(),
        version: wire::Version {
            index: node.version,
        },
        created_at: node.created.to_string(),
        updated_at: node.created.to_string(),
        spec: node_body(&node.spec),
        description: wire::NodeDescription {
            hostname: node.name.clone(),
            platform: wire::Platform {
                architecture: info::docker_arch(&node.architecture).into(),
                os: "linux".into(),
            },
            resources: wire::NodeResources {
                nano_cpus: node.nano_cpus,
                memory_bytes: node.memory_bytes,
            },
            engine: wire::EngineDescription {
                engine_version: node.engine_version.clone(),
            },
            tls_info: tls_info.clone(),
        },
        status: wire::NodeStatus {
            state: node.state.as_str().into(),
            message: node.message.clone(),
            addr: node
                .address
                .map(|address| address.to_string())
                .unwrap_or_default(),
        },
        manager_status: node.manager.as_ref().map(|manager| wire::ManagerStatus {
            leader: manager.is_leader,
            reachability: match manager.is_reachable {
                true => "reachable",
                false => "unreachable",
            }
            .into(),
            addr: manager.address.to_string(),
        }),
        orc_node: None,
    }
}

pub(crate) fn node_body(spec: &NodeSpec) -> wire::NodeSpec {
    wire::NodeSpec {
        name: spec.name.clone(),
        labels: spec.labels.clone(),
        role: role(spec.is_manager).into(),
        availability: spec.availability.as_str().into(),
        ..Default::default()
    }
}

/// The inverse of [`node_body`].
pub(crate) fn node_spec(body: &wire::NodeSpec) -> Result<NodeSpec> {
    unsupported::reject_all(Section::Other("Node"), &body.other)?;
    Ok(NodeSpec {
        name: body.name.clone(),
        labels: body.labels.clone(),
        is_manager: match body.role.as_str() {
            "manager" => true,
            "worker" => false,
            other => {
                return Err(Error::invalid(format!(
                    "invalid Role: `{}`: use worker or manager",
                    unsupported::printable(other)
                )));
            }
        },
        availability: availability(&body.availability)?,
    })
}

#[cfg(test)]
mod tests {
    use orc_base::Time;

    use super::*;

    fn cluster() -> Cluster {
        Cluster {
            id: "c1".into(),
            version: 7,
            created: Time::from_secs(5),
            worker_token: "W".into(),
            manager_token: "M".into(),
            root_certificates: "PEM".into(),
            is_rotating: false,
            task_addresses: "10.244.0.0/16".into(),
            task_prefix: 24,
            certificate_lifetime: Duration::from_secs(3600),
            heartbeat: Duration::from_secs(2),
            data_port: None,
            encrypted: true,
            autolock: false,
            vip: None,
            recorded: [(LABELS.to_owned(), r#"{"a":"b"}"#.to_owned())].into(),
        }
    }

    fn init(text: &str) -> Result<InitSpec> {
        init_spec(&serde_json::from_str(text).unwrap())
    }

    #[test]
    fn accepts_docker_cli_requests() {
        let plain = r#"{"ListenAddr":"0.0.0.0:2377","AdvertiseAddr":"","DataPathAddr":"","DataPathPort":0,"ForceNewCluster":false,"Spec":{"Labels":null,"Orchestration":{},"Raft":{"ElectionTick":0,"HeartbeatTick":0},"Dispatcher":{},"CAConfig":{},"TaskDefaults":{},"EncryptionConfig":{"AutoLockManagers":false}},"AutoLockManagers":false,"Availability":"","DefaultAddrPool":[],"SubnetSize":24}"#;
        let expected = InitSpec {
            task_prefix: Some(24),
            ..InitSpec::default()
        };
        assert_eq!(init(plain).unwrap(), expected);
        // Clients send the whole spec back when they change one setting.
        let current_spec = to_wire(&cluster()).spec;
        let same = changes(&current_spec, &cluster()).unwrap();
        assert_eq!((same.root_rotation, same.heartbeat), (None, None));
        assert!(same.settings.is_empty());
        let mut other = current_spec;
        other["CAConfig"]["ForceRotate"] = 1.into();
        other["Dispatcher"]["HeartbeatPeriod"] = 1_000_000_000.into();
        let other = changes(&other, &cluster()).unwrap();
        assert_eq!(other.heartbeat, Some(Duration::from_secs(1)));
        assert!(other.root_rotation.is_some());
    }

    #[test]
    fn only_a_new_counter_rotates_the_root() {
        let mut cluster = cluster();
        let mut spec = json!({"CAConfig": {"ForceRotate": 1}});
        cluster.recorded = changes(&spec, &cluster)
            .unwrap()
            .root_rotation
            .unwrap()
            .recorded;
        assert_eq!(to_wire(&cluster).spec["CAConfig"]["ForceRotate"], 1);
        assert!(changes(&spec, &cluster).unwrap().root_rotation.is_none());
        advance_rotation_counter(&mut spec, &cluster);
        assert!(changes(&spec, &cluster).unwrap().root_rotation.is_some());
    }

    #[test]
    fn specs_round_trip() {
        for (advertise, interface) in [
            (None, None),
            (Some("10.0.0.5:0"), None),
            (Some("[fd00::1]:99"), None),
            (None, Some("eth0:99")),
        ] {
            let spec = InitSpec {
                name: Some("n1".into()),
                listen: Some("10.0.0.5:7".parse().unwrap()),
                advertise: advertise.map(|text| text.parse().unwrap()),
                interface: interface.map(String::from),
                availability: Availability::Drain,
                task_addresses: Some("10.9.0.0/16".into()),
                task_prefix: Some(25),
                heartbeat: Some(Duration::from_millis(1500)),
                data_port: Some(7789),
                dual_stack: true,
                settings: ClusterSettings {
                    certificate_lifetime: Some(Duration::from_secs(9000)),
                    encrypted: Some(false),
                    autolock: Some(true),
                    vip: Some(Some(Ipv4Addr::new(10, 0, 0, 100))),
                    api_addresses: Some(vec!["orc.example.com:6443".parse().unwrap()]),
                    recorded: [("Raft.SnapshotInterval".to_owned(), "5".to_owned())].into(),
                },
            };
            assert_eq!(init_spec(&init_body(&spec)).unwrap(), spec);
            let spec = JoinSpec {
                token: "T".into(),
                remote: vec!["10.0.0.1".into()],
                name: None,
                listen: None,
                advertise: spec.advertise,
                interface: spec.interface,
                availability: Availability::Pause,
            };
            assert_eq!(join_spec(&join_body(&spec)).unwrap(), spec);
        }
        let spec = NodeSpec {
            name: "first".into(),
            labels: [("zone".to_owned(), "a".to_owned())].into(),
            is_manager: true,
            availability: Availability::Drain,
        };
        assert_eq!(node_spec(&node_body(&spec)).unwrap(), spec);
    }

    #[test]
    fn errors_name_the_rejected_setting() {
        for (body, expected) in [
            (r#"{"ForceNewCluster":true}"#, "orc swarm recover"),
            (r#"{"Spec":{"OrcVirtualIP":"near"}}"#, "OrcVirtualIP"),
            (r#"{"DataPathAddr":"eth1"}"#, "DataPathAddr"),
            (r#"{"DataPathPort":70000}"#, "DataPathPort"),
            (r#"{"ListenAddr":"eth0"}"#, "ListenAddr"),
            (r#"{"Availability":"off"}"#, "Availability"),
            (r#"{"Sparkling":true}"#, "Sparkling"),
            (
                r#"{"Spec":{"Raft":{"SnapshotInterval":"often"}}}"#,
                "Raft.SnapshotInterval",
            ),
            (
                r#"{"Spec":{"CAConfig":{"NodeCertExpiry":-5}}}"#,
                "NodeCertExpiry",
            ),
            (
                r#"{"Spec":{"CAConfig":{"ExternalCAs":[{"URL":"x"}]}}}"#,
                "root CA certificates",
            ),
        ] {
            let error = init(body).unwrap_err().to_string();
            assert!(error.contains(expected), "{body}: {error}");
        }
        assert!(changes(&json!({"Name": "other"}), &cluster()).is_err());
        assert!(node_spec(&wire::NodeSpec::default()).is_err());
    }

    #[test]
    fn reports_local_node_state() {
        let node = LocalNode {
            id: "n".into(),
            address: Some("10.0.0.5:2377".parse().unwrap()),
            managers: vec![("n".into(), "10.0.0.5:2377".parse().unwrap())],
            nodes: 3,
            ..LocalNode::default()
        };
        let manager = LocalNode {
            is_manager: true,
            ..node.clone()
        };
        assert_eq!(swarm_header(&LocalState::Inactive), "inactive");
        assert_eq!(
            swarm_header(&LocalState::Active(node.clone())),
            "active/worker"
        );
        assert_eq!(
            swarm_header(&LocalState::Active(manager.clone())),
            "active/manager"
        );
        let info = local_state_to_wire(&LocalState::Active(manager), None);
        assert_eq!(
            (info.node_addr.as_str(), info.managers, info.nodes),
            ("10.0.0.5", 1, 3)
        );
        let lost = LocalState::Error {
            node,
            error: "no leader".into(),
        };
        assert_eq!(
            (
                swarm_header(&lost),
                local_state_to_wire(&lost, None).error.as_str()
            ),
            ("error", "no leader")
        );
    }
}
