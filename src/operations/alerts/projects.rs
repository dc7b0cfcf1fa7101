//! Reads the records of a host's and a cluster's projects, each only when it has changed.

use std::collections::BTreeMap;
use std::path::PathBuf;

use orc_base::{Result, fs};
use orc_compose::model::protection::VERIFY_PREFIX;
use orc_compose::record::{Location, Record};
use orc_docker_api::health::Problem;
use orc_kube::kinds::SECRET;
use orc_kube::{FieldSelector, ListOptions, Scope};
use orc_records::ProjectRecords;
use orc_swarm::keys::{HISTORY_TYPE, NAME};
use tokio::sync::Mutex;

use crate::images::ImageCheck;
use crate::releases::{self, Ended};
use crate::sources::{Sources, within_timeout};

/// The project records, shared by all receivers.
pub struct Projects {
    directory: PathBuf,
    records: ProjectRecords,
    on_host: Mutex<BTreeMap<String, Project>>,
    on_cluster: Mutex<BTreeMap<String, Project>>,
}

#[derive(Default)]
struct Project {
    version: String,
    releases: Vec<Ended>,
    check: Option<ImageCheck>,
}

#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) releases: BTreeMap<String, Vec<Ended>>,
    pub(crate) images: Vec<Problem>,
}

impl Projects {
    /// `directory` is where `records` has a file for each project's record.
    pub fn new(directory: PathBuf, records: ProjectRecords) -> Self {
        Self {
            directory,
            records,
            on_host: Mutex::default(),
            on_cluster: Mutex::default(),
        }
    }

    /// Starts the image checks that are due. The `reported` problems of images last until a check disproves them.
    pub(crate) async fn poll(
        &self,
        sources: &Sources,
        location: Location,
        reported: &[Problem],
    ) -> Result<Findings> {
        let (mut known, versions) = match location {
            Location::Host => (self.on_host.lock().await, self.file_versions()?),
            Location::Cluster => (
                self.on_cluster.lock().await,
                secret_versions(sources).await?,
            ),
        };
        known.retain(|name, _| versions.contains_key(name));
        let mut findings = Findings::default();
        for (name, version) in versions {
            let project = known.entry(name.clone()).or_default();
            let reported = reported.iter().filter(|problem| problem.project == name);
            if project.version != version {
                match self.read(location, &name).await {
                    Ok(record) => {
                        *project = Project {
                            version,
                            releases: releases::ended(&name, &record, location),
                            check: ImageCheck::new(&name, record, location),
                        };
                    }
                    // One damaged record must not silence the other projects.
                    Err(error) => {
                        tracing::debug!(%error, project = name, "read the project's record");
                        project.check = None;
                        findings.images.extend(reported.clone().cloned());
                    }
                }
            }
            if let Some(check) = &mut project.check {
                findings.images.extend(check.poll(sources, reported));
            }
            findings.releases.insert(name, project.releases.clone());
        }
        Ok(findings)
    }

    async fn read(&self, location: Location, name: &str) -> Result<Record> {
        let mut record = self.records.copy(name, location).await?;
        // A first release that created nothing has no location.
        if location == Location::Host
            && record.location.is_none()
            && self
                .records
                .copy(name, Location::Cluster)
                .await
                .is_ok_and(|copy| copy.time().is_some())
        {
            record.location = Some(Location::Cluster);
        }
        Ok(record)
    }

    fn file_versions(&self) -> Result<BTreeMap<String, String>> {
        let versions = fs::list(&self.directory)?.into_iter().filter_map(|path| {
            let name = path.file_name()?.to_str()?.strip_suffix(".json")?;
            let version = path.metadata().map(|file| (file.modified(), file.len()));
            (!name.starts_with(VERIFY_PREFIX)).then(|| (name.to_owned(), format!("{version:?}")))
        });
        Ok(versions.collect())
    }
}

async fn secret_versions(sources: &Sources) -> Result<BTreeMap<String, String>> {
    let options = ListOptions {
        fields: FieldSelector::equal("type", HISTORY_TYPE),
        ..ListOptions::default()
    };
    let (objects, scope) = (
        (sources.objects)().await?,
        Scope::namespaced(&SECRET, "kube-system"),
    );
    let secrets = within_timeout(objects.list(&scope, &options)).await?.items;
    let versions = secrets.iter().filter_map(|secret| {
        Some((
            secret.annotation(NAME)?.to_owned(),
            secret.resource_version().to_owned(),
        ))
    });
    Ok(versions.collect())
}
