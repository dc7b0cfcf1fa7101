//! The node, volume and route operations that a namespace session may use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use orc_base::{Context as _, Error, Result};
use orc_host::Containers as _;
use orc_host::container::ContainerFilter;
use orc_host::container::origin::COMPOSE_PROJECT;
use orc_host::ingress::{
    CertificateHandover, Ingress, LocalIngress, RouteChanges, RouteReport, RoutedService,
    SyncReply, SyncRequest,
};
use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::standby::{Failover, Standby, StandbyRequest};
use orc_host::swarm::volumes::{
    ClusterVolume, ClusterVolumes, MoveEvent, PrepareRequest, PrepareResponse,
};
use orc_host::swarm::{
    Cluster, InitSpec, JoinSpec, LocalState, Membership, Node, NodeSpec, Rotate, STACK, Services,
};
use orc_kube::kinds::{DEPLOYMENT, POD, SERVICE};
use orc_swarm::names::label;

use crate::session::view::{ScopedDaemon, restricted};

/// Each service of a request costs a dry run.
const MAX_SERVICES: usize = 2000;

impl ScopedDaemon {
    /// Admission control decides which volumes a service may use, so it must run before any volume is
    /// assigned to a node.
    async fn admit(&self, request: &PrepareRequest) -> Result<()> {
        self.authorize("create", &DEPLOYMENT).await?;
        if request.allow_empty {
            return Err(Error::denied(
                "only an administrator can use `--allow-empty-volumes`",
            ));
        }
        if request.services.len() > MAX_SERVICES {
            return Err(Error::invalid(format!(
                "too many services: the limit with a kubeconfig is {MAX_SERVICES}"
            )));
        }
        let mut errors = Vec::new();
        for spec in &request.services {
            errors.extend(
                self.swarm
                    .dry_run(spec)
                    .await
                    .context(|| format!("service {}", spec.name))
                    .err(),
            );
        }
        Error::all(errors)?;
        let projects = BTreeSet::from_iter(
            request
                .services
                .iter()
                .filter_map(|spec| spec.labels.get(STACK)),
        );
        for project in projects {
            let filter = ContainerFilter::labelled(COMPOSE_PROJECT, project);
            let containers = self.daemon.list_containers(&filter).await?;
            if containers
                .iter()
                .any(|container| container.spec.sandbox.is_none())
            {
                return Err(Error::conflict(format!(
                    "project {project} runs on the manager, outside the cluster: an administrator must move it with `orc up --cluster`"
                )));
            }
        }
        Ok(())
    }
}

restricted! {
    Membership deny {
        init(&InitSpec) -> String;
        join(&JoinSpec) -> ();
        leave(bool) -> ();
        rotate(Rotate) -> ();
        set_heartbeat(Duration) -> ();
        update_node(&str, &NodeSpec) -> ();
        remove_node(&str, bool) -> ();
        kubeconfig() -> String;
    }

    async fn state(&self) -> Result<LocalState> {
        self.daemon.state().await
    }

    async fn cluster(&self) -> Result<Cluster> {
        Ok(Cluster {
            worker_token: String::new(),
            manager_token: String::new(),
            recorded: BTreeMap::new(),
            ..self.daemon.cluster().await?
        })
    }

    // Deploying needs the nodes' names and versions.
    async fn nodes(&self) -> Result<Vec<Node>> {
        self.authorize("create", &DEPLOYMENT).await?;
        let nodes = self.daemon.nodes().await?.into_iter().map(|mut node| {
            node.spec.labels.clear();
            Node { message: String::new(), address: None, manager: None, ..node }
        });
        Ok(nodes.collect())
    }

    async fn services(&self) -> Result<Arc<dyn Services>> {
        Ok(self.swarm.clone())
    }

    async fn volumes(&self) -> Result<Arc<dyn ClusterVolumes>> {
        Ok(Arc::new(self.clone()))
    }
}

restricted! {
    ClusterVolumes deny {
        remove_cluster_volume(&str, bool) -> Vec<String>;
        move_volume(&str, &str) -> Stream<MoveEvent>;
        bind_volume(&str, &str) -> ();
        set_standbys(&StandbyRequest) -> ();
        fail_over(&str, Option<&str>, bool) -> Failover;
        export_from(&str, &str) -> Stream<Bytes>;
        import_into(&str, &str, Stream<Bytes>, bool) -> ();
    }

    async fn cluster_volumes(&self) -> Result<Vec<ClusterVolume>> {
        self.authorize("list", &POD).await?;
        let mut copies = self.daemon.cluster_volumes().await?;
        copies.retain(|copy| label(&copy.project) == self.session.namespace());
        Ok(copies)
    }

    async fn standbys(&self) -> Result<Vec<Standby>> {
        self.authorize("list", &POD).await?;
        let mut all = self.daemon.standbys().await?;
        all.retain(|standby| label(&standby.project) == self.session.namespace());
        Ok(all)
    }

    async fn prepare_volumes(&self, request: &PrepareRequest) -> Result<PrepareResponse> {
        self.admit(request).await?;
        self.daemon.prepare_volumes(request).await
    }
}

restricted! {
    Ingress deny {
        project_routes(&str) -> BTreeMap<String, RoutedService>;
        set_routes(&str, &RouteChanges) -> ();
        copy_certificates(&str, &CertificateHandover) -> Vec<String>;
        sync(&SyncRequest) -> SyncReply;
    }

    async fn routes(&self, local: bool) -> Result<RouteReport> {
        self.authorize("list", &SERVICE).await?;
        let mut report = self.daemon.routes(local).await?;
        let namespace = Some(self.session.namespace());
        report.routes.retain(|route| route.cluster && route.name.split('/').nth(1) == namespace);
        // The others may name another namespace's hosts and services.
        let of_proxy = report.problems.drain(..).filter(|problem| problem.subject == "proxy");
        report.warnings = of_proxy.map(|problem| problem.reason).collect();
        Ok(report)
    }
}

restricted! {
    LocalIngress deny {
        blocked_ports() -> Vec<u16>;
    }

    // The daemon drains the container when it stops it.
    async fn drain_and_stop(&self, _: &str, stop: BoxFuture<'_, Result<()>>) -> Result<()> {
        stop.await
    }

    // A namespace user cannot forward ports, and nothing listens on port 0.
    fn addresses(&self) -> [std::net::SocketAddr; 2] {
        [([127, 0, 0, 1], 0).into(); 2]
    }

    async fn metrics(&self) -> String {
        String::new()
    }
}
