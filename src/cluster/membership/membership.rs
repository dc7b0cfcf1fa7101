//! The operations of `orc swarm` and `orc node` on a [`Member`].

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use orc_apiserver::join::{self, JoinResponse, ListenAddress, new_member_id};
use orc_apiserver::membership::{ClusterInit, check_certificate_lifetime};
use orc_base::{Context as _, Error, Result, fs};
use orc_docker_api::Client;
use orc_host::Host;
use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::volumes::ClusterVolumes;
use orc_host::swarm::{
    AddressSpec, Cluster, ClusterSettings, InitSpec, JoinSpec, JoinTokenSpec, LocalNode,
    LocalState, Membership, Node, NodeSpec, PORT, QuorumReport, Rotate, Services,
};
use orc_host::telemetry::Telemetry;
use orc_host::volume::project_files::ProjectFiles;
use orc_kube::pki::ca::DEFAULT_NODE_VALIDITY;
use orc_kube::pki::identity::Role;
use orc_kube::pki::token::JoinToken;
use orc_net::cluster::wireguard;
use orc_net::doctor::probe::check_node;
use orc_store::SecretKey;
use orc_swarm::id;
use orc_swarm_api::Swarm;
use orc_volumes::{NodeDaemon, Volumes};

use crate::adapters::RemoteDaemon;
use crate::addresses::AddressOptions;
use crate::manager::store_directory;
use crate::manager_context::ManagerContext;
use crate::record::{Identity, MemberRecord};
use crate::running::{RunningNode, StartMode};
use crate::telemetry::DaemonTelemetry;
use crate::transition::Transition;
use crate::{
    Member, MemberState, addresses, admin_config, api_addresses, autolock, damage, init_networks,
    joining, leaving, nodes, record_file, recovery, settings, vip,
};

fn ensure_inactive(state: &MemberState) -> Result<()> {
    match state {
        MemberState::Inactive => Ok(()),
        MemberState::Damaged(error) => Err(damage::unreadable_record_error(error)),
        _ => Err(Error::unavailable(
            "This node is already part of a swarm. Use \"orc swarm leave\" to leave this swarm and join another one.",
        )),
    }
}

/// A failed `init`, `join` or `restore` removes `directory`, so it must not hold the store of another cluster.
/// An inactive node can have one if it was copied there while the daemon was running.
fn ensure_no_stored_state(directory: &Path) -> Result<()> {
    if store_directory(directory).try_exists()? {
        return Err(Error::conflict(format!(
            "{} holds the state of a cluster: run `orc daemon restart` to load it, and then `orc swarm leave --force` if you want to discard it",
            directory.display()
        )));
    }
    Ok(())
}

/// Applies the parts of `spec` that need a running manager.
async fn configure_new_cluster(running: &RunningNode, node: &str, spec: &InitSpec) -> Result<()> {
    let Some(manager) = &running.manager else {
        return Ok(());
    };
    orc_apiserver::bootstrap::ensure_namespaces(&*manager.objects).await?;
    nodes::set_availability(&*manager.objects, node, spec.availability).await?;
    if let Some(interval) = spec.heartbeat {
        manager.members.set_heartbeat(interval).await?;
    }
    if !spec.settings.is_empty() {
        settings::update(manager, &running.identity, &spec.settings).await?;
    }
    Ok(())
}

#[async_trait]
impl Membership for Member {
    async fn state(&self) -> Result<LocalState> {
        let (identity, reason, manager) = match &*self.state.lock().await {
            MemberState::Inactive => return Ok(LocalState::Inactive),
            MemberState::Damaged(error) => {
                let (node, error) = (
                    LocalNode::default(),
                    damage::unreadable_record_error(error).to_string(),
                );
                return Ok(LocalState::Error { node, error });
            }
            MemberState::Locked => {
                let node = LocalNode {
                    is_locked: true,
                    ..LocalNode::default()
                };
                let error = record_file::locked_error().to_string();
                return Ok(LocalState::Error { node, error });
            }
            MemberState::Active(running) => {
                (running.identity.clone(), None, running.manager.clone())
            }
            MemberState::Halted(identity, reason) => {
                (identity.clone(), Some(reason.to_string()), None)
            }
        };
        let record = identity.record();
        let managers = record.join_response.managers.iter();
        let cluster = manager
            .as_ref()
            .and_then(|manager| manager.member_cache.cluster());
        let node = LocalNode {
            api_addresses: cluster
                .map(|cluster| cluster.api_addresses)
                .unwrap_or_default(),
            id: id::from_uid(&record.node),
            cluster: record.cluster().to_owned(),
            address: Some(record.join_response.address),
            has_lost_address: record.has_lost_address().await,
            is_locked: false,
            is_manager: record.role() == Role::Manager,
            managers: managers
                .map(|manager| (id::from_uid(&manager.node), manager.address))
                .collect(),
            nodes: match manager {
                Some(manager) => nodes::count(&*manager.objects).await,
                None => 0,
            },
            name: record.node,
        };
        Ok(
            match reason.or_else(|| crate::renewal::lockout_error(&identity)) {
                None => LocalState::Active(node),
                Some(error) => LocalState::Error { node, error },
            },
        )
    }

    async fn init(&self, spec: &InitSpec) -> Result<String> {
        let mut state = self.state.lock().await;
        ensure_inactive(&state)?;
        ensure_no_stored_state(&self.directory)?;
        check_node()?;
        let (listen, address) = addresses::choose(&AddressOptions {
            listen: spec.listen,
            advertise: spec.advertise,
            interface: spec.interface.as_deref(),
        })?;
        let name = self.node_name(spec.name.as_deref()).await?;
        let networks = init_networks::from_spec(spec)?;
        check_certificate_lifetime(spec.settings.certificate_lifetime)?;
        api_addresses::check(spec.settings.api_addresses.as_deref().unwrap_or_default())?;
        addresses::check(&networks)?;
        // One node needs no overlay, so this must not keep a cluster from starting.
        if networks.encrypted
            && let Err(error) = wireguard::check_host()
        {
            tracing::warn!(%error, "containers on this node will not reach those on other nodes");
        }
        let unlock_key = (spec.settings.autolock == Some(true)).then(SecretKey::generate);
        let cluster = orc_store::ClusterId::random().to_string();
        let raft_id = new_member_id();
        let now = self.clock.now();
        let founding = ClusterInit::new(
            &cluster,
            &name,
            raft_id,
            address,
            networks,
            unlock_key.clone(),
            now,
        )?;
        let record = MemberRecord {
            node: name.clone(),
            listen,
            key: founding.key.clone(),
            store_key: None,
            owns_address: false,
            join_response: JoinResponse {
                unlock_key,
                grant: founding.grant.clone(),
                address,
                member: Some(raft_id),
                store: cluster.clone(),
                networks,
                managers: vec![join::Manager {
                    node: name.clone(),
                    address,
                }],
            },
        };
        if let Some(address) = networks.vip {
            vip::check(address, &record)?;
        }
        let started = async {
            let identity = Identity::create(&self.directory, record, self.clock.clone())?;
            self.start(identity, StartMode::Init(&founding)).await
        };
        let running = match started.await {
            Ok(running) => running,
            Err(error) => {
                let _ = fs::remove_dir_all(&self.directory);
                return Err(error.within("initialize the cluster"));
            }
        };
        if let Err(error) = configure_new_cluster(&running, &name, spec).await {
            // Otherwise the node would report `inactive`, but come back as a manager after a restart.
            if let Err(error) = running.stop().await {
                tracing::debug!(%error, "stop cluster components after a failed init");
            }
            leaving::clean_up(&self.engine).await;
            if let Err(error) = fs::remove_dir_all(&self.directory) {
                tracing::warn!(%error, "remove the local cluster state");
            }
            return Err(error);
        }
        *state = MemberState::Active(running);
        Ok(id::from_uid(&name))
    }

    async fn join(&self, spec: &JoinSpec) -> Result<()> {
        let mut state = self.state.lock().await;
        ensure_inactive(&state)?;
        ensure_no_stored_state(&self.directory)?;
        check_node()?;
        if orc_base::bridge_net::is_separate() {
            return Err(addresses::rootless_error());
        }
        let token: JoinToken = spec.token.parse()?;
        let (listen, address) = addresses::choose(&AddressOptions {
            listen: spec.listen,
            advertise: spec.advertise,
            interface: spec.interface.as_deref(),
        })
        .or_else(|error| match spec.advertise {
            // The source address of the request is used instead.
            None => Ok((
                (std::net::Ipv4Addr::UNSPECIFIED, PORT).into(),
                ([0, 0, 0, 0], 0).into(),
            )),
            Some(_) => Err(error),
        })?;
        let is_known = !address.ip().is_unspecified() && !address.ip().is_loopback();
        let advertised = ListenAddress {
            address: is_known.then_some(address.ip()),
            port: if address.port() == 0 {
                listen.port()
            } else {
                address.port()
            },
        };
        let name = self.node_name(spec.name.as_deref()).await?;
        let (welcome, key) = joining::request(&self.clock, &token, spec, &name, advertised).await?;
        let record = MemberRecord {
            node: name.clone(),
            listen,
            join_response: welcome,
            key,
            owns_address: false,
            store_key: None,
        };
        let networks = record.join_response.networks;
        let identity = Identity::create(&self.directory, record, self.clock.clone());
        let started = async {
            let identity = identity.clone()?;
            addresses::check(&networks)?;
            if networks.encrypted {
                wireguard::check_host()?;
            }
            self.start(identity, StartMode::Join).await
        };
        let running = match started.await {
            Ok(running) => running,
            Err(error) => {
                // Roll back the join on the managers too.
                if let Ok(identity) = &identity {
                    leaving::notify_managers(identity).await;
                }
                let _ = fs::remove_dir_all(&self.directory);
                return Err(error.within("join the cluster"));
            }
        };
        *state = MemberState::Active(running);
        Ok(())
    }

    async fn leave(&self, force: bool) -> Result<()> {
        let mut state = self.state.lock().await;
        let manager_count = match &*state {
            MemberState::Inactive => {
                return Err(Error::unavailable("This node is not part of a swarm"));
            }
            MemberState::Active(running) => running.manager.as_ref().map(|manager| {
                let members = manager.store.status().members;
                members.len()
            }),
            MemberState::Locked if !force => {
                return Err(Error::unavailable(
                    "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.",
                ));
            }
            MemberState::Damaged(error) if !force => {
                return Err(damage::unreadable_record_error(error));
            }
            MemberState::Halted(identity, _)
                if identity.record().role() == Role::Manager
                    && !self.is_removed.load(Ordering::Relaxed) =>
            {
                Some(identity.managers().len())
            }
            MemberState::Halted(..) | MemberState::Locked | MemberState::Damaged(_) => None,
        };
        if let (Some(managers), false) = (manager_count, force) {
            let consequence = match managers {
                1 => "Removing the last manager erases all current state of the swarm.",
                _ => "The remaining managers keep running as long as they have quorum.",
            };
            return Err(Error::unavailable(format!(
                "You are attempting to leave the swarm on a node that is participating as a manager. {consequence} Use `--force` to ignore this message."
            )));
        }
        if let MemberState::Active(RunningNode { identity, .. }) | MemberState::Halted(identity, _) =
            &*state
            && manager_count != Some(1)
            // The manager would remove the node, and then refuse its takeover notice.
            && !self.former.has_kept(identity)
        {
            leaving::notify_managers(identity).await;
        }
        if let MemberState::Active(running) = std::mem::replace(&mut *state, MemberState::Inactive)
            && let Err(error) = running.stop().await
        {
            tracing::debug!(%error, "stop cluster components before leaving");
        }
        leaving::clean_up(&self.engine).await;
        self.is_removed.store(false, Ordering::Relaxed);
        fs::remove_dir_all(&self.directory).context(|| "remove the local cluster state")
    }

    async fn take_over(&self, volumes: &[String]) -> Result<Option<InitSpec>> {
        let record = match &*self.state.lock().await {
            MemberState::Active(RunningNode { identity, .. })
            | MemberState::Halted(identity, _) => Some(identity.record()),
            MemberState::Inactive | MemberState::Locked | MemberState::Damaged(_) => None,
        };
        if let Some(record) = record.filter(|record| record.role() == Role::Worker) {
            self.former.keep(record).await?;
            self.leave(false).await?;
        }
        self.former.report(volumes).await
    }

    async fn cluster(&self) -> Result<Cluster> {
        let manager = self.manager().await?;
        let members = &manager.members;
        let record = members.cluster().await?;
        let roots = members.roots().await?;
        let networks = record.networks;
        let tokens = self.tokens.current(members, self.clock.now()).await?;
        Ok(Cluster {
            id: record.id,
            version: members.version().await?,
            created: record.created,
            worker_token: tokens.worker,
            manager_token: tokens.manager,
            root_certificates: roots.trusted_roots().concat(),
            is_rotating: roots.trusted_roots().len() > 1,
            task_addresses: networks.pod_cidr().to_string(),
            task_prefix: networks.node_prefix,
            certificate_lifetime: record.certificate_lifetime.unwrap_or(DEFAULT_NODE_VALIDITY),
            heartbeat: record.heartbeat,
            data_port: networks.data_port,
            encrypted: networks.encrypted,
            autolock: record.unlock_key.is_some(),
            vip: networks.vip,
            recorded: record.inert_settings,
        })
    }

    async fn rotate(&self, target: Rotate) -> Result<()> {
        let members = self.manager().await?.members;
        match target {
            Rotate::WorkerToken => members
                .rotate_token(Role::Worker, None, None)
                .await
                .map(drop),
            Rotate::ManagerToken => members
                .rotate_token(Role::Manager, None, None)
                .await
                .map(drop),
            Rotate::Root => members.rotate_root().await,
            Rotate::UnlockKey => {
                let ManagerContext {
                    manager, identity, ..
                } = self.manager_context().await?;
                settings::rotate_unlock_key(&manager, &identity).await
            }
        }
    }

    async fn unlock_key(&self) -> Result<Option<String>> {
        let cluster = self.manager().await?.members.cluster().await?;
        Ok(cluster.unlock_key.as_ref().map(autolock::format_key))
    }

    async fn unlock(&self, key: &str) -> Result<()> {
        let mut state = self.state.lock().await;
        if !matches!(*state, MemberState::Locked) {
            drop(state);
            self.manager().await?;
            return Err(Error::conflict("swarm is not locked"));
        }
        let key = autolock::parse_key(key)?;
        let identity = Identity::load(&self.directory, Some(&key), self.clock.clone())?;
        let identity = identity.ok_or_else(|| Error::not_found("the node's record is missing"))?;
        // A crash may have left the store's key file. A full disk must not keep the manager locked.
        let _ = identity.update(|_| ());
        *state = MemberState::starting(identity);
        drop(state);
        // Queued so that the node also starts if the client disconnects now.
        let _ = self.transitions.try_send(Transition::Retry);
        self.resume().await;
        Ok(())
    }

    async fn create_join_token(&self, invitation: &JoinTokenSpec) -> Result<String> {
        let role = match invitation.is_manager {
            true => Role::Manager,
            false => Role::Worker,
        };
        let ManagerContext {
            manager, identity, ..
        } = self.manager_context().await?;
        let JoinTokenSpec {
            lifetime,
            uses,
            from,
            ..
        } = invitation;
        if let Some(address) = from.iter().find(|address| address.is_unspecified()) {
            return Err(Error::invalid(format!(
                "{address} is not the address of a host"
            )));
        }
        let token = manager.members.invite(role, *lifetime, *uses, from).await?;
        crate::cluster_port::admit(&self.engine, &identity, &manager, from).await;
        Ok(token.expose_secret())
    }

    async fn firewall_command(&self) -> Result<Option<String>> {
        self.engine.cluster_client_command().await
    }

    async fn set_heartbeat(&self, interval: Duration) -> Result<()> {
        self.manager().await?.members.set_heartbeat(interval).await
    }

    async fn update_settings(&self, settings: &ClusterSettings) -> Result<()> {
        let ManagerContext {
            manager, identity, ..
        } = self.manager_context().await?;
        settings::update(&manager, &identity, settings).await
    }

    async fn nodes(&self) -> Result<Vec<Node>> {
        let manager = self.manager().await?;
        nodes::list(&manager).await
    }

    async fn update_node(&self, node: &str, spec: &NodeSpec) -> Result<()> {
        let manager = self.manager().await?;
        nodes::update(&manager, node, spec).await
    }

    async fn remove_node(&self, node: &str, force: bool) -> Result<()> {
        let manager = self.manager().await?;
        nodes::remove(&manager, node, force).await
    }

    async fn kubeconfig(&self) -> Result<String> {
        admin_config::unrecorded(&self.manager_context().await?).await
    }

    async fn expiring_kubeconfig(&self, lifetime: Duration) -> Result<String> {
        admin_config::recorded(&self.manager_context().await?, self.clock.now(), lifetime).await
    }

    async fn services(&self) -> Result<Arc<dyn Services>> {
        let ManagerContext {
            manager,
            node_client,
            ..
        } = self.manager_context().await?;
        let streams = Arc::new(node_client);
        Ok(Arc::new(Swarm::new(
            manager.objects,
            streams,
            self.clock.clone(),
        )))
    }

    async fn volumes(&self) -> Result<Arc<dyn ClusterVolumes>> {
        let ManagerContext {
            manager,
            identity,
            node_client,
        } = self.manager_context().await?;
        let (local_node, engine) = (identity.record().node, self.engine.clone());
        let name = local_node.clone();
        let connect = move |node: &str| -> Arc<dyn NodeDaemon> {
            if node == name {
                return engine.clone();
            }
            let (node_client, node) = (node_client.clone(), node.to_owned());
            Arc::new(Client::with_dialer(RemoteDaemon { node_client, node }))
        };
        Ok(Arc::new(Volumes::new(
            manager.objects,
            self.clock.clone(),
            Arc::new(connect),
            local_node,
        )))
    }

    async fn set_address(&self, spec: &AddressSpec) -> Result<SocketAddr> {
        self.change_address(spec).await
    }

    async fn project_files(&self, node: &str) -> Result<Arc<dyn ProjectFiles>> {
        if node.is_empty() {
            return Ok(self.engine.clone());
        }
        let (node_client, node) = (self.manager_context().await?.node_client, node.to_owned());
        Client::with_dialer(RemoteDaemon { node_client, node })
            .project_files("")
            .await
    }

    async fn node_daemon(&self, node: &str) -> Result<Arc<dyn NodeDaemon>> {
        if !node.is_empty() {
            let context = self.manager_context().await?;
            if context.identity.record().node != node {
                return Ok(context.daemon_connector()(node));
            }
        }
        Ok(self.engine.clone())
    }

    async fn adopt_image(&self, name: &str) -> Result<()> {
        self.agent().await?.adopt_image(name).await
    }

    async fn prefetch_image(&self, name: &str, node: &str) -> Result<()> {
        if node.is_empty() {
            return self.agent().await?.prefetch_image(name).await;
        }
        let context = self.manager_context().await?;
        let _permission = context.manager.prefetches.add(node, name);
        let (node_client, node) = (context.node_client, node.to_owned());
        Client::with_dialer(RemoteDaemon { node_client, node })
            .prefetch_image(name, "")
            .await
    }

    async fn sync_images(&self, project: Option<&str>) -> Result<()> {
        let context = self.manager_context().await?;
        self.agent().await?.confirm_deployed_images().await?;
        orc_volumes::images::sync(
            &*context.manager.objects,
            &context.daemon_connector(),
            project,
        )
        .await
    }

    async fn image_platform(&self, name: &str) -> Result<Option<String>> {
        let context = self.manager_context().await?;
        orc_volumes::images::platform(&*context.manager.objects, &context.daemon_connector(), name)
            .await
    }

    async fn host_running(&self, container: &str) -> Result<Option<Arc<dyn Host>>> {
        let (objects, node_client, local_node) = match &*self.state.lock().await {
            MemberState::Active(RunningNode {
                manager: Some(manager),
                node_client,
                identity,
                ..
            }) => (
                manager.objects.clone(),
                node_client.clone(),
                identity.record().node,
            ),
            _ => return Ok(None),
        };
        let node = orc_swarm_api::node_of(&objects.pods_by_container(container).await?, container)?;
        let other = node.filter(|node| *node != local_node);
        Ok(
            other
                .map(|node| Arc::new(Client::with_dialer(RemoteDaemon { node_client, node })) as _),
        )
    }

    async fn telemetry(&self) -> Result<Arc<dyn Telemetry>> {
        let (node, manager) = match &*self.state.lock().await {
            MemberState::Inactive | MemberState::Locked | MemberState::Damaged(_) => {
                (String::new(), None)
            }
            MemberState::Halted(identity, _) => (identity.record().node, None),
            MemberState::Active(running) => {
                (running.identity.record().node, running.collector.clone())
            }
        };
        Ok(Arc::new(DaemonTelemetry {
            engine: self.engine.clone(),
            meter: self.meter.clone(),
            clock: self.clock.clone(),
            node,
            manager,
        }))
    }

    async fn back_up(&self, key: &str) -> Result<Stream<Bytes>> {
        recovery::back_up(&self.manager().await?, key).await
    }

    async fn recover(&self, confirmed: bool) -> Result<QuorumReport> {
        if let Some(survivors) = self.salvage(confirmed).await? {
            return Ok(survivors);
        }
        let ManagerContext {
            manager, identity, ..
        } = self.manager_context().await?;
        let survivors = recovery::quorum_report(&manager, &identity).await?;
        drop(manager);
        if !confirmed {
            return Ok(survivors);
        }
        if survivors.most_recent != identity.record().node {
            return Err(Error::conflict(format!(
                "{} has a newer raft log than this manager: run `orc swarm recover` on that node",
                survivors.most_recent
            )));
        }
        self.force_new_cluster().await?;
        Ok(survivors)
    }

    async fn restore(&self, spec: &InitSpec, key: &str, backup: Stream<Bytes>) -> Result<()> {
        let mut state = self.state.lock().await;
        let is_damaged = match &*state {
            MemberState::Halted(identity, _) => {
                damage::verify_store(&self.directory, &identity.record())
                    .await
                    .is_err()
            }
            other => matches!(other, MemberState::Damaged(_)),
        };
        if !is_damaged {
            ensure_inactive(&state)?;
            ensure_no_stored_state(&self.directory)?;
        }
        let (listen, address) = addresses::choose(&AddressOptions {
            listen: spec.listen,
            advertise: spec.advertise,
            interface: spec.interface.as_deref(),
        })?;
        let restored_node = recovery::RestoredNode {
            node: self.node_name(spec.name.as_deref()).await?,
            listen,
            address,
        };
        let aside = is_damaged
            .then(|| damage::quarantine(&self.directory))
            .transpose()?;
        let clock = self.clock.clone();
        let started = async {
            let directory = &self.directory;
            let record =
                recovery::restore(directory, restored_node, key, backup, clock.clone()).await?;
            let identity = Identity::create(directory, record, clock)?;
            self.start(identity, StartMode::Restart).await
        };
        match started.await {
            Ok(running) => *state = MemberState::Active(running),
            Err(error) => {
                let _ = fs::remove_dir_all(&self.directory);
                if let Some(aside) = aside {
                    std::fs::rename(aside, &self.directory)?;
                }
                return Err(error.within("restore the cluster"));
            }
        }
        Ok(())
    }
}

impl Member {
    /// `swarm recover` on the only manager when its store is damaged: continues from the entries that are
    /// still readable.
    async fn salvage(&self, confirmed: bool) -> Result<Option<QuorumReport>> {
        let state = self.state.lock().await;
        let MemberState::Halted(identity, _) = &*state else {
            return Ok(None);
        };
        let Some(survivors) = damage::salvageable_state(&self.directory, &identity.record()).await
        else {
            return Ok(None);
        };
        if confirmed {
            recovery::force_new_cluster(&self.directory, identity)
                .await
                .context(|| "recover the cluster")?;
            drop(state);
            self.resume().await;
        }
        Ok(Some(survivors))
    }

    /// Stops this manager, rebuilds its store as a single-member cluster, and restarts it, even if the
    /// rebuild failed.
    async fn force_new_cluster(&self) -> Result<()> {
        let reason = Error::unavailable("cluster recovery is in progress");
        let Some(identity) = self.halt(reason).await else {
            return Err(Error::unavailable("this node is leaving the cluster"));
        };
        let started = recovery::force_new_cluster(&self.directory, &identity).await;
        if !self.resume().await {
            // Keep retrying in the background.
            let _ = self.transitions.send(Transition::Retry).await;
        }
        started.context(|| "recover the cluster")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_a_store_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        ensure_no_stored_state(&directory.path().join("absent")).unwrap();
        ensure_no_stored_state(directory.path()).unwrap();
        std::fs::write(directory.path().join("store"), "").unwrap();
        let error = ensure_no_stored_state(directory.path()).unwrap_err();
        assert_eq!(error.kind(), orc_base::Kind::Conflict);
    }
}
