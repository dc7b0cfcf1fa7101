//! Describes a project so that it can be deployed from any directory, without its files.

use std::path::Path;
use std::time::Duration;

use orc_base::{Result, os};
use orc_host::backup::{Hook, Location, ProjectDefinition, ProjectFile, ProjectPath};
use orc_host::exec::ExecSpec;
use orc_host::swarm::SourceKind;
use serde_json::Value;

use crate::document::items_mut;
use crate::load::{files, seccomp};
use crate::model::Project;
use crate::model::protection::{self, BACKUP, BackupHooks, BackupSettings};
use crate::model::resources::FileSource;
use crate::model::service::Service;
use crate::output::render;
use crate::record::paths;

/// In a restored project directory, it holds what was outside the original one or in a variable.
pub const PRIVATE_DIR: &str = "./.orc";
pub const HOOK_TIMEOUT: Duration = Duration::from_hours(1);

/// A secret, a config or another small file that a definition includes.
pub struct Wanted<'a> {
    /// Its path in a restored project.
    pub relative: String,
    /// `None` if a variable has the content.
    pub path: Option<&'a Path>,
    /// For a secret or config, with its key.
    pub source: Option<(SourceKind, &'a str, &'a FileSource)>,
    /// The services that mount it, each with the mount point.
    pub mounts: Vec<(String, String)>,
}

/// What a Compose file does not say about its files. The client reads them, and the daemon has copies.
pub trait Contents {
    /// After `None`, a backup reads the file from where it is mounted.
    fn read(&self, wanted: &Wanted<'_>) -> Option<ProjectFile>;

    fn is_file(&self, relative: &str, path: &Path) -> bool;
}

pub fn describe(
    project: &Project,
    cluster: bool,
    contents: &dyn Contents,
) -> Result<ProjectDefinition> {
    let definition = ProjectDefinition {
        name: project.name.clone(),
        cluster,
        compose: render::value(project, &[]),
        ..ProjectDefinition::default()
    };
    let mut builder = Builder {
        project,
        contents,
        definition,
    };
    for service in project.services.values().chain(project.disabled.values()) {
        builder.add_service(service)?;
    }
    builder.add_secrets_and_configs();
    if let Some(settings) = BackupSettings::parse(&builder.definition.compose[BACKUP])? {
        let password = builder.add_file(
            Some(&project.resolve_path(&settings.password_file)),
            "backup.key",
            None,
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

struct Builder<'a> {
    project: &'a Project,
    contents: &'a dyn Contents,
    definition: ProjectDefinition,
}

impl Builder<'_> {
    fn add_service(&mut self, service: &Service) -> Result<()> {
        let (project, name) = (self.project, &service.name);
        let mut written = self.definition.compose["services"][name].take();
        for (path, mount) in paths::binds(project, service) {
            let found = self.add_path(&files::relative(&project.working_dir, path), path);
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
                *text = files::relative(&project.working_dir, Path::new(text));
            }
        };
        items_mut(&mut written, "/volumes")
            .for_each(|mount| make_relative(mount.get_mut("source"), true));
        items_mut(&mut written, "/develop/watch")
            .for_each(|rule| make_relative(rule.get_mut("path"), false));
        make_relative(written.pointer_mut("/build/context"), false);
        if let Some(profile) = seccomp::profile_path(service) {
            let path = self.add_file(
                Some(&project.resolve_path(profile.as_ref())),
                &format!("seccomp/{name}.json"),
                None,
                Vec::new(),
            );
            for option in items_mut(&mut written, "/security_opt").filter(|option| {
                option
                    .as_str()
                    .is_some_and(|text| text.starts_with("seccomp"))
            }) {
                *option = format!("seccomp={}", path.as_deref().unwrap_or_default()).into();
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
        for (kind, section, sources, base) in [
            (
                SourceKind::Secret,
                "secrets",
                &project.secrets,
                "/run/secrets",
            ),
            (SourceKind::Config, "configs", &project.configs, "/"),
        ] {
            for (key, source) in sources
                .iter()
                .filter(|(_, source)| source.file.is_some() || source.environment.is_some())
            {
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
                                paths::join(
                                    base,
                                    Path::new(reference.target.as_ref().unwrap_or(key)),
                                ),
                            )
                        })
                });
                let path = self.add_file(
                    source.file.as_deref(),
                    &format!("{section}/{key}"),
                    Some((kind, key, source)),
                    users.collect(),
                );
                if let (Some(path), Value::Object(written)) =
                    (path, &mut self.definition.compose[section][key])
                {
                    written.remove("environment");
                    written.insert("file".into(), path.into());
                }
            }
        }
    }

    /// Returns the file's path in a restored project, or `None` for a variable without a value.
    fn add_file(
        &mut self,
        path: Option<&Path>,
        private_name: &str,
        source: Option<(SourceKind, &str, &FileSource)>,
        mounts: Vec<(String, String)>,
    ) -> Option<String> {
        let directory = &self.project.working_dir;
        let relative = match path.filter(|path| path.starts_with(directory)) {
            Some(path) => files::relative(directory, path),
            None => format!("{PRIVATE_DIR}/{private_name}"),
        };
        let wanted = Wanted {
            relative: relative.clone(),
            path,
            source,
            mounts,
        };
        match self.contents.read(&wanted) {
            Some(file) => drop(self.definition.files.insert(relative.clone(), file)),
            None => self.add_path(&relative, path?).mounts.extend(wanted.mounts),
        }
        Some(relative)
    }

    fn add_path(&mut self, relative: &str, path: &Path) -> &mut ProjectPath {
        self.definition
            .paths
            .entry(relative.to_owned())
            .or_insert_with(|| ProjectPath {
                path: os::daemon_path(path),
                volume: paths::volume(self.project, path),
                file_name: path
                    .file_name()
                    .filter(|_| self.contents.is_file(relative, path))
                    .map(|name| name.to_string_lossy().into_owned()),
                ..ProjectPath::default()
            })
    }
}
