//! What runs in a container after its start and before its stop: the hook that the pod says, then those of its
//! extras.

use k8s_openapi::api::core::v1::{Lifecycle, LifecycleHandler};
use orc_base::Result;
use orc_host::exec::ExecSpec;
use orc_host::swarm;

use crate::agent::probe::ask::{Asked, Question, ask, run};
use crate::agent::unit::{DesiredPod, Unit};

/// The hooks of one moment.
pub(crate) struct Hooks<'w> {
    own: Option<Question<'w>>,
    more: Vec<ExecSpec>,
}

impl<'w> Hooks<'w> {
    pub(crate) fn after_start(wish: &DesiredPod, unit: &'w Unit) -> Self {
        Self::of(
            wish,
            unit,
            |all| all.post_start.as_ref(),
            |all| all.post_start,
        )
    }

    pub(crate) fn before_stop(wish: &DesiredPod, unit: &'w Unit) -> Self {
        Self::of(wish, unit, |all| all.pre_stop.as_ref(), |all| all.pre_stop)
    }

    fn of(
        wish: &DesiredPod,
        unit: &'w Unit,
        own: fn(&'w Lifecycle) -> Option<&'w LifecycleHandler>,
        more: fn(swarm::Hooks) -> Vec<ExecSpec>,
    ) -> Self {
        // Extras that cannot be read were told when the container was made.
        let extras = wish.extras().unwrap_or_default();
        let extras = extras.about(unit.name());
        let lifecycle = unit.container.lifecycle.as_ref();
        Self {
            own: lifecycle.and_then(own).and_then(Question::of_hook),
            more: extras
                .map(|own| more(own.hooks.clone()))
                .unwrap_or_default(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.own.is_none() && self.more.is_empty()
    }

    /// One after the other; the first that fails is the last.
    pub(crate) async fn run(&self, asked: Asked<'_>) -> Result<()> {
        if let Some(question) = self.own {
            ask(asked, question, None).await?;
        }
        for process in &self.more {
            run(asked, process).await?;
        }
        Ok(())
    }
}
