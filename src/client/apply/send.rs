//! Applies one object with server-side apply and classifies the outcome.

use orc_kube::{Object, Objects, Patch, Reason, Status, Target, WriteOptions};

use crate::manifest::Manifest;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApplyOutcome {
    Created,
    /// The object existed and was changed.
    Configured,
    Unchanged,
    /// The object was deleted because it is no longer in the manifests.
    Pruned,
}

impl ApplyOutcome {
    /// The word that kubectl prints.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Configured => "configured",
            Self::Unchanged => "unchanged",
            Self::Pruned => "pruned",
        }
    }
}

/// The result of applying one object.
#[derive(Debug, Clone)]
pub struct Applied {
    pub outcome: ApplyOutcome,
    /// The object as the server returned it.
    pub object: Object,
    /// The manifest's warnings, and the server's.
    pub warnings: Vec<String>,
}

pub fn options(dry_run: bool, force: bool) -> WriteOptions {
    WriteOptions {
        dry_run,
        force,
        validation: orc_kube::FieldValidation::Strict,
        ..WriteOptions::by(WriteOptions::APPLY_MANAGER)
    }
}

/// Applies a manifest. Fields owned by other managers are preserved.
pub async fn apply(
    objects: &dyn Objects,
    manifest: &Manifest,
    options: &WriteOptions,
) -> Result<Applied, Status> {
    let target = manifest.target();
    let before = current(objects, &target).await?;
    let patch = Patch::Apply(manifest.object.clone().into_value());
    let written = objects.patch(&target, &patch, options).await?;
    let outcome = match before {
        _ if written.created => ApplyOutcome::Created,
        None => ApplyOutcome::Created,
        Some(before) if is_unchanged(&before, &written.object) => ApplyOutcome::Unchanged,
        Some(_) => ApplyOutcome::Configured,
    };
    Ok(Applied {
        outcome,
        object: written.object,
        warnings: [manifest.warnings.clone(), written.warnings].concat(),
    })
}

/// Compares contents: a dry run does not bump the resource version, and a change of ownership alone does.
fn is_unchanged(before: &Object, after: &Object) -> bool {
    let normalized = |object: &Object| {
        let mut object = object.clone();
        object.remove(&["metadata", "managedFields"]);
        object.remove(&["metadata", "resourceVersion"]);
        object
    };
    normalized(before) == normalized(after)
}

/// Fetches the live object, or `None` if it does not exist.
pub async fn current(objects: &dyn Objects, target: &Target) -> Result<Option<Object>, Status> {
    match objects.get(target, "").await {
        Ok(object) => Ok(Some(object)),
        Err(status) if status.reason() == Reason::NotFound => Ok(None),
        Err(status) => Err(status),
    }
}
