//! Describes the user's project with the contents of its secrets and configs, which its record does not have.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_base::{Result, fs, os};
use orc_compose::model::Project;
use orc_compose::record::definition::{self, Contents, Wanted};
use orc_host::backup::{ProjectDefinition, ProjectFile};
use orc_host::container::MAX_GIVEN_FILE;

pub(crate) fn describe(project: &Project, cluster: bool) -> Result<ProjectDefinition> {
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
        let metadata = path.metadata().ok().filter(std::fs::Metadata::is_file)?;
        Some(ProjectFile {
            base64: BASE64_STANDARD.encode(fs::read_limited(path, MAX_GIVEN_FILE as u64).ok()?),
            mode: os::mode(&metadata) & 0o777,
            owner: os::owner(&metadata),
        })
    }

    fn is_file(&self, _: &str, path: &Path) -> bool {
        path.is_file()
    }
}
