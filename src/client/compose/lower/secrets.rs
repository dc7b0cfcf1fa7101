//! Converts a service's secrets and configs to read-only files in its containers.
//!
//! A host file is bind-mounted unless an owner or mode is set. Everything else is placed in memory by the
//! host when the container starts: inline `content`, values of environment variables, and copies of files
//! with a different owner or mode.

use std::path::PathBuf;

use orc_base::{Error, Result};
use orc_host::container::{
    Content, FileSource as Source, InjectedFile, MAX_GIVEN_CONTENT, MAX_GIVEN_FILE, Mount,
    Submounts,
};
use orc_notation::digest::Digest;

use crate::model::Project;
use crate::model::resources::FileSource;
use crate::model::service::{FileReference, Service};
use crate::state::digest;

/// The default file mode, as in docker compose.
const DEFAULT_MODE: u32 = 0o444;

/// Returns the secrets and configs that are placed in memory.
pub(crate) fn memory_files(project: &Project, service: &Service) -> Result<Vec<InjectedFile>> {
    let mut total = 0;
    let mut files = Vec::new();
    for resolved in resolve_files(project, service) {
        let Some(file) = resolved?.memory_file(project)? else {
            continue;
        };
        if let Source::Content(content) = &file.source {
            total += content.0.len();
        }
        files.push(file);
    }
    match total <= MAX_GIVEN_CONTENT {
        true => Ok(files),
        false => Err(Error::invalid(format!(
            "secrets and configs exceed {} KiB in total: move some of them to files",
            MAX_GIVEN_CONTENT >> 10
        ))),
    }
}

/// Returns the secrets and configs that are bind-mounted.
pub(crate) fn binds(project: &Project, service: &Service) -> Result<Vec<Mount>> {
    let mut mounts = Vec::new();
    for resolved in resolve_files(project, service) {
        let resolved = resolved?;
        if let Some(source) = resolved.bind_source() {
            mounts.push(Mount::Bind {
                source: orc_base::os::daemon_path(source),
                target: resolved.target(),
                read_only: true,
                propagation: None,
                create_source: false,
                submounts: Submounts::Follow,
            });
        }
    }
    Ok(mounts)
}

/// The target, owner and mode of a secret or config, for a cluster, which stores the content itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SecretMount<'a> {
    /// False for a config.
    pub(crate) is_secret: bool,
    /// The key in the Compose file.
    pub(crate) key: &'a str,
    /// Absolute path in the container.
    pub(crate) target: String,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// Permission bits.
    pub(crate) mode: u32,
}

/// Returns the mounts of all secrets and configs of a service.
pub(crate) fn secret_mounts<'a>(
    project: &'a Project,
    service: &'a Service,
) -> Result<Vec<SecretMount<'a>>> {
    resolve_files(project, service)
        .map(|resolved| {
            let resolved = resolved?;
            Ok(SecretMount {
                is_secret: resolved.kind == "secret",
                key: &resolved.reference.source,
                target: resolved.target(),
                uid: resolved.parse_id("uid", resolved.reference.uid.as_deref())?,
                gid: resolved.parse_id("gid", resolved.reference.gid.as_deref())?,
                mode: resolved.mode()?,
            })
        })
        .collect()
}

/// Returns the path or content digest of each secret and config, for the service's inputs digest.
pub(crate) fn digests(project: &Project, service: &Service) -> Vec<String> {
    resolve_files(project, service)
        .filter_map(Result::ok)
        .map(|resolved| {
            match (
                &resolved.source.decrypted,
                &resolved.source.file,
                resolved.content(project),
            ) {
                (Some(Ok(content)), ..) => Digest::of(&content.0).to_string(),
                (_, Some(path), _) => path.display().to_string(),
                (_, None, Some(content)) => digest::sha256_hex(content),
                (_, None, None) => String::new(),
            }
        })
        .collect()
}

/// A service's reference to a secret or config, together with its definition.
struct ResolvedFile<'a> {
    /// `secret` or `config`.
    kind: &'static str,
    reference: &'a FileReference,
    source: &'a FileSource,
}

fn resolve_files<'a>(
    project: &'a Project,
    service: &'a Service,
) -> impl Iterator<Item = Result<ResolvedFile<'a>>> {
    let secrets = service
        .secrets
        .iter()
        .map(|reference| ("secret", reference, project.secrets.get(&reference.source)));
    let configs = service
        .configs
        .iter()
        .map(|reference| ("config", reference, project.configs.get(&reference.source)));
    secrets
        .chain(configs)
        .map(|(kind, reference, source)| match source {
            Some(source) => Ok(ResolvedFile {
                kind,
                reference,
                source,
            }),
            None => Err(Error::not_found(format!(
                "{kind} {} is not declared",
                reference.source
            ))),
        })
}

impl<'a> ResolvedFile<'a> {
    /// Returns the host file, if it can be bind-mounted unchanged.
    fn bind_source(&self) -> Option<&'a PathBuf> {
        let reference = self.reference;
        let has_no_overrides =
            reference.uid.is_none() && reference.gid.is_none() && reference.mode.is_none();
        self.source
            .file
            .as_ref()
            .filter(|_| has_no_overrides && self.source.decrypted.is_none())
    }

    fn content(&self, project: &'a Project) -> Option<&'a str> {
        match (&self.source.content, &self.source.environment) {
            (Some(content), _) => Some(content),
            (None, Some(variable)) => {
                Some(project.environment.get(variable).map_or("", String::as_str))
            }
            (None, None) => None,
        }
    }

    /// Returns the in-memory file, or `None` if it is bind-mounted.
    fn memory_file(&self, project: &Project) -> Result<Option<InjectedFile>> {
        if self.bind_source().is_some() {
            return Ok(None);
        }
        let plaintext = self.source.plaintext()?.map(Content);
        let source = match (
            plaintext.as_ref().or(self.source.file_content.as_ref()),
            &self.source.file,
        ) {
            (Some(content), _) => Source::Content(content.clone()),
            (None, Some(path)) => Source::Path(path.clone()),
            (None, None) => Source::Content(Content(self.bytes(project)?)),
        };
        Ok(Some(InjectedFile {
            target: self.target(),
            source,
            uid: self.parse_id("uid", self.reference.uid.as_deref())?,
            gid: self.parse_id("gid", self.reference.gid.as_deref())?,
            mode: self.mode()?,
        }))
    }

    fn bytes(&self, project: &Project) -> Result<Vec<u8>> {
        let (kind, name) = (self.kind, &self.reference.source);
        if self.source.content.is_none()
            && let Some(variable) = &self.source.environment
            && !project.environment.contains_key(variable)
        {
            return Err(Error::invalid(format!(
                "{kind} {name} requires environment variable {variable}, which is not set"
            )));
        }
        let content = self.content(project).ok_or_else(|| {
            Error::unsupported(format!(
                "{kind} {name} is stored externally, which is not supported"
            ))
        })?;
        match content.len() <= MAX_GIVEN_FILE {
            true => Ok(content.as_bytes().to_vec()),
            false => Err(Error::invalid(format!(
                "{kind} {name} is larger than {} KiB: move it to a file",
                MAX_GIVEN_FILE >> 10
            ))),
        }
    }

    /// Parses a UID or GID. Names are not supported, because the file is created before the image's user
    /// database can be read.
    fn parse_id(&self, key: &str, text: Option<&str>) -> Result<u32> {
        let text = text.unwrap_or("0");
        text.parse().map_err(|_| {
            Error::invalid(format!(
                "{} {}: {key} `{text}` is not a number",
                self.kind, self.reference.source
            ))
        })
    }

    fn mode(&self) -> Result<u32> {
        let Some(text) = self.reference.mode.as_deref() else {
            return Ok(DEFAULT_MODE);
        };
        u32::from_str_radix(text, 8)
            .ok()
            .filter(|mode| *mode <= 0o7777)
            .ok_or_else(|| {
                Error::invalid(format!(
                    "{} {}: invalid mode `{text}`: use octal permissions such as 0440",
                    self.kind, self.reference.source
                ))
            })
    }

    /// Defaults to `/run/secrets/<name>` for a secret and `/<name>` for a config.
    fn target(&self) -> String {
        let name = self
            .reference
            .target
            .as_deref()
            .unwrap_or(&self.reference.source);
        match (self.kind, name.starts_with('/')) {
            (_, true) => name.to_owned(),
            ("secret", false) => format!("/run/secrets/{name}"),
            _ => format!("/{name}"),
        }
    }
}
