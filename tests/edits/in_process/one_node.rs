//! A daemon with a fake cluster of one node, which the client calls directly.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use orc_base::Result;
use orc_docker_api::projects::{Caller, Jobs as _};
use orc_host::Volumes as _;
use orc_host::fake::cluster::FakeCluster;
use orc_host::stream::{Bytes, Stream, lease};
use orc_host::swarm::standby::{Failover, Standby, StandbyRequest};
use orc_host::swarm::volumes::{
    ClusterVolume, ClusterVolumes, MoveEvent, PrepareRequest, PrepareResponse, VolumeState,
    local_volume,
};
use orc_host::swarm::{InitSpec, Membership as _, ServiceSpec};
use orc_records::{Copies, Document, ProjectRecords};
use parking_lot::Mutex;
use serde_json::Value;

use crate::disk::{Disk, partly, volume};
use crate::world::{Link, PausedClock, Process, World};

#[derive(Default)]
struct Memory(Mutex<BTreeMap<(Document, String), Value>>);

#[async_trait]
impl Copies for Memory {
    async fn read(&self, document: Document, project: &str) -> Result<Value> {
        Ok(self
            .0
            .lock()
            .get(&(document, project.into()))
            .cloned()
            .unwrap_or_default())
    }

    async fn write(&self, document: Document, project: &str, value: Value) -> Result<()> {
        self.0.lock().insert((document, project.into()), value);
        Ok(())
    }

    async fn lock(&self, _: &str, _: &str) -> Result<Stream<bool>> {
        Ok(lease(true, ()))
    }
}

impl World {
    pub(crate) fn with_one_node() -> Self {
        Self::new(async |root| {
            let clock = PausedClock::start();
            let disk = Disk::new(root.join("machine"), true, clock.clone());
            let mut cluster = FakeCluster::new(clock.clone());
            cluster.files = Some(disk.clone());
            cluster.volumes = Some(disk.clone());
            cluster.init(&InitSpec::default()).await?;
            let (host, membership) = (disk.daemon(), Arc::new(cluster.clone()));
            let copies = Arc::new(Memory::default());
            let records = ProjectRecords {
                host: copies.clone(),
                cluster: Arc::new(Memory::default()),
                membership: membership.clone(),
                clock: clock.clone(),
                deployments: None,
            };
            let process = Process {
                disk: disk.clone(),
                fake: Some(cluster),
                cluster: Default::default(),
                jobs: Arc::default(),
            };
            let caller = Caller {
                host: host.clone(),
                membership: membership.clone(),
                backups: None,
                sources: None,
                snapshots: None,
                tenant: None,
            };
            let process = Arc::new(process);
            let projects =
                Arc::new(orc_projects::Service::new(records, process.clone())).for_caller(caller);
            let link = Link {
                host,
                membership,
                storage: disk,
                projects,
                backups: None,
                objects: None,
                namespace: None,
                clock,
            };
            Ok((link, process, copies as _))
        })
    }
}

partly! { ClusterVolumes for Disk, unused {
        remove_cluster_volume(&str, bool) -> Vec<String>;
        move_volume(&str, &str) -> Stream<MoveEvent>;
        bind_volume(&str, &str) -> ();
        fail_over(&str, Option<&str>, bool) -> Failover;
        export_from(&str, &str) -> Stream<Bytes>;
        import_into(&str, &str, Stream<Bytes>, bool) -> ();
    }

    async fn cluster_volumes(&self) -> Result<Vec<ClusterVolume>> {
        let copies = self
            .host
            .list_volumes()
            .await?
            .into_iter()
            .map(|volume| ClusterVolume {
                name: volume.name,
                node: "machine".into(),
                state: VolumeState::Bound,
                node_status: "ready".into(),
                project: "shop".into(),
                services: Vec::new(),
                claim: String::new(),
                journal: None,
            });
        Ok(copies.collect())
    }
    async fn prepare_volumes(&self, request: &PrepareRequest) -> Result<PrepareResponse> {
        for name in Vec::from_iter(
            request
                .services
                .iter()
                .flat_map(ServiceSpec::mounts)
                .filter_map(local_volume),
        ) {
            self.host.create_volume(&volume(name)).await?;
        }
        Ok(PrepareResponse::default())
    }
    async fn standbys(&self) -> Result<Vec<Standby>> {
        Ok(Vec::new())
    }
    async fn set_standbys(&self, _: &StandbyRequest) -> Result<()> {
        Ok(())
    }
}
