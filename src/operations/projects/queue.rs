//! Decides what a command does about another one that has the project's lock: it waits for that, or ends it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use orc_base::{Error, Kind, Result};
use orc_compose::job::notice::{Holder, Notice, Report as _};
use orc_compose::job::request::Origin;
use orc_compose::state::target::optional;
use orc_docker_api::projects::Permission;
use orc_host::stream::Stream;

use crate::turn::Turn;
use crate::world::World;

/// The daemon holds a lock for a moment to store a verdict, which is not worth a message.
const PATIENCE: Duration = Duration::from_millis(500);

/// Waits for `lock`, and says for whom. A person's decision ends a source's run, and a job whose client has left.
pub(crate) async fn acquire(
    world: &World,
    turn: &Turn,
    mut lock: Stream<bool>,
) -> Result<Stream<bool>> {
    let make_way = async {
        let (mut is_reported, mut has_ended_run) = (false, false);
        loop {
            tokio::time::sleep(PATIENCE).await;
            let (local, holder) = find_holder(world, turn).await;
            let is_orphaned = local
                .as_ref()
                .is_some_and(|other| other.is_orphaned.load(Ordering::Relaxed));
            let is_run = holder
                .as_ref()
                .is_some_and(|holder| holder.origin == Origin::Source)
                && !has_ended_run;
            if let Some(holder) = holder
                .clone()
                .filter(|_| turn.is_decisive && (is_orphaned || is_run))
                && end(world, turn, local, holder).await.is_ok()
            {
                (is_reported, has_ended_run) = (true, has_ended_run || is_run);
            } else if !std::mem::replace(&mut is_reported, true) {
                world.notice(Notice::Waiting(holder));
            }
        }
    };
    let held = async {
        while lock.try_next().await? == Some(false) {}
        Ok::<_, Error>(())
    };
    tokio::select! {
        biased;
        held = held => held?,
        () = make_way => {}
    }
    Ok(lock)
}

/// `compose cancel`. Returns whether a command had the lock.
pub(crate) async fn cancel(world: &World, turn: &Turn, is_dry_run: bool) -> Result<bool> {
    world.authorize(Permission::Lock, &turn.project).await?;
    let (local, Some(holder)) = find_holder(world, turn).await else {
        world.notice(Notice::NothingToCancel);
        return Ok(false);
    };
    if is_dry_run {
        world.notice(Notice::Waiting(Some(holder)));
        return Ok(false);
    }
    end(world, turn, local, holder).await.map(|()| true)
}

/// Returns the turn too if it is one of this daemon.
async fn find_holder(world: &World, turn: &Turn) -> (Option<Arc<Turn>>, Option<Holder>) {
    if let Some(other) = turn.blocker() {
        return (Some(other.clone()), Some(other.holder.clone()));
    }
    let stored = optional(world.records.cluster.holder(&turn.project)).await;
    (
        None,
        stored
            .ok()
            .flatten()
            .map(|text| serde_json::from_str(&text).unwrap_or_default()),
    )
}

async fn end(world: &World, turn: &Turn, local: Option<Arc<Turn>>, holder: Holder) -> Result<()> {
    if turn.is_scoped && local.as_ref().is_none_or(|other| !other.is_scoped) {
        return Err(Error::denied(
            "with a kubeconfig, only the command of another kubeconfig on the same manager can be cancelled",
        ));
    }
    // Its process would take the loss of its job for an interruption, and start again.
    let is_run = holder.origin == Origin::Source && cancel_run(world, turn).await?;
    world.notice(Notice::Cancelled(holder));
    match local {
        _ if is_run => {}
        Some(other) => other.cancel(&turn.holder).await,
        None => world.records.cluster.revoke(&turn.project).await?,
    }

    Ok(())
}

/// Returns whether the project still has a source.
async fn cancel_run(world: &World, turn: &Turn) -> Result<bool> {
    let Some(sources) = &world.sources else {
        return Ok(false);
    };
    let command = Some(&*turn.holder.command).filter(|name| !name.is_empty());
    match sources
        .cancel(&turn.project.parse()?, command.unwrap_or("backup restore"))
        .await
    {
        Err(error) if error.kind() == Kind::NotFound => Ok(false),
        cancelled => cancelled.map(|()| true),
    }
}
