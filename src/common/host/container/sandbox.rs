//! Pod sandboxes: network, IPC and UTS namespaces that several containers share.
//!
//! A sandbox needs no pause process. Its namespaces live until it is removed or the host reboots, regardless
//! of container restarts. After a reboot the sandbox and its name are gone; its containers can still be
//! inspected and removed, but not started.

use std::collections::BTreeMap;

use orc_base::{Error, Result, Time};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::container::{ContainerSpec, NamespaceMode, NetworkMode};
use crate::network::{Endpoint, EndpointSpec, PortBinding, PublishedPort};

/// The configuration of a new sandbox.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SandboxSpec {
    /// Unique among sandboxes.
    pub name: String,
    /// The containers' hostname. If empty, it is the host's with `host_network`, otherwise the sandbox's
    /// short ID.
    pub hostname: String,
    /// The domain that completes the FQDN in `/etc/hosts`, as in `web.shop.svc.cluster.local`.
    pub domain: String,
    pub labels: BTreeMap<String, String>,
    /// Use the host's network namespace. The network settings below are then ignored.
    pub host_network: bool,
    /// The networks to join; with none, there is only a loopback interface. Peers resolve the sandbox by its
    /// name and the aliases given here, not by its hostname.
    pub networks: Vec<EndpointSpec>,
    /// The cluster [segments](crate::network::cluster::Segment) that apply from its first packet, before other nodes
    /// know its address. Maps each name to whether the segment is internal.
    pub segments: BTreeMap<String, bool>,
    /// The smallest MTU option of those segments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path_mtu: Option<u32>,
    /// Ports to publish.
    pub ports: Vec<PortBinding>,
    /// DNS servers for external names, replacing the host's.
    pub dns: Vec<String>,
    /// Selects the servers in its `resolv.conf`.
    #[serde(skip_serializing_if = "DnsPolicy::is_default")]
    pub dns_policy: DnsPolicy,
    /// DNS search domains.
    pub dns_search: Vec<String>,
    /// Options of resolv.conf(5).
    pub dns_options: Vec<String>,
    /// Extra `/etc/hosts` entries: a name, and an address or `host-gateway`.
    pub extra_hosts: Vec<(String, String)>,
    /// Namespaced kernel parameters of its network and IPC.
    pub sysctls: BTreeMap<String, String>,
    /// The containers share a PID namespace, unless they specify another. None of them is PID 1.
    pub shares_processes: bool,
    /// The containers share a user namespace, allocated as for `--userns auto`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub user_namespace: bool,
    /// Size of the `/dev/shm` that its containers share; 64 MiB by default.
    pub shm_bytes: Option<u64>,
    /// The sandbox belongs to a Compose service, and its files in `/etc` are those of a plain container. Its
    /// ID is derived from its name, so its containers can start again once it is recreated after a reboot.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub compose: bool,
    /// The limits for all containers whose cgroup parent is [`cgroup`], together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<Box<crate::container::Resources>>,
    /// The DNS servers, search domains and options follow the defaults in `resolv.conf`, instead of replacing them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub appends_dns: bool,
}

impl SandboxSpec {
    /// Replaces the limits. The containers of a sandbox without any are not in a common cgroup.
    pub fn resize(&mut self, resources: &crate::container::Resources) -> Result<()> {
        let current = self.resources.as_deref_mut().ok_or_else(|| {
            Error::conflict("the pod was created without resources of its own: recreate it")
        })?;
        current.clone_from(resources);
        Ok(())
    }
}

/// The cgroup of a sandbox that has limits, relative to the daemon's.
pub fn cgroup(id: &str) -> String {
    format!("pod-{id}")
}

/// The name servers of a sandbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DnsPolicy {
    /// The embedded server, or the host's servers on the host's network.
    #[default]
    Default,
    /// The node's server for cluster names, even on the host's network.
    Cluster,
    /// Only the servers, domains and options of the spec.
    Exact,
}

impl DnsPolicy {
    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde passes a reference"
    )]
    fn is_default(&self) -> bool {
        *self == Self::Default
    }
}

/// The destination of a connection made from inside a sandbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Destination {
    /// The loopback address, falling back to the sandbox's own address.
    LoopbackOrSandbox,
    /// The sandbox's own address, as its peers would connect.
    SandboxAddress,
    Address(std::net::Ipv4Addr),
}

/// The `type` of a `hostPath` volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum PathType {
    Directory,
    File,
    FileOrCreate,
    Socket,
    CharDevice,
    BlockDevice,
}

/// An existing sandbox.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Sandbox {
    /// 64 hexadecimal digits.
    pub id: String,
    pub spec: SandboxSpec,
    /// The effective hostname.
    pub hostname: String,
    pub created: Time,
    /// Its network attachments.
    pub endpoints: Vec<Endpoint>,
    /// The currently published ports.
    pub published: Vec<PublishedPort>,
}

/// A connection to a port inside a sandbox.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Rejects container options that conflict with a sandbox, because the sandbox owns those settings.
pub fn check_container_spec(spec: &ContainerSpec) -> Result<()> {
    for (option, is_set) in [
        ("a network mode", spec.network_mode != NetworkMode::Networks),
        ("networks", !spec.networks.is_empty()),
        (
            "published ports",
            !spec.ports.is_empty() || spec.publish_all,
        ),
        (
            "a hostname",
            spec.hostname.is_some() || spec.domainname.is_some(),
        ),
        ("a UTS namespace", spec.uts != NamespaceMode::Private),
        (
            "an IPC namespace",
            matches!(spec.ipc, NamespaceMode::Container(_)),
        ),
        ("a /dev/shm size", spec.shm_bytes.is_some()),
        ("extra hosts", !spec.extra_hosts.is_empty()),
        (
            "DNS settings",
            !(spec.dns.is_empty() && spec.dns_search.is_empty() && spec.dns_options.is_empty()),
        ),
        ("sysctls", !spec.sysctls.is_empty()),
    ] {
        if is_set {
            return Err(Error::invalid(format!(
                "conflicting options: {option} and a sandbox; configure this on the sandbox instead"
            )));
        }
    }
    Ok(())
}

/// Where a new container's writable layer comes from. It must have been written on the same image.
#[derive(Debug, Clone, Copy)]
pub enum LayerSource<'a> {
    /// A stopped container, which is left with an empty layer.
    Container(&'a str),
    /// A layer that [`crate::Sandboxes::keep_layer`] has kept.
    Kept(&'a str),
}
