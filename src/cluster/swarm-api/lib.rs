//! Docker Swarm's services, tasks, secrets and configs, implemented on Kubernetes objects.
//!
//! A service is a workload with its Services, whether it was created by `kubectl`, a Compose file or Docker.
//! Every call reads the cluster once, computes the changes with pure functions, and writes them in one
//! transaction. No state is kept between calls.

mod admission;
pub mod applied;
pub mod events;
mod find;
mod locate;
pub mod logins;
mod logs;
pub mod merge;
mod namespace;
mod naming;
mod networks;
pub mod plan;
mod project_state;
pub mod projects;
pub mod read;
mod resource;
pub mod services;
mod sources;
mod task;
mod tasks;
mod template;
mod tenant;
pub mod transition;
pub mod view;

use std::future::Future;
use std::sync::Arc;

use async_trait::async_trait;
use orc_base::{Clock, Kind, Result};
use orc_host::network::{Network, NetworkSpec};
use orc_host::stream::{LogOptions, Stream};
use orc_host::swarm::{
    CreatedService, LogTarget, Service, ServiceSpec, Services, Source, SourceKind, SourceSpec,
    Task, TaskLogLine,
};
use orc_kube::Objects;
use orc_kube::streams::NodeStreams;

use crate::find::find;
use crate::logs::LogReader;
use crate::tasks::Pods;

pub use crate::locate::node_of;
pub use crate::tenant::{Authorize, Tenant};

/// How many times a change is attempted on write conflicts, which are common because object statuses change
/// constantly.
const MAX_ATTEMPTS: usize = 10;

/// The Docker Swarm API of a cluster.
pub struct Swarm {
    objects: Arc<dyn Objects>,
    streams: Arc<dyn NodeStreams>,
    clock: Arc<dyn Clock>,
    tenant: Option<Tenant>,
}

impl Swarm {
    /// `streams` gives access to container logs.
    pub fn new(
        objects: Arc<dyn Objects>,
        streams: Arc<dyn NodeStreams>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            objects,
            streams,
            clock,
            tenant: None,
        }
    }

    /// Use this when `objects` is restricted to the tenant's namespace.
    #[must_use]
    pub fn for_tenant(self, tenant: Tenant) -> Self {
        Self {
            tenant: Some(tenant),
            ..self
        }
    }

    /// Fails if admission would reject the service. Changes nothing.
    pub async fn dry_run(&self, spec: &ServiceSpec) -> Result<()> {
        retry_on_conflict(|| admission::dry_run(&*self.objects, spec, self.clock.now())).await
    }
}

/// Retries `action` while it fails with a conflict.
async fn retry_on_conflict<T, F: Future<Output = Result<T>>>(
    mut action: impl FnMut() -> F,
) -> Result<T> {
    for _ in 1..MAX_ATTEMPTS {
        match action().await {
            Err(error) if error.kind() == Kind::Conflict => {}
            result => return result,
        }
    }
    action().await
}

#[async_trait]
impl Services for Swarm {
    async fn create_service(&self, spec: &ServiceSpec) -> Result<CreatedService> {
        services::create_service(&*self.objects, self.tenant.as_ref(), spec, self.clock.now()).await
    }

    async fn list_services(&self) -> Result<Vec<Service>> {
        let groups =
            tasks::with_job_counts(&*self.objects, read::service_groups(&*self.objects).await?)
                .await?;
        Ok(groups.into_iter().map(|group| group.service).collect())
    }

    async fn inspect_service(&self, name: &str) -> Result<Service> {
        let groups = read::service_groups_for(&*self.objects, name).await?;
        let groups = tasks::with_job_counts(&*self.objects, groups).await?;
        Ok(find("service", name, &groups)?.service.clone())
    }

    async fn update_service(
        &self,
        name: &str,
        version: u64,
        spec: &ServiceSpec,
    ) -> Result<Vec<String>> {
        let now = self.clock.now();
        retry_on_conflict(|| {
            services::update(
                &*self.objects,
                self.tenant.as_ref(),
                name,
                version,
                spec,
                now,
            )
        })
        .await
    }

    async fn roll_back_service(&self, name: &str, version: u64) -> Result<Vec<String>> {
        let now = self.clock.now();
        retry_on_conflict(|| services::roll_back(&*self.objects, name, version, now)).await
    }

    async fn remove_service(&self, name: &str) -> Result<()> {
        retry_on_conflict(|| services::remove(&*self.objects, self.tenant.as_ref(), name)).await
    }

    async fn logs(
        &self,
        target: LogTarget<'_>,
        options: &LogOptions,
    ) -> Result<Stream<TaskLogLine>> {
        let reader = LogReader {
            objects: self.objects.clone(),
            streams: self.streams.clone(),
        };
        reader.logs(target, options).await
    }

    async fn list_tasks(&self) -> Result<Vec<Task>> {
        Ok(Pods::read(&*self.objects).await?.tasks())
    }

    async fn create_source(&self, kind: SourceKind, spec: &SourceSpec) -> Result<String> {
        sources::create_source(&*self.objects, kind, spec).await
    }

    async fn list_sources(&self, kind: SourceKind) -> Result<Vec<Source>> {
        sources::list(&*self.objects, kind).await
    }

    async fn update_source(
        &self,
        kind: SourceKind,
        name: &str,
        version: u64,
        spec: &SourceSpec,
    ) -> Result<()> {
        sources::update(&*self.objects, kind, name, version, spec).await
    }

    async fn remove_source(&self, kind: SourceKind, name: &str) -> Result<()> {
        sources::remove(&*self.objects, kind, name).await
    }

    async fn create_network(&self, spec: &NetworkSpec) -> Result<String> {
        networks::create_network(&*self.objects, spec).await
    }

    async fn list_networks(&self) -> Result<Vec<Network>> {
        networks::networks(&*self.objects).await
    }

    async fn project_state(&self, project: &str) -> Result<orc_host::swarm::ProjectState> {
        project_state::read(&*self.objects, project).await
    }

    async fn watch_project(&self, project: &str) -> Result<Stream<()>> {
        project_state::watch(&*self.objects, project).await
    }

    async fn remove_network(&self, name: &str) -> Result<()> {
        networks::remove_network(&*self.objects, name).await
    }
}
