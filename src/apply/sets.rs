//! Sets of objects that are applied together, so that what is no longer in their files can go.
//!
//! A set is Kubernetes' ApplySet (KEP 3659): a Secret remembers which kinds are in it and where, and each
//! of its objects has a label with its id. Only what has the label is ever removed, so two sets never touch
//! each other, and neither does what somebody made by hand. What a set may hold is written down before the
//! first object is sent: who is interrupted prunes the next time.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use orc_base::{Error, Result};
use orc_kube::kinds::{KINDS, SECRET};
use orc_kube::{LabelSelector, Object, ObjectKind, Objects, Target};
use orc_spec::digest::Digest;

use crate::manifest::Manifest;
use crate::prune::{Place, place, prune, scopes};
use crate::send;

const ID: &str = "applyset.kubernetes.io/id";
const PART_OF: &str = "applyset.kubernetes.io/part-of";
const TOOLING: &str = "applyset.kubernetes.io/tooling";
const KINDS_INSIDE: &str = "applyset.kubernetes.io/contains-group-kinds";
const NAMESPACES: &str = "applyset.kubernetes.io/additional-namespaces";

/// A set by its name.
#[derive(Debug, Clone)]
pub struct Set {
    name: String,
    namespace: String,
    id: String,
}

/// What a set holds: kinds, and namespaces beside its own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Inside {
    kinds: BTreeSet<String>,
    namespaces: BTreeSet<String>,
}

impl Set {
    /// The apply set of this name, whose parent object is in `namespace`.
    pub fn new(name: &str, namespace: &str) -> Self {
        let own = format!("{name}.{namespace}.Secret.");
        let digest = Digest::of(own.as_bytes());
        let hash = URL_SAFE_NO_PAD.encode(bytes(digest.hex()));
        Self {
            name: name.to_owned(),
            namespace: namespace.to_owned(),
            id: format!("applyset-{hash}-v1"),
        }
    }

    /// Says of all objects that they are in the set.
    pub fn mark(&self, manifests: &mut [Manifest]) {
        for manifest in manifests {
            manifest
                .object
                .set(&["metadata", "labels", PART_OF], self.id.as_str());
        }
    }

    /// Writes down what the set will hold beside what it held. Before any object is sent.
    pub async fn begin(&self, objects: &dyn Objects, manifests: &[Manifest]) -> Result<()> {
        let mut inside = self.held(objects).await?;
        let new = self.inside(manifests);
        inside.kinds.extend(new.kinds);
        inside.namespaces.extend(new.namespaces);
        self.write(objects, &inside).await
    }

    /// Removes what is in the set and in none of the manifests. The answer names it.
    pub async fn prune(
        &self,
        objects: &dyn Objects,
        manifests: &[Manifest],
        dry_run: bool,
    ) -> Result<Vec<String>> {
        let inside = self.held(objects).await?;
        let kinds = KINDS
            .iter()
            .copied()
            .chain(crate::custom::in_cluster(objects).await?);
        let kinds = kinds.filter(|kind| inside.kinds.contains(&group_kind(kind)));
        let own = std::iter::once(self.namespace.as_str());
        let namespaces: Vec<&str> = own
            .chain(inside.namespaces.iter().map(String::as_str))
            .collect();
        let labels = LabelSelector::parse(&format!("{PART_OF}={}", self.id))?;
        let keep: BTreeSet<Place> = manifests.iter().map(place).collect();
        let scopes = scopes(kinds, &namespaces);
        let gone = prune(objects, scopes, &labels, &keep, dry_run).await?;
        if !dry_run {
            self.write(objects, &self.inside(manifests)).await?;
        }
        Ok(gone)
    }

    fn inside(&self, manifests: &[Manifest]) -> Inside {
        let namespaces = manifests.iter().map(|manifest| manifest.object.namespace());
        let elsewhere = namespaces.filter(|name| !name.is_empty() && *name != self.namespace);
        Inside {
            kinds: manifests.iter().map(|one| group_kind(one.kind)).collect(),
            namespaces: elsewhere.map(str::to_owned).collect(),
        }
    }

    fn target(&self) -> Target {
        Target::new(&SECRET, &self.namespace, &self.name)
    }

    /// What the set held the last time.
    async fn held(&self, objects: &dyn Objects) -> Result<Inside> {
        let Some(parent) = send::current(objects, &self.target()).await? else {
            return Ok(Inside::default());
        };
        let wrong = |why: String| Error::conflict(format!("ApplySet {}: {why}", self.name));
        if parent.label(ID) != Some(self.id.as_str()) {
            return Err(wrong(format!(
                "a Secret with this name exists in namespace {} and is not the parent of this ApplySet: choose another name",
                self.namespace
            )));
        }
        let tool = parent.annotation(TOOLING).unwrap_or_default();
        if !tool.starts_with("orc/") {
            return Err(wrong(format!(
                "managed by {tool}, which may track it differently: use that tool, or choose another name"
            )));
        }
        let list = |key: &str| -> BTreeSet<String> {
            let text = parent.annotation(key).unwrap_or_default();
            let names = text.split(',').filter(|name| !name.is_empty());
            names.map(str::to_owned).collect()
        };
        Ok(Inside {
            kinds: list(KINDS_INSIDE),
            namespaces: list(NAMESPACES),
        })
    }

    async fn write(&self, objects: &dyn Objects, inside: &Inside) -> Result<()> {
        let mut parent = Object::new("v1", "Secret", &self.namespace, &self.name);
        let joined = |names: &BTreeSet<String>| {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            names.join(",")
        };
        parent.set(&["metadata", "labels", ID], self.id.as_str());
        for (key, value) in [
            (
                TOOLING,
                concat!("orc/v", env!("CARGO_PKG_VERSION")).to_owned(),
            ),
            (KINDS_INSIDE, joined(&inside.kinds)),
            (NAMESPACES, joined(&inside.namespaces)),
        ] {
            parent.set(&["metadata", "annotations", key], value);
        }
        let manifest = Manifest::made(parent).expect("the table of kinds has secrets");
        let options = send::options(false, true);
        send::apply(objects, &manifest, &options).await?;
        Ok(())
    }
}

/// `Deployment.apps`, `Secret`.
fn group_kind(kind: &ObjectKind) -> String {
    match kind.group {
        "" => kind.kind.to_owned(),
        group => format!("{}.{group}", kind.kind),
    }
}

fn bytes(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> = hex
        .chars()
        .filter_map(|digit| u8::try_from(digit.to_digit(16)?).ok())
        .collect();
    digits
        .chunks(2)
        .map(|pair| pair[0] << 4 | pair[1])
        .collect()
}
