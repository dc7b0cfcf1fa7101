//! Creates, updates, rolls back and removes services. Each call reads the cluster, plans the changes and
//! writes them in one transaction.

use std::collections::BTreeSet;

use orc_base::{Error, Kind, Result, Time, random_name};
use orc_host::container::Content;
use orc_host::swarm::{
    CreatedService, ServiceMode, ServiceSpec, SourceKind, SourceSpec, UpdateState, UpdateStatus,
};
use orc_kube::{Object, Objects, Reason, Target};
use orc_reconcile::commit::commit;
use orc_reconcile::operation::Action;
use orc_swarm::identity::Identity;
use orc_swarm::keys::{APPLIED, PREVIOUS, RESOLVES_TO_VIP};
use orc_swarm::lower::{self, Lowered, strategy};
use orc_swarm::names::check_name;
use orc_swarm::references::{References, SourceObject};
use orc_swarm::{registry, source};

use crate::applied::{Applied, change_count};
use crate::find::find;
use crate::logins::Logins;
use crate::plan::{create, delete};
use crate::read::ignore_reasons;
use crate::tenant::Tenant;
use crate::transition::{Transition, set_annotation, with_update_policy};
use crate::view::ServiceGroup;
use crate::{admission, namespace, naming, read, template};

/// A deployment creates services in parallel, so another one may take an object's name first.
const CREATE_ATTEMPTS: usize = 3;

pub(crate) async fn create_service(
    objects: &dyn Objects,
    tenant: Option<&Tenant>,
    spec: &ServiceSpec,
    now: Time,
) -> Result<CreatedService> {
    for _ in 1..CREATE_ATTEMPTS {
        match try_create(objects, tenant, spec, now).await {
            Err(error) if error.kind() == Kind::Conflict && spec.is_compose() => {}
            result => return result,
        }
    }
    try_create(objects, tenant, spec, now).await
}

async fn try_create(
    objects: &dyn Objects,
    tenant: Option<&Tenant>,
    spec: &ServiceSpec,
    now: Time,
) -> Result<CreatedService> {
    let groups = read::service_groups_beside(objects, spec).await?;
    let is_taken = |name: &str| groups.iter().any(|item| item.service.spec.name == name);
    let mut spec = spec.clone();
    if spec.name.is_empty() {
        spec.name = random_name(is_taken).to_string();
    }
    let spec = &spec;
    check_name(spec)?;
    if is_taken(&spec.name) {
        return Err(Error::conflict(format!(
            "name conflicts with an existing object: service {} already exists",
            spec.name
        )));
    }
    let (mut identity, mut actions) = naming::new_identity(spec, &groups)?;
    let prepared = PreparedService::new(objects, spec, &mut identity).await?;
    let applied = Applied::new(0, now, spec, &prepared.lowered.objects);
    let mut manifests = applied.objects.clone();
    if let Some(workload) = manifests.first_mut() {
        set_annotation(workload, APPLIED, Some(applied.to_text()?));
    }
    // Not part of the applied objects, so that an update never changes how an existing service resolves.
    if let Some(service) = manifests.get_mut(1) {
        set_annotation(service, RESOLVES_TO_VIP, Some("true".into()));
    }
    actions.extend(prepared.actions);
    for object in &manifests {
        actions.push(create(object)?);
    }
    namespace::ensure_exists(objects, &identity.key.namespace).await?;
    Logins::new(objects, tenant).store(spec, &identity).await?;
    let warnings = commit(objects, &actions).await?;
    Ok(CreatedService {
        id: identity.id,
        warnings: prepared
            .lowered
            .warnings
            .into_iter()
            .chain(warnings)
            .collect(),
    })
}

/// Updates a service, unless it has changed since `version`.
pub(crate) async fn update(
    objects: &dyn Objects,
    tenant: Option<&Tenant>,
    name: &str,
    version: u64,
    spec: &ServiceSpec,
    now: Time,
) -> Result<Vec<String>> {
    let groups = read::service_groups_for(objects, name).await?;
    let group = find_at_version(&groups, name, version)?;
    let before = &group.service.spec;
    if spec.name != before.name {
        return Err(Error::unsupported("renaming services is not supported"));
    }
    if mode_name(spec.mode) != mode_name(before.mode) {
        return Err(Error::unsupported("service mode change is not allowed"));
    }
    let mut identity = Identity::from_workload(&group.workload);
    let references = read::references(objects).await?;
    let from = match group.applied()? {
        Some(applied) => applied,
        None => Applied::new(
            0,
            now,
            before,
            &lower::lower(before, &identity, &references)?.objects,
        ),
    };
    let previous = match orc_reconcile::volume::mounts::with_adopted(before, spec) {
        Some(before) => Applied::new(
            from.revision,
            from.at,
            &before,
            &lower::lower(&before, &identity, &references)?.objects,
        ),
        None => from.clone(),
    };
    if is_job(spec.mode) {
        identity.iteration += 1;
    }
    let prepared = PreparedService::new(objects, spec, &mut identity).await?;
    // The revision must increase even when a job is recreated, although its new object has no changes yet.
    let changes = change_count(&group.workload);
    let mut to = Applied::new(changes, now, spec, &prepared.lowered.objects);
    template::keep(&from, &mut to);
    let mut transition = Transition {
        from: &from,
        to: &to,
        previous: Some(&previous),
        update: None,
    };
    let canary = unfinished_canary(group)?;
    if let Some((stable, status)) = &canary {
        (transition.previous, transition.update) = (Some(stable), Some(status.clone()));
    }
    if transition.replaces_tasks() && !is_job(spec.mode) {
        transition.update = Some(initial_status(
            UpdateState::Updating,
            "update in progress",
            now,
        ));
    }
    let mut actions = prepared.actions;
    actions.extend(update_actions(&transition, group)?);
    Logins::new(objects, tenant).store(spec, &identity).await?;
    let warnings = commit(objects, &actions).await?;
    Ok(prepared
        .lowered
        .warnings
        .into_iter()
        .chain(warnings)
        .collect())
}

/// The stable version and the status of a canary update in progress. A rollback must not return to its canary.
fn unfinished_canary(group: &ServiceGroup) -> Result<Option<(Applied, UpdateStatus)>> {
    let settings = group
        .workload
        .annotation(orc_host::ingress::settings::CANARY);
    let status = settings
        .and(group.service.update.clone())
        .filter(|status| status.state == UpdateState::Updating);
    if status.is_none() {
        return Ok(None);
    }
    Ok(Applied::from_annotation(&group.workload, PREVIOUS)?.zip(status))
}

/// Restores the spec that a service had before its last update.
pub(crate) async fn roll_back(
    objects: &dyn Objects,
    name: &str,
    version: u64,
    now: Time,
) -> Result<Vec<String>> {
    let groups = read::service_groups_for(objects, name).await?;
    let group = find_at_version(&groups, name, version)?;
    let previous = Applied::from_annotation(&group.workload, PREVIOUS)?;
    let (Some(previous), Some(from)) = (
        previous,
        Applied::from_annotation(&group.workload, APPLIED)?,
    ) else {
        return Err(Error::invalid(format!(
            "service {} does not have a previous spec",
            group.service.spec.name
        )));
    };
    let rollback_config = from
        .spec
        .rollback
        .clone()
        .unwrap_or_else(strategy::default_policy);
    let to = Applied {
        revision: change_count(&group.workload),
        at: now,
        ..with_update_policy(previous, &rollback_config)
    };
    let message = "manually requested rollback";
    let transition = Transition {
        from: &from,
        to: &to,
        previous: Some(&from),
        update: Some(initial_status(UpdateState::RollbackStarted, message, now)),
    };
    commit(objects, &update_actions(&transition, group)?).await
}

/// Removes a service and all objects that belong to it.
pub async fn remove(objects: &dyn Objects, tenant: Option<&Tenant>, name: &str) -> Result<()> {
    let groups = read::service_groups_for(objects, name).await?;
    let group = find_main_service(&groups, name)?;
    let others = groups
        .iter()
        .filter(|item| item.service.id != group.service.id);
    let shared: BTreeSet<&str> = others
        .flat_map(|item| &item.service_objects)
        .map(Object::uid)
        .collect();
    let mut actions = vec![delete(&group.workload)?];
    for service_object in group
        .service_objects
        .iter()
        .filter(|item| !shared.contains(item.uid()))
    {
        actions.push(delete(service_object)?);
    }
    let logins = Logins::new(objects, tenant);
    let login = logins
        .find(&Identity::from_workload(&group.workload))
        .await?;
    commit(objects, &actions).await?;
    logins.delete(login).await
}

/// Finds a service by name or ID. Fails with `Unsupported` for a sidecar of another service.
fn find_main_service<'g>(groups: &'g [ServiceGroup], name: &str) -> Result<&'g ServiceGroup> {
    let group = find("service", name, groups)?;
    match group.service.parent_service() {
        Some(main) if group.container.is_some() => Err(Error::unsupported(format!(
            "service {} is a sidecar of {main}: update that service instead",
            group.service.spec.name
        ))),
        _ => Ok(group),
    }
}

/// Like `find_main_service`, but fails with `Conflict` unless the service is still at `version`.
fn find_at_version<'g>(
    groups: &'g [ServiceGroup],
    name: &str,
    version: u64,
) -> Result<&'g ServiceGroup> {
    let group = find_main_service(groups, name)?;
    // Reject an ambiguous name, because a deployment looks up the ID by name in a list.
    find("service", &group.service.spec.name, groups)?;
    match group.service.version == version {
        true => Ok(group),
        false => Err(Error::conflict("update out of sequence")),
    }
}

/// The actions for an update. A Job is recreated under a new name, because its template is immutable.
fn update_actions(transition: &Transition<'_>, group: &ServiceGroup) -> Result<Vec<Action>> {
    let (Some(job), "Job") = (transition.to.objects.first(), group.workload.kind()) else {
        return transition.actions(&group.workload, &group.service_objects);
    };
    let service_objects: Vec<&Object> = group.service_objects.iter().collect();
    let mut job = job.clone();
    set_annotation(&mut job, APPLIED, Some(transition.to.to_text()?));
    let previous = transition.previous.map(Applied::to_text).transpose()?;
    set_annotation(&mut job, PREVIOUS, previous);
    let rest = |applied: &Applied| applied.objects.get(1..).unwrap_or_default().to_vec();
    let mut actions = vec![create(&job)?, delete(&group.workload)?];
    let others = crate::plan::plan_changes(
        &service_objects,
        &rest(transition.from),
        &rest(transition.to),
    )?;
    actions.extend(others);
    Ok(actions)
}

/// Docker's name for the mode, which an update cannot change.
fn mode_name(mode: ServiceMode) -> &'static str {
    match mode {
        ServiceMode::Replicated(_) => "replicated",
        ServiceMode::Global => "global",
        ServiceMode::ReplicatedJob { .. } => "replicated-job",
        ServiceMode::GlobalJob => "global-job",
    }
}

fn is_job(mode: ServiceMode) -> bool {
    mode_name(mode).ends_with("-job")
}

/// The status of an update that has just started.
pub(crate) fn initial_status(state: UpdateState, message: &str, now: Time) -> UpdateStatus {
    UpdateStatus {
        state,
        started: Some(now),
        completed: None,
        message: message.to_owned(),
    }
}

/// A service's objects, and the actions that create their prerequisites.
struct PreparedService {
    lowered: Lowered,
    actions: Vec<Action>,
}

impl PreparedService {
    async fn new(
        objects: &dyn Objects,
        spec: &ServiceSpec,
        identity: &mut Identity,
    ) -> Result<Self> {
        // It could never be pulled, and every reader of the namespace would see the password.
        let has_login = |image: &str| {
            image
                .split_once('@')
                .is_some_and(|(_, end)| end.contains('/'))
        };
        if spec
            .containers()
            .any(|task| has_login(&task.container.image))
        {
            return Err(Error::invalid(
                "an image reference cannot hold a login: use `orc login`",
            ));
        }
        let mut references = read::references(objects).await?;
        let actions = copy_sources(objects, spec, identity, &mut references).await?;
        if spec.task.credentials.is_some() {
            identity.pull_secret = Some(registry::secret_name(identity));
        }
        let mut lowered = lower::lower(spec, identity, &references)?;
        template::mark_image_checks(spec, &mut lowered.objects[0]);
        admission::apply_pod_security(objects, &mut lowered.objects[0]).await?;
        Ok(Self { lowered, actions })
    }
}

/// Copies secrets and configs from other namespaces into the service's namespace.
async fn copy_sources(
    objects: &dyn Objects,
    spec: &ServiceSpec,
    identity: &Identity,
    references: &mut References,
) -> Result<Vec<Action>> {
    let namespace = &identity.key.namespace;
    let mut actions = Vec::new();
    for kind in [SourceKind::Secret, SourceKind::Config] {
        let files = spec.containers().flat_map(|task| match kind {
            SourceKind::Secret => &task.secrets,
            SourceKind::Config => &task.configs,
        });
        let names: BTreeSet<&String> = files.map(|file| &file.source).collect();
        for name in names {
            if !references.sources.contains_key(&(kind, name.clone()))
                && let Some(copy) = existing_copy(objects, kind, name, namespace).await?
            {
                references.sources.insert((kind, name.clone()), copy);
            }
            let original = references.source(kind, name)?.clone();
            if original.namespace == *namespace {
                continue;
            }
            let object_kind = source::object_kind(kind);
            let copy = source::copy_name(&original);
            // Their content is immutable, so an existing copy can be reused.
            if get_if_exists(objects, &Target::new(object_kind, namespace, &copy))
                .await?
                .is_none()
            {
                let target = Target::new(object_kind, &original.namespace, &original.name);
                let found = objects.get(&target, "").await.map_err(Error::from)?;
                actions.push(create(
                    &source::copy(&found, &original, namespace).into_value(),
                )?);
            }
            references.redirect((kind, name), namespace, &copy);
        }
    }
    Ok(actions)
}

/// The namespace's copy of a secret or config that belongs to no stack. An editor of the namespace cannot see
/// the original.
async fn existing_copy(
    objects: &dyn Objects,
    kind: SourceKind,
    name: &str,
    namespace: &str,
) -> Result<Option<SourceObject>> {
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
    // An invalid name has no copy.
    let Ok(original) = source::to_object(kind, &spec) else {
        return Ok(None);
    };
    let copy = source::copy_name(&describe(&original));
    let target = Target::new(source::object_kind(kind), namespace, &copy);
    Ok(get_if_exists(objects, &target)
        .await?
        .as_ref()
        .map(describe))
}

async fn get_if_exists(objects: &dyn Objects, target: &Target) -> Result<Option<Object>> {
    ignore_reasons(&[Reason::NotFound], objects.get(target, "").await)
}
