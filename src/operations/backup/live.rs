//! Takes a snapshot of everything in a scope, with its hooks around it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use orc_base::failpoint::failpoint;
use orc_base::format::Format;
use orc_base::{Error, Id, Result};
use orc_host::backup::{Item, ItemKind, Manifest, Scope};
use orc_host::container::Container;
use orc_host::stream::{Bytes, Lease, Stream};
use orc_host::volume::snapshot::{NodeDaemon, SnapshotInfo, SnapshotRequest};
use orc_records::Daemon;

use crate::hooks::Hooks;
use crate::inventory::project::ProjectState;
use crate::inventory::{coverage, gaps, guards, namespace};
use crate::progress::Reporter;
use crate::release;
use crate::release::editor::restrict_hooks;

pub(crate) const FORMAT: Format = Format {
    name: "backup",
    version: 1,
};
pub(crate) const MANIFEST_FILE: &str = "manifest.json";

pub(crate) struct LiveData {
    pub(crate) manifest: Manifest,
    pub(crate) identities: BTreeMap<String, String>,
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
    /// With `host_paths`, absolute paths are included by default.
    pub(crate) async fn find(
        daemon: &Arc<Daemon>,
        scope: &Scope,
        host_paths: bool,
        left_out: &[String],
        reporter: &Reporter,
    ) -> Result<Self> {
        let mut manifest = Manifest {
            format: FORMAT.version,
            scope: scope.clone(),
            items: Vec::new(),
            replicas: serde_json::Value::Null,
            digests: BTreeMap::new(),
            objects: Vec::new(),
            missing: Vec::new(),
            left_behind: Default::default(),
        };
        let mut containers = Vec::new();
        match scope {
            Scope::Project(supplied) => {
                let (mut project, mut missing) = release::definition(daemon, supplied).await?;
                manifest.objects = guards::list(daemon, &project).await?;
                missing.extend(restrict_hooks(&mut project, supplied, &manifest.objects));
                let unwanted = coverage::leave_out(&mut project, left_out);
                (manifest.scope, manifest.missing) =
                    (Scope::Project(project.clone().into()), missing);
                let mut state = ProjectState::read(daemon, &project).await?;
                state.describe(&mut manifest).await?;
                coverage::complete(&state, &mut manifest, host_paths, unwanted, reporter).await?;
                gaps::drop_unreachable(&state, &mut manifest).await?;
                containers = state.containers;
            }
            Scope::Namespace(name) => {
                namespace::describe(daemon, name, &mut manifest).await?;
            }
            Scope::ClusterState => manifest.items.push(Item {
                path: "cluster.backup".into(),
                node: String::new(),
                kind: ItemKind::ClusterState {
                    key: Id::random().to_string(),
                },
            }),
        }
        manifest
            .missing
            .iter()
            .for_each(|text| reporter.warn(text.clone()));
        Ok(Self {
            manifest,
            identities: BTreeMap::new(),
            containers,
            snapshots: BTreeMap::new(),
        })
    }

    /// Replaces any earlier snapshot.
    pub(crate) async fn capture(
        &mut self,
        daemon: &Arc<Daemon>,
        copy_within: Option<Duration>,
        freeze_timeout: Duration,
        reporter: &Reporter,
    ) -> Result<()> {
        self.snapshots.clear();
        let hooks = Hooks::find(&self.manifest.scope, &self.containers, reporter);
        let result = hooks
            .around(
                daemon,
                reporter,
                self.snapshot_nodes(daemon, copy_within, freeze_timeout, reporter),
            )
            .await;
        failpoint("backup", "captured");
        for text in result? {
            if !self.manifest.missing.contains(&text) {
                reporter.warn(text.clone());
                self.manifest.missing.push(text);
            }
        }
        Ok(())
    }

    async fn snapshot_nodes(
        &mut self,
        daemon: &Arc<Daemon>,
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
            for text in &snapshot.value.missing {
                if !self.manifest.missing.contains(text) {
                    reporter.warn(text.clone());
                    self.manifest.missing.push(text.clone());
                }
            }
            for (index, item) in items.into_iter().enumerate() {
                if let ItemKind::ProjectPath { is_file, .. } | ItemKind::HostPath { is_file, .. } =
                    &mut self.manifest.items[item].kind
                {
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

    /// See [`orc_host::backup::Backups::read`].
    pub(crate) async fn read(&self, daemon: &Arc<Daemon>, index: usize) -> Result<Stream<Bytes>> {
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
            ItemKind::Volume { .. } | ItemKind::ProjectPath { .. } | ItemKind::HostPath { .. } => {
                let source = &self.snapshots[&index];
                source
                    .node
                    .export_snapshot(&source.snapshot.value.id, source.index)
                    .await
            }
        }
    }
}
