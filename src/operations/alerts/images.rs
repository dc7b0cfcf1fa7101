//! Runs a project's `x-orc-outdated` in the background, and derives problems from the result.

use std::sync::Arc;
use std::time::Duration;

use orc_base::{Error, Result, Time};
use orc_compose::model::outdated::{OUTDATED, OutdatedSettings};
use orc_compose::outdated::{self, ImageStatus, Status};
use orc_compose::record::{Location, Record};
use orc_docker_api::health::Problem;
use tokio::task::JoinSet;

use crate::problem;
use crate::sources::{Sources, within_timeout};

pub(crate) const KIND: &str = "image";
/// A failed check is repeated this soon, whatever the schedule.
const RETRY_AFTER: Duration = Duration::from_secs(900);

struct Subject {
    project: String,
    record: Record,
    settings: OutdatedSettings,
    is_cluster: bool,
}

pub(crate) struct ImageCheck {
    subject: Arc<Subject>,
    /// At most one. Dropping it ends the check.
    running: JoinSet<Result<Vec<ImageStatus>>>,
    last: Option<(Time, Vec<ImageStatus>)>,
}

impl ImageCheck {
    /// `None` unless the project runs at `location`, and its last good revision asks for checks.
    pub(crate) fn new(project: &str, record: Record, location: Location) -> Option<Self> {
        let revision = record.good().next().or(record.revisions.last())?;
        if record.location == Some(location.other()) || !revision.text.contains(OUTDATED) {
            return None;
        }
        let settings = OutdatedSettings::parse(&revision.file().ok()?[OUTDATED]).ok()?;
        let subject = Subject {
            project: project.to_owned(),
            record,
            settings,
            is_cluster: location == Location::Cluster,
        };
        Some(Self {
            subject: Arc::new(subject),
            running: JoinSet::new(),
            last: None,
        })
    }

    pub(crate) fn poll<'a>(
        &mut self,
        sources: &Sources,
        reported: impl Iterator<Item = &'a Problem>,
    ) -> Vec<Problem> {
        let now = sources.clock.now();
        if let Some(result) = self.running.try_join_next() {
            let result = result.unwrap_or_else(|_| Err(Error::unavailable("the check panicked")));
            let failure = |error: Error| {
                vec![ImageStatus {
                    service: "*".into(),
                    error: error.to_string(),
                    ..ImageStatus::default()
                }]
            };
            self.last = Some((now, result.unwrap_or_else(failure)));
        }
        if self.running.is_empty() && self.is_due(now) {
            self.running
                .spawn(check(sources.clone(), self.subject.clone()));
        }
        let Some((_, rows)) = &self.last else {
            return reported.cloned().collect();
        };
        let is_in_doubt = |old: &&Problem| {
            rows.iter()
                .any(|row| !row.error.is_empty() && (row.service == old.name || row.service == "*"))
        };
        rows.iter()
            .flat_map(|row| self.problems(row))
            .chain(reported.filter(is_in_doubt).cloned())
            .collect()
    }

    fn is_due(&self, now: Time) -> bool {
        let schedule = &self.subject.settings.schedule;
        self.last.as_ref().is_none_or(|(time, rows)| {
            schedule
                .next(schedule.origin(*time, now))
                .is_some_and(|next| next <= now)
                || now.since(*time) >= RETRY_AFTER && rows.iter().any(|row| !row.error.is_empty())
        })
    }

    fn problems(&self, row: &ImageStatus) -> impl Iterator<Item = Problem> {
        let image = &row.image;
        [
            (
                row.moved,
                "Outdated",
                format!("{image} has the new digest {:.19}", row.latest_digest),
            ),
            (
                !row.newer_tags.is_empty(),
                "NewerTag",
                format!("{image} is older than {}", row.newer_tags.join(", ")),
            ),
            (
                !row.error.is_empty() && row.status != Status::Local,
                "Unknown",
                row.error.clone(),
            ),
        ]
        .into_iter()
        .filter(|(applies, ..)| *applies)
        .map(move |(_, status, reason)| Problem {
            cluster: self.subject.is_cluster,
            ..problem::new(KIND, &self.subject.project, &row.service, status, &reason)
        })
    }
}

async fn check(sources: Sources, subject: Arc<Subject>) -> Result<Vec<ImageStatus>> {
    let Subject {
        project,
        record,
        settings,
        is_cluster,
    } = &*subject;
    let cluster = is_cluster.then_some(&*sources.membership);
    let mut images = outdated::images_in_use(&*sources.host, cluster, project, record).await?;
    images.retain(|image| !settings.ignore.contains(&image.service));
    let mut logins = Vec::new();
    if *is_cluster {
        let (objects, namespace) = ((sources.objects)().await?, orc_swarm::names::label(project));
        let secrets = within_timeout(orc_swarm::registry::list_for(&*objects, &namespace)).await?;
        logins.extend(secrets.iter().filter_map(orc_swarm::registry::login));
    }
    Ok(outdated::check(&*sources.host, &images, &logins, settings.tags).await)
}
