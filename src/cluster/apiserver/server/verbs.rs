//! The REST verbs on objects: translates requests into calls on [`orc_kube::Objects`].
//!
//! No object semantics live here. The body is checked against the path, and the response is written in the
//! negotiated format.

use bytes::Bytes;
use serde_json::{Value, json};

use crate::local::strategy::Strategy;
use crate::server::authorize::{self, NodeWrite};
use crate::server::negotiate::ResponseFormat;
use crate::server::request::not_found;
use crate::server::response::{self, Reply};
use crate::server::state::{Call, State};
use crate::server::{body, duplicates, options, tables};
use orc_kube::Object;
use orc_kube::field::{Causes, Path};
use orc_kube::kind::{ObjectKind, Subresource};
use orc_kube::kinds::POD;
use orc_kube::{DeleteOptions, FieldValidation, Objects as _};
use orc_kube::{Deleted, List, Patch, Scope, Target, Write, Written};
use orc_kube::{Result, Status, success};

/// The kinds whose deletion returns their last state instead of a `Status`.
const RETURNS_DELETED: &str = "CSIDriver CSINode DeviceClass Namespace PersistentVolume PersistentVolumeClaim Pod PodTemplate \
    ResourceClaim ResourceClaimTemplate ResourceQuota ResourceSlice Service ServiceAccount StorageClass VolumeAttachment \
    VolumeAttributesClass";

/// Handles every resource request except watches and streams.
pub(super) async fn handle(
    state: &State,
    call: &Call,
    kind: &'static ObjectKind,
    body: &Bytes,
) -> Result<Reply> {
    let request = Request { state, call, kind };
    let validation =
        options::write(&call.query, &call.user_agent).map(|options| options.validation);
    let duplicates = match validation {
        Ok(FieldValidation::Ignore) | Err(_) => Vec::new(),
        Ok(_) if call.user.node().is_some() => Vec::new(),
        Ok(_) => duplicates::find(body),
    };
    if !duplicates.is_empty() && matches!(validation, Ok(FieldValidation::Strict)) {
        return request.reject_duplicate_keys(body, duplicates).await;
    }
    let reply = match call.verb {
        _ if !call.resource.subresource.is_empty() => request.handle_subresource(body).await,
        verb if !kind.verbs.contains(&verb) => Err(Status::not_allowed(kind, verb)),
        "get" => request.get(request.target()).await,
        "list" => request.list().await,
        "create" => request.create(body).await,
        "update" => request.update(request.target(), body).await,
        "patch" => request.patch(request.target(), body).await,
        "delete" => request.delete(body).await,
        "deletecollection" => request.delete_collection(body).await,
        verb => Err(Status::not_allowed(kind, verb)),
    };
    Ok(response::with_warnings(reply?, &duplicates))
}

/// `POST …/bindings`, the older form of `pods/binding`.
pub(super) async fn create_binding(state: &State, call: &Call, body: &Bytes) -> Result<Reply> {
    Request {
        state,
        call,
        kind: &POD,
    }
    .bind(body)
    .await
}

struct Request<'r> {
    state: &'r State,
    call: &'r Call,
    kind: &'static ObjectKind,
}

impl Request<'_> {
    fn target(&self) -> Target {
        let resource = &self.call.resource;
        Target::new(self.kind, &resource.namespace, &resource.name)
    }

    fn write_options(&self) -> Result<orc_kube::WriteOptions> {
        let mut options = options::write(&self.call.query, &self.call.user_agent)?;
        options.user = Some(self.call.user.clone());
        Ok(options)
    }

    fn delete_options(&self, body: Option<&Value>) -> Result<DeleteOptions> {
        Ok(DeleteOptions {
            user: Some(self.call.user.clone()),
            ..options::delete(&self.call.query, body)?
        })
    }

    fn scope(&self) -> Scope {
        Scope::namespaced(self.kind, &self.call.resource.namespace)
    }

    async fn handle_subresource(&self, body: &Bytes) -> Result<Reply> {
        let subresource = Subresource::parse(&self.call.resource.subresource)
            .filter(|subresource| self.kind.has_subresource(*subresource))
            .ok_or_else(not_found)?;
        let target = self.target().with_subresource(subresource);
        match (self.call.verb, subresource) {
            ("create", Subresource::Binding) => self.bind(body).await,
            ("create", Subresource::Eviction) => self.evict(body).await,
            (_, Subresource::Binding | Subresource::Eviction) => {
                Err(Status::not_allowed(self.kind, self.call.verb))
            }
            ("get", _) => self.get(target).await,
            ("update", _) => self.update(target, body).await,
            ("patch", _) => self.patch(target, body).await,
            (verb, _) => Err(Status::not_allowed(self.kind, verb)),
        }
    }

    async fn get(&self, target: Target) -> Result<Reply> {
        let version = self.call.query.text("resourceVersion");
        let object = self.state.objects().get(&target, version).await?;
        Ok(self.object_response(200, &object))
    }

    /// Fails with 400 for the duplicate keys of a JSON body. The error also lists the object's unknown fields.
    async fn reject_duplicate_keys(&self, body: &Bytes, duplicates: Vec<String>) -> Result<Reply> {
        let strategy = self.state.objects().context.strategy(self.kind).await?;
        let unknown = self
            .decode_object(body)
            .and_then(|mut object| strategy.decode(&mut object, FieldValidation::Warn));
        let errors = [unknown.unwrap_or_default(), duplicates]
            .concat()
            .join(", ");
        Err(Status::bad_request(format!(
            "strict decoding error: {errors}"
        )))
    }

    async fn list(&self) -> Result<Reply> {
        let options = options::list(self.kind, &self.call.query)?;
        let list = self.state.objects().list(&self.scope(), &options).await?;
        Ok(self.list_response(list))
    }

    async fn create(&self, body: &Bytes) -> Result<Reply> {
        let options = self.write_options()?;
        let object = self.decode_object(body)?;
        // When a node creates its Node object, the name is only in the body, not in the path.
        let target = Target::new(self.kind, object.namespace(), object.name());
        self.check_write(&target, NodeWrite::Object(&object))
            .await?;
        let scope = self.scope();
        let written = self
            .state
            .objects()
            .create(&scope, object, &options)
            .await?;
        Ok(self.write_response(&written))
    }

    async fn update(&self, target: Target, body: &Bytes) -> Result<Reply> {
        let options = self.write_options()?;
        let mut object = match target.subresource {
            Some(Subresource::Scale) => self.decode_as(body, "autoscaling/v1", "Scale")?,
            _ => self.decode_object(body)?,
        };
        match object.name() {
            "" => object.set(&["metadata", "name"], target.name.as_str()),
            name if name != target.name => {
                return Err(Status::bad_request(format!(
                    "the name of the object ({name}) does not match the name on the URL ({})",
                    target.name
                )));
            }
            _ => {}
        }
        self.check_write(&target, NodeWrite::Object(&object))
            .await?;
        if self.kind.create_on_update {
            self.authorize_create(&target).await?;
        }
        let written = self
            .state
            .objects()
            .update(&target, object, &options)
            .await?;
        Ok(self.write_response(&written))
    }

    async fn patch(&self, target: Target, body: &Bytes) -> Result<Reply> {
        let options = self.write_options()?;
        let patch = body::patch(&self.call.content_type, body)?;
        let is_apply = matches!(patch, Patch::Apply(_));
        if is_apply && self.call.query.text("fieldManager").is_empty() {
            return Err(Status::bad_request(
                "PatchOptions.meta.k8s.io \"\" is invalid: fieldManager: Required value: is required for apply patch",
            ));
        }
        if !is_apply && options.force {
            return Err(Status::bad_request(
                "PatchOptions.meta.k8s.io \"\" is invalid: force: Forbidden: may not be specified for non-apply patch",
            ));
        }
        self.check_write(&target, NodeWrite::Patch(&patch)).await?;
        if is_apply {
            self.authorize_create(&target).await?;
        }
        let written = self
            .state
            .objects()
            .patch(&target, &patch, &options)
            .await?;
        Ok(self.write_response(&written))
    }

    async fn delete(&self, body: &Bytes) -> Result<Reply> {
        let options = self.delete_options(self.decode_delete_options(body)?.as_ref())?;
        let objects = self.state.objects();
        let (deleted, warnings) = objects
            .delete_with_warnings(&self.target(), &options)
            .await?;
        let returns_object = !self.kind.custom
            && RETURNS_DELETED
                .split(' ')
                .any(|name| name == self.kind.kind);
        let reply = match deleted {
            Deleted::Gone(mut object) if returns_object => {
                if object.is_being_deleted() {
                    object.set(&["metadata", "deletionGracePeriodSeconds"], 0);
                }
                self.object_response(200, &object)
            }
            Deleted::Gone(object) => {
                response::json(200, &success(self.kind, object.name(), object.uid()))
            }
            Deleted::Marked(object) => self.object_response(200, &object),
        };
        Ok(response::with_warnings(reply, &warnings))
    }

    async fn delete_collection(&self, body: &Bytes) -> Result<Reply> {
        let options = self.delete_options(self.decode_delete_options(body)?.as_ref())?;
        let list_options = options::list(self.kind, &self.call.query)?;
        let objects = self.state.objects();
        let deleted = objects
            .delete_collection(&self.scope(), &list_options, &options)
            .await?;
        Ok(self.list_response(deleted))
    }

    async fn bind(&self, body: &Bytes) -> Result<Reply> {
        let options = self.write_options()?;
        let binding = self.decode_as(body, "v1", "Binding")?;
        let kind = binding.text(&["target", "kind"]);
        let node = binding.text(&["target", "name"]);
        let mut causes = Causes::default();
        if !matches!(kind, "" | "Node") {
            causes.unsupported(&Path::new("target.kind"), kind, &["Node", "<empty>"]);
        }
        if node.is_empty() {
            causes.required(&Path::new("target.name"), "");
        }
        let name = self.pod_name(&binding)?;
        Status::check(self.kind, &name, causes)?;
        let write = Write::Bind {
            namespace: self.call.resource.namespace.clone(),
            name,
            uid: binding.uid().to_owned(),
            node: node.to_owned(),
        };
        let objects = self.state.objects();
        let result = objects.transact(vec![write], &options).await;
        let written = result.map_err(|rejected| rejected.status)?;
        Ok(response::with_warnings(
            response::json(201, &created_status()),
            &written[0].warnings,
        ))
    }

    /// The pod that the path and a Binding or an Eviction name.
    fn pod_name(&self, body: &Object) -> Result<String> {
        match (self.call.resource.name.as_str(), body.name()) {
            (name, "") | ("", name) => Ok(name.to_owned()),
            (name, own) if name == own => Ok(name.to_owned()),
            _ => Err(Status::bad_request(format!(
                "name in URL does not match name in {} object",
                body.kind()
            ))),
        }
    }

    async fn evict(&self, body: &Bytes) -> Result<Reply> {
        let eviction = self.decode_as(body, "policy/v1", "Eviction");
        let eviction = eviction.or_else(|status| {
            self.decode_as(body, "policy/v1beta1", "Eviction")
                .map_err(|_| status)
        })?;
        self.pod_name(&eviction)?;
        let options = DeleteOptions {
            evict: true,
            ..self.delete_options(eviction.at(&["deleteOptions"]))?
        };
        let objects = self.state.objects();
        let (_, warnings) = objects
            .delete_with_warnings(&self.target(), &options)
            .await?;
        Ok(response::with_warnings(
            response::json(201, &created_status()),
            &warnings,
        ))
    }

    /// An update or apply that creates its object also needs the verb `create`.
    async fn authorize_create(&self, target: &Target) -> Result<()> {
        let objects = self.state.objects();
        let mut attributes = self.call.attributes.clone();
        attributes.verb = "create".to_owned();
        match authorize::check(objects, &self.call.user, &attributes).await {
            Err(forbidden) if objects.get(target, "").await.is_err() => Err(forbidden),
            _ => Ok(()),
        }
    }

    async fn check_write(&self, target: &Target, write: NodeWrite<'_>) -> Result<()> {
        let call = self.call;
        let objects = self.state.objects();
        authorize::check_write(objects, &call.user, &call.attributes, target, write).await
    }

    /// Decodes an object of the request's kind. Its namespace must match the path, and defaults to it.
    fn decode_object(&self, body: &Bytes) -> Result<Object> {
        let mut object = self.decode_as(body, &self.kind.api_version(), self.kind.kind)?;
        let expected = self.call.resource.namespace.as_str();
        match object.namespace() {
            _ if !self.kind.namespaced => drop(object.remove(&["metadata", "namespace"])),
            "" if !expected.is_empty() => object.set(&["metadata", "namespace"], expected),
            namespace if namespace != expected => {
                return Err(Status::bad_request(
                    "the namespace of the provided object does not match the namespace sent on the request",
                ));
            }
            _ => {}
        }
        Ok(object)
    }

    /// Decodes an object whose `apiVersion` and `kind` must match, if present.
    fn decode_as(&self, body: &Bytes, api_version: &str, kind: &str) -> Result<Object> {
        let value = body::object(&self.call.content_type, body)?;
        let mut object = Object::from_value(value)?;
        object.set_default(&["apiVersion"], api_version);
        object.set_default(&["kind"], kind);
        for (found, expected, field) in [
            (object.api_version(), api_version, "API version"),
            (object.kind(), kind, "kind"),
        ] {
            if found != expected {
                return Err(Status::bad_request(format!(
                    "the {field} in the data ({found}) does not match the expected {field} ({expected})"
                )));
            }
        }
        Ok(object)
    }

    /// Returns `None` for an empty body.
    fn decode_delete_options(&self, body: &Bytes) -> Result<Option<Value>> {
        if body.is_empty() {
            return Ok(None);
        }
        let value = body::object(&self.call.content_type, body)?;
        match value.get("kind").and_then(Value::as_str) {
            None | Some("DeleteOptions") => Ok(Some(value)),
            Some(other) => Err(Status::bad_request(format!(
                "the body of a delete request must be DeleteOptions, not {other:?}"
            ))),
        }
    }

    fn write_response(&self, written: &Written) -> Reply {
        let code = if written.created { 201 } else { 200 };
        response::with_warnings(
            self.object_response(code, &written.object),
            &written.warnings,
        )
    }

    fn object_response(&self, code: u16, object: &Object) -> Reply {
        let text = serialize(self.call, self.kind, object);
        response::bytes(code, "application/json", text.into())
    }

    fn list_response(&self, list: List) -> Reply {
        let mut metadata = json!({ "resourceVersion": list.version });
        if !list.continue_token.is_empty() {
            metadata["continue"] = list.continue_token.into();
        }
        if let Some(remaining) = list.remaining {
            metadata["remainingItemCount"] = remaining.into();
        }
        let reply = |text: Vec<u8>| response::bytes(200, "application/json", text.into());
        let items = list.items.into_iter();
        let (api_version, kind) = match self.call.format {
            ResponseFormat::Table { version } => {
                let head = tables::head(self.call, self.kind, version, &metadata);
                let row = |object| tables::row(self.call, self.kind, &object);
                return reply(response::list(&head, "rows", items.map(row)));
            }
            ResponseFormat::Metadata => (
                "meta.k8s.io/v1".to_owned(),
                "PartialObjectMetadataList".to_owned(),
            ),
            _ => match &self.call.custom {
                Some(custom) => (self.kind.api_version(), custom.list_kind.clone()),
                None => (self.kind.api_version(), format!("{}List", self.kind.kind)),
            },
        };
        let head = json!({ "kind": kind, "apiVersion": api_version, "metadata": metadata });
        let item = |object| serialize(self.call, self.kind, &object);
        reply(response::list(&head, "items", items.map(item)))
    }
}

/// Serializes one object in the negotiated format.
pub(super) fn serialize(call: &Call, kind: &'static ObjectKind, object: &Object) -> Vec<u8> {
    match call.format {
        ResponseFormat::Table { version } => tables::single_row_table(call, kind, version, object),
        ResponseFormat::Metadata => object.metadata(),
        _ => object.to_bytes(),
    }
}

/// The kind that the path names. Fails with 404 if it is unknown, or if the path does not fit the kind's
/// scope.
pub(super) async fn resolve_kind(state: &State, call: &mut Call) -> Result<&'static ObjectKind> {
    let resource = &call.resource;
    let served = state
        .objects()
        .context
        .served_strategy(&resource.group, &resource.version, &resource.plural)
        .await?;
    let Strategy { kind, custom } = served.ok_or_else(not_found)?;
    call.custom = custom.map(|(_, version)| version);
    let is_collection = resource.name.is_empty();
    let is_valid_scope = match (kind.namespaced, resource.namespace.is_empty()) {
        (true, true) => is_collection && matches!(call.verb, "list" | "watch"),
        (false, false) => false,
        _ => true,
    };
    if is_valid_scope {
        Ok(kind)
    } else {
        Err(not_found())
    }
}

fn created_status() -> Value {
    json!({ "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201 })
}
