//! One operation: what it needs, and who carries it out.

use std::sync::Arc;

use orc_host::image::Image;

use crate::agent::execute::outcome::Outcome;
use crate::agent::execute::{make, remove, stop};
use crate::agent::known::Known;
use crate::agent::life::operation::Operation;
use crate::agent::shared::Shared;
use crate::agent::unit::{DesiredPod, Unit};

/// What an operation is carried out with.
pub(crate) struct Job {
    /// What all pods share.
    pub(crate) shared: Arc<Shared>,
    /// The uid of the pod.
    pub(crate) uid: String,
    /// What is known of the pod.
    pub(crate) known: Known,
}

impl Job {
    /// The pod; nothing when it is gone from the cluster.
    pub(crate) fn wish(&self) -> Option<&Arc<DesiredPod>> {
        self.known.wish()
    }

    /// The pod and one of its units.
    pub(crate) fn unit(&self, name: &str) -> Option<(&Arc<DesiredPod>, &Unit)> {
        let wish = self.wish()?;
        let mut units = wish.units.iter();
        Some((wish, units.find(|unit| unit.name() == name)?))
    }

    /// The image that the next attempt at a unit is made of.
    pub(crate) fn image(&self, unit: &str) -> Option<&Arc<Image>> {
        self.known.memory.images.get(unit)
    }
}

/// Carries an operation out; nothing when what it was for is no longer wanted.
pub(crate) async fn carry(job: Job, operation: &Operation) -> Option<Outcome> {
    Some(match operation {
        Operation::MakeSandbox => Outcome::Sandbox(make::sandbox(&job).await?),
        Operation::Fetch { unit } => Outcome::Image(make::image(&job, unit).await?),
        Operation::Furnish => Outcome::Projected(make::volumes(&job).await?),
        Operation::Start { unit, number, wait } => make::start(&job, unit, *number, *wait).await?,
        Operation::Stop {
            unit, id, until, ..
        } => Outcome::Stopped(stop::stop(&job, unit, id, *until).await),
        Operation::Resize { id, resources, .. } => {
            let update = orc_host::update::ContainerUpdate {
                resources: (**resources).clone(),
                restart: None,
            };
            Outcome::Resized(
                job.shared
                    .parts
                    .host
                    .update_container(id, &update)
                    .await
                    .map(drop),
            )
        }
        Operation::Kill { id, .. } => Outcome::Stopped(stop::kill(&job, id).await),
        Operation::Probe { unit, id, purpose } => {
            let asked = job.shared.now();
            let well = stop::probe(&job, unit, id, *purpose).await?;
            Outcome::Probed { well, asked }
        }
        Operation::Remove { id, .. } => Outcome::Removed(remove::attempt(&job, id).await),
        Operation::Release => Outcome::Released(remove::sandbox(&job).await),
        Operation::Clear => Outcome::Cleared(remove::everything(&job).await),
        Operation::Delete => Outcome::Deleted(remove::object(&job).await?),
    })
}
