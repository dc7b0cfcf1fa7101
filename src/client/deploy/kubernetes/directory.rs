//! Writes a project's Kubernetes objects to a directory: one file per object, and a `kustomization.yaml` that
//! lists them for `kubectl apply -k`.
//!
//! Files from an earlier run are removed. A directory that contains any other file is rejected, so that no
//! user file is lost.

use std::fs;
use std::io::Read;
use std::path::Path;

use orc_base::{Context, Error, Result};
use orc_compose::output::render::document;
use serde_json::{Value, json};

use crate::kubernetes::bundle::Bundle;

/// The first line of each file.
const HEADER: &str = "# Made by `orc compose bridge convert`; overwritten when it runs again.\n";
/// The prefix of `HEADER` that is the same in all releases.
const MARKER: &str = "# Made by `orc compose bridge convert`;";
const KUSTOMIZATION: &str = "kustomization.yaml";

/// Writes all files and returns the number of objects.
pub fn write(bundle: &Bundle, directory: &Path) -> Result<usize> {
    clear(directory)?;
    fs::create_dir_all(directory).context(|| format!("create {}", directory.display()))?;
    let names: Vec<String> = bundle
        .objects
        .iter()
        .map(|(stem, _)| format!("{stem}.yaml"))
        .collect();
    let list = json!({
        "apiVersion": "kustomize.config.k8s.io/v1beta1",
        "kind": "Kustomization",
        "resources": names,
    });
    // Write the kustomization first, so that every listed file is known to be generated.
    write_yaml(directory, KUSTOMIZATION, &list)?;
    for (name, (_, object)) in names.iter().zip(&bundle.objects) {
        write_yaml(directory, name, object)?;
    }
    Ok(bundle.objects.len())
}

fn write_yaml(directory: &Path, name: &str, json: &Value) -> Result<()> {
    let path = directory.join(name);
    let text = format!("{HEADER}{}", document(json)?);
    fs::write(&path, text).context(|| format!("write {}", path.display()))
}

/// Removes the files that an earlier run generated.
fn clear(directory: &Path) -> Result<()> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        entries => entries.context(|| format!("read {}", directory.display()))?,
    };
    let mut generated = Vec::new();
    for entry in entries {
        let path = entry
            .context(|| format!("read {}", directory.display()))?
            .path();
        if !is_generated(&path) {
            return Err(Error::conflict(format!(
                "{} contains {}, which this command did not generate: choose another directory with `-o`",
                directory.display(),
                path.file_name().unwrap_or_default().to_string_lossy()
            )));
        }
        generated.push(path);
    }
    for path in generated {
        fs::remove_file(&path).context(|| format!("remove {}", path.display()))?;
    }
    Ok(())
}

/// Whether the file starts with `MARKER`.
fn is_generated(path: &Path) -> bool {
    let mut prefix = vec![0; MARKER.len()];
    let is_file = fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_file());
    let read = || fs::File::open(path)?.read_exact(&mut prefix);
    is_file && { read }().is_ok() && prefix == MARKER.as_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bundle(stems: &[&str]) -> Bundle {
        let object = |stem: &&str| ((*stem).to_owned(), json!({"kind": "Namespace"}));
        Bundle {
            objects: stems.iter().map(object).collect(),
            warnings: Vec::new(),
        }
    }

    fn names(directory: &Path) -> Vec<String> {
        let mut names: Vec<String> = fs::read_dir(directory)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn only_generated_files_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let out = directory.path().join("deep/out");
        write(&bundle(&["a", "b"]), &out).unwrap();
        assert_eq!(names(&out), ["a.yaml", "b.yaml", KUSTOMIZATION]);
        write(&bundle(&["b"]), &out).unwrap();
        assert_eq!(names(&out), ["b.yaml", KUSTOMIZATION]);
        fs::write(out.join("mine.yaml"), "kind: Mine\n").unwrap();
        let error = write(&bundle(&["c"]), &out).unwrap_err().to_string();
        assert!(
            error.contains("contains mine.yaml, which this command did not generate"),
            "{error}"
        );
        assert_eq!(names(&out), ["b.yaml", KUSTOMIZATION, "mine.yaml"]);
    }
}
