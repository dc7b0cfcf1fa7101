//! A project's `x-orc-backup`, and the project with the contents of its secrets and configs, which its record lacks.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_base::{Result, os};
use orc_host::backup::{self, Policy, ProjectDefinition, ProjectFile, Repository, Scope};
use orc_host::container::MAX_GIVEN_FILE;
use orc_host::volume::snapshot::FREEZE_TIMEOUT;

use crate::model::Project;
use crate::model::protection::{BACKUP, BackupSettings};
use crate::output::render;
use crate::record::definition::{self, Contents, Wanted};

/// The project's `x-orc-backup`, with absolute paths.
pub fn settings(project: &Project) -> Result<Option<BackupSettings>> {
    let mut settings = BackupSettings::parse(&render::value(project, &[BACKUP]))?;
    if let Some(settings) = &mut settings {
        settings.password_file = project.resolve_path(&settings.password_file);
        if let backup::Location::Directory(path) = &mut settings.repository.0 {
            *path = os::daemon_path(project.resolve_path(path));
        }
    }
    Ok(settings)
}

pub fn policy(settings: &BackupSettings, scope: Scope, repository: Repository) -> Result<Policy> {
    let freeze_timeout = settings
        .freeze_timeout
        .map_or(FREEZE_TIMEOUT, |time| time.0.0);
    Ok(Policy {
        scope,
        repository,
        schedule: settings.schedule()?,
        keep: settings.keep()?,
        keeps_exactly: false,
        freeze_timeout,
    })
}

/// Reads through [`Project::paths`].
pub fn describe(project: &Project, cluster: bool) -> Result<ProjectDefinition> {
    definition::describe(project, cluster, &Checkout(project))
}

struct Checkout<'a>(&'a Project);

impl Contents for Checkout<'_> {
    fn read(&self, wanted: &Wanted<'_>) -> Option<ProjectFile> {
        let Some(path) = wanted.path else {
            let (.., source) = wanted.source?;
            let value = source
                .content
                .as_ref()
                .or(self.0.environment.get(source.environment.as_ref()?))?;
            return Some(ProjectFile {
                base64: BASE64_STANDARD.encode(value),
                mode: 0o444,
                owner: (0, 0),
            });
        };
        let stat = self.0.paths.small_file(path, MAX_GIVEN_FILE)?;
        Some(ProjectFile {
            base64: BASE64_STANDARD.encode(self.0.paths.read(path).ok()?),
            mode: stat.mode & 0o777,
            owner: stat.owner,
        })
    }

    fn is_file(&self, _: &str, path: &Path) -> bool {
        self.0.paths.is_file(path)
    }
}
