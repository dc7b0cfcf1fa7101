//! `backup restore --undo`: returns to the data that the last restore has replaced, and to the revision that ran on it.

use orc_base::Kind;
use orc_base::{Context, Error, Result};
use orc_compose::job::reply::Reply;
use orc_compose::job::request::{Change, JournalStep, Replay, RestoreStep, Staged};
use orc_compose::plan::Up;
use orc_compose::record::Location;
use orc_compose::record::Revision;
use orc_compose::record::data::DataSource;
use orc_compose::record::paths::overlaps;
use orc_host::backup::{Restored, Scope};
use orc_host::container::Mount;
use orc_host::journal::{Entry, PendingRestore};
use orc_host::swarm::volumes::VolumeState;
use orc_host::volume::aside::Aside;
use orc_host::volume::project_files::{BIND_VOLUME, SENT_LABEL};
use orc_host::volume::snapshot::{Destination, Source};
use orc_terminal::out;

use crate::backup::series::{self, RestoreJournal};
use crate::backup::session::follow;
use crate::commands;
use crate::context::ProjectContext;

/// Notes what a restore is about to replace.
pub(super) async fn remember(
    context: &ProjectContext<'_>,
    journal: &RestoreJournal,
    mut replaced: Vec<(String, Destination)>,
) -> Result<()> {
    for (node, destination) in &mut replaced {
        let label = sent_label(context, node, &destination.source).await;
        let labels = &mut destination.spec.labels;
        labels.extend(label.map(|label| (SENT_LABEL.into(), label)));
    }
    // The data belongs to the last revision that ran, even if it failed or was removed.
    let has_run = |revision: &&Revision| {
        revision
            .services
            .values()
            .all(|service| service.fingerprint.is_some() || service.replicas == Some(0))
    };
    let record = context.record_or_empty().await?;
    let mut new = Restored {
        time: journal.pending.started,
        backup: journal.pending.backup.clone(),
        revision: record
            .revisions
            .iter()
            .rfind(has_run)
            .or(record.good().next())
            .filter(|_| journal.pending.only.is_empty())
            .map(|last| last.number),
        replaced,
        replicas: serde_json::to_value(context.survey().await?.0.anonymous)?,
    };
    series::update(context.connection, &journal.subject, |stored| {
        // An interrupted attempt has the original of what it got to.
        if let Some(mut first) = stored
            .restored
            .take()
            .filter(|_| journal.pending.is_replacing)
        {
            first.replaced.append(&mut new.replaced);
            new = Restored {
                time: new.time,
                ..first
            };
        }
        stored.restored = Some(new);
    })
    .await
}

/// Without its label, a sent directory that an undo brings back would be data. That is the result in case of doubt.
async fn sent_label(context: &ProjectContext<'_>, node: &str, source: &Source) -> Option<String> {
    let name = source.volume_name().filter(|it| it.contains(BIND_VOLUME))?;
    let membership = context.connection.membership().await.ok()?;
    let files = membership.project_files(node).await.ok()?;
    Some(files.sent_directory(name, false).await.ok()??.label)
}

/// The services that run with any of `sources`.
pub(super) async fn users(context: &ProjectContext<'_>, sources: &[Source]) -> Result<Vec<String>> {
    let is_replaced = |used: &DataSource| {
        sources.iter().any(|source| match (source, used) {
            (Source::Path(path), DataSource::Path(other)) => overlaps(path, other),
            (_, DataSource::Volume(name) | DataSource::SharedVolume(name)) => {
                source.volume_name().is_some_and(|own| {
                    name.split_once("{{")
                        .map_or(own == name, |(prefix, _)| own.starts_with(prefix))
                })
            }
            _ => false,
        })
    };
    let (data, mut running) = (
        context.data().await?,
        context.running(&context.observe().await?).await?.services,
    );
    running.retain(|name, service| {
        let mounts = service
            .container
            .spec
            .mounts
            .iter()
            .filter_map(|mount| match mount {
                Mount::Bind { source, .. } => Some(DataSource::Path(source.clone())),
                Mount::Volume { name, .. } => Some(DataSource::Volume(name.clone())),
                Mount::Image { .. } | Mount::Tmpfs { .. } => None,
            });
        let written = data
            .iter()
            .filter(|mount| mount.service == *name)
            .map(|mount| mount.source.clone());
        service.is_up && mounts.chain(written).any(|used| is_replaced(&used))
    });
    Ok(running.into_keys().collect())
}

/// Whether the project's unfinished restore is an undo. A restore notes its start before it replaces anything.
pub async fn is_unfinished(context: &ProjectContext<'_>) -> Result<bool> {
    let Some(Entry::Restore(pending)) = context.survey().await?.1.entry else {
        return Ok(false);
    };
    let stored = context
        .connection
        .backups()
        .await?
        .deployment(&Scope::project_subject(&context.project.name))
        .await?;
    Ok(stored.restored.is_some_and(|restored| {
        pending.is_replacing
            && restored.backup == pending.backup
            && restored.time < pending.started
            && !restored.replaced.is_empty()
    }))
}

/// `context` has only the project's name. What services have written since the restore is kept in its turn.
pub async fn run(context: &ProjectContext<'_>) -> Result<()> {
    let waiting = Up {
        wait: true,
        ..Up::default()
    };
    let Some((number, reply)) = swap_back(&context.keeping_lock(), &waiting).await? else {
        return Ok(());
    };
    // A source deploys its own revisions, and needs the lock for that.
    let replayed =
        async { commands::finish_replay(context, Replay::Undo(number), &waiting, reply?).await };
    replayed
        .await
        .context(|| format!("the data is back in place, but revision {number} is not"))?;
    let forget = Change::Journal(JournalStep::Inherit(Default::default()));
    context.submit(forget).await.map(drop)
}

/// Returns the revision that ran on the data, and how its replay went. `None` after a restore of some of the data.
async fn swap_back(
    context: &ProjectContext<'_>,
    waiting: &Up,
) -> Result<Option<(u64, Result<Reply>)>> {
    let subject = Scope::project_subject(&context.project.name);
    let (connection, submit) = (context.connection, async |change| {
        context.submit(change).await.map(drop)
    });
    submit(Change::Lock { anywhere: false }).await?;
    let (backups, now) = (connection.backups().await?, connection.now());
    let restored = backups
        .deployment(&subject)
        .await?
        .restored
        .filter(|restored| !restored.replaced.is_empty());
    let restored = restored.ok_or_else(|| {
        Error::not_found(format!(
            "{subject} has no restore that kept the data it replaced"
        ))
    })?;
    if let Some(number) = restored.revision.filter(|_| !context.options.dry_run) {
        let replay = Change::Replay(Replay::Undo(number), waiting.clone());
        let (planned, _) = out::collect_notes(context.rehearse(replay)).await;
        // Anything else may be due to the data that is in place now.
        if let Err(error) = planned
            && error.kind() == Kind::NotFound
        {
            return Err(error.within("nothing was changed"));
        }
    }
    let copies = context.cluster_volumes().await?;
    let (mut staged, mut replicas) = (Vec::<Staged>::new(), Vec::new());
    for (index, (node, destination)) in restored.replaced.iter().enumerate() {
        let is_same = |(other_node, other): (&String, &Destination)| {
            other_node == node && other.source == destination.source
        };
        // What was on a node that the restore could not reach has stayed there.
        let released = copies.iter().find(|copy| {
            Some(&*copy.name) == destination.source.volume_name()
                && copy.state == VolumeState::Released
        });
        let kept = destination
            .keep_as
            .as_deref()
            .map(|name| (name, node))
            .or(released.map(|copy| (&*copy.name, &copy.node)));
        if staged
            .iter()
            .any(|other| is_same((&other.node, &other.destination)))
        {
            continue;
        }
        let Some((kept, holder)) = kept else {
            out::warning(&format!(
                "{} keeps the restored data, because the restore found none there",
                destination.source
            ));
            continue;
        };
        let tar = match context.location {
            Location::Cluster if !node.is_empty() => {
                connection
                    .membership()
                    .await?
                    .volumes()
                    .await?
                    .export_from(holder, kept)
                    .await
            }
            _ => connection.volume_data().await?.export_volume(kept).await,
        };
        if tar.is_err()
            && restored.replaced[index + 1..]
                .iter()
                .any(|(node, other)| is_same((node, other)))
        {
            continue;
        }
        out::note(&format!("Copying volume {kept}"));
        let replica = async { follow(backups.stage_archive(tar?, node).await?).await }.await;
        let replica = replica
            .context(|| format!("nothing was changed, because volume {kept} cannot be read"))?;
        let keep_as = Some(
            Aside::Replaced.name(
                kept.rsplit_once(".replaced-")
                    .map_or(kept, |(name, _)| name),
                now,
            ),
        );
        staged.push(Staged {
            node: node.clone(),
            replica: replica.id.clone(),
            destination: Destination {
                replace: true,
                keep_as,
                ..destination.clone()
            },
        });
        replicas.push(replica);
    }
    let services = users(
        context,
        &Vec::from_iter(
            staged
                .iter()
                .map(|staged| staged.destination.source.clone()),
        ),
    )
    .await?;
    let pending = PendingRestore {
        backup: restored.backup.clone(),
        only: Vec::new(),
        started: now,
        is_replacing: true,
    };
    submit(Change::Journal(JournalStep::Begin(Entry::Restore(pending)))).await?;
    let swapped = async {
        if restored.revision.is_some() {
            submit(Change::Restore(RestoreStep::Remove)).await?;
            submit(Change::Journal(JournalStep::Inherit(
                serde_json::from_value(restored.replicas.clone())?,
            )))
            .await?;
        } else {
            submit(Change::Restore(RestoreStep::Stop(services.clone()))).await?;
        }
        submit(Change::Restore(RestoreStep::Swap(staged))).await
    };
    swapped
        .await
        .context(|| "the project's data is incomplete until you repeat the command")?;
    submit(Change::Journal(JournalStep::Finish)).await?;
    series::update(connection, &subject, |stored| {
        stored.restored = Some(Restored {
            time: now,
            replaced: Vec::new(),
            ..restored.clone()
        });
    })
    .await?;
    if let Some(number) = restored.revision {
        let replay = Change::Replay(Replay::Undo(number), waiting.clone());
        return Ok(Some((number, context.submit(replay).await)));
    }
    if !services.is_empty() {
        submit(Change::Restore(RestoreStep::Resume(services))).await?;
    }
    Ok(None)
}
