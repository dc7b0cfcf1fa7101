//! Reads the static pod manifest directory. If a file becomes invalid, its last valid pod is kept, even
//! across a restart: a subdirectory holds the last valid content of each file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orc_base::duty::Duty;
use orc_base::{Clock, Error, Result, Time, fs};
use orc_kube::kinds::POD;
use orc_kube::pod_rules::{self, MIRROR_ANNOTATION};
use orc_kube::{FieldValidation, MAX_BYTES, Object, schema, validation};
use orc_kubelet::Manifests;
use serde_json::json;
use tokio::sync::mpsc;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const LAST_VALID_DIR: &str = ".last-valid";

#[derive(Default)]
struct ManifestFile {
    /// The result of the last read.
    content: Option<Result<Vec<u8>, String>>,
    /// The last valid pod.
    pod: Option<Object>,
}

/// Sends the directory's pods every second, until the receiver is dropped.
pub(crate) async fn poll(
    directory: PathBuf,
    node: String,
    clock: Arc<dyn Clock>,
    agent: mpsc::Sender<Manifests>,
) {
    let (mut duty, mut files) = (
        Duty::new("static-pod-files", POLL_INTERVAL),
        BTreeMap::new(),
    );
    while let Ok(permit) = agent.reserve().await {
        duty.tick(async {
            permit.send(scan(&directory, &node, clock.now(), &mut files)?);
            Ok(())
        })
        .await;
    }
}

fn scan(
    directory: &Path,
    node: &str,
    now: Time,
    files: &mut BTreeMap<PathBuf, ManifestFile>,
) -> Result<Manifests> {
    let mut paths = fs::list(directory)?;
    // Editors leave backups and swap files.
    paths.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_manifest = [".yaml", ".yml", ".json"]
            .iter()
            .any(|suffix| name.ends_with(suffix));
        is_manifest && !name.starts_with('.') && path.is_file()
    });
    files.retain(|path, _| paths.contains(path));
    let copies = directory.join(LAST_VALID_DIR);
    for copy in fs::list(&copies)? {
        if !paths
            .iter()
            .any(|path| path.file_name() == copy.file_name())
        {
            fs::remove_file(&copy)?;
        }
    }
    let read = |path: &Path| fs::read_limited(path, MAX_BYTES as u64);
    let mut errors = Vec::new();
    for path in paths {
        let content = read(&path).map_err(|error| error.to_string());
        let file = files.entry(path.clone()).or_default();
        if file.content.as_ref() == Some(&content) {
            continue;
        }
        file.content = Some(content.clone());
        let name = path.display().to_string();
        let copy = copies.join(path.file_name().unwrap_or_default());
        let bytes = content.map_err(Error::invalid);
        match bytes.and_then(|bytes| Ok((parse(node, &name, &bytes, now)?, bytes))) {
            Ok((pod, bytes)) => {
                file.pod = Some(pod);
                let saved = fs::create_dir_all(&copies, 0o700)
                    .and_then(|()| fs::write_atomic(&copy, &bytes, fs::Durability::Synced));
                if let Err(error) = saved {
                    tracing::warn!(%error, file = name, "cannot save a copy of the static pod manifest");
                }
            }
            Err(error) => {
                tracing::warn!(%error, file = name, "ignoring an invalid static pod manifest");
                errors.push(format!("{name}: {error}"));
                let saved = || parse(node, &name, &read(&copy).ok()?, now).ok();
                file.pod = file.pod.take().or_else(saved);
            }
        }
    }
    let pods = files.values().filter_map(|file| file.pod.clone()).collect();
    Ok(Manifests { pods, errors })
}

/// Builds a manifest's pod as the kubelet does: named after the node, bound to it, and never evicted by a
/// taint.
fn parse(node: &str, name: &str, bytes: &[u8], now: Time) -> Result<Object> {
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
    // Hash before applying defaults, so that a release with different defaults does not restart the pod.
    let hash = pod_rules::hash(&pod.to_bytes());
    pod.set(&["metadata", "annotations", MIRROR_ANNOTATION], hash);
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
    validation::prepare_new(&POD, &mut pod, now);
    validation::validate(&POD, &pod, None)?;
    Ok(pod)
}

#[cfg(test)]
mod tests;
