//! From documents to objects of Kubernetes that a cluster would take. Pure.
//!
//! All that is wrong is told at once, with its file and line, before anything is sent.

use orc_base::{Error, Time, spelling};
use orc_compose::yaml::documents::Document;
use orc_kube::kinds::{self, KINDS};
use orc_kube::{Object, ObjectKind, Status, Target, examine};

/// How deep lists of lists are looked into.
const MAX_LISTS: usize = 4;

/// An object that somebody wants, and where he wrote it.
#[derive(Debug, Clone)]
pub struct Manifest {
    /// Its kind.
    pub kind: &'static ObjectKind,
    /// What is wanted.
    pub object: Object,
    /// Where that stands; `None` when it was made here.
    pub document: Option<Document>,
}

/// Objects without a place are in this namespace, and others may not be elsewhere when somebody insists.
#[derive(Debug, Clone, Copy)]
pub struct Namespace<'n> {
    /// Its name.
    pub name: &'n str,
    /// Whether it was typed.
    pub is_typed: bool,
}

impl Manifest {
    /// An object that was made here. `None` when there is no such kind.
    pub(crate) fn made(object: Object) -> Option<Self> {
        Some(Self {
            kind: kinds::by_kind(object.api_version(), object.kind())?,
            object,
            document: None,
        })
    }

    /// How it is found in the cluster.
    pub fn target(&self) -> Target {
        Target::of(self.kind, &self.object)
    }

    /// `deployment.apps/web`, as kubectl names it.
    pub fn title(&self) -> String {
        title(self.kind, self.object.name())
    }

    /// Why it was refused: each field that is wrong with its line, or else the whole.
    pub fn refused(&self, status: &Status) -> Vec<Error> {
        let kind = Error::from(status.clone()).kind();
        let Some(document) = &self.document else {
            return vec![Error::from(status.clone()).within(self.title())];
        };
        let fields = status.causes().iter();
        let mut fields = fields.filter(|cause| !cause.field.is_empty()).peekable();
        if fields.peek().is_none() {
            let text = format!("{}: {status}", self.title());
            return vec![document.mistake("", &text).with_kind(kind)];
        }
        let mistake = |field: &str, message: &str| {
            let field = field.trim_start_matches('.');
            document.mistake(field, message).with_kind(kind)
        };
        fields
            .map(|cause| mistake(&cause.field, &cause.message))
            .collect()
    }
}

/// `deployment.apps/web`.
pub fn title(kind: &ObjectKind, name: &str) -> String {
    match kind.group {
        "" => format!("{}/{name}", kind.singular),
        group => format!("{}.{group}/{name}", kind.singular),
    }
}

/// The objects of all documents in the order in which they are made, or all that is wrong.
pub fn manifests(
    documents: Vec<Document>,
    namespace: Namespace<'_>,
    now: Time,
    custom: &[&'static ObjectKind],
) -> Result<Vec<Manifest>, Vec<Error>> {
    let mut all = Vec::new();
    let mut mistakes = Vec::new();
    for document in documents {
        collect(
            document,
            (namespace, custom),
            MAX_LISTS,
            &mut all,
            &mut mistakes,
        );
    }
    for manifest in &all {
        if let Err(status) = examine(manifest.kind, &manifest.object, now) {
            mistakes.extend(manifest.refused(&status));
        }
    }
    mistakes.extend(twice(&all));
    match mistakes.is_empty() {
        true => {
            all.sort_by_key(|manifest| rank(manifest.kind));
            Ok(all)
        }
        false => Err(mistakes),
    }
}

/// A list is its items.
fn collect(
    document: Document,
    (namespace, custom): (Namespace<'_>, &[&'static ObjectKind]),
    lists: usize,
    all: &mut Vec<Manifest>,
    mistakes: &mut Vec<Error>,
) {
    let json = document.json();
    let is_list = json["kind"]
        .as_str()
        .is_some_and(|kind| kind.ends_with("List"));
    match document.items("items").filter(|_| is_list) {
        Some(_) if lists == 0 => {
            mistakes.push(document.mistake("items", "lists are nested too deeply"));
        }
        Some(items) => items
            .into_iter()
            .for_each(|item| collect(item, (namespace, custom), lists - 1, all, mistakes)),
        None => match one(document, namespace, custom) {
            Ok(manifest) => all.push(manifest),
            Err(mistake) => mistakes.push(mistake),
        },
    }
}

fn one(
    document: Document,
    namespace: Namespace<'_>,
    custom: &[&'static ObjectKind],
) -> Result<Manifest, Error> {
    let json = document.json();
    let wrong = |field: &str, why: &str| Err(document.mistake(field, why));
    let text = |field: &str| json[field].as_str().unwrap_or_default().to_owned();
    let (api, kind) = (text("apiVersion"), text("kind"));
    if kind.is_empty() && json["services"].is_object() {
        return wrong(
            "services",
            "this is a Compose file: deploy it to the cluster with `orc stack deploy -c FILE NAME`",
        );
    }
    if !json.is_object() || api.is_empty() || kind.is_empty() {
        return wrong(
            "",
            "not a Kubernetes object: `apiVersion` and `kind` are required",
        );
    }
    let defined = || {
        custom
            .iter()
            .copied()
            .find(|one| one.kind == kind && one.api_version() == api)
    };
    let Some(known) = kinds::by_kind(&api, &kind).or_else(defined) else {
        return wrong("kind", &unknown(&api, &kind));
    };
    let mut object =
        Object::from_value(json).map_err(|error| document.mistake("", &error.to_string()))?;
    if !object
        .at(&["metadata"])
        .is_some_and(serde_json::Value::is_object)
    {
        return wrong("metadata", "a name is required: `metadata: {name: …}`");
    }
    if object.name().is_empty() {
        return wrong(
            "metadata.name",
            "a name is required: objects with generated names cannot be reapplied",
        );
    }
    if let Some(mistake) = place(known, &mut object, namespace) {
        return wrong("metadata.namespace", &mistake);
    }
    forget(&mut object);
    Ok(Manifest {
        kind: known,
        object,
        document: Some(document),
    })
}

/// Gives an object its namespace; a word about why it cannot have it.
fn place(kind: &ObjectKind, object: &mut Object, namespace: Namespace<'_>) -> Option<String> {
    if !kind.namespaced {
        object.remove(&["metadata", "namespace"]);
        return None;
    }
    match object.namespace() {
        "" => object.set(&["metadata", "namespace"], namespace.name),
        own if namespace.is_typed && own != namespace.name => {
            return Some(format!(
                "the object's namespace {own} does not match `--namespace {}`",
                namespace.name
            ));
        }
        _ => {}
    }
    None
}

/// Takes away what only a server says: the object may have been printed by `kubectl get -o yaml`.
fn forget(object: &mut Object) {
    for said in [
        &["metadata", "managedFields"] as &[&str],
        &["metadata", "creationTimestamp"],
        &["metadata", "generation"],
        &["metadata", "selfLink"],
        &["status"],
    ] {
        object.remove(said);
    }
}

fn unknown(api: &str, kind: &str) -> String {
    let mut same = KINDS.iter().filter(|known| known.kind == kind);
    if let Some(known) = same.next() {
        return format!(
            "{kind} requires `apiVersion: {}`, not {api}",
            known.api_version()
        );
    }
    let near = spelling::nearest(kind, KINDS.iter().map(|known| known.kind));
    match near {
        Some(near) => format!("unknown kind {kind}: did you mean {near}?"),
        None => format!(
            "unknown kind {kind} in {api}: apply its CustomResourceDefinition, or list the kinds with `orc kube api-resources`"
        ),
    }
}

/// Objects that are there twice: the second would undo the first.
fn twice(all: &[Manifest]) -> Vec<Error> {
    let is_same = |one: &Manifest, other: &Manifest| {
        one.kind == other.kind
            && one.object.name() == other.object.name()
            && one.object.namespace() == other.object.namespace()
    };
    let mut mistakes = Vec::new();
    for (index, manifest) in all.iter().enumerate() {
        let first = all[..index].iter().find(|other| is_same(other, manifest));
        let place = first
            .and_then(|first| first.document.as_ref())
            .map(Document::place);
        if let (Some(place), Some(document)) = (place, &manifest.document) {
            let text = format!("{} is already defined at {place}", manifest.title());
            mistakes.push(document.mistake("metadata.name", &text));
        }
    }
    mistakes
}

/// What others need comes first; what needs others, last.
pub(crate) fn rank(kind: &ObjectKind) -> usize {
    const ORDER: [&str; 7] = [
        "Namespace",
        "CustomResourceDefinition",
        "PriorityClass",
        "ServiceAccount",
        "Secret",
        "ConfigMap",
        "Service",
    ];
    let own = ORDER.iter().position(|first| *first == kind.kind);
    // A webhook that is registered before its server would refuse the objects that follow.
    own.unwrap_or(
        ORDER.len()
            + usize::from(kind.custom)
            + 2 * usize::from(kind.kind.ends_with("WebhookConfiguration")),
    )
}
