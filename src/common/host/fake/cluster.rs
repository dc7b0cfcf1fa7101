//! An in-memory cluster that implements [`Membership`] and [`Services`] synchronously.
//!
//! Tasks are created together with their service and run until replaced. Job tasks complete immediately.
//! Nothing happens in the background; use [`FakeCluster::add_node`] to simulate a join.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream;
use orc_base::{Clock, Error, Id, Result, Time};
use parking_lot::{Mutex, MutexGuard};

use crate::container::Content;
use crate::network::{Network, NetworkSpec};
use crate::stream::{LogLine, LogOptions, Output, Stream};
use crate::swarm::volumes::ClusterVolumes;
use crate::swarm::{
    Availability, Cluster, CreatedService, FailureAction, InitSpec, JoinSpec, LocalNode,
    LocalState, LogTarget, ManagerStatus, Membership, Node, NodeSpec, NodeState, PORT,
    ProjectState, Rotate, STACK, Service, ServiceMode, ServiceSpec, Services, Source, SourceKind,
    SourceSpec, Task, TaskLogLine, TaskState, UpdateState, UpdateStatus,
};
use crate::volume::project_files::ProjectFiles;

const TOKEN_PREFIX: &str = "SWMTKN-1-";

/// An in-memory cluster and the local host's membership in it. Clones share state.
#[derive(Clone)]
pub struct FakeCluster {
    state: Arc<Mutex<ClusterState>>,
    clock: Arc<dyn Clock>,
    /// The project files of all nodes.
    pub files: Option<Arc<dyn ProjectFiles>>,
    pub volumes: Option<Arc<dyn ClusterVolumes>>,
}

#[derive(Default)]
struct ClusterState {
    /// Incremented on every change; the version of the most recently changed object.
    version: u64,
    /// The local node's ID, or `None` outside a cluster.
    local_id: Option<String>,
    id: String,
    tokens: [String; 2],
    roots: String,
    heartbeat: Duration,
    encrypted: bool,
    nodes: Vec<Node>,
    services: BTreeMap<String, Service>,
    tasks: Vec<Task>,
    sources: BTreeMap<(SourceKind, String), Source>,
    networks: BTreeMap<String, Network>,
}

impl FakeCluster {
    /// Creates a host that is not in a cluster.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            state: Arc::default(),
            files: None,
            volumes: None,
            clock,
        }
    }

    /// Adds another node to the cluster and returns its ID.
    pub fn add_node(&self, name: &str, is_manager: bool) -> String {
        let now = self.clock.now();
        let spec = NodeSpec {
            is_manager,
            ..NodeSpec::default()
        };
        self.state.lock().add_node(name, spec, now)
    }

    pub fn set_state(&self, name: &str, state: NodeState) {
        let mut cluster = self.state.lock();
        let nodes = cluster.nodes.iter_mut();
        nodes
            .filter(|node| node.name == name)
            .for_each(|node| node.state = state);
    }

    /// Locks the state, failing unless the local node is a manager.
    fn lock_as_manager(&self) -> Result<MutexGuard<'_, ClusterState>> {
        let cluster = self.state.lock();
        let local = cluster.local_node();
        match local.is_some_and(|node| node.spec.is_manager) {
            true => Ok(cluster),
            false => Err(Error::unavailable(
                "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again.",
            )),
        }
    }
}

impl ClusterState {
    fn next_version(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    fn local_node(&self) -> Option<&Node> {
        let local = self.local_id.as_ref()?;
        self.nodes.iter().find(|node| node.id == *local)
    }

    fn add_node(&mut self, name: &str, spec: NodeSpec, now: Time) -> String {
        let last_octet = u8::try_from(self.nodes.len() + 1).unwrap_or(u8::MAX);
        let address = IpAddr::V4(Ipv4Addr::new(192, 0, 2, last_octet));
        let id = Id::random().short().to_owned();
        let is_leader = spec.is_manager && self.nodes.iter().all(|node| node.manager.is_none());
        let node = Node {
            id: id.clone(),
            name: name.to_owned(),
            version: self.next_version(),
            created: now,
            state: NodeState::Ready,
            message: String::new(),
            address: Some(address),
            manager: spec.is_manager.then(|| manager_status(address, is_leader)),
            spec,
            architecture: "amd64".into(),
            engine_version: orc_base::release::VERSION.into(),
            nano_cpus: 2_000_000_000,
            memory_bytes: 4 << 30,
        };
        self.nodes.push(node);
        id
    }

    fn node(&mut self, reference: &str) -> Result<&mut Node> {
        let mut nodes = self.nodes.iter_mut();
        nodes
            .find(|node| node.id == reference || node.name == reference)
            .ok_or_else(|| Error::not_found(format!("node {reference} not found")))
    }

    fn service(&mut self, reference: &str) -> Result<&mut Service> {
        let matches = |service: &Service| {
            service.id == reference
                || service.spec.name == reference
                || service.id.starts_with(reference)
        };
        let mut services = self.services.values_mut();
        services
            .find(|service| !reference.is_empty() && matches(service))
            .ok_or_else(|| Error::not_found(format!("service {reference} not found")))
    }

    /// Reconciles a service's tasks with its spec.
    fn reconcile_tasks(&mut self, id: &str, now: Time) {
        let Some(service) = self.services.get(id).cloned() else {
            return;
        };
        let nodes: Vec<String> = self
            .nodes
            .iter()
            .filter(|node| node.spec.availability == Availability::Active)
            .map(|node| node.id.clone())
            .collect();
        let is_job = service.spec.mode.is_job();
        let per_node = nodes.iter().cloned().map(|node| (0, Some(node))).collect();
        let numbered = |tasks: u64| {
            let mut node_cycle = nodes.iter().cycle();
            let placement = |slot| (slot, node_cycle.next().cloned());
            (1..=tasks).map(placement).collect()
        };
        let placements: Vec<(u64, Option<String>)> = match service.spec.mode {
            ServiceMode::Replicated(tasks) => numbered(tasks),
            ServiceMode::ReplicatedJob { completions, .. } => numbered(completions),
            ServiceMode::Global | ServiceMode::GlobalJob => per_node,
        };
        let is_at = |task: &Task, placement: &(u64, Option<String>)| {
            task.slot == placement.0 && (task.slot > 0 || placement.1.as_ref() == Some(&task.node))
        };
        for task in self.tasks.iter_mut().filter(|task| task.service == id) {
            task.is_current = task.spec == service.spec.task;
            let is_placed = placements.iter().any(|placement| is_at(task, placement));
            if (!task.is_current || !is_placed) && task.desired == TaskState::Running {
                (task.state, task.desired) = (TaskState::Shutdown, TaskState::Shutdown);
                (task.exit_code, task.since) = (Some(143), now);
                task.container.clear();
            }
        }
        for placement in &placements {
            let present = |task: &Task| {
                task.service == id && task.desired != TaskState::Shutdown && is_at(task, placement)
            };
            if !self.tasks.iter().any(present) {
                let task = self.new_task(&service, placement.0, placement.1.clone(), is_job, now);
                self.tasks.insert(0, task);
            }
        }
        let count = |state| {
            let tasks = self.tasks.iter();
            let matches =
                |task: &&Task| task.service == id && task.is_current && task.state == state;
            tasks.filter(matches).count() as u64
        };
        let (running, completed) = (count(TaskState::Running), count(TaskState::Complete));
        if let Some(service) = self.services.get_mut(id) {
            (service.running, service.completed) = (running, completed);
            service.desired = if is_job { 0 } else { placements.len() as u64 };
        }
    }

    fn new_task(
        &mut self,
        service: &Service,
        slot: u64,
        node: Option<String>,
        is_job: bool,
        now: Time,
    ) -> Task {
        let (state, desired) = match (&node, is_job) {
            (None, _) => (TaskState::Pending, TaskState::Running),
            (Some(_), true) => (TaskState::Complete, TaskState::Complete),
            (Some(_), false) if is_unhealthy(&service.spec) => {
                (TaskState::Starting, TaskState::Running)
            }
            (Some(_), false) => (TaskState::Running, TaskState::Running),
        };
        let is_running = state == TaskState::Running;
        let last_octet = u8::try_from(slot).unwrap_or(u8::MAX);
        Task {
            id: Id::random().short().to_owned(),
            name: format!("{}-{slot}", service.spec.name),
            version: self.next_version(),
            created: now,
            updated: now,
            service: service.id.clone(),
            slot,
            spec: service.spec.task.clone(),
            is_current: true,
            state,
            desired,
            since: now,
            message: if is_running { "started" } else { "" }.into(),
            error: match &node {
                None => "no suitable node".into(),
                Some(_) if state == TaskState::Starting => "unhealthy".into(),
                Some(_) => String::new(),
            },
            container: match &node {
                None => String::new(),
                Some(_) => Id::random().as_str().to_owned(),
            },
            node: node.unwrap_or_default(),
            pid: is_running.then_some(42),
            exit_code: is_job.then_some(0),
            address: is_running.then_some(IpAddr::V4(Ipv4Addr::new(10, 244, 0, last_octet))),
            ports: service
                .spec
                .ports
                .iter()
                .filter(|port| port.on_host)
                .cloned()
                .collect(),
        }
    }

    fn check_ports(&self, spec: &ServiceSpec) -> Result<()> {
        for port in spec
            .ports
            .iter()
            .filter(|port| port.published.is_some() && !port.on_host)
        {
            check_unused(
                "a published port",
                &self.services_using(|other| other.name != spec.name && other.ports.contains(port)),
            )?;
        }
        Ok(())
    }

    /// Returns the names of the services whose spec satisfies `uses`.
    fn services_using(&self, uses: impl Fn(&ServiceSpec) -> bool) -> Vec<String> {
        let services = self.services.values();
        let users = services.filter(|service| uses(&service.spec));
        users.map(|service| service.spec.name.clone()).collect()
    }

    fn source(&mut self, kind: SourceKind, reference: &str) -> Result<&mut Source> {
        let mut sources = self.sources.iter_mut();
        let found = sources.find(|((other, name), source)| {
            *other == kind && (name == reference || source.id == reference)
        });
        found
            .map(|(_, source)| source)
            .ok_or_else(|| Error::not_found(format!("{} {reference} not found", kind_name(kind))))
    }
}

fn manager_status(address: IpAddr, is_leader: bool) -> ManagerStatus {
    ManagerStatus {
        is_leader,
        is_reachable: true,
        address: SocketAddr::new(address, PORT),
    }
}

/// As on the fake host, a health check fails if it runs `false`.
fn is_unhealthy(spec: &ServiceSpec) -> bool {
    spec.task
        .container
        .healthcheck
        .as_ref()
        .is_some_and(|check| check.test == ["CMD", "false"])
}

fn kind_name(kind: SourceKind) -> &'static str {
    match kind {
        SourceKind::Secret => "secret",
        SourceKind::Config => "config",
    }
}

fn new_token() -> String {
    format!("{TOKEN_PREFIX}{}", Id::random().short())
}

fn check_version(current: u64, version: u64) -> Result<()> {
    match current == version {
        true => Ok(()),
        false => Err(Error::conflict("update out of sequence")),
    }
}

fn check_unused(object: &str, users: &[String]) -> Result<()> {
    match users {
        [] => Ok(()),
        users => Err(Error::invalid(format!(
            "{object} is in use by the following services: {}",
            users.join(", ")
        ))),
    }
}

#[async_trait]
impl Membership for FakeCluster {
    async fn state(&self) -> Result<LocalState> {
        let cluster = self.state.lock();
        let Some(node) = cluster.local_node() else {
            return Ok(LocalState::Inactive);
        };
        let managers = cluster.nodes.iter().filter_map(|node| {
            let manager = node.manager.as_ref()?;
            Some((node.id.clone(), manager.address))
        });
        Ok(LocalState::Active(LocalNode {
            has_lost_address: false,
            api_addresses: Vec::new(),
            is_locked: false,
            id: node.id.clone(),
            name: node.name.clone(),
            cluster: cluster.id.clone(),
            address: node.address.map(|address| SocketAddr::new(address, PORT)),
            is_manager: node.spec.is_manager,
            managers: managers.collect(),
            nodes: cluster.nodes.len(),
        }))
    }

    async fn init(&self, spec: &InitSpec) -> Result<String> {
        let now = self.clock.now();
        let mut cluster = self.state.lock();
        if cluster.local_id.is_some() {
            return Err(Error::unavailable(
                "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one.",
            ));
        }
        *cluster = ClusterState {
            id: Id::random().short().to_owned(),
            tokens: [new_token(), new_token()],
            roots: "root 1\n".into(),
            heartbeat: spec.heartbeat.unwrap_or(Duration::from_secs(2)),
            encrypted: spec.settings.encrypted.unwrap_or(true),
            ..ClusterState::default()
        };
        let name = spec.name.as_deref().unwrap_or("machine");
        let node_spec = NodeSpec {
            is_manager: true,
            availability: spec.availability,
            ..NodeSpec::default()
        };
        let id = cluster.add_node(name, node_spec, now);
        if let (Some(advertise), Some(node)) = (spec.advertise, cluster.nodes.first_mut()) {
            node.address = Some(advertise.ip());
            node.manager = Some(manager_status(advertise.ip(), true));
        }
        cluster.local_id = Some(id.clone());
        Ok(id)
    }

    async fn join(&self, spec: &JoinSpec) -> Result<()> {
        if !spec.token.starts_with(TOKEN_PREFIX) {
            return Err(Error::denied("invalid join token"));
        }
        let now = self.clock.now();
        let mut cluster = self.state.lock();
        if cluster.local_id.is_some() {
            return Err(Error::unavailable("This node is already part of a swarm"));
        }
        cluster.add_node(
            "first",
            NodeSpec {
                is_manager: true,
                ..NodeSpec::default()
            },
            now,
        );
        let node_spec = NodeSpec {
            is_manager: spec.token.ends_with("-manager"),
            availability: spec.availability,
            ..NodeSpec::default()
        };
        let name = spec.name.as_deref().unwrap_or("machine");
        let id = cluster.add_node(name, node_spec, now);
        cluster.local_id = Some(id);
        Ok(())
    }

    async fn leave(&self, force: bool) -> Result<()> {
        let mut cluster = self.state.lock();
        let node = cluster
            .local_node()
            .ok_or_else(|| Error::unavailable("This node is not part of a swarm"))?;
        if node.spec.is_manager && !force {
            return Err(Error::unavailable(
                "You are attempting to leave the swarm on a node that is participating as a manager. Use `--force` to suppress this message.",
            ));
        }
        *cluster = ClusterState::default();
        Ok(())
    }

    async fn cluster(&self) -> Result<Cluster> {
        let cluster = self.lock_as_manager()?;
        Ok(Cluster {
            id: cluster.id.clone(),
            version: cluster.version,
            created: Time::EPOCH,
            worker_token: cluster.tokens[0].clone(),
            manager_token: cluster.tokens[1].clone(),
            root_certificates: cluster.roots.clone(),
            is_rotating: false,
            task_addresses: "10.244.0.0/16".into(),
            task_prefix: 24,
            certificate_lifetime: Duration::from_secs(30 * 86_400),
            heartbeat: cluster.heartbeat,
            data_port: None,
            encrypted: cluster.encrypted,
            autolock: false,
            vip: None,
            recorded: BTreeMap::new(),
        })
    }

    async fn rotate(&self, target: Rotate) -> Result<()> {
        let mut cluster = self.lock_as_manager()?;
        let version = cluster.next_version();
        match target {
            Rotate::WorkerToken => cluster.tokens[0] = new_token(),
            Rotate::ManagerToken => cluster.tokens[1] = new_token(),
            Rotate::Root => cluster.roots = format!("root {version}\n"),
            Rotate::UnlockKey => return Err(Error::invalid("autolock is not turned on")),
        }
        Ok(())
    }

    async fn set_heartbeat(&self, interval: Duration) -> Result<()> {
        let mut cluster = self.lock_as_manager()?;
        cluster.next_version();
        cluster.heartbeat = interval;
        Ok(())
    }

    async fn nodes(&self) -> Result<Vec<Node>> {
        let mut nodes = self.lock_as_manager()?.nodes.clone();
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(nodes)
    }

    async fn update_node(&self, node: &str, spec: &NodeSpec) -> Result<()> {
        let now = self.clock.now();
        let mut cluster = self.lock_as_manager()?;
        let version = cluster.next_version();
        let node = cluster.node(node)?;
        (node.version, node.spec) = (version, spec.clone());
        let address = node.address.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
        node.manager = match (spec.is_manager, node.manager.take()) {
            (false, _) => None,
            (true, current) => current.or(Some(manager_status(address, false))),
        };
        if spec.availability == Availability::Drain {
            let id = node.id.clone();
            let is_on_node =
                |task: &&mut Task| task.node == id && task.desired == TaskState::Running;
            for task in cluster.tasks.iter_mut().filter(is_on_node) {
                (task.state, task.desired) = (TaskState::Shutdown, TaskState::Shutdown);
            }
        }
        let services: Vec<String> = cluster.services.keys().cloned().collect();
        services
            .iter()
            .for_each(|id| cluster.reconcile_tasks(id, now));
        Ok(())
    }

    async fn remove_node(&self, node: &str, force: bool) -> Result<()> {
        let mut cluster = self.lock_as_manager()?;
        let found = cluster.node(node)?;
        if found.state != NodeState::Down && !force {
            return Err(Error::invalid(format!(
                "node {} is not down and can't be removed",
                found.id
            )));
        }
        let id = found.id.clone();
        cluster.nodes.retain(|node| node.id != id);
        Ok(())
    }

    async fn kubeconfig(&self) -> Result<String> {
        let cluster = self.lock_as_manager()?;
        Ok(format!(
            "{{\"kind\":\"Config\",\"current-context\":\"{}\"}}",
            cluster.id
        ))
    }

    async fn project_files(&self, _: &str) -> Result<Arc<dyn ProjectFiles>> {
        self.files
            .clone()
            .ok_or_else(|| Error::unsupported("this host has no project files"))
    }

    async fn volumes(&self) -> Result<Arc<dyn ClusterVolumes>> {
        self.volumes
            .clone()
            .ok_or_else(|| Error::unsupported("this cluster has no volumes"))
    }

    async fn services(&self) -> Result<Arc<dyn Services>> {
        drop(self.lock_as_manager()?);
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Services for FakeCluster {
    async fn create_service(&self, spec: &ServiceSpec) -> Result<CreatedService> {
        let now = self.clock.now();
        let mut cluster = self.lock_as_manager()?;
        if spec.name.is_empty() || spec.task.container.image.is_empty() {
            return Err(Error::invalid("a service needs a name and an image"));
        }
        if cluster
            .services
            .values()
            .any(|service| service.spec.name == spec.name)
        {
            return Err(Error::conflict(format!(
                "name conflicts with an existing object: service {} already exists",
                spec.name
            )));
        }
        cluster.check_ports(spec)?;
        let service = Service {
            id: Id::random().short().to_owned(),
            version: cluster.next_version(),
            created: now,
            updated: now,
            spec: spec.clone(),
            previous: None,
            address: Some(IpAddr::V4(Ipv4Addr::new(10, 96, 0, 9))),
            virtual_ip: None,
            ports: spec.ports.clone(),
            update: None,
            running: 0,
            desired: 0,
            completed: 0,
        };
        let id = service.id.clone();
        cluster.services.insert(id.clone(), service);
        cluster.reconcile_tasks(&id, now);
        Ok(CreatedService {
            id,
            warnings: Vec::new(),
        })
    }

    async fn list_services(&self) -> Result<Vec<Service>> {
        let mut services: Vec<Service> =
            self.lock_as_manager()?.services.values().cloned().collect();
        services.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
        Ok(services)
    }

    async fn inspect_service(&self, name: &str) -> Result<Service> {
        self.lock_as_manager()?.service(name).cloned()
    }

    async fn update_service(
        &self,
        name: &str,
        version: u64,
        spec: &ServiceSpec,
    ) -> Result<Vec<String>> {
        let now = self.clock.now();
        let mut cluster = self.lock_as_manager()?;
        let next_version = cluster.next_version();
        let service = cluster.service(name)?;
        check_version(service.version, version)?;
        if service.spec.name != spec.name {
            return Err(Error::unsupported("renaming services is not supported"));
        }
        cluster.check_ports(spec)?;
        let service = cluster.service(name)?;
        let mut previous = std::mem::replace(&mut service.spec, spec.clone());
        let task_changed = previous.task != spec.task;
        let (state, message) = if !is_unhealthy(spec) {
            (UpdateState::Completed, "update completed")
        } else if spec
            .update
            .as_ref()
            .is_some_and(|policy| policy.on_failure == FailureAction::Rollback)
        {
            std::mem::swap(&mut service.spec, &mut previous);
            (UpdateState::RollbackCompleted, "rollback completed")
        } else {
            (UpdateState::Paused, "update paused")
        };
        service.previous = Some(previous);
        (service.version, service.updated) = (next_version, now);
        service.ports.clone_from(&service.spec.ports);
        service.update = task_changed.then(|| UpdateStatus {
            state,
            started: Some(now),
            completed: Some(now),
            message: message.into(),
        });
        let id = service.id.clone();
        cluster.reconcile_tasks(&id, now);
        Ok(Vec::new())
    }

    async fn roll_back_service(&self, name: &str, version: u64) -> Result<Vec<String>> {
        let now = self.clock.now();
        let mut cluster = self.lock_as_manager()?;
        let next_version = cluster.next_version();
        let service = cluster.service(name)?;
        check_version(service.version, version)?;
        let previous = service.previous.take().ok_or_else(|| {
            Error::invalid(format!("service {name} does not have a previous spec"))
        })?;
        service.ports.clone_from(&previous.ports);
        service.previous = Some(std::mem::replace(&mut service.spec, previous));
        (service.version, service.updated) = (next_version, now);
        service.update = Some(UpdateStatus {
            state: UpdateState::RollbackCompleted,
            started: Some(now),
            completed: Some(now),
            message: "rollback completed".into(),
        });
        let id = service.id.clone();
        cluster.reconcile_tasks(&id, now);
        Ok(Vec::new())
    }

    async fn remove_service(&self, name: &str) -> Result<()> {
        let mut cluster = self.lock_as_manager()?;
        let id = cluster.service(name)?.id.clone();
        cluster.services.remove(&id);
        cluster.tasks.retain(|task| task.service != id);
        Ok(())
    }

    async fn logs(
        &self,
        target: LogTarget<'_>,
        options: &LogOptions,
    ) -> Result<Stream<TaskLogLine>> {
        let now = self.clock.now();
        let mut cluster = self.lock_as_manager()?;
        let (service, task) = match target {
            LogTarget::Service(name) => (Some(cluster.service(name)?.id.clone()), None),
            LogTarget::Task(id) => (None, Some(id)),
        };
        let tasks = cluster.tasks.iter().rev().filter(|candidate| {
            service.as_ref().is_none_or(|id| candidate.service == *id)
                && task.is_none_or(|id| candidate.id == id)
        });
        let outputs = [Output::Stdout, Output::Stderr];
        let is_selected = |output: &Output| options.only.is_none_or(|only| only == *output);
        let mut lines = Vec::new();
        for task in tasks {
            for output in outputs.into_iter().filter(is_selected) {
                lines.push(Ok(TaskLogLine {
                    task: task.id.clone(),
                    node: task.node.clone(),
                    service: task.service.clone(),
                    line: LogLine {
                        output,
                        time: now,
                        bytes: format!("{} says hello\n", task.name).into(),
                    },
                }));
            }
        }
        let first = lines.len() - options.tail.unwrap_or(usize::MAX).min(lines.len());
        Ok(Box::pin(stream::iter(lines.split_off(first))))
    }

    async fn list_tasks(&self) -> Result<Vec<Task>> {
        Ok(self.lock_as_manager()?.tasks.clone())
    }

    async fn project_state(&self, project: &str) -> Result<ProjectState> {
        let mut services = self.list_services().await?;
        services.retain(|one| one.spec.labels.get(STACK).is_some_and(|own| own == project));
        let mut tasks = self.list_tasks().await?;
        tasks.retain(|task| services.iter().any(|service| service.id == task.service));
        Ok(ProjectState { services, tasks })
    }

    async fn create_source(&self, kind: SourceKind, spec: &SourceSpec) -> Result<String> {
        let now = self.clock.now();
        let mut cluster = self.lock_as_manager()?;
        let key = (kind, spec.name.clone());
        if cluster.sources.contains_key(&key) {
            return Err(Error::conflict(format!(
                "{} {} already exists",
                kind_name(kind),
                spec.name
            )));
        }
        let source = Source {
            id: Id::random().short().to_owned(),
            version: cluster.next_version(),
            created: now,
            updated: now,
            spec: spec.clone(),
        };
        let id = source.id.clone();
        cluster.sources.insert(key, source);
        Ok(id)
    }

    async fn list_sources(&self, kind: SourceKind) -> Result<Vec<Source>> {
        let cluster = self.lock_as_manager()?;
        let sources = cluster
            .sources
            .iter()
            .filter(|((other, _), _)| *other == kind);
        Ok(sources
            .map(|(_, source)| {
                let mut source = source.clone();
                if kind == SourceKind::Secret {
                    source.spec.data = Content::default();
                }
                source
            })
            .collect())
    }

    async fn update_source(
        &self,
        kind: SourceKind,
        name: &str,
        version: u64,
        spec: &SourceSpec,
    ) -> Result<()> {
        let now = self.clock.now();
        let mut cluster = self.lock_as_manager()?;
        let next_version = cluster.next_version();
        let source = cluster.source(kind, name)?;
        check_version(source.version, version)?;
        let data_changed = !spec.data.0.is_empty() && spec.data != source.spec.data;
        if data_changed || spec.name != source.spec.name {
            return Err(Error::invalid("only updates to Labels are allowed"));
        }
        source.spec.labels.clone_from(&spec.labels);
        (source.version, source.updated) = (next_version, now);
        Ok(())
    }

    async fn remove_source(&self, kind: SourceKind, name: &str) -> Result<()> {
        let mut cluster = self.lock_as_manager()?;
        let name = cluster.source(kind, name)?.spec.name.clone();
        let users = cluster.services_using(|spec| {
            let files = match kind {
                SourceKind::Secret => &spec.task.secrets,
                SourceKind::Config => &spec.task.configs,
            };
            files.iter().any(|file| file.source == name)
        });
        check_unused(&format!("{} '{name}'", kind_name(kind)), &users)?;
        cluster.sources.remove(&(kind, name));
        Ok(())
    }

    async fn create_network(&self, spec: &NetworkSpec) -> Result<String> {
        let now = self.clock.now();
        let mut cluster = self.lock_as_manager()?;
        if cluster.networks.contains_key(&spec.name) {
            return Err(Error::conflict(format!(
                "network with name {} already exists",
                spec.name
            )));
        }
        let id = Id::random().short().to_owned();
        let network = Network {
            id: id.clone(),
            spec: spec.clone(),
            created: now,
            endpoints: Vec::new(),
        };
        cluster.networks.insert(spec.name.clone(), network);
        Ok(id)
    }

    async fn list_networks(&self) -> Result<Vec<Network>> {
        Ok(self.lock_as_manager()?.networks.values().cloned().collect())
    }

    async fn remove_network(&self, name: &str) -> Result<()> {
        let mut cluster = self.lock_as_manager()?;
        let found = cluster
            .networks
            .values()
            .find(|network| network.id == name || network.spec.name == name)
            .ok_or_else(|| Error::not_found(format!("network {name} not found")))?;
        let (id, name) = (found.id.clone(), found.spec.name.clone());
        let users = cluster.services_using(|spec| {
            let mut endpoints = spec.task.container.networks.iter();
            endpoints.any(|endpoint| endpoint.network == id)
        });
        check_unused(&format!("network {name}"), &users)?;
        cluster.networks.remove(&name);
        Ok(())
    }
}
