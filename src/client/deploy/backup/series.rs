//! Chooses the backup to restore, and records the restore in the subject's [`Deployment`].

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::{Context, Error, Kind, Result, Time};
use orc_compose::job::request::JournalStep;
use orc_compose::record::Location;
use orc_host::backup::{self, Backup, Deployment, Scope};
use orc_host::journal::{Access, Entry, PendingRestore};

use crate::connection::Connection;

/// For a restore that has changed nothing yet.
const ABANDONED_AFTER: Duration = Duration::from_hours(24);

/// `None` if the connection has no access to it.
pub async fn deployment(connection: &dyn Connection, subject: &str) -> Result<Option<Deployment>> {
    match async { connection.backups().await?.deployment(subject).await }.await {
        Err(error) if is_unavailable(connection, &error) => Ok(None),
        found => found.map(Some),
    }
}

/// Whether a request failed because the connection, or the role of its kubeconfig, does not offer it.
pub(crate) fn is_unavailable(connection: &dyn Connection, error: &Error) -> bool {
    error.kind() == Kind::Denied && (connection.is_scoped() || !connection.has_operations())
}

/// After a restore of a cluster's state, its deployments are copies of those of the original cluster. Returns their subjects.
pub async fn inherit(
    connection: &dyn Connection,
    state: &Backup,
    takes_over: bool,
) -> Result<Vec<String>> {
    let (backups, mut subjects) = (connection.backups().await?, Vec::new());
    for status in backups
        .policies()
        .await?
        .into_iter()
        .filter(|status| status.cluster)
    {
        let Some(policy) = backups.policy(&status.subject).await? else {
            continue;
        };
        update(connection, &status.subject, |own| {
            let source = Backup {
                subject: own.subject.clone(),
                series: own.series.clone(),
                ..state.clone()
            };
            own.cluster = true;
            if own.copy_of.is_none() {
                own.copy_of = Some((policy.repository.location, source));
                if takes_over {
                    own.take_over(&[]);
                }
            }
        })
        .await?;
        subjects.push(status.subject);
    }
    Ok(subjects)
}

pub async fn update(
    connection: &dyn Connection,
    subject: &str,
    change: impl FnOnce(&mut Deployment),
) -> Result<()> {
    let Some(old) = deployment(connection, subject).await? else {
        return Ok(());
    };
    let mut new = old.clone();
    change(&mut new);
    if new == old {
        return Ok(());
    }
    connection.backups().await?.set_deployment(new).await
}

/// Like [`deployment`], but a project that has never run here owns nothing, even if the host's name is the same.
pub async fn owner(connection: &dyn Connection, subject: &str) -> Result<Deployment> {
    let Some(mut found) = deployment(connection, subject).await? else {
        let cluster = orc_compose::state::target::local_node(&*connection.membership().await?)
            .await?
            .map(|node| backup::cluster_origin(&node.cluster));
        let hosts = cluster
            .into_iter()
            .chain([connection.host().await?.info().await?.name])
            .collect();
        return Ok(Deployment {
            subject: subject.to_owned(),
            hosts,
            ..Deployment::default()
        });
    };
    found.abandon_restore(|pending| connection.now().since(pending.started) > ABANDONED_AFTER);
    if let (None, Some(project)) = (
        &found.series,
        subject.strip_prefix(&Scope::project_subject("")),
    ) && connection.backups().await?.policy(subject).await?.is_none()
        && connection
            .projects()
            .await?
            .record(project, Location::Host)
            .await
            .is_ok_and(|record| record.revisions.is_empty())
    {
        found.hosts.clear();
    }
    Ok(found)
}

pub fn find<'b>(backups: &'b [Backup], id: &str) -> Result<&'b Backup> {
    match Vec::from_iter(
        backups
            .iter()
            .filter(|backup| !id.is_empty() && backup.id.starts_with(id)),
    )[..]
    {
        [backup] => Ok(backup),
        [] => Err(Error::not_found(format!(
            "the repository has no backup {id}: see `orc backup ls --all`"
        ))),
        _ => Err(Error::invalid(format!(
            "the ID {id} matches several backups"
        ))),
    }
}

/// The full IDs of backups. Fails for one that an unfinished restore needs.
pub async fn removable(
    connection: &dyn Connection,
    backups: &[Backup],
    ids: &[String],
) -> Result<Vec<String>> {
    let mut full = Vec::new();
    for id in ids {
        let backup = find(backups, id)?;
        if let Some(own) = deployment(connection, &backup.subject).await?
            && own
                .restore()
                .is_some_and(|pending| pending.backup == backup.id)
        {
            own.check(Access::Start)?;
        }
        full.push(backup.id.clone());
    }
    Ok(full)
}

/// The origins of the series that are not those of `own`. Backups of 0.3.0 belong to a later series of their host.
pub fn other_origins(backups: &[Backup], own: &Deployment) -> Vec<String> {
    let others = || backups.iter().filter(|backup| !own.owns(backup));
    let is_continued = |old: &Backup| {
        old.series.is_none() && others().any(|new| new.series.is_some() && new.host == old.host)
    };
    let origins = others()
        .filter(|backup| !is_continued(backup))
        .map(|backup| (backup.series_id().unwrap_or(&backup.host), backup.origin()));
    BTreeMap::from_iter(origins).into_values().collect()
}

/// The backup for a restore without an ID, among those of one subject.
pub fn latest<'b>(backups: &'b [Backup], own: &Deployment, needs_own: bool) -> Result<&'b Backup> {
    if let Some(pending) = own.restore() {
        match find(backups, &pending.backup) {
            Err(_) if !pending.is_replacing => {}
            // The user has moved on since.
            Ok(_)
                if !pending.is_replacing
                    && backups.iter().any(|new| {
                        new.is_manual && own.owns(new) && new.time > pending.started
                    }) => {}
            found => return found.context(|| "resume the unfinished restore"),
        }
    }
    let (mut series, origins) = (
        Vec::from_iter(backups.iter().filter(|backup| own.owns(backup))),
        other_origins(backups, own),
    );
    if series.is_empty() {
        if origins.len() > usize::from(!needs_own) {
            return Err(Error::invalid(format!(
                "the repository has no backup of this series, only of {}: select one with an ID from `orc backup ls`",
                origins.join(", ")
            )));
        }
        series.extend(backups);
    }
    series.sort_by_key(|backup| {
        (
            backup.series.as_ref().map_or(0, |series| series.generation),
            backup.time,
        )
    });
    match (
        series.last(),
        series.iter().rfind(|backup| !backup.is_partial),
    ) {
        (Some(newest), Some(complete)) if newest.is_partial => Err(Error::invalid(format!(
            "the latest backup {} is partial, and the latest complete one is {} of {}: select one by its ID",
            newest.short_id(),
            complete.short_id(),
            orc_kube::format_time(complete.time)
        ))),
        (Some(newest), _) => Ok(newest),
        (None, _) => Err(Error::not_found(format!(
            "the repository has no backup of {}: see `orc backup ls --all`",
            own.subject
        ))),
    }
}

/// Fails if `latest` has an item that was created anew since the last restore, because the user may want the old one.
pub fn check_identities(backups: &[Backup], own: &Deployment, latest: &Backup) -> Result<()> {
    let since = own.restored.as_ref().map(|restored| restored.time);
    let earlier = backups.iter().filter(|backup| {
        backup.series_id() == latest.series_id()
            && backup.time < latest.time
            && Some(backup.time) > since
    });
    // An identity begins with the last restore, which the host of an earlier backup may have made.
    let changes = earlier.filter_map(|backup| {
        let (path, _) = backup.identities.iter().find(|(path, old)| {
            latest
                .identities
                .get(*path)
                .is_some_and(|new| new != *old && new.split('/').next() == old.split('/').next())
        })?;
        Some((backup, path))
    });
    Error::all(changes.max_by_key(|(backup, _)| backup.time).map(|(before, path)| {
        Error::invalid(format!(
            "{path} was created anew after backup {} of {}, so the latest backup {} may lack its data: select one by its ID",
            before.short_id(),
            orc_kube::format_time(before.time),
            latest.short_id()
        ))
    }))
}

/// The stored progress of one restore. While it replaces data, nothing is backed up or deployed.
pub struct RestoreJournal {
    pub(super) pending: PendingRestore,
    pub(super) repository: backup::Location,
    /// What the deployment is afterwards, if that changes.
    outcome: Option<Deployment>,
    pub(super) subject: String,
}

impl RestoreJournal {
    /// `backups` are those of the subject in the repository at `location`. With `only`, the deployment stays what it is.
    pub fn new(
        mut own: Deployment,
        (location, backups): (&backup::Location, &[Backup]),
        backup: &Backup,
        only: &[String],
        takes_over: bool,
        now: Time,
    ) -> Result<Self> {
        let unfinished = own
            .restore()
            .cloned()
            .filter(|earlier| earlier.is_replacing);
        if unfinished
            .as_ref()
            .is_some_and(|earlier| !only.is_empty() && earlier.only != only)
        {
            own.check(Access::Start)?;
        }
        let pending = PendingRestore {
            backup: backup.id.clone(),
            only: only.to_vec(),
            // Each attempt keeps what it replaces, because a container may have run since the last.
            started: now,
            is_replacing: unfinished.is_some(),
        };
        let changes =
            takes_over || only.is_empty() && !backups.iter().any(|backup| own.owns(backup));
        own.copy_of = Some((location.clone(), backup.clone()));
        if takes_over {
            own.take_over(backups);
        }
        Ok(Self {
            pending,
            repository: location.clone(),
            subject: own.subject.clone(),
            outcome: changes.then_some(own),
        })
    }

    /// Whether the backup is of another deployment.
    pub(super) fn is_foreign(&self) -> bool {
        self.outcome.is_some()
    }

    /// Whether the original may still be running.
    pub(super) fn makes_copy(&self) -> bool {
        self.outcome
            .as_ref()
            .is_some_and(|outcome| outcome.copy_of.is_some())
    }

    fn entry(&self, phase: Phase) -> Entry {
        Entry::Restore(PendingRestore {
            is_replacing: self.pending.is_replacing || phase == Phase::Replacing,
            ..self.pending.clone()
        })
    }

    /// What a project's own journal gets, before [`Self::record`].
    pub(super) fn step(&self, phase: Phase) -> JournalStep {
        if phase == Phase::Done {
            JournalStep::Finish
        } else {
            JournalStep::Begin(self.entry(phase))
        }
    }

    /// The daemon ignores the entry for a project.
    pub(super) async fn record(
        &self,
        connection: &dyn Connection,
        cluster: bool,
        phase: Phase,
    ) -> Result<()> {
        update(connection, &self.subject, |stored| {
            if let Some(outcome) = self.outcome.as_ref().filter(|_| phase != Phase::Copying) {
                *stored = Deployment {
                    restored: stored.restored.take(),
                    ..outcome.clone()
                };
            }
            stored.cluster = cluster;
            let entry = self.entry(phase);
            stored.journal = (phase != Phase::Done).then(|| entry.after(stored.journal.take()));
        })
        .await
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Copying,
    Replacing,
    Done,
}

#[cfg(test)]
mod tests {
    use orc_host::backup::Series;

    use super::*;

    fn series(id: &str) -> Option<Series> {
        (id != "-").then(|| Series {
            id: id.into(),
            generation: 0,
        })
    }

    /// An ID is the series or `-`, the time, and `p` if it is partial. All hosts have the same name.
    fn backups(ids: &str) -> Vec<Backup> {
        Vec::from_iter(ids.split(' ').map(|id| Backup {
            id: id.into(),
            time: Time::from_secs(id[1..2].parse().unwrap()),
            subject: String::new(),
            host: "host".into(),
            bytes: 0,
            added_bytes: 0,
            series: series(&id[..1]),
            is_manual: false,
            is_partial: id.ends_with('p'),
            identities: BTreeMap::new(),
        }))
    }

    #[test]
    fn a_restore_never_guesses() {
        for (ids, pending, expected) in [
            ("a1 a2 b3", None, Some("a2")),
            ("-1 b2 b3", None, Some("b3")),
            ("b1 c2", None, None),
            ("a1 a2p", None, None),
            ("a1p a2p", None, Some("a2p")),
            ("a1 a2", Some("a1"), Some("a1")),
            ("a2", Some("a1"), None),
        ] {
            let restore = pending.map(|id: &str| PendingRestore {
                backup: id.into(),
                only: Vec::new(),
                started: Time::EPOCH,
                is_replacing: true,
            });
            let own = Deployment {
                series: series("a"),
                journal: restore.map(Entry::Restore),
                ..Deployment::default()
            };
            assert_eq!(
                latest(&backups(ids), &own, false)
                    .ok()
                    .map(|backup| &*backup.id),
                expected,
                "{ids}"
            );
        }
    }

    #[test]
    fn one_deployment_writes_to_a_series() {
        let (mut all, location) = (backups("a1 a2"), "/backups".parse().unwrap());
        let original = Deployment {
            series: series("a"),
            ..Deployment::default()
        };
        let restored = |own| {
            RestoreJournal::new(own, (&location, &all), &all[0], &[], false, Time::EPOCH)
                .unwrap()
                .outcome
        };
        assert_eq!(restored(original.clone()), None);
        let mut copy = restored(Deployment::default()).unwrap();
        assert!(copy.check_writable(&location, &all).is_err());
        copy.check_writable(&"/other".parse().unwrap(), &[])
            .unwrap();
        copy.take_over(&all);
        all[1].series.clone_from(&copy.series);
        copy.check_writable(&location, &all).unwrap();
        assert!(copy.owns(&all[0]));
        assert!(original.check_writable(&location, &all).is_err());
    }
}
