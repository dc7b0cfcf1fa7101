//! Turns one write request into store preconditions and changes.
//!
//! Planning only reads. A plan is valid only while its preconditions hold, so the caller commits it in one
//! transaction and plans again if one fails.

use orc_base::Time;
use orc_kube::pki::identity::ADMIN_GROUP;
use orc_store::{Change, Consistency, Entry, Key, Precondition};
use serde_json::{Value, json};

use crate::fields;
use crate::local::admission::{self, Operation};
use crate::local::context::Cluster;
use crate::local::delete::{self, DeleteAction};
use crate::local::managed::FieldManager;
use crate::local::strategy::Strategy;
use crate::local::write::{
    check_kind, check_limits, check_preconditions, copy_annotations, drop_repeated_owners,
    ensure_name, ensure_namespace, merge_update, spec_fields,
};
use crate::local::{allocate, evict, keys, quota};
use crate::patch::entries::{self, MANAGED_FIELDS};
use crate::patch::{self, go_form, last_applied};
use crate::scale;
use orc_kube::field::{Cause, Causes, Path};
use orc_kube::kind::{ObjectKind, Subresource};
use orc_kube::kinds::{NAMESPACE, POD};
use orc_kube::meta;
use orc_kube::validation;
use orc_kube::{DeleteOptions, Patch, Scope, Target, Write, WriteOptions};
use orc_kube::{Object, format_time};
use orc_kube::{Reason, Result, Status};

/// The planned effect of one write.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) preconditions: Vec<Precondition>,
    /// The change to the object itself comes first.
    pub(crate) changes: Vec<Change>,
    pub(crate) kind: &'static ObjectKind,
    /// The object before the write.
    pub(crate) old: Option<Object>,
    /// The object after the write, or its last state if it is removed.
    pub(crate) object: Object,
    pub(crate) created: bool,
    pub(crate) removed: bool,
    /// Warnings to return to the client.
    pub(crate) warnings: Vec<String>,
}

impl Plan {
    pub(crate) fn usage(&self) -> quota::Usage<'_> {
        quota::Usage {
            kind: self.kind,
            before: self.old.as_ref(),
            after: (!self.removed).then_some(&self.object),
        }
    }
}

/// Plans one write.
pub(crate) struct Planner<'p> {
    cluster: &'p Cluster,
    strategy: Strategy,
    options: &'p WriteOptions,
    now: Time,
}

/// An object and the entry it was read from.
struct Current {
    entry: Entry,
    object: Object,
}

impl Planner<'_> {
    pub(crate) async fn plan(
        cluster: &Cluster,
        write: &Write,
        options: &WriteOptions,
        now: Time,
    ) -> Result<Plan> {
        let kind = match write {
            Write::Create { scope, .. } => scope.kind,
            Write::Update { target, .. }
            | Write::Patch { target, .. }
            | Write::Delete { target, .. } => target.kind,
            Write::Bind { .. } => &POD,
        };
        let strategy = cluster.strategy(kind).await?;
        let planner = Planner {
            cluster,
            strategy,
            options,
            now,
        };
        match write {
            Write::Create { scope, object } => planner.create(scope, object.clone()).await,
            Write::Update { target, object } => planner.update(target, object).await,
            Write::Patch { target, patch } => planner.patch(target, patch).await,
            Write::Delete { target, options } => planner.delete(target, options).await,
            Write::Bind {
                namespace,
                name,
                uid,
                node,
            } => {
                planner
                    .bind(&Target::new(&POD, namespace, name), uid, node)
                    .await
            }
        }
    }

    async fn get_current(&self, target: &Target) -> Result<Option<Current>> {
        let key = keys::key(target.kind, &target.namespace, &target.name)?;
        let found = self.cluster.store.get(&key, Consistency::Latest).await?;
        let Some(entry) = found.entry else {
            return Ok(None);
        };
        let mut objects = [self.cluster.decode_cache.decode(target.kind, &entry)?];
        if target.kind.custom {
            self.cluster
                .convert_from_storage(&self.strategy, &mut objects)
                .await?;
        }
        let [object] = objects;
        Ok(Some(Current { entry, object }))
    }

    /// A plan with no preconditions or changes yet.
    fn empty_plan(&self, old: Option<&Object>, object: Object, warnings: Vec<String>) -> Plan {
        Plan {
            preconditions: Vec::new(),
            changes: Vec::new(),
            kind: self.strategy.kind,
            old: old.cloned(),
            object,
            created: old.is_none(),
            removed: false,
            warnings,
        }
    }

    async fn get_existing(&self, target: &Target) -> Result<Current> {
        let not_found = || Status::not_found(target.kind, &target.name);
        self.get_current(target).await?.ok_or_else(not_found)
    }

    async fn create(&self, scope: &Scope, mut object: Object) -> Result<Plan> {
        let kind = scope.kind;
        check_kind(kind, &object)?;
        ensure_namespace(kind, &scope.namespace, &mut object)?;
        let has_version = !object.resource_version().is_empty();
        let mut warnings = self.strategy.decode(&mut object, self.options.validation)?;
        warnings.extend(drop_repeated_owners(&mut object));
        let submitted = object.clone();
        self.default_new(&mut object);
        let manager = self.field_manager(None);
        let entries = manager
            .update(&Object::default(), &submitted, &object)
            .await?;
        self.initialize(&mut object, entries);
        let plan = self.finish_create(kind, object, warnings).await?;
        // In Kubernetes, it is the storage that refuses this, so admission and validation come first.
        if has_version {
            let message = "resourceVersion should not be set on objects to be created";
            return Err(Status::bad_request(message));
        }
        Ok(plan)
    }

    /// Whether [`fields`] applies to this write.
    fn checks_fields(&self) -> bool {
        let user = self.options.user.as_ref();
        fields::applies_to(self.strategy.kind)
            && user.is_some_and(|user| {
                let is_restore = self.options.manager == WriteOptions::RESTORE_MANAGER
                    && user.is_in_group(ADMIN_GROUP);
                !is_restore
                    && user.node().is_none()
                    && !user.extra.contains_key(crate::auth::decision::SESSION)
            })
    }

    fn field_manager(&self, subresource: Option<Subresource>) -> FieldManager<'_> {
        FieldManager {
            cluster: self.cluster,
            strategy: &self.strategy,
            options: self.options,
            subresource,
            now: self.now,
        }
    }

    /// The creator of an object owns its defaults, but not what the server generates.
    fn default_new(&self, object: &mut Object) {
        fields::drop_empty_metadata(object);
        if self.checks_fields() {
            fields::normalize(self.strategy.kind, object, None);
        }
        self.strategy.apply_defaults(object);
    }

    fn initialize(&self, object: &mut Object, entries: Vec<entries::Entry>) {
        validation::prepare_new(self.strategy.kind, object, self.now);
        // A custom object's status may have defaults.
        if let Some(version) = self.strategy.version() {
            version.apply_defaults(object);
        }
        entries::write(object, entries);
    }

    /// The common tail of all creates: admission, allocation, validation and the store changes.
    async fn finish_create(
        &self,
        kind: &'static ObjectKind,
        mut object: Object,
        mut warnings: Vec<String>,
    ) -> Result<Plan> {
        let (store, settings) = (&*self.cluster.store, &self.cluster.settings);
        let namespace = self.namespace_precondition(kind, &object).await?;
        let definition = self.crd_precondition(&object)?;
        let admission = self.admission(Operation::Create);
        admission.mutate(&mut object).await?;
        allocate::assign(store, settings, kind, &mut object, None).await?;
        check_limits(kind, &object)?;
        self.strategy.validate(&object, None)?;
        if self.checks_fields() {
            warnings.extend(fields::validate(kind, &object, None)?);
        }
        admission.validate(&object).await?;
        warnings.extend(admission.take_warnings());
        let key = keys::key(kind, object.namespace(), object.name())?;
        if self.options.dry_run && store.get(&key, Consistency::Latest).await?.entry.is_some() {
            return Err(Status::already_exists(kind, object.name()));
        }
        let (preconditions, claim_changes) =
            allocate::claim_changes(store, settings, kind, None, Some(&object)).await?;
        let bytes = self.cluster.encode(&self.strategy, &object).await?;
        let mut plan = self.empty_plan(None, object, warnings);
        plan.preconditions.push(Precondition::Absent(key.clone()));
        plan.preconditions
            .extend(preconditions.into_iter().chain(namespace).chain(definition));
        plan.changes.push(Change::Put(key, bytes));
        plan.changes.extend(claim_changes);
        Ok(plan)
    }

    fn admission(&self, operation: Operation) -> admission::Request<'_> {
        admission::Request::new(self.cluster, &self.strategy, self.options, operation)
    }

    /// Requires the CRD to be unchanged, so that deleting it cannot leave a new object behind.
    fn crd_precondition(&self, object: &Object) -> Result<Option<Precondition>> {
        let Some((definition, version)) = &self.strategy.custom else {
            return Ok(None);
        };
        if definition.is_terminating {
            let message = "create not allowed while custom resource definition is terminating";
            return Err(Status::forbidden(version.kind, object.name(), message));
        }
        Ok(Some(Precondition::Unchanged(
            definition.entry.key.clone(),
            definition.entry.modified,
        )))
    }

    /// The namespace of a new object must exist, and stay unchanged until the object is written.
    async fn namespace_precondition(
        &self,
        kind: &ObjectKind,
        object: &Object,
    ) -> Result<Option<Precondition>> {
        if !kind.namespaced {
            return Ok(None);
        }
        let name = object.namespace();
        let Some(namespace) = self.get_current(&Target::new(&NAMESPACE, "", name)).await? else {
            return Err(Status::not_found(&NAMESPACE, name));
        };
        if namespace.object.is_being_deleted() {
            let message = format!(
                "unable to create new content in namespace {name} because it is being terminated"
            );
            let cause = Cause {
                reason: "NamespaceTerminating",
                field: "metadata.namespace".to_owned(),
                message: format!("namespace {name} is being terminated"),
            };
            return Err(Status::forbidden(kind, object.name(), &message).with_causes(vec![cause]));
        }
        let entry = namespace.entry;
        Ok(Some(Precondition::Unchanged(entry.key, entry.modified)))
    }

    async fn update(&self, target: &Target, submitted: &Object) -> Result<Plan> {
        let kind = target.kind;
        let mut submitted = submitted.clone();
        if target.subresource != Some(Subresource::Scale) {
            check_kind(kind, &submitted)?;
        }
        ensure_name(target, &mut submitted)?;
        let current = match self.get_current(target).await? {
            Some(current) => current,
            None if kind.create_on_update
                && target.subresource.is_none()
                && submitted.resource_version().is_empty() =>
            {
                let scope = Scope::namespaced(kind, &target.namespace);
                return self.create(&scope, submitted).await;
            }
            None => return Err(Status::not_found(kind, &target.name)),
        };
        let mut warnings = match target.subresource {
            Some(Subresource::Scale) => Vec::new(),
            _ => self
                .strategy
                .decode(&mut submitted, self.options.validation)?,
        };
        warnings.extend(drop_repeated_owners(&mut submitted));
        check_preconditions(kind, &submitted, &current.object)?;
        if kind.requires_resource_version && submitted.resource_version().is_empty() {
            let mut causes = Causes::default();
            let path = Path::new("metadata").child("resourceVersion");
            causes.invalid(&path, 0, "must be specified for an update");
            return Err(Status::invalid(kind, &target.name, causes));
        }
        self.plan_update(target, current, &submitted, warnings)
            .await
    }

    async fn patch(&self, target: &Target, patch: &Patch) -> Result<Plan> {
        let kind = target.kind;
        if let Patch::Apply(config) = patch {
            return self.apply(target, config).await;
        }
        let current = self.get_existing(target).await?;
        let base = match target.subresource {
            Some(Subresource::Scale) => self.strategy.scale(&current.object)?,
            _ => current.object.clone(),
        };
        let mut submitted = patch::apply(kind, &base, patch)?;
        if submitted.name().is_empty() {
            return Err(Status::bad_request("a patch may not remove metadata.name"));
        }
        let warnings = match target.subresource {
            Some(Subresource::Scale) => Vec::new(),
            _ => {
                check_kind(kind, &submitted)?;
                self.strategy
                    .decode(&mut submitted, self.options.validation)?
            }
        };
        ensure_name(target, &mut submitted)?;
        check_preconditions(kind, &submitted, &current.object)?;
        self.plan_update(target, current, &submitted, warnings)
            .await
    }

    async fn apply(&self, target: &Target, body: &Value) -> Result<Plan> {
        let kind = target.kind;
        if self.options.manager.is_empty() {
            let mut causes = Causes::default();
            causes.required(&Path::new("fieldManager"), "is required for apply patch");
            return Err(Status::new(
                Reason::BadRequest,
                "PatchOptions.meta.k8s.io \"\" is invalid: fieldManager: Required value: is required for apply patch",
            )
            .with_causes(causes.into_list()));
        }
        let mut config = Object::from_value(body.clone()).map_err(Status::from)?;
        if config.get(MANAGED_FIELDS).is_array() {
            return Err(Status::bad_request("metadata.managedFields must be nil"));
        }
        if target.subresource == Some(Subresource::Scale) {
            return self.apply_scale(target, config).await;
        }
        check_kind(kind, &config)?;
        ensure_name(target, &mut config)?;
        let warnings = if self.applies_as_written() {
            self.strategy.check_applied(&config)?;
            Vec::new()
        } else {
            self.strategy
                .decode_applied(&mut config, self.options.validation)?
        };
        let current = self.get_current(target).await?;
        let live = match &current {
            Some(current) => {
                check_preconditions(kind, &config, &current.object)?;
                current.object.clone()
            }
            None if target.subresource.is_some() => {
                return Err(Status::not_found(kind, &target.name));
            }
            None => Object::default(),
        };
        let manager = self.field_manager(target.subresource);
        let (mut object, entries) = manager.apply(&live, &config).await?;
        self.strategy.decode_merged(&mut object, config)?;
        if self.options.manager == last_applied::KUBECTL {
            last_applied::refresh(&mut object, body);
        }
        let Some(current) = current else {
            self.default_new(&mut object);
            self.initialize(&mut object, entries);
            return self.finish_create(kind, object, warnings).await;
        };
        let mut new = self.merge_update(target, &live, &object)?;
        entries::write(&mut new, entries);
        self.prepare_for_update(target, &live, &mut new);
        self.finish_update(target, current, new, warnings).await
    }

    /// Kubernetes merges an apply as it was written. orc's own applies stand in for a client-side apply or a create,
    /// so they are decoded first like those: `null` is absent, quantities are canonical, and keys may repeat.
    fn applies_as_written(&self) -> bool {
        let own = [WriteOptions::APPLY_MANAGER, WriteOptions::RESTORE_MANAGER];
        self.options.user.is_some() && !own.contains(&self.options.manager.as_str())
    }

    async fn apply_scale(&self, target: &Target, mut config: Object) -> Result<Plan> {
        check_kind(&scale::SCALE, &config)?;
        ensure_name(target, &mut config)?;
        let current = self.get_existing(target).await?;
        let live = &current.object;
        check_preconditions(target.kind, &config, live)?;
        let manager = self.field_manager(target.subresource);
        let (scale, entries) = manager.apply_scale(live, &config).await?;
        let mut new = self.merge_update(target, live, &scale)?;
        entries::write(&mut new, entries);
        self.prepare_for_update(target, live, &mut new);
        self.finish_update(target, current, new, Vec::new()).await
    }

    /// Plans an update or patch of an existing object.
    async fn plan_update(
        &self,
        target: &Target,
        current: Current,
        submitted: &Object,
        warnings: Vec<String>,
    ) -> Result<Plan> {
        let (old, manager) = (&current.object, self.field_manager(target.subresource));
        let mut new = self.merge_update(target, old, submitted)?;
        meta::preserve_system_fields(&mut new, old);
        let entries = match target.subresource {
            Some(Subresource::Scale) => manager.update_scale(old, &new).await?,
            _ => manager.update(old, submitted, &new).await?,
        };
        entries::write(&mut new, entries);
        self.prepare_for_update(target, old, &mut new);
        self.finish_update(target, current, new, warnings).await
    }

    /// The complete object that a write asks for, with its defaults.
    fn merge_update(&self, target: &Target, old: &Object, submitted: &Object) -> Result<Object> {
        let is_status = matches!(
            target.subresource,
            Some(Subresource::Status | Subresource::Approval)
        );
        let is_user = self
            .options
            .user
            .as_ref()
            .is_some_and(|user| user.node().is_none());
        let mut new = merge_update(&self.strategy, target, old, submitted.clone())?;
        fields::drop_empty_metadata(&mut new);
        if !is_status && self.checks_fields() {
            fields::normalize(target.kind, &mut new, Some(old));
        }
        if is_status && is_user && !target.kind.custom {
            copy_annotations(&mut new, submitted);
        }
        self.strategy.apply_defaults(&mut new);
        if is_user && !target.kind.custom {
            go_form::keep_equivalent(target.kind, &mut new, old);
        }
        Ok(new)
    }

    fn prepare_for_update(&self, target: &Target, old: &Object, new: &mut Object) {
        meta::preserve_system_fields(new, old);
        new.set(&["metadata", "resourceVersion"], old.resource_version());
        if target.subresource.is_none() {
            (target.kind.prepare_update)(new, old);
        }
        if target.kind.has_generation
            && spec_fields(target.kind, new) != spec_fields(target.kind, old)
        {
            new.set(&["metadata", "generation"], old.generation() + 1);
        }
    }

    /// The common tail of all updates: admission, allocation and validation. Removes a terminating object
    /// that has no finalizers left.
    async fn finish_update(
        &self,
        target: &Target,
        current: Current,
        mut new: Object,
        mut warnings: Vec<String>,
    ) -> Result<Plan> {
        let (kind, old) = (target.kind, &current.object);
        let (store, settings) = (&*self.cluster.store, &self.cluster.settings);
        let mut admission = self.admission(Operation::Update);
        admission.old = Some(old);
        admission.subresource = target.subresource.map_or("", Subresource::name);
        admission.mutate(&mut new).await?;
        warnings.extend(drop_repeated_owners(&mut new));
        orc_kube::credentials::keep_revocation(kind, old, &mut new);
        self.strategy.apply_defaults(&mut new);
        self.prepare_for_update(target, old, &mut new);
        allocate::assign(store, settings, kind, &mut new, Some(old)).await?;
        check_limits(kind, &new)?;
        match target.subresource {
            Some(Subresource::Resize) => orc_kube::kinds::validate_resize(&new, old)?,
            _ => self.strategy.validate(&new, Some(old))?,
        }
        if self.checks_fields() {
            warnings.extend(fields::validate(kind, &new, Some(old))?);
        }
        admission.validate(&new).await?;
        warnings.extend(admission.take_warnings());
        entries::keep_times_if_unchanged(&mut new, old);
        let mut plan = self.empty_plan(Some(old), new, warnings);
        plan.removed = delete::is_ready_for_removal(kind, &plan.object);
        if plan.removed {
            orc_kube::credentials::check_removal(kind, &plan.object, self.now)?;
        }
        // A no-op update still migrates a custom object to the current storage version.
        if plan.object == *old && !plan.removed && !kind.custom {
            return Ok(plan);
        }
        let after = (!plan.removed).then_some(&plan.object);
        let (preconditions, claim_changes) =
            allocate::claim_changes(store, settings, kind, Some(old), after).await?;
        let key = current.entry.key;
        plan.changes.push(match after {
            Some(object) => match self.cluster.encode(&self.strategy, object).await? {
                bytes if bytes == current.entry.value => return Ok(plan),
                bytes => Change::Put(key.clone(), bytes),
            },
            None => Change::Remove(key.clone()),
        });
        plan.changes.extend(claim_changes);
        plan.preconditions
            .push(Precondition::Unchanged(key, current.entry.modified));
        plan.preconditions.extend(preconditions);
        Ok(plan)
    }

    async fn bind(&self, target: &Target, uid: &str, node: &str) -> Result<Plan> {
        let current = self.get_existing(target).await?;
        let (pod, name) = (&current.object, &target.name);
        let conflict = |message: &str| Err(Status::conflict(target.kind, name, message));
        if !uid.is_empty() && uid != pod.uid() {
            let message = format!(
                "Precondition failed: UID in precondition: {uid}, UID in object meta: {}",
                pod.uid()
            );
            return conflict(&message);
        }
        if pod.is_being_deleted() {
            return conflict(&format!(
                "pod {name} is being deleted, cannot be assigned to a host"
            ));
        }
        let assigned_node = pod.text(&["spec", "nodeName"]);
        if !assigned_node.is_empty() {
            return conflict(&format!(
                "pod {name} is already assigned to node {assigned_node:?}"
            ));
        }
        if !pod.list(&["spec", "schedulingGates"]).is_empty() {
            return conflict(&format!("pod {name} has non-empty .spec.schedulingGates"));
        }
        let mut binding = Object::new("v1", "Binding", &target.namespace, name);
        binding.set(&["target"], json!({ "kind": "Node", "name": node }));
        let mut admission = self.admission(Operation::Create);
        admission.subresource = Subresource::Binding.name();
        admission.check(target, Some(&binding)).await?;
        let mut new = pod.clone();
        new.set(&["spec", "nodeName"], node);
        new.remove(&["status", "nominatedNodeName"]);
        admission::copy_topology_labels(&*self.cluster.objects, &mut new).await?;
        let mut conditions = pod.list(&["status", "conditions"]).to_vec();
        conditions.retain(|condition| condition["type"] != "PodScheduled");
        conditions.push(json!({
            "type": "PodScheduled", "status": "True", "lastProbeTime": null,
            "lastTransitionTime": format_time(self.now), "observedGeneration": pod.generation(),
        }));
        new.set(&["status", "conditions"], conditions);
        let bytes = keys::encode(target.kind, &new);
        let key = current.entry.key;
        Ok(Plan {
            preconditions: vec![Precondition::Unchanged(key.clone(), current.entry.modified)],
            changes: vec![Change::Put(key, bytes)],
            created: true,
            ..self.empty_plan(Some(pod), new, admission.take_warnings())
        })
    }

    async fn delete(&self, target: &Target, options: &DeleteOptions) -> Result<Plan> {
        let (kind, Current { entry, object }) = (target.kind, self.get_existing(target).await?);
        let action = delete::decide(kind, &object, options, self.now)?;
        let mut admission = self.admission(Operation::Delete);
        if options.evict {
            (admission.operation, admission.subresource) = (Operation::Create, "eviction");
            let eviction = Object::new("policy/v1", "Eviction", &target.namespace, &target.name);
            admission.check(target, Some(&eviction)).await?;
        } else {
            admission.old = Some(&object);
            admission.check(target, None).await?;
        }
        let mut plan = self.empty_plan(Some(&object), object.clone(), admission.take_warnings());
        match action {
            DeleteAction::Wait => return Ok(plan),
            DeleteAction::Mark(mut marked) => {
                let eviction = options.evict.then_some("EvictionByEvictionAPI");
                if let Some(reason) = eviction.or(options.disruption_reason) {
                    evict::set_disruption_target(&mut marked, reason, self.now);
                }
                let bytes = self.cluster.encode(&self.strategy, &marked).await?;
                plan.changes.push(Change::Put(entry.key.clone(), bytes));
                plan.object = marked;
            }
            DeleteAction::Remove => {
                let (store, settings) = (&*self.cluster.store, &self.cluster.settings);
                let (_, freed) =
                    allocate::claim_changes(store, settings, kind, Some(&object), None).await?;
                plan.changes.push(Change::Remove(entry.key.clone()));
                plan.changes.extend(freed);
                plan.removed = true;
            }
        }
        plan.preconditions
            .push(Precondition::Unchanged(entry.key, entry.modified));
        if options.evict
            && let Some(budget) = evict::consume_budget(self.cluster, &object, self.now).await?
        {
            let (precondition, change) =
                keys::replace(&orc_kube::kinds::DISRUPTION_BUDGET, &budget)?;
            plan.preconditions.push(precondition);
            plan.changes.push(change);
        }
        Ok(plan)
    }
}

/// The key of an `Absent` precondition. If that precondition failed, the key already exists.
pub(crate) fn absent_key(precondition: &Precondition) -> Option<&Key> {
    match precondition {
        Precondition::Absent(key) => Some(key),
        Precondition::Present(_) | Precondition::Unchanged(..) => None,
    }
}
