//! `orc kube config`: the administrator's kubeconfig, printed or merged into the user's own.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Args;
use orc_apply::connect::nowhere;
use orc_apply::kubeconfig;
use orc_base::fs::{Durability, create_dir_all, write_atomic};
use orc_base::{Context, Error, Kind, Result};
use orc_compose::output::render::document;
use serde_json::Value;

use crate::cli::cluster::reach::ClusterFlags;
use crate::cli::failure::{OK, Outcome};
use crate::cli::session::Session;
use orc_ui::out;

/// Print the cluster's kubeconfig, or merge it into your own
#[derive(Debug, Args)]
pub(super) struct Config {
    /// Merge into the first file in KUBECONFIG, or ~/.kube/config, and switch to the new context; a
    /// backup of the file is kept next to it
    #[arg(long)]
    merge: bool,
    /// Name of the cluster, user and context in the kubeconfig
    #[arg(long, value_name = "NAME", default_value = "orc")]
    name: String,
    // `orc kube config get-contexts` is kubectl's.
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<OsString>,
}

impl Config {
    /// Whether it is not kubectl's command of the same name.
    pub(super) fn is_own(&self) -> bool {
        self.rest.is_empty()
    }

    /// As kubectl is given them.
    pub(super) fn words(&self) -> Vec<OsString> {
        let own = std::iter::once(OsString::from("config"));
        own.chain(self.rest.iter().cloned()).collect()
    }

    pub(super) async fn run(&self, session: &Session, flags: &ClusterFlags) -> Outcome {
        let found = flags.find(session).await?.ok_or_else(nowhere)?;
        if found.is_own {
            let state = session.membership().await?.state().await?;
            crate::cli::swarm::lost_address(&state).inspect(|text| out::warning(text));
        }
        let mut own = found.config;
        if let Some(context) = &flags.context {
            own["current-context"] = context.as_str().into();
        }
        // What cannot be used is told now, not when kubectl needs it.
        kubeconfig::access(&own, None)?;
        if !self.merge {
            let named = kubeconfig::merge(kubeconfig::empty(), &own, &self.name);
            out::bytes(document(&named)?.as_bytes());
            return Ok(OK);
        }
        let path = place()?;
        match merge(&path, &own, &self.name)? {
            true => out::note(&format!(
                "Updated {}: the current context is now {}",
                path.display(),
                self.name
            )),
            false => out::note(&format!("{} is already up to date", path.display())),
        }
        Ok(OK)
    }
}

/// Where kubectl looks first.
fn place() -> Result<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let listed = set("KUBECONFIG").and_then(|files| std::env::split_paths(&files).next());
    let home = || Some(PathBuf::from(set("HOME")?).join(".kube/config"));
    listed
        .or_else(home)
        .ok_or_else(|| Error::invalid("cannot locate the kubeconfig: set KUBECONFIG or HOME"))
}

/// Whether the file is another one now.
fn merge(path: &Path, own: &Value, name: &str) -> Result<bool> {
    // The file behind a link is written, not the link.
    let path = &std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let before = match kubeconfig::load_plain(path) {
        Err(error) if error.kind() == Kind::NotFound => None,
        read => Some(read?),
    };
    let after = kubeconfig::merge(before.clone().unwrap_or_else(kubeconfig::empty), own, name);
    if before.as_ref() == Some(&after) {
        return Ok(false);
    }
    if let Some(directory) = path.parent() {
        create_dir_all(directory, 0o750)?;
    }
    if before.is_some() {
        let mut kept = path.as_os_str().to_owned();
        kept.push(".backup");
        let bytes = std::fs::read(path).context(|| format!("read {}", path.display()))?;
        write_atomic(Path::new(&kept), &bytes, Durability::Synced)?;
    }
    write_atomic(path, document(&after)?.as_bytes(), Durability::Synced)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_file_as_it_was_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("deep/config");
        let own = json!({
            "clusters": [{"name": "c", "cluster": {"server": "https://h:1"}}],
            "users": [{"name": "u", "user": {"token": "t"}}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        });
        assert!(merge(&path, &own, "orc").unwrap());
        assert!(!merge(&path, &own, "orc").unwrap());
        assert!(!directory.path().join("deep/config.backup").exists());
        let mine = "# mine\ncurrent-context: work\nclusters: [{name: work, cluster: {certificate-authority: ca.pem}}]\n";
        std::fs::write(&path, mine).unwrap();
        assert!(merge(&path, &own, "orc").unwrap());
        let kept = std::fs::read_to_string(directory.path().join("deep/config.backup")).unwrap();
        assert_eq!(kept, mine);
        let now = kubeconfig::load_plain(&path).unwrap();
        assert_eq!(now["current-context"], "orc");
        // Names of files stay names of files.
        assert_eq!(
            now["clusters"][0]["cluster"]["certificate-authority"],
            "ca.pem"
        );
        let mode = std::os::unix::fs::PermissionsExt::mode(&path.metadata().unwrap().permissions());
        assert_eq!(mode & 0o777, 0o600);
    }
}
