//! Loads a revision that was recorded on another host, possibly by a less privileged user.
//!
//! The revision cannot run executables on this host, and gets only the files and variables that the user's
//! own copy of the project would deploy too.

use std::path::{Path, PathBuf};

use orc_base::{Error, Result};
use orc_host::swarm::{Service, SourceKind};

use crate::model::Project;
use crate::model::paths::Question;
use crate::model::service::ServiceVolume;
use crate::record::Revision;
use crate::stack::sources::mounted_version;
use crate::state::observe::Observed;

/// Loads the project at `revision`. `own` is the user's copy of the project, which may have only a name.
pub fn project(
    revision: &Revision,
    own: &Project,
    deployed: &[Service],
    observed: &Observed,
) -> Result<Project> {
    let loaded = revision.definition(&own.name)?;
    let paths = loaded.paths.clone();
    let pinned = revision.pin(loaded, observed);
    if let Some(Question::Content(path)) = paths.missing().first() {
        return Err(Error::denied(format!(
            "a revision from another user cannot read {}",
            path.display()
        )));
    }
    let mut project = pinned?;
    project.paths = own.paths.clone();
    let missing = |requirement: String| {
        Error::denied(format!(
            "revision {} needs {requirement}: run the command with a Compose file that has it",
            revision.number
        ))
    };
    // The names keep stopped services from counting as orphans.
    for (name, service) in &mut project.disabled {
        *service = crate::model::service::Service {
            name: name.clone(),
            ..Default::default()
        };
    }
    for service in project.services.values_mut() {
        if service.provider.is_some() || !service.models.is_empty() {
            return Err(Error::denied(format!(
                "service {} of revision {} would run a program on this machine: deploy it with `orc up`",
                service.name, revision.number
            )));
        }
        for mount in service
            .volumes
            .iter_mut()
            .filter(|mount| mount.kind == "bind")
        {
            let source = PathBuf::from(mount.source.take().unwrap_or_default());
            let path = source
                .strip_prefix(&revision.working_dir)
                .map_or(source.clone(), |rest| own.working_dir.join(rest));
            let is_same_bind = |item: &ServiceVolume| {
                item.kind == "bind"
                    && item.read_only == mount.read_only
                    && item.source.as_deref().map(Path::new) == Some(&path)
            };
            if !own
                .services
                .values()
                .flat_map(|item| &item.volumes)
                .any(is_same_bind)
            {
                return Err(missing(format!("the bind mount {}", source.display())));
            }
            mount.source = Some(path.display().to_string());
        }
    }
    for (kind, noun, sources, local) in [
        (
            SourceKind::Secret,
            "secret",
            &mut project.secrets,
            &own.secrets,
        ),
        (
            SourceKind::Config,
            "config",
            &mut project.configs,
            &own.configs,
        ),
    ] {
        for (key, source) in sources {
            if source.file.is_none() && source.environment.is_none() {
                continue;
            }
            let name = source
                .name
                .clone()
                .unwrap_or_else(|| format!("{}_{key}", own.name));
            let found = local
                .get(key)
                .cloned()
                .or_else(|| mounted_version(deployed, kind, &name));
            *source = found.ok_or_else(|| missing(format!("the {noun} {key}")))?;
            let variable = source
                .environment
                .as_ref()
                .and_then(|name| own.environment.get(name));
            source.content = source.content.take().or(variable.cloned());
        }
    }
    project.working_dir.clone_from(&own.working_dir);
    project.relative_binds.clear();
    Ok(project)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replay(text: &str) -> Result<Project> {
        let stored =
            include_str!("../../../../tests/fixtures/optional-members/revision-author.json");
        let revision = Revision {
            text: text.to_owned(),
            ..serde_json::from_str(stored).unwrap()
        };
        assert!(revision.check_trusted().is_err());
        let own = Project {
            name: "shop".into(),
            environment: [("TOKEN".into(), "private".into())].into(),
            ..Project::default()
        };
        project(&revision, &own, &[], &Observed::default())
    }

    #[test]
    fn revision_cannot_read_variables() {
        let project = replay("services: {a: {image: 'a${TOKEN}', environment: [TOKEN]}}").unwrap();
        assert!(!format!("{project:?}").contains("private"));
    }

    #[test]
    fn revision_cannot_read_files_or_run_providers() {
        for (text, error) in [
            (
                "services: {a: {image: a, volumes: ['./.env:/e:ro']}}",
                "the bind mount",
            ),
            (
                "services: {a: {provider: {type: sh}}}",
                "would run a program",
            ),
            (
                "{services: {a: {image: a}}, secrets: {s: {file: /key}}}",
                "the secret s",
            ),
            (
                "{services: {a: {image: a}}, configs: {c: {environment: TOKEN}}}",
                "the config c",
            ),
            (
                "services: {a: {image: a, security_opt: [seccomp=/key]}}",
                "cannot read /key",
            ),
            ("include: [/other.yaml]", "other.yaml"),
        ] {
            let found = replay(text).unwrap_err().to_string();
            assert!(found.contains(error), "{text}: {found}");
        }
    }
}
