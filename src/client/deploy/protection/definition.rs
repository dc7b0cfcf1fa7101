//! Describes a project so that it can be deployed from any directory, without its files.

use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_base::{Result, fs, os};
use orc_compose::load::seccomp;
use orc_compose::model::Project;
use orc_compose::model::protection::{self, BACKUP, BackupHooks, BackupSettings};
use orc_compose::model::service::Service;
use orc_compose::output::render;
use orc_host::backup::{Hook, Location, ProjectDefinition, ProjectFile, ProjectPath};
use orc_host::container::MAX_GIVEN_FILE;
use orc_host::exec::ExecSpec;
use serde_json::Value;

use crate::files::{mounts, names};

/// In a restored project directory, it holds what was outside the original one or in a variable.
pub(crate) const PRIVATE_DIR: &str = "./.orc";
pub(crate) const HOOK_TIMEOUT: Duration = Duration::from_hours(1);

pub(crate) fn describe(project: &Project, cluster: bool) -> Result<ProjectDefinition> {
    let definition = ProjectDefinition {
        name: project.name.clone(),
        cluster,
        compose: render::value(project, &[]),
        ..ProjectDefinition::default()
    };
    let mut builder = Builder {
        project,
        definition,
    };
    for service in project.services.values().chain(project.disabled.values()) {
        builder.add_service(service)?;
    }
    builder.add_secrets_and_configs();
    if let Some(settings) = BackupSettings::parse(&builder.definition.compose[BACKUP])? {
        let password = builder.add_file(
            &project.resolve_path(&settings.password_file),
            "backup.key",
            Vec::new(),
        );
        builder.definition.compose[BACKUP]["password_file"] = password.into();
        if let Location::Directory(path) = settings.repository.0 {
            builder.definition.compose[BACKUP]["repository"] =
                os::to_slash(project.resolve_path(&path)).into();
        }
    }
    let mut definition = builder.definition;
    for (key, volume) in &project.volumes {
        if protection::is_backed_up(&definition.compose["volumes"][key][BACKUP])? {
            definition.volumes.insert(volume.name.clone());
        } else {
            definition.excluded_volumes.insert(volume.name.clone());
        }
    }
    Ok(definition)
}

/// The items of a list in a Compose document.
pub(crate) fn items_mut<'v>(
    parent: &'v mut Value,
    pointer: &str,
) -> impl Iterator<Item = &'v mut Value> + use<'v> {
    parent
        .pointer_mut(pointer)
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
}

struct Builder<'a> {
    project: &'a Project,
    definition: ProjectDefinition,
}

impl Builder<'_> {
    fn add_service(&mut self, service: &Service) -> Result<()> {
        let (project, name) = (self.project, &service.name);
        let mut written = self.definition.compose["services"][name].take();
        for (path, mount) in mounts::binds(project, service) {
            let found = self.add_path(names::relative_path(project, path), path);
            found.mounts.push((name.clone(), mount.target.clone()));
            found.writable |= !mount.read_only;
        }
        let make_relative = |value: Option<&mut Value>, is_bind: bool| {
            if let Some(Value::String(text)) = value
                && if is_bind {
                    project.relative_binds.contains(Path::new(text))
                } else {
                    Path::new(text).starts_with(&project.working_dir)
                }
            {
                *text = names::relative_path(project, Path::new(text));
            }
        };
        items_mut(&mut written, "/volumes")
            .for_each(|mount| make_relative(mount.get_mut("source"), true));
        items_mut(&mut written, "/develop/watch")
            .for_each(|rule| make_relative(rule.get_mut("path"), false));
        make_relative(written.pointer_mut("/build/context"), false);
        if let Some(profile) = seccomp::profile_path(service) {
            let path = self.add_file(
                &project.resolve_path(profile.as_ref()),
                &format!("seccomp/{name}.json"),
                Vec::new(),
            );
            for option in items_mut(&mut written, "/security_opt").filter(|option| {
                option
                    .as_str()
                    .is_some_and(|text| text.starts_with("seccomp"))
            }) {
                *option = format!("seccomp={path}").into();
            }
        }
        if project.services.contains_key(name) {
            self.definition
                .images
                .insert(name.clone(), service.image_name(&project.name));
        }
        if let Some(BackupHooks {
            before,
            after,
            verify: _,
            user,
            timeout,
        }) = BackupHooks::parse(&written[BACKUP])?
        {
            self.definition
                .hooks
                .extend([(before, false), (after, true)].into_iter().filter_map(
                    |(command, after)| {
                        Some(Hook {
                            service: name.clone(),
                            after,
                            process: ExecSpec {
                                command: command?.0,
                                user: user.clone().map(|user| user.0),
                                stdout: true,
                                stderr: true,
                                ..ExecSpec::default()
                            },
                            timeout: timeout.map_or(HOOK_TIMEOUT, |time| time.0.0),
                        })
                    },
                ));
        }
        self.definition.compose["services"][name] = written;
        Ok(())
    }

    fn add_secrets_and_configs(&mut self) {
        let project = self.project;
        for (section, sources, base) in [
            ("secrets", &project.secrets, "/run/secrets"),
            ("configs", &project.configs, "/"),
        ] {
            for (key, source) in sources {
                let users = project.services.values().flat_map(|service| {
                    let references = if section == "secrets" {
                        &service.secrets
                    } else {
                        &service.configs
                    };
                    references
                        .iter()
                        .filter(|reference| reference.source == *key)
                        .map(|reference| {
                            (
                                service.name.clone(),
                                mounts::join(
                                    base,
                                    Path::new(reference.target.as_ref().unwrap_or(key)),
                                ),
                            )
                        })
                });
                let variable = source
                    .environment
                    .as_ref()
                    .and_then(|name| source.content.as_ref().or(project.environment.get(name)));
                let path = match (&source.file, variable) {
                    (Some(file), _) => {
                        self.add_file(file, &format!("{section}/{key}"), users.collect())
                    }
                    (None, Some(value)) => {
                        let path = format!("{PRIVATE_DIR}/{section}/{key}");
                        self.definition.files.insert(
                            path.clone(),
                            ProjectFile {
                                base64: BASE64_STANDARD.encode(value),
                                mode: 0o444,
                                owner: (0, 0),
                            },
                        );
                        path
                    }
                    (None, None) => continue,
                };
                if let Value::Object(written) = &mut self.definition.compose[section][key] {
                    written.remove("environment");
                    written.insert("file".into(), path.into());
                }
            }
        }
    }

    /// Returns the file's path in a restored project. The daemon reads what is too large, or unreadable here.
    fn add_file(
        &mut self,
        path: &Path,
        private_name: &str,
        mounts: Vec<(String, String)>,
    ) -> String {
        let relative = if path.starts_with(&self.project.working_dir) {
            names::relative_path(self.project, path)
        } else {
            format!("{PRIVATE_DIR}/{private_name}")
        };
        let metadata = path.metadata().ok().filter(std::fs::Metadata::is_file);
        match metadata.and_then(|metadata| {
            Some((
                metadata,
                fs::read_limited(path, MAX_GIVEN_FILE as u64).ok()?,
            ))
        }) {
            Some((metadata, content)) => {
                let file = ProjectFile {
                    base64: BASE64_STANDARD.encode(content),
                    mode: os::mode(&metadata) & 0o777,
                    owner: os::owner(&metadata),
                };
                self.definition.files.insert(relative.clone(), file);
            }
            None => self.add_path(relative.clone(), path).mounts.extend(mounts),
        }
        relative
    }

    fn add_path(&mut self, relative: String, path: &Path) -> &mut ProjectPath {
        self.definition
            .paths
            .entry(relative)
            .or_insert_with(|| ProjectPath {
                path: os::daemon_path(path),
                volume: names::volume(self.project, path),
                file_name: path
                    .file_name()
                    .filter(|_| path.is_file())
                    .map(|name| name.to_string_lossy().into_owned()),
                ..ProjectPath::default()
            })
    }
}
