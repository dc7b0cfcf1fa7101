//! Secrets and configs: small files that are mounted into a container from memory.
//!
//! Inline content must survive a reboot, so it is stored next to the container's records, readable only by
//! root, until the container is removed. It is never part of a record, so it cannot be displayed by accident.
//! At each start the runtime copies the files into a tmpfs that is private to the container.

use std::collections::BTreeSet;
use std::path::PathBuf;

use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Id, Result};
use orc_host::container::{
    ContainerSpec, FileSource, InjectedFile, MAX_GIVEN_CONTENT, MAX_GIVEN_FILE,
};
use orc_runtime::spec::Mount;

use crate::config::effective::mount_target;
use crate::state::records::{ContainerRecord, SecretFileRecord};
use crate::state::store::Store;

const MAX_FILES: usize = 1024;

/// Validates the files and moves them out of `spec`. Returns their records, and the files for
/// [`save_contents`].
pub(crate) fn extract(
    spec: &mut ContainerSpec,
) -> Result<(Vec<SecretFileRecord>, Vec<InjectedFile>)> {
    let files = std::mem::take(&mut spec.files);
    validate(&files)?;
    let mut targets: BTreeSet<String> = spec
        .mounts
        .iter()
        .map(|mount| mount_target(mount.target()))
        .collect::<Result<_>>()?;
    let mut records = Vec::with_capacity(files.len());
    for file in &files {
        let target = mount_target(&file.target)?;
        if !targets.insert(target.clone()) {
            return Err(Error::invalid(format!("Duplicate mount point: {target}")));
        }
        records.push(SecretFileRecord {
            target,
            source: match &file.source {
                FileSource::Path(path) => Some(path.clone()),
                FileSource::Content(_) => None,
            },
            uid: file.uid,
            gid: file.gid,
            mode: file.mode,
        });
    }
    Ok((records, files))
}

fn validate(files: &[InjectedFile]) -> Result<()> {
    if files.len() > MAX_FILES {
        return Err(Error::invalid(format!(
            "too many secret and config files: {}, the limit is {MAX_FILES} per container",
            files.len()
        )));
    }
    let mut total = 0;
    for file in files {
        let invalid = |reason: &str| Error::invalid(format!("file {}: {reason}", file.target));
        if file.mode > 0o7777 {
            return Err(invalid(&format!(
                "invalid mode {:o}: the maximum is 7777",
                file.mode
            )));
        }
        match &file.source {
            FileSource::Path(path) if !path.is_absolute() => {
                return Err(invalid("source must be an absolute path"));
            }
            FileSource::Content(content) if content.0.len() > MAX_GIVEN_FILE => {
                return Err(invalid(&format!(
                    "content is larger than {} KiB: mount it instead",
                    MAX_GIVEN_FILE >> 10
                )));
            }
            FileSource::Content(content) => total += content.0.len(),
            FileSource::Path(_) => {}
        }
    }
    match total <= MAX_GIVEN_CONTENT {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "secret and config files exceed {} KiB in total: mount some of them instead",
            MAX_GIVEN_CONTENT >> 10
        ))),
    }
}

/// Stores the content of inline files.
pub(crate) fn save_contents(store: &Store, id: &Id, files: &[InjectedFile]) -> Result<()> {
    for (index, file) in files.iter().enumerate() {
        let FileSource::Content(content) = &file.source else {
            continue;
        };
        let path = content_path(store, id, index);
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory, 0o700)?;
        }
        fs::write_atomic(&path, &content.0, Durability::Synced)
            .context(|| format!("save the content of {}", file.target))?;
    }
    Ok(())
}

/// Returns the runtime's mounts for the files.
pub(crate) fn to_mounts(store: &Store, record: &ContainerRecord) -> Vec<Mount> {
    let files = record.files.iter().enumerate();
    files
        .map(|(index, file)| Mount::Copy {
            source: file
                .source
                .clone()
                .unwrap_or_else(|| content_path(store, &record.id, index)),
            target: file.target.clone(),
            uid: file.uid,
            gid: file.gid,
            mode: file.mode,
        })
        .collect()
}

fn content_path(store: &Store, id: &Id, index: usize) -> PathBuf {
    store.generated_file(id, "given").join(index.to_string())
}

#[cfg(test)]
mod tests {
    use orc_host::container::{self as host, Content};

    use super::*;

    fn file(target: &str, bytes: usize) -> InjectedFile {
        InjectedFile {
            target: target.into(),
            source: FileSource::Content(Content(vec![b'x'; bytes])),
            uid: 0,
            gid: 0,
            mode: 0o444,
        }
    }

    fn extract_error(files: Vec<InjectedFile>) -> String {
        let mut spec = ContainerSpec {
            files,
            mounts: vec![host::Mount::Tmpfs {
                target: "/taken".into(),
                size_bytes: None,
                mode: None,
                options: Vec::new(),
            }],
            ..ContainerSpec::default()
        };
        extract(&mut spec).unwrap_err().to_string()
    }

    #[test]
    fn rejects_invalid_files() {
        let path = InjectedFile {
            source: FileSource::Path("relative".into()),
            ..file("/a", 0)
        };
        let mode = InjectedFile {
            mode: 0o10000,
            ..file("/a", 0)
        };
        let large = (0..3).map(|n| file(&format!("/{n}"), MAX_GIVEN_FILE));
        for (files, expected) in [
            (vec![path], "absolute"),
            (vec![mode], "7777"),
            (
                vec![file("/a", 0), file("/a/", 0)],
                "Duplicate mount point: /a",
            ),
            (vec![file("/taken", 0)], "Duplicate mount point: /taken"),
            (vec![file("/a", MAX_GIVEN_FILE + 1)], "larger than"),
            (large.collect(), "in total"),
            (vec![file("relative", 0)], "relative"),
        ] {
            let error = extract_error(files);
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn content_is_kept_out_of_records() {
        let mut spec = ContainerSpec {
            files: vec![file("/run/secrets/s", 3)],
            ..ContainerSpec::default()
        };
        let (records, files) = extract(&mut spec).unwrap();
        assert_eq!((records.len(), files.len()), (1, 1));
        assert!(spec.files.is_empty());
        assert!(!format!("{records:?} {files:?}").contains("xxx"));
    }
}
