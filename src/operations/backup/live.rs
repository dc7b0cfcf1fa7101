//! Takes a snapshot of everything in a scope, with its hooks around it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use orc_base::failpoint::failpoint;
use orc_base::format::Format;
use orc_base::units::format_duration;
use orc_base::{Context, Error, Id, Result};
use orc_compose::converge::hook;
use orc_compose::plan::HookPhase;
use orc_compose::state::labels;
use orc_host::backup::{Hook, Item, ItemKind, Manifest, Scope};
use orc_host::container::Container;
use orc_host::exec::ExecSpec;
use orc_host::stream::{Bytes, Lease, Stream};
use orc_host::volume::snapshot::{NodeDaemon, SnapshotInfo, SnapshotRequest};

use crate::daemon::Daemon;
use crate::inventory::namespace;
use crate::inventory::project::ProjectState;
use crate::progress::Reporter;

pub(crate) const FORMAT: Format = Format {
    name: "backup",
    version: 1,
};
pub(crate) const MANIFEST_FILE: &str = "manifest.json";

pub(crate) struct LiveData {
    pub(crate) manifest: Manifest,
    containers: Vec<Container>,
    /// By the index of the item.
    pub(crate) snapshots: BTreeMap<usize, SnapshotSource>,
}

/// One source of a node's snapshot.
#[derive(Clone)]
pub(crate) struct SnapshotSource {
    pub(crate) node: Arc<dyn NodeDaemon>,
    pub(crate) snapshot: Arc<Lease<SnapshotInfo>>,
    pub(crate) index: usize,
}

impl LiveData {
    pub(crate) async fn find(daemon: &Daemon, scope: &Scope, reporter: &Reporter) -> Result<Self> {
        let mut manifest = Manifest {
            format: FORMAT.version,
            scope: scope.clone(),
            items: Vec::new(),
            replicas: serde_json::Value::Null,
            digests: BTreeMap::new(),
            objects: Vec::new(),
        };
        let mut containers = Vec::new();
        match scope {
            Scope::Project(project) => {
                let state = ProjectState::read(daemon, project).await?;
                state.describe(&mut manifest, reporter).await?;
                containers = state.containers;
            }
            Scope::Namespace(name) => {
                namespace::describe(daemon, name, &mut manifest, reporter).await?;
            }
            Scope::ClusterState => manifest.items.push(Item {
                path: "cluster.backup".into(),
                node: String::new(),
                kind: ItemKind::ClusterState {
                    key: Id::random().to_string(),
                },
            }),
        }
        Ok(Self {
            manifest,
            containers,
            snapshots: BTreeMap::new(),
        })
    }

    /// Replaces any earlier snapshot. The `after` hooks run even if something failed.
    pub(crate) async fn capture(
        &mut self,
        daemon: &Daemon,
        copy_within: Option<Duration>,
        freeze_timeout: Duration,
        reporter: &Reporter,
    ) -> Result<()> {
        self.snapshots.clear();
        let hooks = match &self.manifest.scope {
            Scope::Project(project) => project.hooks.clone(),
            Scope::Namespace(_) | Scope::ClusterState => Vec::new(),
        };
        let captured = async {
            for hook in hooks.iter().filter(|hook| !hook.after) {
                self.run_hook(daemon, hook, reporter).await?;
            }
            reporter.check_cancelled()?;
            self.snapshot_nodes(daemon, copy_within, freeze_timeout, reporter)
                .await
        };
        let mut errors = Vec::from_iter(captured.await.err());
        for hook in hooks.iter().filter(|hook| hook.after) {
            errors.extend(self.run_hook(daemon, hook, reporter).await.err());
        }
        failpoint("backup", "captured");
        Error::all(errors)
    }

    async fn snapshot_nodes(
        &mut self,
        daemon: &Daemon,
        copy_within: Option<Duration>,
        freeze_timeout: Duration,
        reporter: &Reporter,
    ) -> Result<()> {
        let local = daemon
            .manager()
            .await
            .map(|node| node.name)
            .unwrap_or_default();
        let mut by_node: BTreeMap<String, (Vec<usize>, Vec<_>)> = BTreeMap::new();
        for (index, item) in self.manifest.items.iter().enumerate() {
            let node = if item.node == local { "" } else { &item.node };
            if let Some(source) = item.source() {
                by_node
                    .entry(node.to_owned())
                    .or_default()
                    .extend([(index, source)]);
            }
        }
        if by_node.is_empty() {
            return Ok(());
        }
        reporter.step("Taking a snapshot");
        let requests = by_node
            .into_iter()
            .map(|(name, (items, sources))| async move {
                let node = daemon.membership.node_daemon(&name).await?;
                let created = node
                    .create_snapshot(&SnapshotRequest {
                        sources,
                        copy_within,
                        freeze_timeout,
                    })
                    .await;
                let created = created.map_err(|error| {
                    if name.is_empty() {
                        error
                    } else {
                        error.within(format!("node {name}"))
                    }
                })?;
                Ok::<_, Error>((node, Arc::new(Lease::acquire(created).await?), items))
            });
        let mut frozen = Duration::ZERO;
        for (node, snapshot, items) in try_join_all(requests).await? {
            frozen = frozen.max(snapshot.value.frozen);
            for (index, item) in items.into_iter().enumerate() {
                if let ItemKind::ProjectPath { is_file, .. } = &mut self.manifest.items[item].kind {
                    *is_file = snapshot.value.is_file.get(index) == Some(&true);
                }
                self.snapshots.insert(
                    item,
                    SnapshotSource {
                        node: node.clone(),
                        snapshot: snapshot.clone(),
                        index,
                    },
                );
            }
        }
        if !frozen.is_zero() {
            reporter.step(format!(
                "Containers were frozen for {} ms",
                frozen.as_millis()
            ));
        }
        Ok(())
    }

    async fn run_hook(&self, daemon: &Daemon, hook: &Hook, reporter: &Reporter) -> Result<()> {
        let (service, phase) = (&hook.service, if hook.after { "after" } else { "before" });
        let running = Vec::from_iter(self.containers.iter().filter(|container| {
            container.labels.get(labels::SERVICE) == Some(service) && container.state.is_active()
        }));
        if running.is_empty() {
            reporter.warn(format!(
                "service {service} is not running, so its `{phase}` hook is skipped"
            ));
        }
        for container in running {
            reporter.step(format!("Running the `{phase}` hook in {}", container.name));
            let mut host = daemon.host.clone();
            if self.manifest.scope.is_on_cluster() {
                host = daemon
                    .membership
                    .host_running(&container.id)
                    .await?
                    .unwrap_or(host);
            }
            let process = ExecSpec {
                timeout: Some(hook.timeout),
                ..hook.process.clone()
            };
            let ran = tokio::time::timeout(
                hook.timeout,
                hook::run(&*host, &container.id, HookPhase::PostStart, &process, &drop),
            )
            .await;
            ran.unwrap_or_else(|_| {
                Err(Error::timeout(format!(
                    "timed out after {}",
                    format_duration(hook.timeout)
                )))
            })
            .context(|| format!("`{phase}` hook of service {service}"))?;
        }
        Ok(())
    }

    /// See [`orc_host::backup::Backups::read`].
    pub(crate) async fn read(&self, daemon: &Daemon, index: usize) -> Result<Stream<Bytes>> {
        let item = &self.manifest.items[index];
        match &item.kind {
            ItemKind::Image { id, .. } => {
                daemon
                    .membership
                    .node_daemon(&item.node)
                    .await?
                    .save_images(std::slice::from_ref(id))
                    .await
            }
            ItemKind::ClusterState { key } => daemon.membership.back_up(key).await,
            ItemKind::Volume { .. } | ItemKind::ProjectPath { .. } => {
                let source = &self.snapshots[&index];
                source
                    .node
                    .export_snapshot(&source.snapshot.value.id, source.index)
                    .await
            }
        }
    }
}
