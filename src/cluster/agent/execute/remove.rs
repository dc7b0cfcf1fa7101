//! Takes away what a pod had on the machine, and then its object.
//!
//! Everything is tried, whatever fails before it, and may be tried again.

use orc_base::{Context, Error, Kind, Result};
use orc_host::container::RemoveOptions;
use orc_kube::kinds::POD;
use orc_kube::{DeleteOptions, Deleted, Reason, Target};

use crate::agent::execute::anonymous;
use crate::agent::execute::run::Job;
use crate::agent::known::Wanted;
use crate::agent::marks;
use crate::object::Facts;

/// Removes a container, and its anonymous volumes unless they are kept or the managers may have lost its pod.
pub(crate) async fn attempt(job: &Job, id: &str) -> Result<()> {
    let host = &job.shared.parts.host;
    let is_unknown = matches!(
        job.known.wanted,
        Wanted::Gone {
            is_deleted: false,
            ..
        }
    );
    let removed = async {
        let options = RemoveOptions {
            force: true,
            volumes: !is_unknown && !anonymous::are_kept(&host.inspect_container(id).await?),
        };
        host.remove_container(id, options).await
    };
    gone(removed.await).context(|| format!("remove container {}", marks::short(id)))
}

fn gone(result: Result<()>) -> Result<()> {
    match result {
        Err(error) if error.kind() == Kind::NotFound => Ok(()),
        other => other,
    }
}

/// Removes the sandbox of a pod, if it has one.
pub(crate) async fn sandbox(job: &Job) -> Result<()> {
    let Some(sandbox) = &job.known.sandbox else {
        return Ok(());
    };
    let removed = job.shared.parts.host.remove_sandbox(&sandbox.id).await;
    removed.context(|| format!("remove sandbox {}", sandbox.spec.name))
}

/// Removes the containers, the sandbox and the volumes of a pod.
pub(crate) async fn everything(job: &Job) -> Result<()> {
    let host = &job.shared.parts.host;
    let mut errors = Vec::new();
    for id in job.known.attempts.keys() {
        errors.extend(attempt(job, id).await.err());
    }
    errors.extend(sandbox(job).await.err());
    if job.known.volumes {
        for volume in host.list_known_volumes().await? {
            if volume.labels.get(marks::UID) == Some(&job.uid) {
                errors.extend(gone(host.remove_volume(&volume.name, true).await).err());
            }
        }
    }
    Error::all(errors)
}

/// Deletes the object of a pod that has ended here; whether it is gone.
pub(crate) async fn object(job: &Job) -> Option<Result<bool>> {
    let pod = &job.wish()?.pod;
    let options = DeleteOptions {
        grace_s: Some(0),
        uid: Some(pod.uid().to_owned()),
        ..DeleteOptions::default()
    };
    let target = Target::new(&POD, pod.namespace(), pod.name());
    let deleted = job.shared.parts.objects.delete(&target, &options).await;
    Some(match deleted {
        Ok(Deleted::Gone(_)) => Ok(true),
        Ok(Deleted::Marked(_)) => Ok(false),
        // Another pod has the name by now, or none.
        Err(status) if matches!(status.reason(), Reason::NotFound | Reason::Conflict) => Ok(true),
        Err(status) => Err(status).context(|| "delete the Pod object"),
    })
}
