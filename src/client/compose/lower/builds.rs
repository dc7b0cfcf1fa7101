//! Converts the `build` section of a service to a build request.
//!
//! The conversion is pure. Files that the host does not read itself (secrets, a Dockerfile outside the
//! context) are only named here and are read by `image_build.rs`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::{Error, Result};
use orc_host::image::build::{BuildSpec, ContextSource, DockerfileSource, Secret, SshAgent};
use orc_notation::git::is_remote_context;

use crate::image_build::{ImageBuild, Overrides};
use crate::key_files::KeyFiles;
use crate::load::files::join;
use crate::lower::convert_ulimits;
use crate::lower::resources::positive;
use crate::model::Project;
use crate::model::service::{Build, Service};
use crate::state::labels;

pub(crate) fn build(
    project: &Project,
    service: &Service,
    build: &Build,
    overrides: &Overrides,
) -> Result<ImageBuild> {
    lower(project, service, build, overrides)
        .map_err(|error| error.within(format!("build of service {}", service.name)))
}

fn lower(
    project: &Project,
    service: &Service,
    build: &Build,
    overrides: &Overrides,
) -> Result<ImageBuild> {
    let context = match build.context.as_deref() {
        Some(context) => context_source(project, context)?,
        None => ContextSource::Empty,
    };
    let (dockerfile, external_dockerfile) = dockerfile(build, &context);
    let (secrets, secret_files) = secrets(project, build)?;
    let contexts = build.additional_contexts.iter();
    let mut args = build.args.clone();
    args.extend(overrides.args.clone());
    let mut label_set = build.labels.clone();
    label_set.insert(labels::PROJECT.into(), project.name.clone());
    label_set.insert(labels::SERVICE.into(), service.name.clone());
    let name = service.image_name(&project.name);
    let extra_tags = build.tags.iter().filter(|tag| **tag != name).cloned();
    let tags = std::iter::once(name.clone()).chain(extra_tags).collect();
    let spec = BuildSpec {
        contexts: contexts
            .map(|(name, text)| Ok((name.clone(), context_source(project, text)?)))
            .collect::<Result<_>>()?,
        context,
        dockerfile,
        target: build.target.clone().filter(|target| !target.is_empty()),
        tags,
        args,
        labels: label_set,
        platform: platform(service, build, overrides),
        pull: build.pull || overrides.pull,
        no_cache: build.no_cache || overrides.no_cache,
        no_cache_filter: build.no_cache_filter.clone(),
        cache_from: build.cache_from.clone(),
        cache_to: build.cache_to.clone(),
        secrets,
        ssh: ssh_agents(project, build, overrides)?,
        network: network(build)?,
        extra_hosts: build
            .extra_hosts
            .iter()
            .filter_map(|line| line.split_once('='))
            .map(|(name, address)| (name.to_owned(), address.to_owned()))
            .collect(),
        shm_bytes: build.shm_size.and_then(positive),
        ulimits: convert_ulimits(&build.ulimits),
        resources: orc_host::container::Resources {
            memory_bytes: overrides.memory_bytes,
            ..Default::default()
        },
        allow: entitlements(build),
        denies_downloads: build.denies_downloads,
        check: overrides.check,
        debug: overrides.debug,
        ..BuildSpec::default()
    };
    Ok(ImageBuild {
        spec,
        secret_files,
        dockerfile: external_dockerfile,
        key_files: KeyFiles::of(project),
    })
}

/// Parses a build context. Local paths are already absolute.
fn context_source(project: &Project, text: &str) -> Result<ContextSource> {
    if let Some(other) = text.strip_prefix("service:") {
        let service = project
            .service(other)
            .ok_or_else(|| project.no_such_service(other))?;
        return Ok(ContextSource::Image(service.image_name(&project.name)));
    }
    if let Some(image) = text.strip_prefix("docker-image://") {
        return Ok(ContextSource::Image(image.into()));
    }
    if let Some(layout) = text.strip_prefix("oci-layout://") {
        let name = layout.rfind('/').map_or(0, |slash| slash + 1);
        let version = layout[name..].find(['@', ':']).map(|at| name + at);
        let (path, version) = layout.split_at(version.unwrap_or(layout.len()));
        return Ok(ContextSource::Layout {
            path: join(&project.working_dir, path),
            version: version.into(),
        });
    }
    Ok(match is_remote_context(text) {
        true => ContextSource::Remote(text.into()),
        false => ContextSource::Directory {
            path: text.into(),
            identity: None,
        },
    })
}

/// Returns the Dockerfile source, plus its local path if it is outside the context.
fn dockerfile(build: &Build, context: &ContextSource) -> (DockerfileSource, Option<PathBuf>) {
    if let Some(text) = &build.dockerfile_inline {
        let inline = DockerfileSource::Text {
            name: "dockerfile_inline".into(),
            text: text.clone(),
            ignore: None,
        };
        return (inline, None);
    }
    let path = build.dockerfile.as_deref().unwrap_or("Dockerfile");
    let ContextSource::Directory { path: root, .. } = context else {
        return (DockerfileSource::Path(path.into()), None);
    };
    let full_path = join(root, path);
    match full_path.strip_prefix(root).ok().and_then(Path::to_str) {
        Some(relative) => (
            DockerfileSource::Path(orc_base::os::to_slash(relative)),
            None,
        ),
        None => (DockerfileSource::default(), Some(full_path)),
    }
}

type Secrets = (Vec<Secret>, Vec<(String, PathBuf)>);

/// Returns the secrets whose values are known, and those that must be read from files.
fn secrets(project: &Project, build: &Build) -> Result<Secrets> {
    let (mut inline_secrets, mut files) = (Vec::new(), Vec::new());
    for reference in &build.secrets {
        let id = reference
            .target
            .clone()
            .unwrap_or_else(|| reference.source.clone());
        let source = project.secrets.get(&reference.source).ok_or_else(|| {
            Error::not_found(format!("build secret {} is not declared", reference.source))
        })?;
        if let Some(value) = source.plaintext()? {
            inline_secrets.push(Secret { id, value });
            continue;
        }
        let value = match (&source.file, &source.content, &source.environment) {
            (Some(file), ..) => {
                files.push((id, file.clone()));
                continue;
            }
            (None, Some(content), _) => content.clone(),
            (None, None, Some(variable)) => {
                project.environment.get(variable).cloned().ok_or_else(|| {
                    Error::invalid(format!(
                        "secret {} requires environment variable {variable}, which is not set",
                        reference.source
                    ))
                })?
            }
            (None, None, None) => {
                return Err(Error::unsupported(format!(
                    "secret {} is stored externally, which is not supported",
                    reference.source
                )));
            }
        };
        inline_secrets.push(Secret {
            id,
            value: value.into_bytes(),
        });
    }
    Ok((inline_secrets, files))
}

fn ssh_agents(project: &Project, build: &Build, overrides: &Overrides) -> Result<Vec<SshAgent>> {
    let declared = build.ssh.iter().map(|(id, socket)| {
        let socket = Some(socket).filter(|socket| !socket.is_empty());
        (
            id.clone(),
            socket.map(|socket| join(&project.working_dir, socket)),
        )
    });
    let mut agents: BTreeMap<String, Option<PathBuf>> = declared.collect();
    agents.extend(overrides.ssh.iter().cloned());
    let agent = |(id, socket): (String, Option<PathBuf>)| {
        let default_socket = || {
            let socket = project.environment.get("SSH_AUTH_SOCK");
            socket
                .filter(|socket| !socket.is_empty())
                .map(PathBuf::from)
        };
        match socket.or_else(default_socket) {
            Some(socket) => Ok(SshAgent { id, socket }),
            None => Err(Error::not_found(format!(
                "ssh agent {id}: no agent available (SSH_AUTH_SOCK is not set)"
            ))),
        }
    };
    agents.into_iter().map(agent).collect()
}

fn network(build: &Build) -> Result<Option<String>> {
    match build.network.as_deref() {
        None | Some("" | "default" | "bridge") => Ok(None),
        Some(mode @ ("none" | "host")) => Ok(Some(mode.into())),
        Some(other) => Err(Error::unsupported(format!(
            "unsupported build network `{other}`: use default, none or host"
        ))),
    }
}

/// The `build` command builds all of `platforms`. Commands that run the image need only the service's
/// platform, or the host's.
fn platform(service: &Service, build: &Build, overrides: &Overrides) -> Option<String> {
    match (&service.platform, build.platforms.as_slice()) {
        (_, all @ [_, _, ..]) if overrides.all_platforms => Some(all.join(",")),
        (Some(platform), _) => Some(platform.clone()),
        (None, [only]) => Some(only.clone()),
        (None, _) => None,
    }
}

fn entitlements(build: &Build) -> Vec<String> {
    let privileged = build.privileged.then(|| "security.insecure".to_owned());
    let mut allowed = build.entitlements.clone();
    allowed.extend(privileged.filter(|word| !build.entitlements.contains(word)));
    allowed
}
