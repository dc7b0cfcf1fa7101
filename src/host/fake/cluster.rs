//! A cluster in memory: [`Membership`] and [`Services`] answered as a real one would, at once.
//!
//! Its tasks are there as soon as their service is, run until they are replaced, and those of jobs have
//! succeeded. [`FakeCluster::add_node`] lets another machine join; nothing else happens by itself.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream;
use orc_base::{Clock, Error, Id, Result, Time};

use crate::container::Content;
use crate::network::{Network, NetworkSpec};
use crate::stream::{LogLine, LogOptions, Output, Stream};
use crate::swarm::{
    Availability, Cluster, InitSpec, JoinSpec, LocalNode, LocalState, LogsOf, Made, ManagerStatus,
    Membership, Node, NodeSpec, NodeState, PORT, Rotate, Service, ServiceMode, ServiceSpec,
    Services, Source, SourceKind, SourceSpec, Task, TaskLine, TaskState, UpdateState, UpdateStatus,
};

/// What tokens begin with.
const TOKEN: &str = "SWMTKN-1-";

/// A cluster in memory, and a machine that may take part in it. Clones share it.
#[derive(Clone)]
pub struct FakeCluster {
    world: Arc<Mutex<World>>,
    clock: Arc<dyn Clock>,
}

#[derive(Default)]
struct World {
    /// Counts changes: the version of whatever changed last.
    version: u64,
    /// This machine's node, when it is in the cluster.
    own: Option<String>,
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
    /// A machine outside of any cluster.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            world: Arc::default(),
            clock,
        }
    }

    /// Lets another machine join; its id.
    pub fn add_node(&self, name: &str, is_manager: bool) -> String {
        let now = self.clock.now();
        let spec = NodeSpec {
            is_manager,
            ..NodeSpec::default()
        };
        self.lock().add_node(name, spec, now)
    }

    /// Whether a node answers.
    pub fn set_state(&self, name: &str, state: NodeState) {
        let mut world = self.lock();
        let nodes = world.nodes.iter_mut();
        nodes
            .filter(|node| node.name == name)
            .for_each(|node| node.state = state);
    }

    fn lock(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The world as a manager sees it.
    fn managed(&self) -> Result<MutexGuard<'_, World>> {
        let world = self.lock();
        let own = world.own_node();
        match own.is_some_and(|node| node.spec.is_manager) {
            true => Ok(world),
            false => Err(Error::unavailable(
                "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again.",
            )),
        }
    }
}

impl World {
    fn next(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    fn own_node(&self) -> Option<&Node> {
        let own = self.own.as_ref()?;
        self.nodes.iter().find(|node| node.id == *own)
    }

    fn add_node(&mut self, name: &str, spec: NodeSpec, now: Time) -> String {
        let last = u8::try_from(self.nodes.len() + 1).unwrap_or(u8::MAX);
        let address = IpAddr::V4(Ipv4Addr::new(192, 0, 2, last));
        let id = Id::random().short().to_owned();
        let leads = spec.is_manager && self.nodes.iter().all(|node| node.manager.is_none());
        let node = Node {
            id: id.clone(),
            name: name.to_owned(),
            version: self.next(),
            created: now,
            state: NodeState::Ready,
            message: String::new(),
            address: Some(address),
            manager: spec.is_manager.then(|| manager(address, leads)),
            spec,
            architecture: "amd64".into(),
            engine_version: "0.1.0".into(),
            nano_cpus: 2_000_000_000,
            memory_bytes: 4 << 30,
        };
        self.nodes.push(node);
        id
    }

    fn node(&mut self, wanted: &str) -> Result<&mut Node> {
        let mut nodes = self.nodes.iter_mut();
        nodes
            .find(|node| node.id == wanted || node.name == wanted)
            .ok_or_else(|| Error::not_found(format!("node {wanted} not found")))
    }

    fn service(&mut self, wanted: &str) -> Result<&mut Service> {
        let matches = |service: &Service| {
            service.id == wanted || service.spec.name == wanted || service.id.starts_with(wanted)
        };
        let mut services = self.services.values_mut();
        services
            .find(|service| !wanted.is_empty() && matches(service))
            .ok_or_else(|| Error::not_found(format!("service {wanted} not found")))
    }

    /// Replaces the tasks of a service by those it wants.
    fn converge(&mut self, id: &str, now: Time) {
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
        let of_nodes = nodes.iter().cloned().map(|node| (0, Some(node))).collect();
        let numbered = |tasks: u64| {
            let mut places = nodes.iter().cycle();
            let place = |slot| (slot, places.next().cloned());
            (1..=tasks).map(place).collect()
        };
        let wanted: Vec<(u64, Option<String>)> = match service.spec.mode {
            ServiceMode::Replicated(tasks) => numbered(tasks),
            ServiceMode::ReplicatedJob { completions, .. } => numbered(completions),
            ServiceMode::Global | ServiceMode::GlobalJob => of_nodes,
        };
        let is_at = |task: &Task, place: &(u64, Option<String>)| {
            task.slot == place.0 && (task.slot > 0 || place.1.as_ref() == Some(&task.node))
        };
        for task in self.tasks.iter_mut().filter(|task| task.service == id) {
            task.is_current = task.spec == service.spec.task;
            let has_place = wanted.iter().any(|place| is_at(task, place));
            if (!task.is_current || !has_place) && task.desired == TaskState::Running {
                (task.state, task.desired) = (TaskState::Shutdown, TaskState::Shutdown);
                (task.exit_code, task.since) = (Some(143), now);
            }
        }
        for place in &wanted {
            let present = |task: &Task| {
                task.service == id && task.desired != TaskState::Shutdown && is_at(task, place)
            };
            if !self.tasks.iter().any(present) {
                let task = self.task(&service, place.0, place.1.clone(), is_job, now);
                self.tasks.insert(0, task);
            }
        }
        let count = |state| {
            let tasks = self.tasks.iter();
            let of_it = |task: &&Task| task.service == id && task.is_current && task.state == state;
            tasks.filter(of_it).count() as u64
        };
        let (running, completed) = (count(TaskState::Running), count(TaskState::Complete));
        if let Some(service) = self.services.get_mut(id) {
            (service.running, service.completed) = (running, completed);
            service.wanted = if is_job { 0 } else { wanted.len() as u64 };
        }
    }

    fn task(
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
            (Some(_), false) => (TaskState::Running, TaskState::Running),
        };
        let runs = state == TaskState::Running;
        let last = u8::try_from(slot).unwrap_or(u8::MAX);
        Task {
            id: Id::random().short().to_owned(),
            name: format!("{}-{slot}", service.spec.name),
            version: self.next(),
            created: now,
            updated: now,
            service: service.id.clone(),
            slot,
            spec: service.spec.task.clone(),
            is_current: true,
            state,
            desired,
            since: now,
            message: if runs { "started" } else { "" }.into(),
            error: match &node {
                None => "no suitable node".into(),
                Some(_) => String::new(),
            },
            container: match &node {
                None => String::new(),
                Some(_) => Id::random().as_str().to_owned(),
            },
            node: node.unwrap_or_default(),
            pid: runs.then_some(42),
            exit_code: is_job.then_some(0),
            address: runs.then_some(IpAddr::V4(Ipv4Addr::new(10, 244, 0, last))),
            ports: service
                .spec
                .ports
                .iter()
                .filter(|port| port.on_host)
                .cloned()
                .collect(),
        }
    }

    /// The names of the services whose tasks fit.
    fn users(&self, uses: impl Fn(&ServiceSpec) -> bool) -> Vec<String> {
        let services = self.services.values();
        let users = services.filter(|service| uses(&service.spec));
        users.map(|service| service.spec.name.clone()).collect()
    }

    fn source(&mut self, kind: SourceKind, wanted: &str) -> Result<&mut Source> {
        let mut sources = self.sources.iter_mut();
        let found = sources.find(|((other, name), source)| {
            *other == kind && (name == wanted || source.id == wanted)
        });
        found
            .map(|(_, source)| source)
            .ok_or_else(|| Error::not_found(format!("{} {wanted} not found", word(kind))))
    }
}

fn manager(address: IpAddr, is_leader: bool) -> ManagerStatus {
    ManagerStatus {
        is_leader,
        is_reachable: true,
        address: SocketAddr::new(address, PORT),
    }
}

fn word(kind: SourceKind) -> &'static str {
    match kind {
        SourceKind::Secret => "secret",
        SourceKind::Config => "config",
    }
}

fn token() -> String {
    format!("{TOKEN}{}", Id::random().short())
}

fn check_version(held: u64, version: u64) -> Result<()> {
    match held == version {
        true => Ok(()),
        false => Err(Error::conflict("update out of sequence")),
    }
}

fn check_unused(what: &str, users: &[String]) -> Result<()> {
    match users {
        [] => Ok(()),
        users => Err(Error::invalid(format!(
            "{what} is in use by the following services: {}",
            users.join(", ")
        ))),
    }
}

#[async_trait]
impl Membership for FakeCluster {
    async fn state(&self) -> Result<LocalState> {
        let world = self.lock();
        let Some(node) = world.own_node() else {
            return Ok(LocalState::Inactive);
        };
        let managers = world.nodes.iter().filter_map(|node| {
            let manager = node.manager.as_ref()?;
            Some((node.id.clone(), manager.address))
        });
        Ok(LocalState::Active(LocalNode {
            has_lost_address: false,
            is_locked: false,
            id: node.id.clone(),
            name: node.name.clone(),
            cluster: world.id.clone(),
            address: node.address.map(|address| SocketAddr::new(address, PORT)),
            is_manager: node.spec.is_manager,
            managers: managers.collect(),
            nodes: world.nodes.len(),
        }))
    }

    async fn init(&self, spec: &InitSpec) -> Result<String> {
        let now = self.clock.now();
        let mut world = self.lock();
        if world.own.is_some() {
            return Err(Error::unavailable(
                "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one.",
            ));
        }
        *world = World {
            id: Id::random().short().to_owned(),
            tokens: [token(), token()],
            roots: "root 1\n".into(),
            heartbeat: spec.heartbeat.unwrap_or(Duration::from_secs(2)),
            encrypted: spec.settings.encrypted.unwrap_or(true),
            ..World::default()
        };
        let name = spec.name.as_deref().unwrap_or("machine");
        let wanted = NodeSpec {
            is_manager: true,
            availability: spec.availability,
            ..NodeSpec::default()
        };
        let id = world.add_node(name, wanted, now);
        if let (Some(advertise), Some(node)) = (spec.advertise, world.nodes.first_mut()) {
            node.address = Some(advertise.ip());
            node.manager = Some(manager(advertise.ip(), true));
        }
        world.own = Some(id.clone());
        Ok(id)
    }

    async fn join(&self, spec: &JoinSpec) -> Result<()> {
        if !spec.token.starts_with(TOKEN) {
            return Err(Error::denied("invalid join token"));
        }
        let now = self.clock.now();
        let mut world = self.lock();
        if world.own.is_some() {
            return Err(Error::unavailable("This node is already part of a swarm"));
        }
        world.add_node(
            "first",
            NodeSpec {
                is_manager: true,
                ..NodeSpec::default()
            },
            now,
        );
        let wanted = NodeSpec {
            is_manager: spec.token.ends_with("-manager"),
            availability: spec.availability,
            ..NodeSpec::default()
        };
        let name = spec.name.as_deref().unwrap_or("machine");
        let id = world.add_node(name, wanted, now);
        world.own = Some(id);
        Ok(())
    }

    async fn leave(&self, force: bool) -> Result<()> {
        let mut world = self.lock();
        let node = world
            .own_node()
            .ok_or_else(|| Error::unavailable("This node is not part of a swarm"))?;
        if node.spec.is_manager && !force {
            return Err(Error::unavailable(
                "You are attempting to leave the swarm on a node that is participating as a manager. Use `--force` to suppress this message.",
            ));
        }
        *world = World::default();
        Ok(())
    }

    async fn cluster(&self) -> Result<Cluster> {
        let world = self.managed()?;
        Ok(Cluster {
            id: world.id.clone(),
            version: world.version,
            created: Time::EPOCH,
            worker_token: world.tokens[0].clone(),
            manager_token: world.tokens[1].clone(),
            roots: world.roots.clone(),
            is_rotating: false,
            task_addresses: "10.244.0.0/16".into(),
            task_prefix: 24,
            certificate_life: Duration::from_secs(30 * 86_400),
            heartbeat: world.heartbeat,
            data_port: None,
            encrypted: world.encrypted,
            autolock: false,
            vip: None,
            recorded: BTreeMap::new(),
        })
    }

    async fn rotate(&self, what: Rotate) -> Result<()> {
        let mut world = self.managed()?;
        let version = world.next();
        match what {
            Rotate::WorkerToken => world.tokens[0] = token(),
            Rotate::ManagerToken => world.tokens[1] = token(),
            Rotate::Root => world.roots = format!("root {version}\n"),
            Rotate::UnlockKey => return Err(Error::invalid("autolock is not turned on")),
        }
        Ok(())
    }

    async fn set_heartbeat(&self, every: Duration) -> Result<()> {
        let mut world = self.managed()?;
        world.next();
        world.heartbeat = every;
        Ok(())
    }

    async fn nodes(&self) -> Result<Vec<Node>> {
        let mut nodes = self.managed()?.nodes.clone();
        nodes.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(nodes)
    }

    async fn update_node(&self, node: &str, spec: &NodeSpec) -> Result<()> {
        let now = self.clock.now();
        let mut world = self.managed()?;
        let version = world.next();
        let node = world.node(node)?;
        (node.version, node.spec) = (version, spec.clone());
        let address = node.address.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
        node.manager = match (spec.is_manager, node.manager.take()) {
            (false, _) => None,
            (true, held) => held.or(Some(manager(address, false))),
        };
        if spec.availability == Availability::Drain {
            let id = node.id.clone();
            let on_it = |task: &&mut Task| task.node == id && task.desired == TaskState::Running;
            for task in world.tasks.iter_mut().filter(on_it) {
                (task.state, task.desired) = (TaskState::Shutdown, TaskState::Shutdown);
            }
        }
        let services: Vec<String> = world.services.keys().cloned().collect();
        services.iter().for_each(|id| world.converge(id, now));
        Ok(())
    }

    async fn remove_node(&self, node: &str, force: bool) -> Result<()> {
        let mut world = self.managed()?;
        let found = world.node(node)?;
        if found.state != NodeState::Down && !force {
            return Err(Error::invalid(format!(
                "node {} is not down and can't be removed",
                found.id
            )));
        }
        let id = found.id.clone();
        world.nodes.retain(|node| node.id != id);
        Ok(())
    }

    async fn kubeconfig(&self) -> Result<String> {
        let world = self.managed()?;
        Ok(format!(
            "{{\"kind\":\"Config\",\"current-context\":\"{}\"}}",
            world.id
        ))
    }

    async fn services(&self) -> Result<Arc<dyn Services>> {
        drop(self.managed()?);
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Services for FakeCluster {
    async fn create_service(&self, spec: &ServiceSpec) -> Result<Made> {
        let now = self.clock.now();
        let mut world = self.managed()?;
        if spec.name.is_empty() || spec.task.container.image.is_empty() {
            return Err(Error::invalid("a service needs a name and an image"));
        }
        if world
            .services
            .values()
            .any(|service| service.spec.name == spec.name)
        {
            return Err(Error::conflict(format!(
                "name conflicts with an existing object: service {} already exists",
                spec.name
            )));
        }
        let service = Service {
            id: Id::random().short().to_owned(),
            version: world.next(),
            created: now,
            updated: now,
            spec: spec.clone(),
            previous: None,
            address: Some(IpAddr::V4(Ipv4Addr::new(10, 96, 0, 9))),
            virtual_ip: None,
            ports: spec.ports.clone(),
            update: None,
            running: 0,
            wanted: 0,
            completed: 0,
        };
        let id = service.id.clone();
        world.services.insert(id.clone(), service);
        world.converge(&id, now);
        Ok(Made {
            id,
            warnings: Vec::new(),
        })
    }

    async fn list_services(&self) -> Result<Vec<Service>> {
        let mut services: Vec<Service> = self.managed()?.services.values().cloned().collect();
        services.sort_by(|one, other| one.spec.name.cmp(&other.spec.name));
        Ok(services)
    }

    async fn inspect_service(&self, name: &str) -> Result<Service> {
        self.managed()?.service(name).cloned()
    }

    async fn update_service(
        &self,
        name: &str,
        version: u64,
        spec: &ServiceSpec,
    ) -> Result<Vec<String>> {
        let now = self.clock.now();
        let mut world = self.managed()?;
        let next = world.next();
        let service = world.service(name)?;
        check_version(service.version, version)?;
        if service.spec.name != spec.name {
            return Err(Error::unsupported("renaming services is not supported"));
        }
        let previous = std::mem::replace(&mut service.spec, spec.clone());
        let replaces = previous.task != spec.task;
        service.previous = Some(previous);
        (service.version, service.updated) = (next, now);
        service.ports.clone_from(&spec.ports);
        if replaces {
            service.update = Some(UpdateStatus {
                state: UpdateState::Completed,
                started: Some(now),
                completed: Some(now),
                message: "update completed".into(),
            });
        }
        let id = service.id.clone();
        world.converge(&id, now);
        Ok(Vec::new())
    }

    async fn roll_back_service(&self, name: &str, version: u64) -> Result<Vec<String>> {
        let now = self.clock.now();
        let mut world = self.managed()?;
        let next = world.next();
        let service = world.service(name)?;
        check_version(service.version, version)?;
        let previous = service.previous.take().ok_or_else(|| {
            Error::invalid(format!("service {name} does not have a previous spec"))
        })?;
        service.previous = Some(std::mem::replace(&mut service.spec, previous));
        (service.version, service.updated) = (next, now);
        service.update = Some(UpdateStatus {
            state: UpdateState::RollbackCompleted,
            started: Some(now),
            completed: Some(now),
            message: "rollback completed".into(),
        });
        let id = service.id.clone();
        world.converge(&id, now);
        Ok(Vec::new())
    }

    async fn remove_service(&self, name: &str) -> Result<()> {
        let mut world = self.managed()?;
        let id = world.service(name)?.id.clone();
        world.services.remove(&id);
        world.tasks.retain(|task| task.service != id);
        Ok(())
    }

    async fn logs(&self, of: LogsOf<'_>, options: &LogOptions) -> Result<Stream<TaskLine>> {
        let now = self.clock.now();
        let mut world = self.managed()?;
        let (service, task) = match of {
            LogsOf::Service(name) => (Some(world.service(name)?.id.clone()), None),
            LogsOf::Task(id) => (None, Some(id)),
        };
        let tasks = world.tasks.iter().rev().filter(|one| {
            service.as_ref().is_none_or(|id| one.service == *id)
                && task.is_none_or(|id| one.id == id)
        });
        let outputs = [Output::Stdout, Output::Stderr];
        let wanted = |output: &Output| options.only.is_none_or(|only| only == *output);
        let mut lines = Vec::new();
        for task in tasks {
            for output in outputs.into_iter().filter(wanted) {
                lines.push(Ok(TaskLine {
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
        Ok(self.managed()?.tasks.clone())
    }

    async fn create_source(&self, kind: SourceKind, spec: &SourceSpec) -> Result<String> {
        let now = self.clock.now();
        let mut world = self.managed()?;
        let key = (kind, spec.name.clone());
        if world.sources.contains_key(&key) {
            return Err(Error::conflict(format!(
                "{} {} already exists",
                word(kind),
                spec.name
            )));
        }
        let source = Source {
            id: Id::random().short().to_owned(),
            version: world.next(),
            created: now,
            updated: now,
            spec: spec.clone(),
        };
        let id = source.id.clone();
        world.sources.insert(key, source);
        Ok(id)
    }

    async fn list_sources(&self, kind: SourceKind) -> Result<Vec<Source>> {
        let world = self.managed()?;
        let sources = world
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
        let mut world = self.managed()?;
        let next = world.next();
        let source = world.source(kind, name)?;
        check_version(source.version, version)?;
        let other_data = !spec.data.0.is_empty() && spec.data != source.spec.data;
        if other_data || spec.name != source.spec.name {
            return Err(Error::invalid("only updates to Labels are allowed"));
        }
        source.spec.labels.clone_from(&spec.labels);
        (source.version, source.updated) = (next, now);
        Ok(())
    }

    async fn remove_source(&self, kind: SourceKind, name: &str) -> Result<()> {
        let mut world = self.managed()?;
        let name = world.source(kind, name)?.spec.name.clone();
        let users = world.users(|spec| {
            let files = match kind {
                SourceKind::Secret => &spec.task.secrets,
                SourceKind::Config => &spec.task.configs,
            };
            files.iter().any(|file| file.source == name)
        });
        check_unused(&format!("{} '{name}'", word(kind)), &users)?;
        world.sources.remove(&(kind, name));
        Ok(())
    }

    async fn create_network(&self, spec: &NetworkSpec) -> Result<String> {
        let now = self.clock.now();
        let mut world = self.managed()?;
        if world.networks.contains_key(&spec.name) {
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
        world.networks.insert(spec.name.clone(), network);
        Ok(id)
    }

    async fn list_networks(&self) -> Result<Vec<Network>> {
        Ok(self.managed()?.networks.values().cloned().collect())
    }

    async fn remove_network(&self, name: &str) -> Result<()> {
        let mut world = self.managed()?;
        let found = world
            .networks
            .values()
            .find(|network| network.id == name || network.spec.name == name)
            .ok_or_else(|| Error::not_found(format!("network {name} not found")))?;
        let (id, name) = (found.id.clone(), found.spec.name.clone());
        let users = world.users(|spec| {
            let mut places = spec.task.container.networks.iter();
            places.any(|place| place.network == id)
        });
        check_unused(&format!("network {name}"), &users)?;
        world.networks.remove(&name);
        Ok(())
    }
}
