//! Services made, changed and ended: reads the cluster, decides, and writes all of it at once.

use std::collections::BTreeSet;

use orc_base::{Error, Result, Time, random_name};
use orc_host::container::Content;
use orc_host::image::Credentials;
use orc_host::swarm::{
    Made, ServiceMode, ServiceSpec, SourceKind, SourceSpec, UpdateState, UpdateStatus,
};
use orc_kube::kinds::SECRET;
use orc_kube::{Object, Objects, Target};

use crate::operation::Action;
use crate::swarm::applied::{Applied, changes};
use crate::swarm::commit::commit;
use crate::swarm::find::find;
use crate::swarm::revise::{create, delete};
use crate::swarm::turn::{Turn, mark, paced};
use crate::swarm::view::Group;
use crate::swarm::{admission, platforms, read, registry, room};
use orc_swarm::id;
use orc_swarm::identity::Identity;
use orc_swarm::keys::{APPLIED, PREVIOUS, RESOLVES_TO_VIP};
use orc_swarm::lower::{self, Lowered, strategy};
use orc_swarm::names::check_name;
use orc_swarm::references::{References, SourceObject};
use orc_swarm::source;

/// Makes a service.
pub(crate) async fn make(objects: &dyn Objects, spec: &ServiceSpec, now: Time) -> Result<Made> {
    let groups = read::groups(objects).await?;
    let taken = |name: &str| groups.iter().any(|one| one.service.spec.name == name);
    let mut spec = spec.clone();
    if spec.name.is_empty() {
        spec.name = random_name(taken).to_string();
    }
    let spec = &spec;
    check_name(&spec.name)?;
    if taken(&spec.name) {
        return Err(Error::conflict(format!(
            "name conflicts with an existing object: service {} already exists",
            spec.name
        )));
    }
    let mut me = Identity::new(spec, id::random())?;
    let needs = Needs::of(objects, spec, &mut me).await?;
    let applied = Applied::new(0, now, spec, &needs.lowered.objects);
    let mut made = applied.objects.clone();
    if let Some(workload) = made.first_mut() {
        mark(workload, APPLIED, Some(applied.to_text()?));
    }
    // Not among the applied objects, so that no update changes how an existing service resolves.
    if let Some(service) = made.get_mut(1) {
        mark(service, RESOLVES_TO_VIP, Some("true".into()));
    }
    let mut actions = needs.actions;
    for object in &made {
        actions.push(create(object)?);
    }
    room::enter(objects, &me.place.namespace).await?;
    let warnings = commit(objects, &actions).await?;
    Ok(Made {
        id: me.id,
        warnings: needs.lowered.warnings.into_iter().chain(warnings).collect(),
    })
}

/// Makes a service another one, unless it has changed since `version`.
pub(crate) async fn update(
    objects: &dyn Objects,
    name: &str,
    version: u64,
    spec: &ServiceSpec,
    now: Time,
) -> Result<Vec<String>> {
    let groups = read::groups(objects).await?;
    let group = current(&groups, name, version)?;
    let before = &group.service.spec;
    if spec.name != before.name {
        return Err(Error::unsupported("renaming services is not supported"));
    }
    if sort(spec.mode) != sort(before.mode) {
        return Err(Error::unsupported("service mode change is not allowed"));
    }
    let mut me = Identity::of(&group.workload);
    let known = read::known(objects).await?;
    let from = match group.applied() {
        Some(applied) => applied,
        None => Applied::new(0, now, before, &lower::lower(before, &me, &known)?.objects),
    };
    let previous = match crate::volume::mounts::with_adopted(before, spec) {
        Some(before) => Applied::new(
            from.turn,
            from.at,
            &before,
            &lower::lower(&before, &me, &known)?.objects,
        ),
        None => from.clone(),
    };
    if is_job(spec.mode) {
        me.iteration += 1;
    }
    let needs = Needs::of(objects, spec, &mut me).await?;
    // More than before also when a job begins anew, whose object has seen no changes.
    let changes = changes(&group.workload);
    let mut to = Applied::new(changes, now, spec, &needs.lowered.objects);
    platforms::keep_template(&from, &mut to);
    let mut turn = Turn {
        from: &from,
        to: &to,
        previous: Some(&previous),
        update: None,
    };
    let trial = unfinished_canary(group);
    if let Some((stable, status)) = &trial {
        (turn.previous, turn.update) = (Some(stable), Some(status.clone()));
    }
    if turn.replaces_tasks() && !is_job(spec.mode) {
        turn.update = Some(begins(UpdateState::Updating, "update in progress", now));
    }
    let mut actions = needs.actions;
    actions.extend(follow(&turn, group)?);
    let warnings = commit(objects, &actions).await?;
    Ok(needs.lowered.warnings.into_iter().chain(warnings).collect())
}

/// The stable version and the status of a canary update in progress. A rollback must not return to its canary.
fn unfinished_canary(group: &Group) -> Option<(Applied, UpdateStatus)> {
    group
        .workload
        .annotation(orc_host::ingress::settings::CANARY)?;
    let status = group.service.update.clone();
    Applied::of(&group.workload, PREVIOUS)
        .zip(status.filter(|status| status.state == UpdateState::Updating))
}

/// Makes a service what it was before its last update.
pub(crate) async fn roll_back(
    objects: &dyn Objects,
    name: &str,
    version: u64,
    now: Time,
) -> Result<Vec<String>> {
    let groups = read::groups(objects).await?;
    let group = current(&groups, name, version)?;
    let previous = Applied::of(&group.workload, PREVIOUS);
    let (Some(previous), Some(from)) = (previous, Applied::of(&group.workload, APPLIED)) else {
        return Err(Error::invalid(format!(
            "service {} does not have a previous spec",
            group.service.spec.name
        )));
    };
    let way = from.spec.rollback.clone().unwrap_or_else(strategy::usual);
    let to = Applied {
        turn: changes(&group.workload),
        at: now,
        ..paced(previous, &way)
    };
    let message = "manually requested rollback";
    let turn = Turn {
        from: &from,
        to: &to,
        previous: Some(&from),
        update: Some(begins(UpdateState::RollbackStarted, message, now)),
    };
    commit(objects, &follow(&turn, group)?).await
}

/// Ends a service with all that belongs to it.
pub(crate) async fn remove(objects: &dyn Objects, name: &str) -> Result<()> {
    let groups = read::groups(objects).await?;
    let group = with_own_tasks(&groups, name)?;
    let others = groups
        .iter()
        .filter(|one| one.service.id != group.service.id);
    let kept: BTreeSet<&str> = others
        .flat_map(|one| &one.fronts)
        .map(Object::uid)
        .collect();
    let mut actions = vec![delete(&group.workload)?];
    for front in group.fronts.iter().filter(|one| !kept.contains(one.uid())) {
        actions.push(delete(front)?);
    }
    let me = Identity::of(&group.workload);
    if me.registry.as_deref() == Some(registry::name(&me).as_str()) {
        let target = Target::new(&SECRET, &me.place.namespace, &registry::name(&me));
        if let Ok(secret) = objects.get(&target, "").await {
            actions.push(delete(&secret)?);
        }
    }
    commit(objects, &actions).await.map(drop)
}

/// The service that is meant. `Unsupported` for a container beside that of another service.
fn with_own_tasks<'g>(groups: &'g [Group], name: &str) -> Result<&'g Group> {
    let group = find("service", name, groups)?;
    match group.service.part_of() {
        Some(main) if group.container.is_some() => Err(Error::unsupported(format!(
            "service {} is a sidecar of {main}: update that service instead",
            group.service.spec.name
        ))),
        _ => Ok(group),
    }
}

/// The same, if it is still that of `version`.
fn current<'g>(groups: &'g [Group], name: &str, version: u64) -> Result<&'g Group> {
    let group = with_own_tasks(groups, name)?;
    // A deployment picks the ID from a list, by name.
    find("service", &group.service.spec.name, groups)?;
    match group.service.version == version {
        true => Ok(group),
        false => Err(Error::conflict("update out of sequence")),
    }
}

/// The deeds of a turn. A job begins anew under another name, since what a job runs never changes.
fn follow(turn: &Turn<'_>, group: &Group) -> Result<Vec<Action>> {
    let (Some(made), "Job") = (turn.to.objects.first(), group.workload.kind()) else {
        return turn.actions(&group.workload, &group.fronts);
    };
    let fronts: Vec<&Object> = group.fronts.iter().collect();
    let mut made = made.clone();
    mark(&mut made, APPLIED, Some(turn.to.to_text()?));
    let previous = turn.previous.map(Applied::to_text).transpose()?;
    mark(&mut made, PREVIOUS, previous);
    let rest = |applied: &Applied| applied.objects.get(1..).unwrap_or_default().to_vec();
    let mut actions = vec![create(&made)?, delete(&group.workload)?];
    let others = crate::swarm::revise::revise(&fronts, &rest(turn.from), &rest(turn.to))?;
    actions.extend(others);
    Ok(actions)
}

/// Docker's word for the sort of a mode, which never changes.
fn sort(mode: ServiceMode) -> &'static str {
    match mode {
        ServiceMode::Replicated(_) => "replicated",
        ServiceMode::Global => "global",
        ServiceMode::ReplicatedJob { .. } => "replicated-job",
        ServiceMode::GlobalJob => "global-job",
    }
}

fn is_job(mode: ServiceMode) -> bool {
    sort(mode).ends_with("-job")
}

/// An update that has just begun.
pub(crate) fn begins(state: UpdateState, message: &str, now: Time) -> UpdateStatus {
    UpdateStatus {
        state,
        started: Some(now),
        completed: None,
        message: message.to_owned(),
    }
}

/// The objects of a service, and what has to be made for them before.
struct Needs {
    lowered: Lowered,
    actions: Vec<Action>,
}

impl Needs {
    async fn of(objects: &dyn Objects, spec: &ServiceSpec, me: &mut Identity) -> Result<Self> {
        let mut known = read::known(objects).await?;
        let mut actions = bring(objects, spec, me, &mut known).await?;
        if let Some(credentials) = &spec.task.credentials {
            actions.push(admit(objects, spec, me, credentials).await?);
        }
        let mut lowered = lower::lower(spec, me, &known)?;
        admission::restrict(objects, &mut lowered.objects[0]).await?;
        Ok(Self { lowered, actions })
    }
}

/// Copies secrets and configs of other namespaces to that of the service.
async fn bring(
    objects: &dyn Objects,
    spec: &ServiceSpec,
    me: &Identity,
    known: &mut References,
) -> Result<Vec<Action>> {
    let namespace = &me.place.namespace;
    let mut actions = Vec::new();
    for kind in [SourceKind::Secret, SourceKind::Config] {
        let files = spec.containers().flat_map(|task| match kind {
            SourceKind::Secret => &task.secrets,
            SourceKind::Config => &task.configs,
        });
        let names: BTreeSet<&String> = files.map(|file| &file.source).collect();
        for name in names {
            if !known.sources.contains_key(&(kind, name.clone()))
                && let Some(copy) = existing_copy(objects, kind, name, namespace).await
            {
                known.sources.insert((kind, name.clone()), copy);
            }
            let held = known.source(kind, name)?.clone();
            if held.namespace == *namespace {
                continue;
            }
            let row = source::row(kind);
            let copy = source::name_of_copy(&held);
            // What is in them never changes, so a copy that is there is as good as a new one.
            if objects
                .get(&Target::new(row, namespace, &copy), "")
                .await
                .is_err()
            {
                let target = Target::new(row, &held.namespace, &held.name);
                let found = objects.get(&target, "").await.map_err(Error::from)?;
                actions.push(create(
                    &source::copy(&found, &held, namespace).into_value(),
                )?);
            }
            known.rename((kind, name), namespace, &copy);
        }
    }
    Ok(actions)
}

/// The namespace's copy of a secret or config that belongs to no stack. Its editor cannot see the original.
async fn existing_copy(
    objects: &dyn Objects,
    kind: SourceKind,
    name: &str,
    namespace: &str,
) -> Option<SourceObject> {
    let spec = SourceSpec {
        name: name.to_owned(),
        data: Content(vec![0]),
        ..SourceSpec::default()
    };
    let describe = |object: &Object| SourceObject {
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        keys: source::keys(object),
        is_template: source::is_template(object),
    };
    let copy = source::name_of_copy(&describe(&source::object(kind, &spec).ok()?));
    Some(describe(
        &objects
            .get(&Target::new(source::row(kind), namespace, &copy), "")
            .await
            .ok()?,
    ))
}

/// Keeps who asks the registry: for the nodes, which fetch the image.
async fn admit(
    objects: &dyn Objects,
    spec: &ServiceSpec,
    me: &mut Identity,
    credentials: &Credentials,
) -> Result<Action> {
    let secret = registry::object(me, &spec.task.container.image, credentials)?;
    let target = Target::of(&SECRET, &secret);
    me.registry = Some(secret.name().to_owned());
    match objects.get(&target, "").await {
        Err(_) => create(&secret.into_value()),
        Ok(there) => {
            let data = serde_json::json!({ "data": secret.at(&["data"]) });
            let action = crate::swarm::revise::patch(&there, data)?;
            Ok(action)
        }
    }
}
