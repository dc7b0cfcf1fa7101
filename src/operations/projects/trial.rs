//! Judges a project's latest revision outside any command: when its record is read, and for a while after each release.

use orc_compose::record::judge::{JOB_TIME, SETTLE_TIME, Standing, TRIAL_TIME};
use orc_compose::record::{Location, Record};
use orc_compose::state::target::optional;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::context::ProjectContext;
use crate::release::verdict::{store, update};
use crate::target::select;
use crate::turn::Turn;
use crate::world::World;

/// `record` with a verdict that may not be stored yet.
pub(crate) async fn as_of_now(
    world: &World,
    project: &str,
    mut record: Record,
    location: Location,
) -> Record {
    let (named, turn) = (world.named(project), Turn::internal(project, world.now()));
    let context = &ProjectContext::internal(world, &named, select::target(location), &turn);
    if let Err(error) = optional(update(context, &mut record)).await {
        tracing::debug!(%error, project, "cannot tell whether the latest revision has succeeded");
    }
    record
}

/// Stores the verdicts about a project's latest revision until its trial has ended. If this ends early, the next command
/// judges it.
pub(crate) async fn watch(world: World, project: String, location: Location) {
    let began = Instant::now();
    while began.elapsed() < JOB_TIME + TRIAL_TIME {
        let is_late = began.elapsed() > TRIAL_TIME;
        sleep(if is_late { TRIAL_TIME / 2 } else { SETTLE_TIME }).await;
        let ((end, ended), own, name) = (oneshot::channel(), world.clone(), project.clone());
        let _ = world.platform.spawn(Box::new(move || {
            Box::pin(async move {
                let (named, turn) = (own.named(&name), Turn::internal(&name, own.now()));
                let _ = end.send(
                    store(&ProjectContext::internal(
                        &own,
                        &named,
                        select::target(location),
                        &turn,
                    ))
                    .await,
                );
            })
        }));
        match ended.await {
            Ok(Ok(Standing::Proven)) | Err(_) => return,
            Ok(Ok(Standing::Failed | Standing::Stopped) | Err(_)) if is_late => return,
            Ok(Err(error)) => {
                tracing::debug!(%error, project, "cannot tell whether the latest revision has succeeded");
            }
            Ok(Ok(_)) => {}
        }
    }
}
