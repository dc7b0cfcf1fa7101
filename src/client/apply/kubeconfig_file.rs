//! Merges a cluster into the user's kubeconfig file.

use std::path::{Path, PathBuf};

use orc_base::fs::{Durability, create_dir_all, write_atomic};
use orc_base::{Context, Error, Kind, Result, os};
use orc_compose::output::render::document;
use serde_json::Value;

use crate::kubeconfig;

/// The first file in `KUBECONFIG`, or `~/.kube/config`.
pub fn default_path() -> Result<PathBuf> {
    let env = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let listed = env("KUBECONFIG").and_then(|files| std::env::split_paths(&files).next());
    let home = || Some(os::home()?.join(".kube/config"));
    listed
        .or_else(home)
        .ok_or_else(|| Error::invalid("cannot locate the kubeconfig: set KUBECONFIG or HOME"))
}

/// Merges `source` into the file under `name`, keeping a backup. Returns whether the file changed.
pub fn merge(path: &Path, source: &Value, name: &str) -> Result<bool> {
    // Resolve symlinks, so that the target is replaced and not the link.
    let path = &os::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let before = match kubeconfig::load_raw(path) {
        Err(error) if error.kind() == Kind::NotFound => None,
        read => Some(read?),
    };
    let after = kubeconfig::merge(
        before.clone().unwrap_or_else(kubeconfig::empty),
        source,
        name,
    );
    if before.as_ref() == Some(&after) {
        return Ok(false);
    }
    if let Some(directory) = path.parent() {
        create_dir_all(directory, 0o750)?;
    }
    if before.is_some() {
        let mut backup = path.as_os_str().to_owned();
        backup.push(".backup");
        let bytes = std::fs::read(path).context(|| format!("read {}", path.display()))?;
        write_atomic(Path::new(&backup), &bytes, Durability::Synced)?;
    }
    write_atomic(path, document(&after)?.as_bytes(), Durability::Synced)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn merge_backs_up_the_original_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("deep/config");
        let source = json!({
            "clusters": [{"name": "c", "cluster": {"server": "https://h:1"}}],
            "users": [{"name": "u", "user": {"token": "t"}}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        });
        assert!(merge(&path, &source, "orc").unwrap());
        assert!(!merge(&path, &source, "orc").unwrap());
        assert!(!directory.path().join("deep/config.backup").exists());
        let original = "# mine\ncurrent-context: work\nclusters: [{name: work, cluster: {certificate-authority: ca.pem}}]\n";
        std::fs::write(&path, original).unwrap();
        assert!(merge(&path, &source, "orc").unwrap());
        let backup = std::fs::read_to_string(directory.path().join("deep/config.backup")).unwrap();
        assert_eq!(backup, original);
        let merged = kubeconfig::load_raw(&path).unwrap();
        assert_eq!(merged["current-context"], "orc");
        // File references are not inlined.
        assert_eq!(
            merged["clusters"][0]["cluster"]["certificate-authority"],
            "ca.pem"
        );
        let mode = std::os::unix::fs::PermissionsExt::mode(&path.metadata().unwrap().permissions());
        assert_eq!(mode & 0o777, 0o600);
    }
}
