//! Finds out who writes to what a project's services would mount. [`orc_compose::plan::writers`] decides what follows.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use orc_base::Result;
use orc_compose::model::Project;
use orc_compose::plan::writers::check_projects;
use orc_compose::plan::{Plan, Recreate, Up};
use orc_compose::record::Location;
use orc_compose::record::data::is_shared;
use orc_compose::stack::objects::stack_of;
use orc_compose::stack::steps::started_spec;
use orc_compose::stack::writers::{is_same_but_for_order, usages};
use orc_compose::state::deployed::Deployed;
use orc_compose::state::labels;
use orc_compose::state::observe::Observed;
use orc_compose::state::usage::{Usage, Writer};
use orc_host::container::Mount;
use orc_host::container::origin::Origin;
use orc_host::swarm::volumes::{is_local, local_volume};
use orc_host::swarm::{Node, Service, ServiceSpec, TaskState};
use orc_host::volume::project_files::PathKind;
use orc_host::volume::writers::{Place, WritableMount, WriterQuery};
use orc_swarm::lower::placement::node_matches;
use orc_swarm::names::short_name;

use crate::context::ProjectContext;
use crate::data::paths;
use crate::files::Transfer;
use crate::record;

/// For a project on the host, after `transfer` has rewritten its mounts.
pub(crate) async fn on_host(
    context: &ProjectContext<'_>,
    observed: &Observed,
    transfer: &Transfer,
) -> Result<Vec<Usage>> {
    let wanted = Usage::of_project(context.project);
    Survey::new(context, transfer)
        .with_volumes(observed)
        .ask_host(wanted)
        .await
}

/// For the services that a command deploys on the cluster. A kubeconfig shows neither nodes nor other projects.
pub(crate) async fn on_cluster(
    context: &ProjectContext<'_>,
    up: &Up,
    specs: &[ServiceSpec],
    deployed: &Deployed,
    transfer: &Transfer,
) -> Result<Vec<Usage>> {
    let name = &context.project.name;
    let wanted = Vec::from_iter(specs.iter().flat_map(|spec| usages(name, spec)));
    if wanted.is_empty() || context.world.is_scoped() {
        return Ok(Vec::new());
    }
    let is_unchanged = |spec: &ServiceSpec| {
        deployed.service(&spec.name).is_some_and(|old| {
            let mut current = started_spec(&old.spec);
            current.task.force_update = spec.task.force_update;
            up.recreate != Recreate::Force
                && deployed.active_tasks(old).next().is_some()
                && is_same_but_for_order(&current, spec)
        })
    };
    let starting = specs.iter().filter(|spec| !is_unchanged(spec));
    let starting =
        BTreeMap::from_iter(starting.map(|spec| (deployed.key(&spec.name).to_owned(), spec)));
    let survey = Survey::new(context, transfer);
    let mut found = survey.ask_host(wanted).await?;
    let mut is_needed = false;
    for usage in &mut found {
        let starts = starting.contains_key(&usage.workload);
        usage.writers.retain(|one| starts || one.project == *name);
        is_needed |= starts;
    }
    // An unchanged service must not wait for another node.
    if is_needed && let Some(local) = context.world.local_node().await? {
        survey.ask_nodes(&local.name, &starting, &mut found).await?;
    }
    Ok(found)
}

/// For `start` and `restart`: fails if `plan` starts a service that runs on its data under another project name.
pub(crate) async fn check_start(
    context: &ProjectContext<'_>,
    observed: &Observed,
    plan: &Plan,
) -> Result<()> {
    let project = context.project;
    let steps = plan.operations().iter();
    let started = BTreeSet::from_iter(steps.filter_map(|step| step.service.as_deref()));
    if started.is_empty() || project.as_docker {
        return Ok(());
    }
    let found = context
        .target
        .stopped_usages(context, observed, &started)
        .await?;
    let verdict = check_projects(project, &found);
    // Without the project's files, only its record has `x-orc-concurrent`.
    if verdict.is_err()
        && project.files.is_empty()
        && let Some(latest) = record::read_or_empty(context).await?.good().next()
    {
        let recorded = latest.definition(&project.name)?;
        return check_projects(&recorded, &found);
    }
    verdict
}

struct Survey<'a> {
    context: &'a ProjectContext<'a>,
    transfer: &'a Transfer,
    /// The host's volumes that mount a device, with their options.
    devices: Vec<(&'a String, &'a BTreeMap<String, String>)>,
}

impl<'a> Survey<'a> {
    fn new(context: &'a ProjectContext<'a>, transfer: &'a Transfer) -> Self {
        Self {
            context,
            transfer,
            devices: Vec::new(),
        }
    }

    fn with_volumes(mut self, observed: &'a Observed) -> Self {
        let all = observed.volumes.iter();
        self.devices = Vec::from_iter(all.map(|(name, volume)| (name, &volume.options)));
        self.devices
            .retain(|(_, options)| device(options).is_some());
        self
    }

    /// All that a mount may turn out to be on `node`. Its volume may not exist yet.
    fn places(&self, node: &str, mount: &Mount) -> Vec<Place> {
        let (name, subpath, options) = match mount {
            Mount::Bind { source, .. } => return vec![Place::Path(source.clone())],
            Mount::Volume {
                name,
                subpath,
                options,
                ..
            } => (name, subpath, options),
            Mount::Image { .. } | Mount::Tmpfs { .. } => return Vec::new(),
        };
        let mut declared = self.context.project.volumes.values();
        let declared = declared.find(|volume| volume.name == *name);
        let options = declared.map_or(options, |volume| &volume.driver_opts);
        let twins = self.devices.iter().filter(|(_, other)| *other == options);
        let names = twins.map(|(name, _)| *name).chain([name]);
        let mut places = Vec::from_iter(names.map(|name| Place::Volume {
            name: name.clone(),
            subpath: subpath.clone(),
        }));
        let bound = device(options).filter(|_| is_local(options)).map(Path::new);
        for path in bound
            .into_iter()
            .chain(self.transfer.bound_path(name, node))
        {
            let mut inner = path.to_owned();
            inner.extend(subpath);
            places.push(Place::Path(inner));
            // The volume of a file binds its directory.
            if subpath.as_ref().is_some_and(|file| path.ends_with(file)) {
                places.push(Place::Path(path.to_owned()));
            }
        }
        places
    }

    /// Returns for each usage whether it is special on `node`, and its writers there.
    async fn ask(&self, node: &str, wanted: &[Usage]) -> Result<Vec<(bool, Vec<WritableMount>)>> {
        let places = Vec::from_iter(wanted.iter().map(|usage| self.places(node, &usage.mount)));
        let query = WriterQuery {
            places: places.concat(),
            project: self.context.project.name.clone(),
            targets: BTreeSet::from_iter(wanted.iter().map(|usage| usage.mount.target().into())),
        };
        let membership = self.context.world.membership.clone();
        let files = membership.project_files(node).await?;
        let mut answers = files.find_writers(&query).await?.into_iter();
        Ok(Vec::from_iter(places.iter().map(|own| {
            let own = Vec::from_iter(answers.by_ref().take(own.len()));
            let is_special = own.iter().any(|answer| answer.is_special);
            let writers = own.into_iter().flat_map(|answer| answer.writers);
            (is_special, writers.collect())
        })))
    }

    async fn ask_host(&self, mut wanted: Vec<Usage>) -> Result<Vec<Usage>> {
        if wanted.is_empty() {
            return Ok(wanted);
        }
        let answers = self.ask("", &wanted).await?;
        let own = &self.context.project.name;
        let has_other_task = answers
            .iter()
            .flat_map(|(_, mounts)| mounts)
            .any(|mount| stack_of(&mount.labels).is_some_and(|stack| stack != own));
        let mut services = Vec::new();
        if has_other_task {
            // A worker cannot list them. The task's image is then an ID, which may be of any repository.
            let listed = async { self.context.services().await?.list_services().await };
            services = orc_compose::state::target::optional(listed)
                .await
                .unwrap_or_default();
        }
        for (usage, (is_special, mounts)) in wanted.iter_mut().zip(answers) {
            usage.is_special = is_special;
            for mount in mounts {
                let writer = self.describe(usage, &mount, &services).await;
                usage.writers.extend(writer);
            }
        }
        Ok(wanted)
    }

    /// Adds the writers on the other nodes, and drops those on nodes where the `starting` services cannot run.
    async fn ask_nodes(
        &self,
        local: &str,
        starting: &BTreeMap<String, &ServiceSpec>,
        found: &mut [Usage],
    ) -> Result<()> {
        let (project, cluster) = (self.context.project, self.context.services().await?);
        let membership = self.context.world.membership.clone();
        let (nodes, services) = tokio::try_join!(membership.nodes(), cluster.list_services())?;
        let can_run = |usage: &Usage, node: &Node| {
            starting.get(&usage.workload).is_some_and(|spec| {
                let mut constraints = spec.task.constraints.iter();
                constraints.all(|text| node_matches(text, node).unwrap_or(true))
            })
        };
        let (mut asked, mut namesakes) = (BTreeSet::new(), Vec::new());
        for usage in &mut *found {
            let eligible = Vec::from_iter(nodes.iter().filter(|node| can_run(usage, node)));
            if eligible.iter().all(|node| node.name != local) {
                usage.writers.retain(|one| one.project == project.name);
            }
            if let [only] = eligible[..] {
                asked.insert(&only.name);
            }
        }
        for service in services.iter().filter(|one| one.parent_service().is_none()) {
            let Some(stack) = stack_of(&service.spec.labels).filter(|name| *name != project.name)
            else {
                continue;
            };
            for theirs in usages(stack, &service.spec) {
                if found.iter().any(|own| own.service == theirs.service) {
                    namesakes.push((stack, service, theirs));
                }
            }
        }
        let tasks = if namesakes.is_empty() {
            Vec::new()
        } else {
            cluster.list_tasks().await?
        };
        // Names also cover the tasks that have not started yet, and the nodes that do not answer.
        for (stack, service, theirs) in namesakes {
            let active = tasks
                .iter()
                .filter(|task| task.service == service.id && task.state <= TaskState::Running);
            for task in active {
                let node = nodes.iter().find(|node| node.id == task.node);
                for usage in found.iter_mut().filter(|own| own.service == theirs.service) {
                    let is_near = node.is_none_or(|node| can_run(usage, node));
                    asked.extend(node.filter(|_| is_near).map(|node| &node.name));
                    if starting.contains_key(&usage.workload)
                        && is_same_by_name(project, usage, &theirs.mount, is_near)
                    {
                        let mut writer = of_service(stack, service, &theirs);
                        writer.has_own_directory = self.has_own_directory(stack, None).await;
                        usage.writers.push(writer);
                    }
                }
            }
        }
        let asked = nodes
            .iter()
            .filter(|node| node.name != local && asked.contains(&node.name));
        let requests = asked
            .clone()
            .map(|node| orc_compose::state::target::optional(self.ask(&node.name, found)));
        let answers = join_all(requests).await;
        for (node, answers) in asked.zip(answers) {
            for (usage, (_, mounts)) in found.iter_mut().zip(answers.unwrap_or_default()) {
                if can_run(usage, node) {
                    for mount in mounts {
                        let writer = self.describe(usage, &mount, &services).await;
                        usage.writers.extend(writer);
                    }
                }
            }
        }
        Ok(())
    }

    /// `None` unless the container is a replica of a project's or a stack's service.
    async fn describe(
        &self,
        usage: &Usage,
        mount: &WritableMount,
        services: &[Service],
    ) -> Option<Writer> {
        let label = |key: &str| mount.labels.get(key).map(String::as_str);
        let origin = Origin::new("", &mount.container, &mount.labels);
        let is_one_off = label(labels::HOOK).is_some()
            || label(labels::ONE_OFF).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        if origin.project.is_empty() || is_one_off {
            return None;
        }
        // An image that Compose has built passes its labels on to a task.
        let (project, task) = match (stack_of(&mount.labels), label(TASK_SERVICE)) {
            (Some(stack), Some(service)) => (stack, Some(service)),
            _ => (origin.project.as_str(), None),
        };
        let listed = services.iter().find(|one| Some(&*one.spec.name) == task);
        let listed = listed.and_then(|service| {
            let mut all = usages(project, &service.spec);
            all.retain(|theirs| Path::new(theirs.mount.target()) == Path::new(&mount.target));
            let namesake = all.iter().find(|theirs| theirs.service == usage.service);
            Some(of_service(project, service, namesake.or(all.first())?))
        });
        let mut writer = listed.unwrap_or_else(|| Writer {
            name: format!("container {}", mount.container),
            project: project.to_owned(),
            service: task
                .map_or(&*origin.service, |name| short_name(name, project))
                .to_owned(),
            image: mount.image.clone(),
            target: mount.target.clone(),
            has_own_directory: false,
        });
        if project != self.context.project.name && writer.service == usage.service {
            let directory = label(labels::WORKING_DIR).filter(|_| task.is_none());
            writer.has_own_directory = self.has_own_directory(project, directory).await;
        }
        Some(writer)
    }

    /// See [`Writer::has_own_directory`]. On a cluster, only the record has a project's `directory`.
    async fn has_own_directory(&self, project: &str, directory: Option<&str>) -> bool {
        let context = self.context;
        let directory = match directory {
            Some(directory) => Some(PathBuf::from(directory)),
            None => record::read_at(context.world, project, Location::Cluster)
                .await
                .ok()
                .and_then(|record| Some(record.revisions.last()?.working_dir.clone())),
        };
        let Some(directory) = directory.filter(|other| *other != context.project.working_dir)
        else {
            return false;
        };
        context.project.paths.exists(&directory)
            || paths::inspect(context, "", &directory)
                .await
                .is_some_and(|state| state.kind != PathKind::Missing)
    }
}

/// The label of a task's container that names its service.
const TASK_SERVICE: &str = "com.docker.swarm.service.name";

fn of_service(project: &str, service: &Service, usage: &Usage) -> Writer {
    Writer {
        name: format!("service {}", service.spec.name),
        project: project.to_owned(),
        service: usage.service.clone(),
        image: usage.image.clone(),
        target: usage.mount.target().to_owned(),
        has_own_directory: false,
    }
}

/// The directory, share or disk that volumes of different names can have in common.
fn device(options: &BTreeMap<String, String>) -> Option<&String> {
    options.get("device").filter(|path| path.contains('/'))
}

/// Whether another task's mount has the source of `usage`. It `is_near` if both can run on one node.
fn is_same_by_name(project: &Project, usage: &Usage, other: &Mount, is_near: bool) -> bool {
    match (&usage.mount, other) {
        (Mount::Bind { source, .. }, Mount::Bind { source: other, .. }) => {
            let service = project.service(&usage.service);
            source == other && (is_near || service.is_some_and(|own| is_shared(own, source)))
        }
        (
            Mount::Volume {
                name,
                subpath,
                options,
                ..
            },
            Mount::Volume {
                name: other_name,
                subpath: other_subpath,
                options: other_options,
                ..
            },
        ) => {
            // A template may contain the name of the service.
            let is_named = name == other_name && !name.contains(".Service.");
            (is_named || device(options).is_some() && options == other_options)
                && subpath == other_subpath
                && (is_near || local_volume(&usage.mount).is_none())
        }
        _ => false,
    }
}

pub(crate) async fn stopped_on_host(
    context: &ProjectContext<'_>,
    observed: &Observed,
    services: &BTreeSet<&str>,
) -> Result<Vec<Usage>> {
    let stopped = services.iter().filter_map(|name| {
        let mut all = observed.service_containers(name).into_iter();
        let spec = &all.find(|one| !one.state.is_active())?.spec;
        Some(Usage::of_mounts(name, &spec.image, &spec.mounts))
    });
    let transfer = &Transfer::default();
    let survey = Survey::new(context, transfer).with_volumes(observed);
    survey.ask_host(stopped.flatten().collect()).await
}

pub(crate) async fn stopped_on_cluster(
    context: &ProjectContext<'_>,
    services: &BTreeSet<&str>,
) -> Result<Vec<Usage>> {
    let deployed = context.deployed().await?;
    let specs = deployed.workloads().map(|one| started_spec(&one.spec));
    let specs = Vec::from_iter(specs.filter(|spec| services.contains(deployed.key(&spec.name))));
    on_cluster(
        context,
        &Up::default(),
        &specs,
        &deployed,
        &Transfer::default(),
    )
    .await
}
