//! Follows the manifest directory. A file that becomes invalid keeps its last pod running, also across a restart:
//! the last valid content of each is in a subdirectory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orc_base::{Error, Result, fs};
use orc_kube::kinds::POD;
use orc_kube::pod_rules::{self, MIRROR};
use orc_kube::{FieldValidation, Object, draft, schema, seconds};
use orc_spec::digest::Digest;
use serde_json::json;

use crate::agent::known::Wanted;
use crate::agent::pods::Pods;
use crate::agent::shared::Shared;
use crate::agent::statics::state::{ByName, revise};
use crate::agent::unit::DesiredPod;

const PERIOD: Duration = Duration::from_secs(1);
const LAST_VALID: &str = ".last-valid";

#[derive(Default)]
struct Manifest {
    /// The content when it was last read, or why it could not be.
    content: Option<Result<Vec<u8>, String>>,
    /// The last valid pod.
    pod: Option<Object>,
}

/// Runs for ever.
pub(crate) async fn follow(shared: Arc<Shared>, pods: Arc<Pods>, directory: PathBuf) {
    let mut manifests = BTreeMap::new();
    loop {
        match scan(&shared, &directory, &mut manifests) {
            Ok(()) => apply(&shared, &pods, &manifests),
            Err(error) => tracing::debug!(%error, "cannot list the static pod manifests"),
        }
        tokio::time::sleep(PERIOD).await;
    }
}

fn scan(
    shared: &Shared,
    directory: &Path,
    manifests: &mut BTreeMap<PathBuf, Manifest>,
) -> Result<()> {
    let mut paths = fs::list(directory)?;
    // Editors leave backups and swap files.
    paths.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_manifest = [".yaml", ".yml", ".json"]
            .iter()
            .any(|end| name.ends_with(end));
        is_manifest && !name.starts_with('.') && path.is_file()
    });
    manifests.retain(|path, _| paths.contains(path));
    let copies = directory.join(LAST_VALID);
    for copy in fs::list(&copies)? {
        if !paths
            .iter()
            .any(|path| path.file_name() == copy.file_name())
        {
            fs::remove_file(&copy)?;
        }
    }
    for path in paths {
        let content = fs::read_limited(&path, orc_kube::MAX_BYTES as u64);
        let content = content.map_err(|error| error.to_string());
        let manifest = manifests.entry(path.clone()).or_default();
        if manifest.content.as_ref() == Some(&content) {
            continue;
        }
        manifest.content = Some(content.clone());
        let name = path.display().to_string();
        let copy = copies.join(path.file_name().unwrap_or_default());
        let bytes = content.map_err(Error::invalid);
        match bytes.and_then(|bytes| Ok((parse(shared, &name, &bytes)?, bytes))) {
            Ok((pod, bytes)) => {
                manifest.pod = Some(pod);
                let saved = fs::create_dir_all(&copies, 0o700)
                    .and_then(|()| fs::write_atomic(&copy, &bytes, fs::Durability::Synced));
                if let Err(error) = saved {
                    tracing::warn!(%error, file = name, "cannot save a copy of the static pod manifest");
                }
            }
            Err(error) => {
                tracing::warn!(%error, file = name, "ignoring an invalid static pod manifest");
                shared.warn_of_node("InvalidStaticPod", format!("{name}: {error}"));
                let saved = || parse(shared, &name, &std::fs::read(&copy).ok()?).ok();
                manifest.pod = manifest.pod.take().or_else(saved);
            }
        }
    }
    Ok(())
}

/// The pod of a manifest, as the kubelet makes it: named after the node, bound to it, and never evicted by a taint.
fn parse(shared: &Shared, name: &str, bytes: &[u8]) -> Result<Object> {
    let node = shared.parts.node.as_str();
    let value = orc_kube::json::from_yaml(&orc_base::text::decode(name, bytes)?);
    let mut pod = Object::from_value(value.map_err(Error::invalid)?)?;
    if (pod.api_version(), pod.kind()) != ("v1", "Pod") || pod.name().is_empty() {
        return Err(Error::invalid("expected one v1 Pod with a name"));
    }
    schema::check(&POD, &mut pod, FieldValidation::Strict)?;
    pod_rules::check_static(&pod).map_err(Error::invalid)?;
    pod_rules::check_isolation(&pod).map_err(Error::invalid)?;
    if !pod.text(&["spec", "runtimeClassName"]).is_empty() {
        return Err(Error::invalid(
            "runtimeClassName: a static pod may not refer to other API objects",
        ));
    }
    // Before the defaults, so that a release with other defaults does not restart the pod.
    let hash = Digest::of(&pod.to_bytes());
    pod.set(&["metadata", "annotations", MIRROR], hash.hex());
    pod.set(
        &["metadata", "annotations", "kubernetes.io/config.source"],
        "file",
    );
    let name = format!("{}-{node}", pod.name());
    pod.set(&["metadata", "name"], name);
    pod.set_default(&["metadata", "namespace"], "default");
    pod.set(&["spec", "nodeName"], node);
    let mut tolerations = pod.list(&["spec", "tolerations"]).to_vec();
    tolerations.push(json!({ "operator": "Exists", "effect": "NoExecute" }));
    pod.set(&["spec", "tolerations"], tolerations);
    draft::complete(&POD, &mut pod, shared.now());
    draft::validated(&POD, &pod, None)?;
    Ok(pod)
}

/// Ends the pods that no manifest has any more, and starts the others once their name is free.
fn apply(shared: &Shared, pods: &Pods, manifests: &BTreeMap<PathBuf, Manifest>) {
    let mut wanted = ByName::new();
    // Of two files with the same pod name, the first counts.
    for pod in manifests.values().rev().flat_map(|file| &file.pod) {
        let name = (pod.namespace().to_owned(), pod.name().to_owned());
        wanted.insert(name, pod.clone());
    }
    let mut state = shared.statics.lock();
    let before = state.pods.len();
    state.pods.retain(|_, pod| pods.has(pod.uid()));
    let mut changed = Vec::new();
    for (name, pod) in &mut state.pods {
        if wanted.get(name).map(Object::uid) != Some(pod.uid()) && !pod.is_being_deleted() {
            let grace = pod.get(&["spec", "terminationGracePeriodSeconds"]).clone();
            pod.set(&["metadata", "deletionGracePeriodSeconds"], grace);
            let now = seconds(shared.now());
            changed.push(revise(pod, &["metadata", "deletionTimestamp"], now));
        }
    }
    for (name, pod) in wanted {
        state.pods.entry(name).or_insert_with(|| {
            changed.push(pod.clone());
            pod
        });
    }
    if !changed.is_empty() || state.pods.len() != before {
        shared.statics.changed.notify_one();
    }
    for pod in changed {
        let uid = pod.uid().to_owned();
        match DesiredPod::read(pod.into_value()) {
            Ok(wish) => pods.tell(&uid, |mail| mail.wanted = Some(Wanted::Pod(Arc::new(wish)))),
            Err(error) => tracing::warn!(%error, "ignoring a pod that cannot be decoded"),
        }
    }
    let uids: BTreeSet<&str> = state.pods.values().map(Object::uid).collect();
    pods.keep(|uid| !pod_rules::is_static(uid) || uids.contains(uid));
}
