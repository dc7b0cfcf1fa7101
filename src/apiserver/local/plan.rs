//! From one write to guards and changes of the store.
//!
//! Looks up what it needs, changes nothing. What comes out holds only as long as its guards do, so the
//! caller makes it in one transaction and plans again when that is refused.

use orc_base::Time;
use orc_store::{Change, Entry, Guard, Key, Read};
use serde_json::{Value, json};

use crate::local::admission::{self, Operation};
use crate::local::context::Cluster;
use crate::local::delete::{self, Removal};
use crate::local::strategy::Strategy;
use crate::local::write::{
    bounded, fits, named, placed, preconditions, replaced, take_annotations, wanted,
};
use crate::local::{allocate, evict, keys, quota};
use crate::patch::{self, managed};
use orc_kube::draft;
use orc_kube::field::{Cause, Causes, Path};
use orc_kube::kind::{ObjectKind, Subresource};
use orc_kube::kinds::{NAMESPACE, POD};
use orc_kube::meta;
use orc_kube::{DeleteOptions, Patch, Scope, Target, Write, WriteOptions};
use orc_kube::{Object, seconds};
use orc_kube::{Reason, Result, Status};

/// What a write comes to.
#[derive(Debug)]
pub(crate) struct Plan {
    /// What must still hold.
    pub(crate) guards: Vec<Guard>,
    /// What is changed; the object itself comes first.
    pub(crate) changes: Vec<Change>,
    pub(crate) kind: &'static ObjectKind,
    /// The object before.
    pub(crate) old: Option<Object>,
    /// The object afterwards, or the last of it.
    pub(crate) object: Object,
    /// Whether it is made.
    pub(crate) created: bool,
    /// Whether it goes.
    pub(crate) gone: bool,
    /// What the writer should know.
    pub(crate) warnings: Vec<String>,
}

impl Plan {
    pub(crate) fn usage(&self) -> quota::Usage<'_> {
        quota::Usage {
            kind: self.kind,
            before: self.old.as_ref(),
            after: Some(&self.object).filter(|_| !self.gone),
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

    async fn current(&self, target: &Target) -> Result<Option<Current>> {
        let key = keys::key(target.kind, &target.namespace, &target.name)?;
        let found = self.cluster.store.get(&key, Read::Latest).await?;
        let Some(entry) = found.entry else {
            return Ok(None);
        };
        let mut objects = [self.cluster.decoded.of(target.kind, &entry)?];
        if target.kind.custom {
            self.cluster.present(&self.strategy, &mut objects).await?;
        }
        let [object] = objects;
        Ok(Some(Current { entry, object }))
    }

    /// A plan that changes nothing yet.
    fn begin(&self, old: Option<&Object>, object: Object, warnings: Vec<String>) -> Plan {
        Plan {
            guards: Vec::new(),
            changes: Vec::new(),
            kind: self.strategy.kind,
            old: old.cloned(),
            object,
            created: old.is_none(),
            gone: false,
            warnings,
        }
    }

    async fn existing(&self, target: &Target) -> Result<Current> {
        let missing = || Status::not_found(target.kind, &target.name);
        self.current(target).await?.ok_or_else(missing)
    }

    async fn create(&self, scope: &Scope, mut object: Object) -> Result<Plan> {
        let kind = scope.kind;
        fits(kind, &object)?;
        placed(kind, &scope.namespace, &mut object)?;
        if !object.resource_version().is_empty() {
            let why = "resourceVersion should not be set on objects to be created";
            return Err(Status::bad_request(why));
        }
        let warnings = self.strategy.decode(&mut object, self.options.validation)?;
        self.complete(&mut object);
        let typed = (kind, &*self.strategy.shape());
        managed::track(
            typed,
            &Object::default(),
            &mut object,
            &self.options.manager,
            None,
            self.now,
        );
        self.made(kind, object, warnings).await
    }

    fn complete(&self, object: &mut Object) {
        draft::complete(self.strategy.kind, object, self.now);
        if let Some(version) = self.strategy.version() {
            version.default(object);
        }
    }

    /// The end of every creation: what is once, what is wrong, where it goes.
    async fn made(
        &self,
        kind: &'static ObjectKind,
        mut object: Object,
        mut warnings: Vec<String>,
    ) -> Result<Plan> {
        let (store, settings) = (&*self.cluster.store, &self.cluster.settings);
        let namespace = self.namespace_guard(kind, &object).await?;
        let definition = self.definition_guard(&object)?;
        let admission = self.admission(Operation::Create);
        admission.mutate(&mut object).await?;
        allocate::give(store, settings, kind, &mut object, None).await?;
        bounded(kind, &object)?;
        self.strategy.validate(&object, None)?;
        admission.validate(&object).await?;
        warnings.extend(admission.warnings());
        let key = keys::key(kind, object.namespace(), object.name())?;
        if self.options.dry_run && store.get(&key, Read::Latest).await?.entry.is_some() {
            return Err(Status::already_exists(kind, object.name()));
        }
        let (guards, claimed) =
            allocate::change(store, settings, kind, None, Some(&object)).await?;
        let bytes = self.cluster.encode(&self.strategy, &object).await?;
        let mut plan = self.begin(None, object, warnings);
        plan.guards.push(Guard::Absent(key.clone()));
        plan.guards
            .extend(guards.into_iter().chain(namespace).chain(definition));
        plan.changes.push(Change::Put(key, bytes));
        plan.changes.extend(claimed);
        Ok(plan)
    }

    fn admission(&self, operation: Operation) -> admission::Request<'_> {
        admission::Request::new(self.cluster, &self.strategy, self.options, operation)
    }

    /// No object may be left behind when its definition is deleted.
    fn definition_guard(&self, object: &Object) -> Result<Option<Guard>> {
        let Some((definition, version)) = &self.strategy.custom else {
            return Ok(None);
        };
        if definition.is_terminating {
            let why = "create not allowed while custom resource definition is terminating";
            return Err(Status::forbidden(version.kind, object.name(), why));
        }
        Ok(Some(Guard::Unchanged(
            definition.entry.key.clone(),
            definition.entry.modified,
        )))
    }

    /// The namespace of a new object must be there, and stay as it is until the object is written.
    async fn namespace_guard(&self, kind: &ObjectKind, object: &Object) -> Result<Option<Guard>> {
        if !kind.namespaced {
            return Ok(None);
        }
        let name = object.namespace();
        let Some(namespace) = self.current(&Target::new(&NAMESPACE, "", name)).await? else {
            return Err(Status::not_found(&NAMESPACE, name));
        };
        if namespace.object.is_being_deleted() {
            let why = format!(
                "unable to create new content in namespace {name} because it is being terminated"
            );
            let cause = Cause {
                reason: "NamespaceTerminating",
                field: "metadata.namespace".to_owned(),
                message: format!("namespace {name} is being terminated"),
            };
            return Err(Status::forbidden(kind, object.name(), &why).with_causes(vec![cause]));
        }
        let entry = namespace.entry;
        Ok(Some(Guard::Unchanged(entry.key, entry.modified)))
    }

    async fn update(&self, target: &Target, given: &Object) -> Result<Plan> {
        let kind = target.kind;
        let mut given = given.clone();
        if target.subresource != Some(Subresource::Scale) {
            fits(kind, &given)?;
        }
        named(target, &mut given)?;
        let current = match self.current(target).await? {
            Some(current) => current,
            None if kind.create_on_update && target.subresource.is_none() => {
                let scope = Scope::inside(kind, &target.namespace);
                return self.create(&scope, given).await;
            }
            None => return Err(Status::not_found(kind, &target.name)),
        };
        let warnings = match target.subresource {
            Some(Subresource::Scale) => Vec::new(),
            _ => self.strategy.decode(&mut given, self.options.validation)?,
        };
        preconditions(kind, &given, &current.object)?;
        if kind.needs_version && given.resource_version().is_empty() {
            let mut causes = Causes::default();
            let path = Path::new("metadata").child("resourceVersion");
            causes.invalid(&path, 0, "must be specified for an update");
            return Err(Status::invalid(kind, &target.name, causes));
        }
        let new = self.replaced(target, &current.object, &given)?;
        self.changed(target, current, new, warnings).await
    }

    async fn patch(&self, target: &Target, patch: &Patch) -> Result<Plan> {
        let kind = target.kind;
        if let Patch::Apply(config) = patch {
            return self.apply(target, config).await;
        }
        let current = self.existing(target).await?;
        let base = match target.subresource {
            Some(Subresource::Scale) => self.strategy.scale(&current.object)?,
            _ => current.object.clone(),
        };
        let mut given = patch::apply(kind, &base, patch)?;
        let warnings = match target.subresource {
            Some(Subresource::Scale) => Vec::new(),
            _ => {
                fits(kind, &given)?;
                self.strategy.decode(&mut given, self.options.validation)?
            }
        };
        named(target, &mut given)?;
        preconditions(kind, &given, &current.object)?;
        let new = self.replaced(target, &current.object, &given)?;
        self.changed(target, current, new, warnings).await
    }

    async fn apply(&self, target: &Target, config: &Value) -> Result<Plan> {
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
        if target.subresource == Some(Subresource::Scale) {
            let why =
                "server-side apply is not supported for the scale subresource; use a merge patch";
            return Err(Status::new(Reason::UnsupportedMediaType, why));
        }
        let mut config = Object::from_value(config.clone()).map_err(Status::from)?;
        fits(kind, &config)?;
        named(target, &mut config)?;
        let warnings = self
            .strategy
            .decode_applied(&mut config, self.options.validation)?;
        let current = self.current(target).await?;
        let live = current.as_ref().map(|current| &current.object);
        if let Some(live) = live {
            preconditions(kind, &config, live)?;
        } else if target.subresource.is_some() {
            return Err(Status::not_found(kind, &target.name));
        }
        let below = target.subresource.map(Subresource::name);
        let applied = managed::apply(
            (kind, &self.strategy.shape()),
            live,
            &config,
            self.options,
            below,
            self.now,
        )?;
        match current {
            Some(current) => {
                let new = self.replaced(target, &current.object, &applied)?;
                self.finished(target, current, new, warnings).await
            }
            None => {
                let mut object = applied;
                let managed = object.remove(&["metadata", "managedFields"]);
                self.complete(&mut object);
                if let Some(managed) = managed {
                    object.set(&["metadata", "managedFields"], managed);
                }
                self.made(kind, object, warnings).await
            }
        }
    }

    /// An update or patch of an existing object: `new` is the whole object as the writer wants it.
    async fn changed(
        &self,
        target: &Target,
        current: Current,
        mut new: Object,
        warnings: Vec<String>,
    ) -> Result<Plan> {
        self.strategy.default(&mut new);
        self.prepared(target, &current.object, &mut new);
        let below = target.subresource.map(Subresource::name);
        managed::track(
            (target.kind, &self.strategy.shape()),
            &current.object,
            &mut new,
            &self.options.manager,
            below,
            self.now,
        );
        self.finished(target, current, new, warnings).await
    }

    fn replaced(&self, target: &Target, old: &Object, given: &Object) -> Result<Object> {
        let is_status = matches!(
            target.subresource,
            Some(Subresource::Status | Subresource::Approval)
        );
        let is_user = self
            .options
            .user
            .as_ref()
            .is_some_and(|user| user.node().is_none());
        let mut new = replaced(&self.strategy, target, old, given.clone())?;
        if is_status && is_user && !target.kind.custom {
            take_annotations(&mut new, given);
        }
        Ok(new)
    }

    fn prepared(&self, target: &Target, old: &Object, new: &mut Object) {
        meta::keep_old(new, old);
        new.set(&["metadata", "resourceVersion"], old.resource_version());
        if target.subresource.is_none() {
            (target.kind.prepare_update)(new, old);
        }
        if target.kind.has_generation && wanted(target.kind, new) != wanted(target.kind, old) {
            new.set(&["metadata", "generation"], old.generation() + 1);
        }
    }

    /// The end of every change: what is once, what is wrong, and whether it goes now.
    async fn finished(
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
        self.strategy.default(&mut new);
        self.prepared(target, old, &mut new);
        allocate::give(store, settings, kind, &mut new, Some(old)).await?;
        bounded(kind, &new)?;
        match target.subresource {
            Some(Subresource::Resize) => orc_kube::kinds::validate_resize(&new, old)?,
            _ => self.strategy.validate(&new, Some(old))?,
        }
        admission.validate(&new).await?;
        warnings.extend(admission.warnings());
        let mut plan = self.begin(Some(old), new, warnings);
        plan.gone = delete::is_due(kind, &plan.object);
        // An update without a change still moves a custom object to the current storage version.
        if plan.object == *old && !plan.gone && !kind.custom {
            return Ok(plan);
        }
        let after = (!plan.gone).then_some(&plan.object);
        let (guards, claimed) = allocate::change(store, settings, kind, Some(old), after).await?;
        let key = current.entry.key;
        plan.changes.push(match after {
            Some(object) => match self.cluster.encode(&self.strategy, object).await? {
                bytes if bytes == current.entry.value => return Ok(plan),
                bytes => Change::Put(key.clone(), bytes),
            },
            None => Change::Remove(key.clone()),
        });
        plan.changes.extend(claimed);
        plan.guards
            .push(Guard::Unchanged(key, current.entry.modified));
        plan.guards.extend(guards);
        Ok(plan)
    }

    async fn bind(&self, target: &Target, uid: &str, node: &str) -> Result<Plan> {
        let current = self.existing(target).await?;
        let (pod, name) = (&current.object, &target.name);
        let conflict = |why: &str| Err(Status::conflict(target.kind, name, why));
        if !uid.is_empty() && uid != pod.uid() {
            let why = format!(
                "Precondition failed: UID in precondition: {uid}, UID in object meta: {}",
                pod.uid()
            );
            return conflict(&why);
        }
        if pod.is_being_deleted() {
            return conflict(&format!(
                "pod {name} is being deleted, cannot be assigned to a host"
            ));
        }
        let has = pod.text(&["spec", "nodeName"]);
        if !has.is_empty() {
            return conflict(&format!("pod {name} is already assigned to node {has:?}"));
        }
        if !pod.list(&["spec", "schedulingGates"]).is_empty() {
            return conflict(&format!("pod {name} has non-empty .spec.schedulingGates"));
        }
        let mut new = pod.clone();
        new.set(&["spec", "nodeName"], node);
        let mut conditions = pod.list(&["status", "conditions"]).to_vec();
        conditions.retain(|condition| condition["type"] != "PodScheduled");
        conditions.push(json!({
            "type": "PodScheduled", "status": "True", "lastProbeTime": null,
            "lastTransitionTime": seconds(self.now),
        }));
        new.set(&["status", "conditions"], conditions);
        let bytes = keys::encode(target.kind, &new);
        let key = current.entry.key;
        Ok(Plan {
            guards: vec![Guard::Unchanged(key.clone(), current.entry.modified)],
            changes: vec![Change::Put(key, bytes)],
            created: true,
            ..self.begin(Some(pod), new, Vec::new())
        })
    }

    async fn delete(&self, target: &Target, options: &DeleteOptions) -> Result<Plan> {
        let (kind, Current { entry, object }) = (target.kind, self.existing(target).await?);
        let removal = delete::decide(kind, &object, options, self.now)?;
        let mut admission = self.admission(Operation::Delete);
        if options.evict {
            (admission.operation, admission.subresource) = (Operation::Create, "eviction");
            let eviction = Object::new("policy/v1", "Eviction", &target.namespace, &target.name);
            admission.check(target, Some(&eviction)).await?;
        } else {
            admission.old = Some(&object);
            admission.check(target, None).await?;
        }
        let mut plan = self.begin(Some(&object), object.clone(), admission.warnings());
        match removal {
            Removal::Wait => return Ok(plan),
            Removal::Mark(mut marked) => {
                let eviction = options.evict.then_some("EvictionByEvictionAPI");
                if let Some(reason) = eviction.or(options.disruption) {
                    evict::note(&mut marked, reason, self.now);
                }
                let bytes = self.cluster.encode(&self.strategy, &marked).await?;
                plan.changes.push(Change::Put(entry.key.clone(), bytes));
                plan.object = marked;
            }
            Removal::Remove => {
                let (store, settings) = (&*self.cluster.store, &self.cluster.settings);
                let (_, freed) =
                    allocate::change(store, settings, kind, Some(&object), None).await?;
                plan.changes.push(Change::Remove(entry.key.clone()));
                plan.changes.extend(freed);
                plan.gone = true;
            }
        }
        plan.guards
            .push(Guard::Unchanged(entry.key, entry.modified));
        if options.evict
            && let Some(budget) = evict::spend(self.cluster, &object, self.now).await?
        {
            let (guard, change) = keys::replace(&orc_kube::kinds::DISRUPTION_BUDGET, &budget)?;
            plan.guards.push(guard);
            plan.changes.push(change);
        }
        Ok(plan)
    }
}

/// The key that a creation found taken, if that is why it was refused.
pub(crate) fn taken(guard: &Guard) -> Option<&Key> {
    match guard {
        Guard::Absent(key) => Some(key),
        Guard::Present(_) | Guard::Unchanged(..) => None,
    }
}
