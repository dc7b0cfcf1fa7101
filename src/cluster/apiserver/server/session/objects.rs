//! Access to the objects and logs of one namespace, with the permissions of one user.

use std::sync::Arc;

use async_trait::async_trait;
use orc_base::Error;
use orc_kube::kinds::{CONFIG_MAP, NAMESPACE, NODE, POD};
use orc_kube::pki::identity::ADMIN_GROUP;
use orc_kube::streams::{
    Connection, ContainerTarget, LogOptions, LogStream, NodeStreams, ProcessIo,
};
use orc_kube::user::User;
use orc_kube::{
    DeleteOptions, Deleted, List, ListOptions, Object, Objects, Patch, Reason, Result, Scope,
    Status, Target, TransactionError, Watch, WatchOptions, Write, WriteOptions, Written,
};
use orc_swarm::keys::{ALLOWED_NETWORKS, NAME, PART_OF};

use crate::auth::chain;
use crate::auth::decision::{ADAPTER, Attributes, SESSION};
use crate::server::audit::Line;
use crate::server::audit_log::AuditEntry;
use crate::server::authorize;
use crate::server::state::State;

/// A user's session in one namespace. Listing across all namespaces returns only the objects of this one.
pub struct Session {
    pub(super) state: Arc<State>,
    pub(super) sender: User,
    pub(super) user: User,
    pub(super) namespace: String,
    /// The request, if the session serves an adapter. Admission then treats it like the Kubernetes API.
    pub(super) adapter_uri: Option<String>,
}

pub(super) fn attributes(verb: &str, target: &Target, subresource: &str) -> Attributes {
    let is_own_namespace = target.kind == &NAMESPACE && verb == "get";
    Attributes {
        verb: verb.to_owned(),
        group: target.kind.group.to_owned(),
        resource: target.kind.plural.to_owned(),
        subresource: target
            .subresource
            .map_or(subresource, |subresource| subresource.name())
            .to_owned(),
        namespace: if is_own_namespace {
            &target.name
        } else {
            &target.namespace
        }
        .clone(),
        name: target.name.clone(),
        ..Attributes::default()
    }
}

impl Session {
    /// The only namespace that the session can access.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    pub fn user(&self) -> &str {
        self.user.display_name()
    }

    /// Authorizes and audits the permission that corresponds to an action which the caller performs on the
    /// user's behalf.
    pub async fn authorize(&self, verb: &str, target: &Target, subresource: &str) -> Result<()> {
        self.perform(attributes(verb, target, subresource), async { Ok(()) })
            .await
    }

    /// Checks a permission that is only a precondition, so only a denial is audited.
    pub async fn require(&self, verb: &str, target: &Target) -> Result<()> {
        let access = attributes(verb, target, "");
        self.check(&access)
            .await
            .inspect_err(|status| self.audit(&access, Some(status), false))
    }

    /// Audits a change that has no Kubernetes object, in the same way as on the daemon's socket.
    pub fn audit_docker(&self, resource: &str, name: &str, subresource: &str) {
        let access = Attributes {
            verb: "create".into(),
            group: "docker".into(),
            resource: resource.to_owned(),
            subresource: subresource.to_owned(),
            namespace: self.namespace.clone(),
            name: name.to_owned(),
            ..Attributes::default()
        };
        self.audit(&access, None, false);
    }

    pub(super) async fn check(&self, access: &Attributes) -> Result<()> {
        // Nodes are rejected because their writes need checks that only the HTTP API performs.
        if access.namespace != self.namespace || self.user.node().is_some() {
            let reason = format!("this connection is limited to namespace {}", self.namespace);
            return Err(chain::forbidden(access, &reason));
        }
        authorize::check(self.state.objects(), &self.user, access)
            .await
            .map(drop)
    }

    pub(super) async fn perform<T>(
        &self,
        access: Attributes,
        operation: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let result = match self.check(&access).await {
            Ok(()) => operation.await,
            Err(status) => Err(status),
        };
        self.audit(&access, result.as_ref().err(), false);
        result
    }

    pub(super) fn audit(&self, access: &Attributes, failure: Option<&Status>, dry_run: bool) {
        let code = failure.map_or(200, Status::code);
        if code == 403 || !dry_run && !matches!(access.verb.as_str(), "get" | "list" | "watch") {
            self.state.audit(&Line {
                user: self.user.name.clone(),
                verb: access.verb.clone(),
                resource: access.resource.clone(),
                namespace: access.namespace.clone(),
                name: access.name.clone(),
                code,
            });
        }
        let query = if dry_run { "?dryRun=All" } else { "" };
        let own_uri = orc_kube::routes::SESSION.path(&self.namespace) + query;
        self.state.record(&AuditEntry {
            sender: &self.sender,
            user: &self.user,
            attributes: access,
            uri: Some(self.adapter_uri.as_ref().unwrap_or(&own_uri)),
            user_agent: None,
            received: self.state.now(),
            code,
        });
    }

    /// The user as admission sees them. An administrator opens a session to replay what an editor wrote, and
    /// so must not be exempt from any check.
    fn admission_user(&self) -> User {
        let mut user = self.user.clone();
        if self.adapter_uri.is_some() {
            user.extra
                .insert(ADAPTER.to_owned(), vec![self.namespace.clone()]);
            return user;
        }
        user.groups.retain(|group| group != ADMIN_GROUP);
        user.extra
            .insert(SESSION.to_owned(), vec![self.namespace.clone()]);
        user
    }

    fn restrict_scope(&self, verb: &str, scope: &Scope) -> (Scope, Attributes) {
        let mut scope = scope.clone();
        if scope.kind.namespaced && scope.namespace.is_empty() {
            scope.namespace.clone_from(&self.namespace);
        }
        let access = attributes(verb, &Target::new(scope.kind, &scope.namespace, ""), "");
        (scope, access)
    }

    /// The ConfigMaps that define the networks of other namespaces which an administrator has shared with
    /// this one.
    async fn allowed_networks(&self) -> Result<Vec<Object>> {
        let objects = self.state.objects();
        let namespace = objects
            .get(&Target::new(&NAMESPACE, "", &self.namespace), "")
            .await?;
        let Some(allowed) = namespace.annotation(ALLOWED_NETWORKS) else {
            return Ok(Vec::new());
        };
        let mut config_maps = objects
            .list(&Scope::all(&CONFIG_MAP), &ListOptions::default())
            .await?
            .items;
        config_maps.retain(|map| {
            map.namespace() != self.namespace
                && map.label(PART_OF) == Some("network")
                && allowed
                    .split(',')
                    .any(|name| map.annotation(NAME) == Some(name.trim()))
        });
        Ok(config_maps)
    }

    async fn write(&self, write: Write, options: &WriteOptions) -> Result<Written> {
        let written = self.transact(vec![write], options).await;
        Ok(written.map_err(|rejected| rejected.status)?.remove(0))
    }
}

pub(super) fn unavailable() -> Status {
    Status::new(
        Reason::Forbidden,
        "this operation is not available in a session",
    )
}

#[async_trait]
impl Objects for Session {
    async fn get(&self, target: &Target, version: &str) -> Result<Object> {
        self.perform(
            attributes("get", target, ""),
            self.state.objects().get(target, version),
        )
        .await
    }

    async fn list(&self, scope: &Scope, options: &ListOptions) -> Result<List> {
        let objects = self.state.objects();
        // Tasks and constraints refer to nodes by an ID that is derived from the name.
        if scope.kind == &NODE {
            let nodes = objects.list(scope, &ListOptions::default()).await?;
            let names = nodes
                .items
                .iter()
                .map(|node| Object::new("v1", NODE.kind, "", node.name()));
            return Ok(List {
                items: names.collect(),
                ..List::default()
            });
        }
        let (scope, access) = self.restrict_scope("list", scope);
        let mut list = self.perform(access, objects.list(&scope, options)).await?;
        if scope.kind == &CONFIG_MAP {
            list.items.extend(self.allowed_networks().await?);
        }
        Ok(list)
    }

    async fn watch(&self, scope: &Scope, options: &WatchOptions) -> Result<Watch> {
        let (scope, access) = self.restrict_scope("watch", scope);
        self.perform(access, self.state.objects().watch(&scope, options))
            .await
    }

    async fn create(
        &self,
        scope: &Scope,
        object: Object,
        options: &WriteOptions,
    ) -> Result<Written> {
        self.write(
            Write::Create {
                scope: scope.clone(),
                object,
            },
            options,
        )
        .await
    }

    async fn update(&self, _: &Target, _: Object, _: &WriteOptions) -> Result<Written> {
        Err(unavailable())
    }

    async fn patch(
        &self,
        target: &Target,
        patch: &Patch,
        options: &WriteOptions,
    ) -> Result<Written> {
        self.write(
            Write::Patch {
                target: target.clone(),
                patch: patch.clone(),
            },
            options,
        )
        .await
    }

    async fn delete(&self, _: &Target, _: &DeleteOptions) -> Result<Deleted> {
        Err(unavailable())
    }

    async fn delete_collection(
        &self,
        _: &Scope,
        _: &ListOptions,
        _: &DeleteOptions,
    ) -> Result<List> {
        Err(unavailable())
    }

    async fn transact(
        &self,
        mut writes: Vec<Write>,
        options: &WriteOptions,
    ) -> std::result::Result<Vec<Written>, TransactionError> {
        let mut authorized = Vec::new();
        for (index, write) in writes.iter_mut().enumerate() {
            let rejected = |status| TransactionError {
                index: Some(index),
                status,
            };
            let access = match write {
                Write::Create { scope, object } => attributes(
                    "create",
                    &Target::new(scope.kind, &scope.namespace, object.name()),
                    "",
                ),
                Write::Patch {
                    target,
                    patch: Patch::Merge(_),
                } => attributes("patch", target, ""),
                Write::Patch {
                    target,
                    patch: Patch::Apply(_),
                } if self.adapter_uri.is_some() => {
                    self.require("create", target).await.map_err(rejected)?;
                    attributes("patch", target, "")
                }
                Write::Delete { target, options } => {
                    options.user = Some(self.admission_user());
                    attributes("delete", target, "")
                }
                _ => return Err(rejected(unavailable())),
            };
            if let Err(status) = self.check(&access).await {
                self.audit(&access, Some(&status), options.dry_run);
                return Err(rejected(status));
            }
            authorized.push(access);
        }
        let options = WriteOptions {
            user: Some(self.admission_user()),
            ..options.clone()
        };
        let written = self.state.objects().transact(writes, &options).await;
        for access in &authorized {
            self.audit(
                access,
                written.as_ref().err().map(|rejected| &rejected.status),
                options.dry_run,
            );
        }
        written
    }
}

#[async_trait]
impl NodeStreams for Session {
    async fn logs(
        &self,
        target: &ContainerTarget,
        options: &LogOptions,
    ) -> orc_base::Result<LogStream> {
        self.authorize("get", &Target::for_object(&POD, &target.pod), "log")
            .await?;
        self.state.node_streams().logs(target, options).await
    }

    async fn exec(&self, _: &ContainerTarget, _: &[String], _: ProcessIo) -> orc_base::Result<i32> {
        Err(Error::from(unavailable()))
    }

    async fn attach(&self, _: &ContainerTarget, _: ProcessIo) -> orc_base::Result<i32> {
        Err(Error::from(unavailable()))
    }

    async fn port_forward(&self, _: &Object, _: u16) -> orc_base::Result<Box<dyn Connection>> {
        Err(Error::from(unavailable()))
    }
}
