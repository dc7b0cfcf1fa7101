//! `backup restore --undo`: returns to the data that the last restore has replaced, and to the revision that ran on it.

use orc_base::{Context, Error, Result};
use orc_compose::job::request::{Change, JournalStep, Replay, RestoreStep, Staged};
use orc_compose::plan::{Down, Up};
use orc_compose::record::Location;
use orc_compose::record::data::DataSource;
use orc_compose::record::paths::overlaps;
use orc_host::backup::{Restored, Scope};
use orc_host::container::Mount;
use orc_host::journal::{Entry, PendingRestore};
use orc_host::volume::aside::Aside;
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
    replaced.retain(|(_, destination)| destination.keep_as.is_some());
    let is_whole = journal.pending.only.is_empty()
        && !context
            .running(&context.observe().await?)
            .await?
            .services
            .is_empty();
    let mut new = Restored {
        time: journal.pending.started,
        backup: journal.pending.backup.clone(),
        revision: context
            .record_or_empty()
            .await?
            .good()
            .next()
            .filter(|_| is_whole)
            .map(|good| good.number),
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

/// `context` has only the project's name. What services have written since the restore is kept in its turn.
pub async fn run(context: &ProjectContext<'_>) -> Result<()> {
    let (context, subject) = (
        &context.keeping_lock(),
        Scope::project_subject(&context.project.name),
    );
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
    let (mut staged, mut replicas) = (Vec::<Staged>::new(), Vec::new());
    for (index, (node, destination)) in restored.replaced.iter().enumerate() {
        let is_same = |(other_node, other): (&String, &Destination)| {
            other_node == node && other.source == destination.source
        };
        let Some(kept) = destination.keep_as.as_deref().filter(|_| {
            !staged
                .iter()
                .any(|other| is_same((&other.node, &other.destination)))
        }) else {
            continue;
        };
        let tar = match context.location {
            Location::Cluster if !node.is_empty() => {
                connection
                    .membership()
                    .await?
                    .volumes()
                    .await?
                    .export_from(node, kept)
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
        let keep_as =
            Some(Aside::Replaced.name(kept.rsplit_once('.').map_or(kept, |(name, _)| name), now));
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
            submit(Change::Discard(Down {
                remove_orphans: true,
                ..Down::default()
            }))
            .await?;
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
    match restored.revision {
        Some(number) => {
            let replayed = commands::replay(
                context,
                Replay::Rollback(Some(number)),
                Up {
                    wait: true,
                    ..Up::default()
                },
            )
            .await;
            replayed
                .context(|| format!("the data is back in place, but revision {number} is not"))?;
            submit(Change::Journal(JournalStep::Inherit(Default::default()))).await
        }
        None if services.is_empty() => Ok(()),
        None => submit(Change::Restore(RestoreStep::Resume(services))).await,
    }
}
