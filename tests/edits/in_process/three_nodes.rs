//! The manager's daemon in a cluster of three nodes, which the client reaches through the real protocol.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use orc_base::Result;
use orc_docker_api::Client;
use orc_docker_api::client::Dial;
use orc_docker_api::projects::Jobs;
use orc_docker_api::server::listen::{Options, serve_stream};
use orc_host::System as _;
use orc_host::container::sandbox::Connection;
use orc_host::ingress::{
    CertificateHandover, Ingress, LocalIngress, RouteChanges, RouteReport, RoutedService,
    SyncReply, SyncRequest,
};
use orc_host::stream::lease;
use orc_records::{Daemon, ProjectRecords};

use crate::disk::partly;
use crate::membership::Cluster;
use crate::world::{Link, PausedClock, Process, World};

#[derive(Clone)]
pub(crate) struct Socket(pub(crate) Arc<Cluster>, pub(crate) Options);

#[async_trait]
impl Dial for Socket {
    async fn dial(&self) -> Result<Box<dyn Connection>> {
        let (client, server) = tokio::io::duplex(1 << 16);
        tokio::spawn(serve_stream(
            server,
            self.0.disks["n1"].daemon(),
            self.0.clone(),
            self.1.clone(),
            None,
        ));
        Ok(Box::new(client))
    }
}

impl fmt::Display for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("n1")
    }
}

struct NoRoutes;

partly! { Ingress for NoRoutes, unused {
        set_routes(&str, &RouteChanges) -> ();
        copy_certificates(&str, &CertificateHandover) -> Vec<String>;
        sync(&SyncRequest) -> SyncReply;
    }

    async fn project_routes(&self, _: &str) -> Result<BTreeMap<String, RoutedService>> {
        Ok(BTreeMap::new())
    }

    async fn routes(&self, _: bool) -> Result<RouteReport> {
        Ok(RouteReport::default())
    }
}

partly! { LocalIngress for NoRoutes, unused { blocked_ports() -> Vec<u16>; }

    async fn drain_and_stop(&self, _: &str, stop: BoxFuture<'_, Result<()>>) -> Result<()> {
        stop.await
    }

    fn addresses(&self) -> [std::net::SocketAddr; 2] {
        [([127, 0, 0, 1], 0).into(); 2]
    }

    async fn metrics(&self) -> String {
        String::new()
    }
}

impl World {
    pub(crate) fn with_three_nodes() -> Self {
        Self::new(async |root| {
            let clock = PausedClock::start();
            let cluster = Cluster::start(root, clock.clone()).await?;
            for disk in cluster.disks.values().cloned() {
                let mut events = disk.host.events(Default::default()).await?;
                tokio::spawn(async move {
                    while events.next().await.is_some() {
                        disk.mounts.update(&disk.host, None).await;
                    }
                });
            }
            let (disk, objects, lock) = (
                cluster.disks["n1"].clone(),
                cluster.objects.clone(),
                Arc::new(tokio::sync::Mutex::new(())),
            );
            let daemon = Arc::new(Daemon {
                host: disk.daemon(),
                membership: cluster.clone(),
                objects: Box::new(move || Box::pin(std::future::ready(Ok(objects.clone() as _)))),
                lock_project: Box::new(move |_| {
                    stream::once(lock.clone().lock_owned())
                        .flat_map(|guard| lease(true, guard))
                        .boxed()
                }),
                clock: clock.clone(),
                data_root: root.join("n1"),
                socket: root.join("none"),
            });
            let process = Arc::new(Process {
                disk: disk.clone(),
                fake: None,
                cluster: OnceLock::from(Arc::downgrade(&cluster)),
                jobs: Arc::default(),
            });
            let records = ProjectRecords::new(&daemon);
            let copies = records.host.clone();
            let jobs: Arc<dyn Jobs> =
                Arc::new(orc_projects::Service::new(records, process.clone()));
            let backups = orc_backup::Service::new(daemon, Arc::new(|_| Box::pin(async { None })));
            let options = Options {
                clock: clock.clone(),
                storage: Some(disk.clone()),
                volume_data: Some(disk),
                backups: Some(Arc::new(backups)),
                jobs: Some(jobs),
                ingress: Some(Arc::new(NoRoutes)),
                ..Options::default()
            };
            let socket = Socket(cluster.clone(), options);
            cluster.serve_sessions(socket.clone())?;
            Ok((
                Link {
                    objects: Some(cluster.objects.clone()),
                    ..Link::new(Client::with_dialer(socket), None, clock)
                },
                process,
                copies,
            ))
        })
    }
}
