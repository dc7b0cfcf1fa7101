//! Turns a revision back into a project.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use orc_base::{Error, Result};
use orc_host::container::Content;

use crate::load::files::{self, Files, PathKind};
use crate::load::{LoadOptions, load_from};
use crate::lower;
use crate::model::resources::FileSource;
use crate::model::service::Service;
use crate::model::{Project, Severity};
use crate::record::{Revision, SentFile, ServiceRevision, Spec};
use crate::state::observe::Observed;

struct NoFiles;

impl Files for NoFiles {
    fn read(&self, path: &Path) -> Result<String> {
        Err(Error::denied(format!(
            "a revision cannot read {}",
            path.display()
        )))
    }

    fn stat(&self, _: &Path) -> PathKind {
        PathKind::Missing
    }
}

impl Revision {
    /// Gives its [definition](Self::definition) the images, files and replicas that it ran. Services that were stopped are disabled.
    /// Fails with `NotFound` if an image no longer exists and has no known registry source.
    pub fn project(&self, definition: Project, observed: &Observed) -> Result<Project> {
        let mut project = self.pin(definition, observed)?;
        let mut restored = BTreeMap::new();
        for (name, service) in &mut project.services {
            let files = self
                .services
                .get(name)
                .into_iter()
                .flat_map(|recorded| &recorded.files);
            service.sent = files
                .filter_map(|(target, file)| Some((target.clone(), file.sent.clone()?)))
                .collect();
            restore_configs(service, &project.configs, &mut restored);
        }
        project.configs.append(&mut restored);

        lower::set_input_digests(&mut project);
        Ok(project)
    }

    /// Fails if it was deployed with a kubeconfig.
    pub fn check_trusted(&self) -> Result<()> {
        Error::all(self.author.iter().map(|author| Error::denied(format!("revision {} was deployed by {author} with a kubeconfig, so it can run only on the cluster", self.number))))
    }

    /// Loads the project as it was written, without reading any file or variable, or pinning its images.
    pub fn definition(&self, name: &str) -> Result<Project> {
        let options = LoadOptions {
            files: vec!["-".into()],
            stdin: Some(self.text.clone()),
            stdin_name: Some(format!("(revision {})", self.number)),
            project_directory: Some(self.working_dir.clone()),
            project_name: Some(name.to_owned()),
            active_profiles: vec!["*".into()],

            working_dir: self.working_dir.clone(),
            defer_checks: true,
            keep_unset: true,
            was_deployed: true,
            allow_encrypted: true,
            skip_encrypted_variables: true,
            // A service may have run without its dependencies.
            no_consistency: true,
            ..LoadOptions::default()
        };
        let mut project = load_from(&options, &NoFiles)
            .map_err(|error| error.within(format!("load revision {}", self.number)))?
            .project;
        if !self.files.is_empty() {
            project.files.clone_from(&self.files);
        }
        let mounts = project
            .services
            .values()
            .flat_map(|service| &service.volumes);
        project.relative_binds =
            self.relative_among(mounts.filter_map(|mount| mount.source.as_ref().map(Into::into)));
        Ok(project)
    }

    pub(super) fn pin(&self, mut project: Project, observed: &Observed) -> Result<Project> {
        // The client need not have the files. The caller looks for each one that is still needed.
        project.findings.retain(|finding| {
            !matches!(
                finding.severity,
                Severity::Missing | Severity::MissingAtStart
            )
        });
        let is_stopped = |name: &String| {
            self.services
                .get(name)
                .is_some_and(|service| service.stopped)
        };
        let started = BTreeSet::from_iter(
            project
                .services
                .keys()
                .filter(|name| !is_stopped(name))
                .cloned(),
        );
        // A project that was stopped as a whole is started again.
        if !started.is_empty() {
            let needed = project.with_dependencies(&started);
            let all = std::mem::take(&mut project.services).into_iter();
            (project.services, project.disabled) = all.partition(|(name, _)| needed.contains(name));
        }
        for (name, service) in &mut project.services {
            // A rollback reuses the recorded images, so nothing is built.
            service.build = None;
            service.pull_policy = None;
            if let Some(recorded) = self.services.get(name) {
                self.restore(service, recorded, observed)?;
            }
            if let (Some(path), None) = (
                crate::load::seccomp::profile_path(service),
                &service.seccomp_profile,
            ) {
                let path = self.working_dir.join(path);
                service.seccomp_profile = Some(files::decode(&path, &project.paths.read(&path)?)?);
            }
        }
        Ok(project)
    }

    fn restore(
        &self,
        service: &mut Service,
        recorded: &ServiceRevision,
        observed: &Observed,
    ) -> Result<()> {
        service.hash.clone_from(&recorded.hash);
        service.adopted.clone_from(&recorded.adopted);
        if recorded.seccomp_profile.is_some() {
            service
                .seccomp_profile
                .clone_from(&recorded.seccomp_profile);
        }
        if let Some(count) = recorded
            .replicas
            .filter(|count| *count != service.replicas())
        {
            service.scale = Some(count);
            if let Some(deploy) = &mut service.deploy {
                deploy.replicas = Some(count);
            }
        }
        service.image = match &recorded.adopted {
            _ if service.provider.is_some() => None,
            Some(Spec::Service(spec)) => Some(spec.task.container.image.clone()),
            _ if recorded.image_id.is_empty() => Some(recorded.image.clone()),
            _ => Some(self.resolve_image(&service.name, recorded, observed)?),
        };
        Ok(())
    }

    /// Returns a reference to the image that a service ran: a local one if possible, otherwise a repo digest
    /// to pull.
    fn resolve_image(
        &self,
        service: &str,
        recorded: &ServiceRevision,
        observed: &Observed,
    ) -> Result<String> {
        let has_same_id = |name: &str| {
            let found = observed.image(name);
            found.is_some_and(|found| found.id == recorded.image_id)
        };
        let names = [&recorded.image].into_iter().chain(&recorded.digests);
        let local = names
            .chain([&recorded.image_id])
            .find(|name| has_same_id(name));
        let remote = || recorded.digests.first();
        local.or_else(remote).cloned().ok_or_else(|| {
            Error::not_found(format!(
                "image {} used by {service} in revision {} no longer exists and is in no known registry: build or load it first",
                recorded.image_id, self.number
            ))
        })
    }
}

/// Adds the recorded content of a service's configs to `restored`. After a partial release, two services can have
/// different versions of one config, and the second then gets a key of its own.
fn restore_configs(
    service: &mut Service,
    defined: &BTreeMap<String, FileSource>,
    restored: &mut BTreeMap<String, FileSource>,
) {
    for reference in &mut service.configs {
        let target = reference.config_target();
        let (Some(SentFile::Config { text, .. }), Some(source)) =
            (service.sent.get(&target), defined.get(&reference.source))
        else {
            continue;
        };
        let mut source = FileSource {
            file_content: Some(Content(text.clone().into_bytes())),
            decrypted: None,
            ..source.clone()
        };
        if restored
            .get(&reference.source)
            .is_some_and(|other| *other != source)
        {
            reference.source = format!("{}-{}", reference.source, service.name);
            (reference.target, source.name) = (Some(target), None);
        }
        restored.insert(reference.source.clone(), source);
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn revision_records_relative_binds() {
        let stored = include_str!("../../../../tests/fixtures/optional-members/revision.json");
        let mut revision: Revision = serde_json::from_str(stored).unwrap();
        for expected in ["/srv/shared", "/srv/shop/absolute"] {
            let definition = revision.definition("shop").unwrap();
            let project = revision.project(definition, &Observed::default());
            assert_eq!(
                project.unwrap().relative_binds,
                [PathBuf::from(expected)].into()
            );
            revision.relative_binds = None;
        }
    }
}
