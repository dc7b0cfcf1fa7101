//! Wire types for Swarm services and their tasks.

use std::collections::BTreeMap;

use orc_host::swarm;

use crate::wire::cluster::{Platform, Version};
use crate::wire::container::Healthcheck;
use crate::wire::host_config::{Mount, Ulimit};
use crate::wire::json::{Empty, is_zero};

wire! {
    Service {
        #[serde(rename = "ID")]
        id: String,
        version: Version,
        created_at: String,
        updated_at: String,
        spec: ServiceSpec,
        #[serde(skip_serializing_if = "Option::is_none")]
        previous_spec: Option<ServiceSpec>,
        endpoint: Endpoint,
        #[serde(skip_serializing_if = "Option::is_none")]
        update_status: Option<UpdateStatus>,
        #[serde(skip_serializing_if = "Option::is_none")]
        service_status: Option<ServiceStatus>,
        #[serde(skip_serializing_if = "Option::is_none")]
        job_status: Option<JobStatus>,
        #[serde(skip_serializing_if = "Option::is_none")]
        orc_service: Option<Box<swarm::Service>>,
    }
}

wire! {
    ServiceSpec {
        name: String,
        labels: BTreeMap<String, String>,
        task_template: TaskSpec,
        mode: Mode,
        #[serde(skip_serializing_if = "Option::is_none")]
        update_config: Option<UpdateConfig>,
        #[serde(skip_serializing_if = "Option::is_none")]
        rollback_config: Option<UpdateConfig>,
        /// Clients older than API 1.25 list the networks here instead of in `TaskTemplate`.
        #[serde(skip_serializing_if = "is_zero")]
        networks: Vec<Attachment>,
        endpoint_spec: EndpointSpec,
        /// orc's native spec, sent if the Docker API cannot express all of it. If set, the other members are
        /// ignored.
        #[serde(skip_serializing_if = "Option::is_none")]
        orc_spec: Option<Box<swarm::ServiceSpec>>,
        ..other
    }
}

wire! {
    /// At most one member is set.
    Mode {
        #[serde(skip_serializing_if = "Option::is_none")]
        replicated: Option<Replicated>,
        #[serde(skip_serializing_if = "Option::is_none")]
        global: Option<Empty>,
        #[serde(skip_serializing_if = "Option::is_none")]
        replicated_job: Option<ReplicatedJob>,
        #[serde(skip_serializing_if = "Option::is_none")]
        global_job: Option<Empty>,
        ..other
    }
}

wire! {
    Replicated {
        #[serde(skip_serializing_if = "Option::is_none")]
        replicas: Option<u64>,
    }
}

wire! {
    ReplicatedJob {
        #[serde(skip_serializing_if = "Option::is_none")]
        max_concurrent: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        total_completions: Option<u64>,
    }
}

wire! {
    UpdateConfig {
        parallelism: u64,
        #[serde(skip_serializing_if = "is_zero")]
        delay: i64,
        #[serde(skip_serializing_if = "is_zero")]
        failure_action: String,
        #[serde(skip_serializing_if = "is_zero")]
        monitor: i64,
        max_failure_ratio: f64,
        order: String,
        ..other
    }
}

wire! {
    EndpointSpec {
        #[serde(skip_serializing_if = "is_zero")]
        mode: String,
        #[serde(skip_serializing_if = "is_zero")]
        ports: Vec<Port>,
        ..other
    }
}

wire! {
    Port {
        #[serde(skip_serializing_if = "is_zero")]
        name: String,
        protocol: String,
        target_port: u16,
        #[serde(skip_serializing_if = "is_zero")]
        published_port: u16,
        publish_mode: String,
    }
}

wire! {
    TaskSpec {
        #[serde(skip_serializing_if = "Option::is_none")]
        container_spec: Option<TaskContainer>,
        #[serde(skip_serializing_if = "Option::is_none")]
        resources: Option<Resources>,
        #[serde(skip_serializing_if = "Option::is_none")]
        restart_policy: Option<RestartPolicy>,
        #[serde(skip_serializing_if = "Option::is_none")]
        placement: Option<Placement>,
        #[serde(skip_serializing_if = "is_zero")]
        networks: Vec<Attachment>,
        #[serde(skip_serializing_if = "Option::is_none")]
        log_driver: Option<LogDriver>,
        force_update: u64,
        #[serde(skip_serializing_if = "is_zero")]
        runtime: String,
        ..other
    }
}

wire! {
    /// Docker's `ContainerSpec`.
    TaskContainer {
        image: String,
        #[serde(skip_serializing_if = "is_zero")]
        labels: BTreeMap<String, String>,
        /// The entrypoint.
        #[serde(skip_serializing_if = "is_zero")]
        command: Vec<String>,
        #[serde(skip_serializing_if = "is_zero")]
        args: Vec<String>,
        #[serde(skip_serializing_if = "is_zero")]
        hostname: String,
        #[serde(skip_serializing_if = "is_zero")]
        env: Vec<String>,
        #[serde(skip_serializing_if = "is_zero")]
        dir: String,
        #[serde(skip_serializing_if = "is_zero")]
        user: String,
        #[serde(skip_serializing_if = "is_zero")]
        groups: Vec<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        privileges: Option<Privileges>,
        #[serde(skip_serializing_if = "Option::is_none")]
        init: Option<bool>,
        #[serde(skip_serializing_if = "is_zero")]
        stop_signal: String,
        #[serde(rename = "TTY", skip_serializing_if = "is_zero")]
        tty: bool,
        #[serde(skip_serializing_if = "is_zero")]
        open_stdin: bool,
        #[serde(skip_serializing_if = "is_zero")]
        read_only: bool,
        #[serde(skip_serializing_if = "is_zero")]
        mounts: Vec<Mount>,
        #[serde(skip_serializing_if = "Option::is_none")]
        stop_grace_period: Option<i64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        healthcheck: Option<Healthcheck>,
        /// Lines in hosts(5) format, such as `192.0.2.1 db`.
        #[serde(skip_serializing_if = "is_zero")]
        hosts: Vec<String>,
        #[serde(rename = "DNSConfig", skip_serializing_if = "Option::is_none")]
        dns_config: Option<DnsConfig>,
        #[serde(skip_serializing_if = "is_zero")]
        secrets: Vec<SecretReference>,
        #[serde(skip_serializing_if = "is_zero")]
        configs: Vec<ConfigReference>,
        #[serde(skip_serializing_if = "is_zero")]
        sysctls: BTreeMap<String, String>,
        #[serde(skip_serializing_if = "is_zero")]
        capability_add: Vec<String>,
        #[serde(skip_serializing_if = "is_zero")]
        capability_drop: Vec<String>,
        #[serde(skip_serializing_if = "is_zero")]
        ulimits: Vec<Ulimit>,
        #[serde(skip_serializing_if = "is_zero")]
        oom_score_adj: i32,
        ..other
    }
}

wire! {
    Privileges {
        #[serde(skip_serializing_if = "Option::is_none")]
        seccomp: Option<Seccomp>,
        no_new_privileges: bool,
        ..other
    }
}

wire! {
    /// `profile` is base64-encoded.
    Seccomp {
        #[serde(skip_serializing_if = "is_zero")]
        mode: String,
        #[serde(skip_serializing_if = "is_zero")]
        profile: String,
    }
}

wire! {
    DnsConfig {
        #[serde(skip_serializing_if = "is_zero")]
        nameservers: Vec<String>,
        #[serde(skip_serializing_if = "is_zero")]
        search: Vec<String>,
        #[serde(skip_serializing_if = "is_zero")]
        options: Vec<String>,
    }
}

wire! {
    SecretReference {
        file: Option<File>,
        #[serde(rename = "SecretID")]
        secret_id: String,
        secret_name: String,
        ..other
    }
}

wire! {
    ConfigReference {
        file: Option<File>,
        #[serde(rename = "ConfigID")]
        config_id: String,
        config_name: String,
        ..other
    }
}

wire! {
    File {
        name: String,
        #[serde(rename = "UID")]
        uid: String,
        #[serde(rename = "GID")]
        gid: String,
        mode: u32,
    }
}

wire! {
    Resources {
        #[serde(skip_serializing_if = "Option::is_none")]
        limits: Option<Amounts>,
        #[serde(skip_serializing_if = "Option::is_none")]
        reservations: Option<Amounts>,
        ..other
    }
}

wire! {
    Amounts {
        #[serde(rename = "NanoCPUs", skip_serializing_if = "is_zero")]
        nano_cpus: i64,
        #[serde(skip_serializing_if = "is_zero")]
        memory_bytes: i64,
        #[serde(skip_serializing_if = "is_zero")]
        pids: i64,
        ..other
    }
}

wire! {
    RestartPolicy {
        #[serde(skip_serializing_if = "is_zero")]
        condition: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        delay: Option<i64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        max_attempts: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        window: Option<i64>,
        ..other
    }
}

wire! {
    Placement {
        #[serde(skip_serializing_if = "is_zero")]
        constraints: Vec<String>,
        #[serde(skip_serializing_if = "is_zero")]
        preferences: Vec<Preference>,
        #[serde(skip_serializing_if = "is_zero")]
        max_replicas: u64,
        #[serde(skip_serializing_if = "is_zero")]
        platforms: Vec<Platform>,
        ..other
    }
}

wire! {
    Preference {
        spread: Option<Spread>,
        ..other
    }
}

wire! {
    Spread {
        spread_descriptor: String,
    }
}

wire! {
    /// A network attachment.
    Attachment {
        target: String,
        #[serde(skip_serializing_if = "is_zero")]
        aliases: Vec<String>,
        ..other
    }
}

wire! {
    LogDriver {
        name: String,
        #[serde(skip_serializing_if = "is_zero")]
        options: BTreeMap<String, String>,
    }
}

wire! {
    Endpoint {
        spec: EndpointSpec,
        #[serde(skip_serializing_if = "is_zero")]
        ports: Vec<Port>,
        #[serde(rename = "VirtualIPs", skip_serializing_if = "is_zero")]
        virtual_ips: Vec<VirtualIp>,
    }
}

wire! {
    VirtualIp {
        #[serde(rename = "NetworkID", skip_serializing_if = "is_zero")]
        network_id: String,
        /// In CIDR notation.
        addr: String,
    }
}

wire! {
    UpdateStatus {
        state: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        started_at: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        completed_at: Option<String>,
        #[serde(skip_serializing_if = "is_zero")]
        message: String,
    }
}

wire! {
    ServiceStatus {
        running_tasks: u64,
        desired_tasks: u64,
        completed_tasks: u64,
    }
}

wire! {
    JobStatus {
        job_iteration: Version,
    }
}

wire! {
    /// The response to a create request.
    Created {
        #[serde(rename = "ID")]
        id: String,
        warnings: Vec<String>,
    }
}

wire! {
    /// The response to an update request.
    Updated {
        warnings: Vec<String>,
    }
}

wire! {
    Task {
        #[serde(rename = "ID")]
        id: String,
        version: Version,
        created_at: String,
        updated_at: String,
        name: String,
        labels: BTreeMap<String, String>,
        spec: TaskSpec,
        #[serde(rename = "ServiceID")]
        service_id: String,
        #[serde(skip_serializing_if = "is_zero")]
        slot: u64,
        #[serde(rename = "NodeID", skip_serializing_if = "is_zero")]
        node_id: String,
        status: TaskStatus,
        desired_state: String,
        #[serde(skip_serializing_if = "is_zero")]
        networks_attachments: Vec<TaskNetwork>,
        #[serde(skip_serializing_if = "Option::is_none")]
        job_iteration: Option<Version>,
        #[serde(skip_serializing_if = "Option::is_none")]
        orc_task: Option<Box<swarm::Task>>,
    }
}

wire! {
    TaskStatus {
        timestamp: String,
        state: String,
        #[serde(skip_serializing_if = "is_zero")]
        message: String,
        #[serde(skip_serializing_if = "is_zero")]
        err: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        container_status: Option<ContainerStatus>,
        port_status: PortStatus,
    }
}

wire! {
    ContainerStatus {
        #[serde(rename = "ContainerID")]
        container_id: String,
        #[serde(rename = "PID")]
        pid: i32,
        exit_code: i32,
    }
}

wire! {
    PortStatus {
        #[serde(skip_serializing_if = "is_zero")]
        ports: Vec<Port>,
    }
}

wire! {
    TaskNetwork {
        /// Empty for a task that is on no overlay network.
        network: serde_json::Value,
        /// In CIDR notation.
        addresses: Vec<String>,
    }
}
