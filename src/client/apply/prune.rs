//! Deletes objects that were applied earlier and are no longer in the manifests.

use std::collections::BTreeSet;

use orc_kube::{
    DeleteOptions, LabelSelector, ListOptions, ObjectKind, Objects, Propagation, Reason, Scope,
    Status, Target,
};
use orc_marathon::lower::APP;

use crate::manifest::{Manifest, apply_order, display_name};
use crate::send;

/// Kind, namespace and name.
pub type ObjectKey = (String, String, String);

pub fn object_key(manifest: &Manifest) -> ObjectKey {
    let object = &manifest.object;
    (
        manifest.kind.storage(),
        object.namespace().to_owned(),
        object.name().to_owned(),
    )
}

/// The objects that match `labels` and are not in `keep`, in reverse apply order.
pub(crate) async fn unwanted(
    objects: &dyn Objects,
    mut scopes: Vec<Scope>,
    labels: &LabelSelector,
    keep: &BTreeSet<ObjectKey>,
) -> Result<Vec<Target>, Status> {
    scopes.sort_by_key(|scope| std::cmp::Reverse(apply_order(scope.kind)));
    let mut unwanted = Vec::new();
    for scope in &scopes {
        let options = ListOptions {
            labels: labels.clone(),
            ..ListOptions::default()
        };
        for object in objects.list(scope, &options).await?.items {
            let target = Target::for_object(scope.kind, &object);
            let key = (
                scope.kind.storage(),
                target.namespace.clone(),
                target.name.clone(),
            );
            if !keep.contains(&key) && !object.is_being_deleted() {
                unwanted.push(target);
            }
        }
    }
    Ok(unwanted)
}

/// Deletes the objects that Marathon apps no longer generate, unless `manifests` define them. Returns their
/// names. The label alone does not identify them, because `kubectl expose` copies it.
pub async fn remove_obsolete(
    objects: &dyn Objects,
    manifests: &[Manifest],
    is_selected: impl Fn(&Manifest) -> bool,
    dry_run: bool,
) -> Result<Vec<String>, Status> {
    let mut removed = Vec::new();
    let mut candidates = Vec::new();
    for app in manifests.iter().filter(|app| is_selected(app)) {
        candidates.extend(app.obsolete.iter().map(|target| (app, target)));
    }
    for (app, target) in candidates {
        let found = send::current(objects, target).await?;
        let is_obsolete = found.is_some_and(|found| found.label(APP) == app.object.label(APP))
            && manifests.iter().all(|other| other.target() != *target);
        if is_obsolete && remove(objects, target, dry_run).await? {
            removed.push(display_name(target.kind, &target.name));
        }
    }
    Ok(removed)
}

/// Deletes an object with background propagation. Returns whether it existed.
pub async fn remove(objects: &dyn Objects, target: &Target, dry_run: bool) -> Result<bool, Status> {
    let options = DeleteOptions {
        propagation: Some(Propagation::Background),
        dry_run,
        ..DeleteOptions::default()
    };
    match objects.delete(target, &options).await {
        Ok(_) => Ok(true),
        Err(status) if status.reason() == Reason::NotFound => Ok(false),
        Err(status) => Err(status),
    }
}

/// One scope per kind and namespace, and a single one for each cluster-scoped kind.
pub(crate) fn scopes(
    kinds: impl IntoIterator<Item = &'static ObjectKind>,
    namespaces: &[&str],
) -> Vec<Scope> {
    let mut all = Vec::new();
    for kind in kinds {
        match kind.namespaced {
            true => {
                let scopes = namespaces.iter().map(|name| Scope::namespaced(kind, name));
                all.extend(scopes);
            }
            false => all.push(Scope::all(kind)),
        }
    }
    all
}
