//! Applies manifests in order, and continues after one is rejected.

use std::collections::BTreeSet;

use orc_base::Error;
use orc_kube::kinds::NAMESPACE;
use orc_kube::{Objects, Reason, Status, WriteOptions};

use crate::manifest::Manifest;
use crate::send::{self, Applied, ApplyOutcome};

/// Calls `report` after each manifest, and returns those that were accepted.
pub async fn apply(
    objects: &dyn Objects,
    manifests: &[Manifest],
    options: &WriteOptions,
    report: impl Fn(&Manifest, Result<&Applied, Vec<Error>>),
) -> Vec<Applied> {
    let mut accepted = Vec::new();
    let mut created_namespaces = BTreeSet::new();
    for manifest in manifests {
        let applied = send::apply(objects, manifest, options).await;
        let applied = match applied {
            // A dry run does not create the namespaces that later objects need.
            Err(status)
                if options.dry_run && lacks_namespace(manifest, &status, &created_namespaces) =>
            {
                Ok(Applied {
                    outcome: ApplyOutcome::Created,
                    object: manifest.object.clone(),
                    warnings: manifest.warnings.clone(),
                })
            }
            applied => applied,
        };
        match applied {
            Ok(applied) => {
                if applied.outcome == ApplyOutcome::Created && *manifest.kind == NAMESPACE {
                    created_namespaces.insert(applied.object.name().to_owned());
                }
                report(manifest, Ok(&applied));
                accepted.push(applied);
            }
            Err(status) => report(manifest, Err(rejection_errors(manifest, &status))),
        }
    }
    accepted
}

/// Whether an object was rejected only because the dry run did not really create its namespace.
fn lacks_namespace(
    manifest: &Manifest,
    status: &Status,
    created_namespaces: &BTreeSet<String>,
) -> bool {
    status.reason() == Reason::NotFound && created_namespaces.contains(manifest.object.namespace())
}

/// The errors for a rejected object, with a hint if another field manager owns some of its fields.
fn rejection_errors(manifest: &Manifest, status: &Status) -> Vec<Error> {
    let mut errors = manifest.rejection_errors(status);
    let is_conflict = |cause: &orc_kube::field::Cause| cause.reason == "FieldManagerConflict";
    if status.causes().iter().any(is_conflict) {
        errors.push(Error::conflict(format!(
            "{}: these fields are owned by another field manager: remove them from the file, or take ownership with `--force-conflicts`",
            manifest.display_name()
        )));
    }
    errors
}
