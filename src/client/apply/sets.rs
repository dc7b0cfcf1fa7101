//! ApplySets (KEP-3659): groups of objects that are applied together, so that objects removed from the files
//! can be pruned.
//!
//! A parent Secret records the kinds and namespaces in the set, and each member has a label with the set's
//! ID. Only labelled objects are ever deleted, so sets affect neither each other nor manually created
//! objects. The parent is updated before the first object is sent, so that the next run can prune after an
//! interrupted one.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use orc_base::{Error, Result};
use orc_kube::kinds::{KINDS, SECRET};
use orc_kube::{LabelSelector, Object, ObjectKind, Objects, Target};
use orc_notation::digest::Digest;

use crate::manifest::{Manifest, display_name};
use crate::prune::{ObjectKey, object_key, remove, scopes, unwanted};
use crate::send;

const ID_LABEL: &str = "applyset.kubernetes.io/id";
const PART_OF_LABEL: &str = "applyset.kubernetes.io/part-of";
const TOOLING_ANNOTATION: &str = "applyset.kubernetes.io/tooling";
const KINDS_ANNOTATION: &str = "applyset.kubernetes.io/contains-group-kinds";
const NAMESPACES_ANNOTATION: &str = "applyset.kubernetes.io/additional-namespaces";

#[derive(Debug, Clone)]
pub struct ApplySet {
    name: String,
    namespace: String,
    id: String,
}

/// The kinds in a set, and its namespaces other than the parent's.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Contents {
    kinds: BTreeSet<String>,
    namespaces: BTreeSet<String>,
}

impl ApplySet {
    /// The apply set of this name, whose parent object is in `namespace`.
    pub fn new(name: &str, namespace: &str) -> Self {
        let parent_key = format!("{name}.{namespace}.Secret.");
        let digest = Digest::of(parent_key.as_bytes());
        let hash = URL_SAFE_NO_PAD.encode(decode_hex(digest.hex()));
        Self {
            name: name.to_owned(),
            namespace: namespace.to_owned(),
            id: format!("applyset-{hash}-v1"),
        }
    }

    /// Adds the set's `part-of` label to every object.
    pub fn label_members(&self, manifests: &mut [Manifest]) {
        for manifest in manifests {
            manifest
                .object
                .set(&["metadata", "labels", PART_OF_LABEL], self.id.as_str());
        }
    }

    /// Records the union of the previous and the new contents. Must be called before any object is sent.
    pub async fn begin(&self, objects: &dyn Objects, manifests: &[Manifest]) -> Result<()> {
        let mut contents = self.recorded_contents(objects).await?;
        let new = self.contents_of(manifests);
        contents.kinds.extend(new.kinds);
        contents.namespaces.extend(new.namespaces);
        self.write_parent(objects, &contents).await
    }

    /// The members that are in none of the manifests.
    pub async fn unwanted(
        &self,
        objects: &dyn Objects,
        manifests: &[Manifest],
    ) -> Result<Vec<Target>> {
        let contents = self.recorded_contents(objects).await?;
        let kinds = KINDS
            .iter()
            .copied()
            .chain(crate::custom::in_cluster(objects).await?);
        let kinds = kinds.filter(|kind| contents.kinds.contains(&group_kind(kind)));
        let parent_namespace = std::iter::once(self.namespace.as_str());
        let namespaces: Vec<&str> = parent_namespace
            .chain(contents.namespaces.iter().map(String::as_str))
            .collect();
        let labels = LabelSelector::parse(&format!("{PART_OF_LABEL}={}", self.id))?;
        let keep: BTreeSet<ObjectKey> = manifests.iter().map(object_key).collect();
        let scopes = scopes(kinds, &namespaces);
        Ok(unwanted(objects, scopes, &labels, &keep).await?)
    }

    /// Deletes the [unwanted](Self::unwanted) members, and returns their names.
    pub async fn prune(
        &self,
        objects: &dyn Objects,
        manifests: &[Manifest],
        dry_run: bool,
    ) -> Result<Vec<String>> {
        let mut pruned = Vec::new();
        for target in self.unwanted(objects, manifests).await? {
            remove(objects, &target, dry_run).await?;
            pruned.push(display_name(target.kind, &target.name));
        }
        if !dry_run {
            self.write_parent(objects, &self.contents_of(manifests))
                .await?;
        }
        Ok(pruned)
    }

    fn contents_of(&self, manifests: &[Manifest]) -> Contents {
        let namespaces = manifests.iter().map(|manifest| manifest.object.namespace());
        let additional = namespaces.filter(|name| !name.is_empty() && *name != self.namespace);
        Contents {
            kinds: manifests
                .iter()
                .map(|manifest| group_kind(manifest.kind))
                .collect(),
            namespaces: additional.map(str::to_owned).collect(),
        }
    }

    fn target(&self) -> Target {
        Target::new(&SECRET, &self.namespace, &self.name)
    }

    /// Reads the contents from the parent Secret. Empty if there is no parent yet.
    async fn recorded_contents(&self, objects: &dyn Objects) -> Result<Contents> {
        let Some(parent) = send::current(objects, &self.target()).await? else {
            return Ok(Contents::default());
        };
        let conflict =
            |reason: String| Error::conflict(format!("ApplySet {}: {reason}", self.name));
        if parent.label(ID_LABEL) != Some(self.id.as_str()) {
            return Err(conflict(format!(
                "a Secret with this name exists in namespace {} and is not the parent of this ApplySet: choose another name",
                self.namespace
            )));
        }
        let tool = parent.annotation(TOOLING_ANNOTATION).unwrap_or_default();
        if !tool.starts_with("orc/") {
            return Err(conflict(format!(
                "managed by {tool}, which may track it differently: use that tool, or choose another name"
            )));
        }
        let list = |key: &str| -> BTreeSet<String> {
            let text = parent.annotation(key).unwrap_or_default();
            let names = text.split(',').filter(|name| !name.is_empty());
            names.map(str::to_owned).collect()
        };
        Ok(Contents {
            kinds: list(KINDS_ANNOTATION),
            namespaces: list(NAMESPACES_ANNOTATION),
        })
    }

    async fn write_parent(&self, objects: &dyn Objects, contents: &Contents) -> Result<()> {
        let mut parent = Object::new("v1", "Secret", &self.namespace, &self.name);
        let joined = |names: &BTreeSet<String>| {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            names.join(",")
        };
        parent.set(&["metadata", "labels", ID_LABEL], self.id.as_str());
        for (key, value) in [
            (
                TOOLING_ANNOTATION,
                concat!("orc/v", env!("CARGO_PKG_VERSION")).to_owned(),
            ),
            (KINDS_ANNOTATION, joined(&contents.kinds)),
            (NAMESPACES_ANNOTATION, joined(&contents.namespaces)),
        ] {
            parent.set(&["metadata", "annotations", key], value);
        }
        let manifest = Manifest::from_object(parent).expect("Secret is a built-in kind");
        let options = send::options(false, true);
        send::apply(objects, &manifest, &options).await?;
        Ok(())
    }
}

/// For example `Deployment.apps` or `Secret`.
fn group_kind(kind: &ObjectKind) -> String {
    match kind.group {
        "" => kind.kind.to_owned(),
        group => format!("{}.{group}", kind.kind),
    }
}

fn decode_hex(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> = hex
        .chars()
        .filter_map(|digit| u8::try_from(digit.to_digit(16)?).ok())
        .collect();
    digits
        .chunks(2)
        .map(|pair| pair[0] << 4 | pair[1])
        .collect()
}
