//! Applies manifests in order, and continues after one is rejected.

use std::collections::BTreeSet;

use orc_base::Error;
use orc_kube::kinds::NAMESPACE;
use orc_kube::{Objects, Reason, Status, WriteOptions};

use crate::manifest::Manifest;
use crate::send::{self, Became, Sent};

/// Calls `report` after each manifest, and returns those that were accepted.
pub async fn apply(
    objects: &dyn Objects,
    all: &[Manifest],
    options: &WriteOptions,
    report: impl Fn(&Manifest, Result<&Sent, Vec<Error>>),
) -> Vec<Sent> {
    let mut done = Vec::new();
    let mut made = BTreeSet::new();
    for manifest in all {
        let sent = send::apply(objects, manifest, options).await;
        let sent = match sent {
            // A dry run makes no namespace for what is to be in it.
            Err(status) if options.dry_run && lacks_namespace(manifest, &status, &made) => {
                Ok(Sent {
                    became: Became::Created,
                    object: manifest.object.clone(),
                    warnings: Vec::new(),
                })
            }
            sent => sent,
        };
        match sent {
            Ok(sent) => {
                if sent.became == Became::Created && *manifest.kind == NAMESPACE {
                    made.insert(sent.object.name().to_owned());
                }
                report(manifest, Ok(&sent));
                done.push(sent);
            }
            Err(status) => report(manifest, Err(refused(manifest, &status))),
        }
    }
    done
}

/// Whether an object was refused only because the dry run did not really make its namespace.
fn lacks_namespace(manifest: &Manifest, status: &Status, made: &BTreeSet<String>) -> bool {
    status.reason() == Reason::NotFound && made.contains(manifest.object.namespace())
}

/// Why an object was refused, and what to do about fields of others.
fn refused(manifest: &Manifest, status: &Status) -> Vec<Error> {
    let mut all = manifest.refused(status);
    let is_taken = |cause: &orc_kube::field::Cause| cause.reason == "FieldManagerConflict";
    if status.causes().iter().any(is_taken) {
        all.push(Error::conflict(format!(
            "{}: these fields are owned by another field manager: remove them from the file, or take ownership with `--force-conflicts`",
            manifest.title()
        )));
    }
    all
}
