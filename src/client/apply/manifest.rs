//! Converts documents into validated Kubernetes objects, without I/O.
//!
//! All errors are reported together, with file and line, before anything is sent.

use orc_base::{Error, Time, spelling};
use orc_compose::yaml::documents::Document;
use orc_kube::kinds::{self, KINDS};
use orc_kube::{Object, ObjectKind, Status, Target, validate_offline};
use orc_marathon::lower::Lowered;

/// Limit on nested `List` objects.
const MAX_LIST_DEPTH: usize = 4;

/// A desired object and its source location.
#[derive(Debug, Clone)]
pub struct Manifest {
    pub kind: &'static ObjectKind,
    pub object: Object,
    /// The source document. `None` for a generated object.
    pub document: Option<Document>,
    /// From the conversion of a Marathon app.
    pub warnings: Vec<String>,
    /// On a Marathon app's Deployment: the objects that an earlier version of the app may have left.
    pub(crate) obsolete: Vec<Target>,
}

/// The namespace for objects that specify none.
#[derive(Debug, Clone, Copy)]
pub struct DefaultNamespace<'n> {
    pub name: &'n str,
    /// Whether it was given with `--namespace`, in which case objects may not specify a different one.
    pub is_explicit: bool,
}

impl Manifest {
    /// Wraps a generated object. Returns `None` if its kind is unknown.
    pub(crate) fn from_object(object: Object) -> Option<Self> {
        Some(Self {
            kind: kinds::by_kind(object.api_version(), object.kind())?,
            object,
            document: None,
            warnings: Vec::new(),
            obsolete: Vec::new(),
        })
    }

    pub fn target(&self) -> Target {
        Target::for_object(self.kind, &self.object)
    }

    /// The name as kubectl prints it, such as `deployment.apps/web`.
    pub fn display_name(&self) -> String {
        display_name(self.kind, self.object.name())
    }

    /// Converts a rejection into one error per invalid field, with its line, or a single error if no field is
    /// named.
    pub fn rejection_errors(&self, status: &Status) -> Vec<Error> {
        let kind = Error::from(status.clone()).kind();
        let Some(document) = &self.document else {
            return vec![Error::from(status.clone()).within(self.display_name())];
        };
        let fields = status.causes().iter();
        let mut fields = fields.filter(|cause| !cause.field.is_empty()).peekable();
        if fields.peek().is_none() {
            let text = format!("{}: {status}", self.display_name());
            return vec![document.field_error("", &text).with_kind(kind)];
        }
        let field_error = |field: &str, message: &str| {
            let field = field.trim_start_matches('.');
            document.field_error(field, message).with_kind(kind)
        };
        fields
            .map(|cause| field_error(&cause.field, &cause.message))
            .collect()
    }
}

/// Formats a name like `deployment.apps/web`.
pub fn display_name(kind: &ObjectKind, name: &str) -> String {
    match kind.group {
        "" => format!("{}/{name}", kind.singular),
        group => format!("{}.{group}/{name}", kind.singular),
    }
}

/// Returns the objects of all documents in the order in which to apply them, or all errors.
pub fn manifests(
    documents: Vec<Document>,
    namespace: DefaultNamespace<'_>,
    now: Time,
    custom: &[&'static ObjectKind],
) -> Result<Vec<Manifest>, Vec<Error>> {
    let mut parsed = Vec::new();
    let mut errors = Vec::new();
    for document in documents {
        collect(
            document,
            (namespace, custom),
            MAX_LIST_DEPTH,
            &mut parsed,
            &mut errors,
        );
    }
    for manifest in &parsed {
        if let Err(status) = validate_offline(manifest.kind, &manifest.object, now) {
            errors.extend(manifest.rejection_errors(&status));
        }
    }
    errors.extend(duplicate_errors(&parsed));
    match errors.is_empty() {
        true => {
            parsed.sort_by_key(|manifest| apply_order(manifest.kind));
            Ok(parsed)
        }
        false => Err(errors),
    }
}

/// Each of `overrides` replaces the whole object of the same name, or is added.
pub fn with_overrides(mut manifests: Vec<Manifest>, overrides: Vec<Manifest>) -> Vec<Manifest> {
    manifests.retain(|manifest| {
        overrides
            .iter()
            .all(|other| other.target() != manifest.target())
    });
    manifests.extend(overrides);
    manifests.sort_by_key(|manifest| apply_order(manifest.kind));
    manifests
}

/// Flattens a `List` into its items, and converts Marathon definitions.
fn collect(
    document: Document,
    (namespace, custom): (DefaultNamespace<'_>, &[&'static ObjectKind]),
    depth_left: usize,
    parsed: &mut Vec<Manifest>,
    errors: &mut Vec<Error>,
) {
    let json = document.json();
    if orc_marathon::is_definition(&json) {
        match orc_marathon::manifests(&json, namespace.name) {
            Ok(apps) => parsed.extend(
                apps.into_iter()
                    .flat_map(|app| app_manifests(app, &document)),
            ),
            Err(all) => errors.extend(
                all.iter()
                    .map(|error| document.field_error(&error.field, &error.message)),
            ),
        }
        return;
    }
    let is_list = json["kind"]
        .as_str()
        .is_some_and(|kind| kind.ends_with("List"));
    match document.items("items").filter(|_| is_list) {
        Some(_) if depth_left == 0 => {
            errors.push(document.field_error("items", "lists are nested too deeply"));
        }
        Some(items) => items
            .into_iter()
            .for_each(|item| collect(item, (namespace, custom), depth_left - 1, parsed, errors)),
        None => match parse_manifest(document, namespace, custom) {
            Ok(manifest) => parsed.push(manifest),
            Err(error) => errors.push(error),
        },
    }
}

/// The app's Deployment gets its warnings.
fn app_manifests(app: Lowered, document: &Document) -> Vec<Manifest> {
    let mut all = Vec::from_iter(app.objects.into_iter().filter_map(Manifest::from_object));
    for manifest in &mut all {
        manifest.document = Some(document.clone());
    }
    if let Some(workload) = all.first_mut() {
        let namespace = workload.object.namespace();
        workload.obsolete = app
            .obsolete_services
            .iter()
            .map(|name| Target::new(&kinds::SERVICE, namespace, name))
            .collect();
        let name = workload.display_name();
        workload.warnings =
            Vec::from_iter(app.warnings.iter().map(|text| format!("{name}: {text}")));
    }
    all
}

fn parse_manifest(
    document: Document,
    namespace: DefaultNamespace<'_>,
    custom: &[&'static ObjectKind],
) -> Result<Manifest, Error> {
    let json = document.json();
    let invalid = |field: &str, reason: &str| Err(document.field_error(field, reason));
    let text = |field: &str| json[field].as_str().unwrap_or_default().to_owned();
    let (api, kind) = (text("apiVersion"), text("kind"));
    if kind.is_empty() && json["services"].is_object() {
        return invalid(
            "services",
            "this is a Compose file: deploy it to the cluster with `orc stack deploy -c FILE NAME`",
        );
    }
    if !json.is_object() || api.is_empty() || kind.is_empty() {
        return invalid(
            "",
            "not a Kubernetes object: `apiVersion` and `kind` are required",
        );
    }
    let defined = || {
        custom
            .iter()
            .copied()
            .find(|candidate| candidate.kind == kind && candidate.api_version() == api)
    };
    let Some(known) = kinds::by_kind(&api, &kind).or_else(defined) else {
        return invalid("kind", &unknown_kind_message(&api, &kind));
    };
    let mut object =
        Object::from_value(json).map_err(|error| document.field_error("", &error.to_string()))?;
    if !object
        .at(&["metadata"])
        .is_some_and(serde_json::Value::is_object)
    {
        return invalid("metadata", "a name is required: `metadata: {name: …}`");
    }
    if object.name().is_empty() {
        return invalid(
            "metadata.name",
            "a name is required: objects with generated names cannot be reapplied",
        );
    }
    if let Some(message) = assign_namespace(known, &mut object, namespace) {
        return invalid("metadata.namespace", &message);
    }
    strip_server_fields(&mut object);
    Ok(Manifest {
        kind: known,
        object,
        document: Some(document),
        warnings: Vec::new(),
        obsolete: Vec::new(),
    })
}

/// Sets the object's namespace. Returns an error message if it conflicts with `--namespace`.
fn assign_namespace(
    kind: &ObjectKind,
    object: &mut Object,
    namespace: DefaultNamespace<'_>,
) -> Option<String> {
    if !kind.namespaced {
        object.remove(&["metadata", "namespace"]);
        return None;
    }
    match object.namespace() {
        "" => object.set(&["metadata", "namespace"], namespace.name),
        specified if namespace.is_explicit && specified != namespace.name => {
            return Some(format!(
                "the object's namespace {specified} does not match `--namespace {}`",
                namespace.name
            ));
        }
        _ => {}
    }
    None
}

/// Removes server-populated fields, because the object may come from `kubectl get -o yaml`.
fn strip_server_fields(object: &mut Object) {
    for path in [
        &["metadata", "managedFields"] as &[&str],
        &["metadata", "creationTimestamp"],
        &["metadata", "generation"],
        &["metadata", "selfLink"],
        &["status"],
    ] {
        object.remove(path);
    }
}

fn unknown_kind_message(api: &str, kind: &str) -> String {
    let mut same = KINDS.iter().filter(|known| known.kind == kind);
    if let Some(known) = same.next() {
        return format!(
            "{kind} requires `apiVersion: {}`, not {api}",
            known.api_version()
        );
    }
    let suggestion = spelling::nearest(kind, KINDS.iter().map(|known| known.kind));
    match suggestion {
        Some(suggestion) => format!("unknown kind {kind}: did you mean {suggestion}?"),
        None => format!(
            "unknown kind {kind} in {api}: apply its CustomResourceDefinition, or list the kinds with `orc kube api-resources`"
        ),
    }
}

/// Reports objects that are defined twice, as the second would overwrite the first.
fn duplicate_errors(parsed: &[Manifest]) -> Vec<Error> {
    let is_same = |candidate: &Manifest, other: &Manifest| {
        candidate.kind == other.kind
            && candidate.object.name() == other.object.name()
            && candidate.object.namespace() == other.object.namespace()
    };
    let mut errors = Vec::new();
    for (index, manifest) in parsed.iter().enumerate() {
        let first = parsed[..index]
            .iter()
            .find(|other| is_same(other, manifest));
        let location = first
            .and_then(|first| first.document.as_ref())
            .map(Document::location);
        if let (Some(location), Some(document)) = (location, &manifest.document) {
            let text = format!(
                "{} is already defined at {location}",
                manifest.display_name()
            );
            errors.push(document.field_error("metadata.name", &text));
        }
    }
    errors
}

/// A sort key that puts dependencies before the objects that need them.
pub(crate) fn apply_order(kind: &ObjectKind) -> usize {
    const ORDER: [&str; 7] = [
        "Namespace",
        "CustomResourceDefinition",
        "PriorityClass",
        "ServiceAccount",
        "Secret",
        "ConfigMap",
        "Service",
    ];
    let position = ORDER.iter().position(|first| *first == kind.kind);
    // A webhook that is registered before its server runs would reject the objects that follow.
    position.unwrap_or(
        ORDER.len()
            + usize::from(kind.custom)
            + 2 * usize::from(kind.kind.ends_with("WebhookConfiguration")),
    )
}
