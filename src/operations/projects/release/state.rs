//! A project's record together with what runs, as a command that changes the project starts from it.

use std::collections::BTreeMap;

use orc_base::Result;
use orc_compose::job::notice::Report;
use orc_compose::plan::Down;
use orc_compose::record::data::{DataMount, DataSource};
use orc_compose::record::judge::Evidence;
use orc_compose::record::secrets::Value;
use orc_compose::record::{Location, Record, Running};
use orc_compose::state::observe::Observed;

use crate::context::ProjectContext;
use crate::data::inventory;
use crate::record;
use crate::release::verdict;

/// A project's record, reconciled with what runs. Only the holder of the project's lock may save it.
#[derive(Clone)]
pub(crate) struct RecordedState {
    pub(crate) record: Record,
    pub(crate) running: Running,
    pub(crate) observed: Observed,
    stored: Record,
    /// The values of secrets that follow the next write of the record, by ID.
    pub(super) secrets: BTreeMap<String, Value>,
}

impl RecordedState {
    pub(crate) async fn open(context: &ProjectContext<'_>, observed: Observed) -> Result<Self> {
        let (stored, running) = tokio::try_join!(
            record::read_or_empty(context),
            context.view().running(&observed)
        )?;
        let mut this = Self {
            record: stored.clone(),
            stored,
            running,
            observed,
            secrets: BTreeMap::new(),
        };
        this.take_inventory(context).await?;
        let now = context.world.now();
        this.record.tenant = context
            .world
            .tenant
            .as_ref()
            .map(|tenant| tenant.user.clone());
        this.stored.tenant.clone_from(&this.record.tenant);
        let routes = &verdict::routes(context, this.record.revisions.last()).await;
        let evidence = Evidence {
            running: &this.running,
            routes,
            now,
        };
        if let Err(error) = this
            .record
            .reconcile(context.project, evidence, &this.observed)
        {
            context.warn(&format!(
                "the current state is not saved for rollback: {error}"
            ));
        }
        this.remember_good_paths();
        Ok(this)
    }

    pub(super) fn remember_good_paths(&mut self) {
        if self
            .record
            .revisions
            .last()
            .is_some_and(|latest| latest.outcome.is_good())
        {
            self.record.data.good_mounts = self.record.data.mounted_paths().cloned().collect();
            if let Some(data) = &mut self.observed.data {
                data.good_mounts.clone_from(&self.record.data.good_mounts);
            }
        }
    }

    async fn take_inventory(&mut self, context: &ProjectContext<'_>) -> Result<()> {
        inventory::update(context, &mut self.record, &self.running, &mut self.observed).await?;
        if !self.running.services.is_empty() {
            self.record.set_location(context.location());
        }
        Ok(())
    }

    /// Writes the record if it has changed.
    pub(crate) async fn try_save(&mut self, context: &ProjectContext<'_>) -> Result<()> {
        self.stored
            .data
            .existing
            .clone_from(&self.record.data.existing);
        if self.record != self.stored {
            let was_on_cluster = self.stored.location == Some(Location::Cluster);
            record::write(context, &mut self.record, &self.running, was_on_cluster).await?;
            self.stored.clone_from(&self.record);
        }
        for (id, value) in self
            .secrets
            .extract_if(.., |id, _| self.record.secrets.contains(id))
        {
            context
                .world
                .records
                .set_secret(&context.project.name, &id, Some(&value), context.location())
                .await?;
        }
        Ok(())
    }

    /// A full disk must not prevent the release that fixes it. The next command adopts what this one did not save.
    pub(crate) async fn save(&mut self, context: &ProjectContext<'_>) {
        if let Err(error) = self.try_save(context).await {
            context.warn(&format!(
                "this revision was not saved for rollback: {error}"
            ));
        }
    }

    /// Keeps what ran, and takes the record of a `later` state.
    pub(super) fn take_record(&mut self, later: Self) {
        (self.record, self.stored) = (later.record, later.stored);
    }

    /// After images have arrived.
    pub(super) async fn observe_images(&mut self, context: &ProjectContext<'_>) -> Result<()> {
        self.observed.data = std::mem::replace(&mut self.observed, context.observe().await?).data;
        Ok(())
    }

    /// If this returns `false`, the revision stays unfinished, and the next command completes it.
    pub(super) async fn observe_again(&mut self, context: &ProjectContext<'_>) -> bool {
        let observation = async {
            self.observed = context.target.observe(context).await?;
            self.running = context.view().running(&self.observed).await?;
            self.take_inventory(context).await
        };
        !context.turn.expiry.has_expired() && observation.await.is_ok()
    }

    /// After `down`, forgets what it has deleted. With its volumes, a project also loses its target and its secrets.
    pub(crate) fn forget(&mut self, context: &ProjectContext<'_>, options: &Down) {
        let (project, data) = (context.project, &mut self.record.data);
        let is_down = |service: &str| {
            options.services.is_empty() || options.services.iter().any(|name| name == service)
        };
        data.anonymous
            .retain(|name, _| !is_down(orc_swarm::names::short_name(name, &project.name)));
        if options.volumes {
            data.mounts.retain(|mount| {
                !is_down(&mount.service)
                    || mount.project_path.is_some()
                    || matches!(mount.source, DataSource::Path(_))
            });
            if options.services.is_empty() {
                (self.record.location, data.origin) = (None, None);
                self.record.retain_secrets(|_| false);
            }
        } else {
            // The next `up` replaces them, as Compose does, and names them if they still exist.
            let mounts = self.observed.data.iter().flat_map(|data| &data.mounts);
            let anonymous = mounts.filter(|mount| mount.is_anonymous && is_down(&mount.service));
            data.mounts.extend(anonymous.map(|mount| DataMount {
                nodes: [].into(),
                ..mount.clone()
            }));
        }
    }
}
