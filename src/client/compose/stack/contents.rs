//! The contents of a project's configs, secrets and bind-mounted files, which the nodes of a cluster cannot read.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Kind, Result};
use orc_host::container::Content;

use crate::model::Project;
use crate::model::paths::Stat;
use crate::model::resources::FileSource;

/// Larger bind-mounted files are not uploaded.
const MAX_BIND_FILE_BYTES: usize = 500 << 10;

/// The contents to upload for a project. Configs and secrets are keyed as in the Compose file; `external`
/// ones are omitted.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Contents {
    pub configs: BTreeMap<String, Content>,
    pub secrets: BTreeMap<String, Content>,
    /// Small project files that are mounted read-only, by path.
    pub files: BTreeMap<PathBuf, LocalFile>,
}

/// The content and attributes of a local file.
#[derive(Debug, Clone, PartialEq)]
pub struct LocalFile {
    pub content: Content,
    /// Permission bits.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

/// Reads the configs, secrets and bind-mounted files.
pub fn read_all(project: &Project) -> Result<Contents> {
    Ok(Contents {
        files: read_bind_files(project)?,
        ..read_sources(project)?
    })
}

/// Reads only the configs and secrets.
pub fn read_sources(project: &Project) -> Result<Contents> {
    let read_section = |kind: &str, sources: &BTreeMap<String, FileSource>| {
        let managed = sources.iter().filter(|(_, source)| !source.external);
        managed
            .map(|(key, source)| {
                let content = content(project, source).context(|| format!("{kind} {key}"))?;
                Ok((key.clone(), Content(content)))
            })
            .collect::<Result<_>>()
    };
    Ok(Contents {
        configs: read_section("config", &project.configs)?,
        secrets: read_section("secret", &project.secrets)?,
        files: BTreeMap::new(),
    })
}

pub(crate) fn content(project: &Project, source: &FileSource) -> Result<Vec<u8>> {
    if let Some(content) = source.plaintext()? {
        return Ok(content);
    }
    if let Some(content) = &source.file_content {
        return Ok(content.0.clone());
    }
    if let Some(content) = &source.content {
        return Ok(content.clone().into_bytes());
    }
    if let Some(name) = &source.environment {
        let value = project.environment.get(name).cloned();
        return value
            .map(String::into_bytes)
            .ok_or_else(|| Error::not_found(format!("environment variable {name} must be set")));
    }
    let path = source.file.as_deref().unwrap_or(Path::new(""));
    project
        .paths
        .read(path)
        .map_err(|error| match error.kind() {
            Kind::Exhausted => Error::exhausted(format!(
                "{} exceeds the cluster's limit of 1 MiB: put it on a volume",
                path.display()
            )),
            _ => error,
        })
}

/// Reads the small files under the project directory that services mount read-only.
fn read_bind_files(project: &Project) -> Result<BTreeMap<PathBuf, LocalFile>> {
    let volumes = project
        .services
        .values()
        .flat_map(|service| &service.volumes);
    let binds = volumes.filter(|volume| volume.kind == "bind" && volume.read_only);
    let paths = binds.filter_map(|volume| volume.source.as_deref().map(PathBuf::from));
    let mut all = BTreeMap::new();
    for path in paths.filter(|path| path.starts_with(&project.working_dir)) {
        let Some(Stat {
            mode,
            owner: (uid, gid),
            ..
        }) = project.paths.small_file(&path, MAX_BIND_FILE_BYTES)
        else {
            continue;
        };
        let content = Content(project.paths.read(&path)?);
        let file = LocalFile {
            content,
            mode,
            uid,
            gid,
        };
        all.insert(path, file);
    }
    Ok(all)
}
