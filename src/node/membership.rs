//! The operations of `orc swarm` and `orc node` on a [`Member`].

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use orc_apiserver::join::{self, JoinResponse, ListenAddress, new_member};
use orc_apiserver::membership::{Founding, check_certificate_life};
use orc_apiserver::server::kubeconfig;
use orc_base::{Context as _, Error, Result, fs};
use orc_cluster::swarm::{self, Swarm};
use orc_cluster::volume::{NodeDaemon, Volumes};
use orc_docker::Client;
use orc_host::Host;
use orc_host::project_files::ProjectFiles;
use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::volumes::ClusterVolumes;
use orc_host::swarm::{
    Cluster, ClusterSettings, InitSpec, Invitation, JoinSpec, LocalNode, LocalState, Membership,
    Node, NodeSpec, PORT, Rotate, Services, Survivors,
};
use orc_host::telemetry::Telemetry;
use orc_kube::pki::authority::NODE_LIFE;
use orc_kube::pki::identity::Role;
use orc_kube::pki::token::JoinToken;
use orc_net::cluster::wireguard;
use orc_net::doctor::probe::check_node;
use orc_store::SecretKey;
use orc_swarm::id;

use crate::addresses::Wanted;
use crate::follow::Turn;
use crate::node::OtherDaemon;
use crate::outreach::Outreach;
use crate::record::{Identity, Record};
use crate::running::{Beginning, Running};
use crate::telemetry::Sources;
use crate::{
    Member, Part, address, addresses, autolock, damage, founding, joining, leaving, nodes,
    record_file, recovery, settings, vip,
};

/// How long an administrator's certificate lasts.
const ADMINISTRATOR: Duration = Duration::from_secs(365 * 24 * 3600);

fn taken(part: &Part) -> Result<()> {
    match part {
        Part::None => Ok(()),
        Part::Damaged(error) => Err(damage::unreadable_record(error)),
        _ => Err(Error::unavailable(
            "This node is already part of a swarm. Use \"orc swarm leave\" to leave this swarm and join another one.",
        )),
    }
}

#[async_trait]
impl Membership for Member {
    async fn state(&self) -> Result<LocalState> {
        let (identity, why, manager) = match &*self.part.lock().await {
            Part::None => return Ok(LocalState::Inactive),
            Part::Damaged(error) => {
                let (node, error) = (
                    LocalNode::default(),
                    damage::unreadable_record(error).to_string(),
                );
                return Ok(LocalState::Error { node, error });
            }
            Part::Locked => {
                let node = LocalNode {
                    is_locked: true,
                    ..LocalNode::default()
                };
                let error = record_file::locked().to_string();
                return Ok(LocalState::Error { node, error });
            }
            Part::AtWork(running) => (running.identity.clone(), None, running.manager.clone()),
            Part::Halted(identity, why) => (identity.clone(), Some(why.to_string()), None),
        };
        let record = identity.record();
        let managers = record.welcome.managers.iter();
        let node = LocalNode {
            id: id::of(&record.node),
            cluster: record.cluster().to_owned(),
            address: Some(record.welcome.address),
            has_lost_address: record.has_lost_address().await,
            is_locked: false,
            is_manager: record.role() == Role::Manager,
            managers: managers
                .map(|manager| (id::of(&manager.node), manager.address))
                .collect(),
            nodes: match manager {
                Some(manager) => nodes::count(&*manager.objects).await,
                None => 0,
            },
            name: record.node,
        };
        Ok(match why.or_else(|| crate::renewal::lockout(&identity)) {
            None => LocalState::Active(node),
            Some(error) => LocalState::Error { node, error },
        })
    }

    async fn init(&self, spec: &InitSpec) -> Result<String> {
        let mut part = self.part.lock().await;
        taken(&part)?;
        check_node()?;
        let (listen, address) = addresses::choose(&Wanted {
            listen: spec.listen,
            advertise: spec.advertise,
            interface: spec.interface.as_deref(),
        })?;
        let name = self.name(spec.name.as_deref()).await?;
        let networks = founding::networks(spec)?;
        check_certificate_life(spec.settings.certificate_life)?;
        addresses::check(&networks)?;
        // One node needs no overlay, so this must not keep a cluster from starting.
        if networks.encrypted
            && let Err(error) = wireguard::check_host()
        {
            tracing::warn!(%error, "containers on this node will not reach those on other nodes");
        }
        let unlock_key = (spec.settings.autolock == Some(true)).then(SecretKey::generate);
        let cluster = orc_store::ClusterId::random().to_string();
        let number = new_member();
        let now = self.clock.now();
        let founding = Founding::new(
            &cluster,
            &name,
            number,
            address,
            networks,
            unlock_key.clone(),
            now,
        )?;
        let record = Record {
            node: name.clone(),
            listen,
            key: founding.key.clone(),
            store_key: None,
            owns_address: false,
            welcome: JoinResponse {
                unlock_key,
                answer: founding.answer.clone(),
                address,
                member: Some(number),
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
        let begun = async {
            let identity = Identity::begin(&self.directory, record, self.clock.clone())?;
            self.start(identity, Beginning::Founding(&founding)).await
        };
        let running = match begun.await {
            Ok(running) => running,
            Err(error) => {
                let _ = fs::remove_dir_all(&self.directory);
                return Err(error.within("initialize the cluster"));
            }
        };
        if let Some(manager) = &running.manager {
            let objects = &*manager.objects;
            nodes::set_availability(objects, &name, spec.availability).await?;
            if let Some(every) = spec.heartbeat {
                manager.members.set_heartbeat(every).await?;
            }
            if !spec.settings.is_empty() {
                settings::update(manager, &running.identity, &spec.settings).await?;
            }
        }
        *part = Part::AtWork(running);
        Ok(id::of(&name))
    }

    async fn join(&self, spec: &JoinSpec) -> Result<()> {
        let mut part = self.part.lock().await;
        taken(&part)?;
        check_node()?;
        if orc_base::bridge_net::is_separate() {
            return Err(addresses::single_node());
        }
        let token: JoinToken = spec.token.parse()?;
        let (listen, address) = addresses::choose(&Wanted {
            listen: spec.listen,
            advertise: spec.advertise,
            interface: spec.interface.as_deref(),
        })
        .or_else(|error| match spec.advertise {
            // The manager sees where it comes from.
            None => Ok((
                (std::net::Ipv4Addr::UNSPECIFIED, PORT).into(),
                ([0, 0, 0, 0], 0).into(),
            )),
            Some(_) => Err(error),
        })?;
        let is_known = !address.ip().is_unspecified() && !address.ip().is_loopback();
        let place = ListenAddress {
            address: is_known.then_some(address.ip()),
            port: if address.port() == 0 {
                listen.port()
            } else {
                address.port()
            },
        };
        let name = self.name(spec.name.as_deref()).await?;
        let (welcome, key) = joining::request(&self.clock, &token, spec, &name, place).await?;
        let record = Record {
            node: name.clone(),
            listen,
            welcome,
            key,
            owns_address: false,
            store_key: None,
        };
        let networks = record.welcome.networks;
        let identity = Identity::begin(&self.directory, record, self.clock.clone());
        let begun = async {
            let identity = identity.clone()?;
            addresses::check(&networks)?;
            if networks.encrypted {
                wireguard::check_host()?;
            }
            self.start(identity, Beginning::Joining).await
        };
        let running = match begun.await {
            Ok(running) => running,
            Err(error) => {
                // Nothing half-made: the cluster forgets it as well.
                if let Ok(identity) = &identity {
                    leaving::tell(identity).await;
                }
                let _ = fs::remove_dir_all(&self.directory);
                return Err(error.within("join the cluster"));
            }
        };
        *part = Part::AtWork(running);
        Ok(())
    }

    async fn leave(&self, force: bool) -> Result<()> {
        let mut part = self.part.lock().await;
        let is_manager = match &*part {
            Part::None => return Err(Error::unavailable("This node is not part of a swarm")),
            Part::AtWork(running) => running.manager.as_ref().map(|manager| {
                let members = manager.store.status().members;
                members.len()
            }),
            Part::Locked if !force => {
                return Err(Error::unavailable(
                    "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.",
                ));
            }
            Part::Damaged(error) if !force => return Err(damage::unreadable_record(error)),
            Part::Halted(identity, _)
                if identity.record().role() == Role::Manager
                    && !self.is_removed.load(Ordering::Relaxed) =>
            {
                Some(identity.managers().len())
            }
            Part::Halted(..) | Part::Locked | Part::Damaged(_) => None,
        };
        if let (Some(managers), false) = (is_manager, force) {
            let what = match managers {
                1 => "Removing the last manager erases all current state of the swarm.",
                _ => "The remaining managers keep running as long as they have quorum.",
            };
            return Err(Error::unavailable(format!(
                "You are attempting to leave the swarm on a node that is participating as a manager. {what} Use `--force` to ignore this message."
            )));
        }
        if let Part::AtWork(Running { identity, .. }) | Part::Halted(identity, _) = &*part
            && is_manager != Some(1)
        {
            leaving::tell(identity).await;
        }
        if let Part::AtWork(running) = std::mem::replace(&mut *part, Part::None)
            && let Err(error) = running.stop().await
        {
            tracing::debug!(%error, "stop cluster components before leaving");
        }
        leaving::clear(&self.engine).await;
        self.is_removed.store(false, Ordering::Relaxed);
        fs::remove_dir_all(&self.directory).context(|| "remove the local cluster state")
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
            roots: roots.trusted().concat(),
            is_rotating: roots.trusted().len() > 1,
            task_addresses: networks.all_pods().to_string(),
            task_prefix: networks.share,
            certificate_life: record.certificate_life.unwrap_or(NODE_LIFE),
            heartbeat: record.heartbeat,
            data_port: networks.data_port,
            encrypted: networks.encrypted,
            autolock: record.unlock_key.is_some(),
            vip: networks.vip,
            recorded: record.recorded,
        })
    }

    async fn rotate(&self, what: Rotate) -> Result<()> {
        let members = self.manager().await?.members;
        match what {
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
                let Outreach {
                    manager, identity, ..
                } = self.outreach().await?;
                settings::rotate_unlock_key(&manager, &identity).await
            }
        }
    }

    async fn unlock_key(&self) -> Result<Option<String>> {
        let cluster = self.manager().await?.members.cluster().await?;
        Ok(cluster.unlock_key.as_ref().map(autolock::format_key))
    }

    async fn unlock(&self, key: &str) -> Result<()> {
        let mut part = self.part.lock().await;
        if !matches!(*part, Part::Locked) {
            drop(part);
            self.manager().await?;
            return Err(Error::conflict("swarm is not locked"));
        }
        let key = autolock::parse_key(key)?;
        let identity = Identity::load(&self.directory, Some(&key), self.clock.clone())?;
        let identity = identity.ok_or_else(|| Error::not_found("the node's record is missing"))?;
        // A crash may have left the store's key file. A full disk must not keep the manager locked.
        let _ = identity.update(|_| ());
        *part = Part::starting(identity);
        drop(part);
        // Also if the client goes away meanwhile.
        let _ = self.turns.try_send(Turn::Again);
        self.resume().await;
        Ok(())
    }

    async fn invite(&self, invitation: &Invitation) -> Result<String> {
        let role = match invitation.is_manager {
            true => Role::Manager,
            false => Role::Worker,
        };
        let members = self.manager().await?.members;
        let token = members.create_token(role, invitation.life, invitation.uses);
        Ok(token.await?.reveal())
    }

    async fn set_heartbeat(&self, every: Duration) -> Result<()> {
        self.manager().await?.members.set_heartbeat(every).await
    }

    async fn update_settings(&self, settings: &ClusterSettings) -> Result<()> {
        let Outreach {
            manager, identity, ..
        } = self.outreach().await?;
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
        self.expiring_kubeconfig(ADMINISTRATOR).await
    }

    async fn expiring_kubeconfig(&self, life: Duration) -> Result<String> {
        if !(Duration::from_secs(3600)..=ADMINISTRATOR).contains(&life) {
            return Err(Error::invalid("--expires must be between 1h and 8760h"));
        }
        let manager = self.manager().await?;
        let issued = manager.members.administrator("orc-admin", life).await?;
        let roots = manager.members.known_roots().await?.trusted().concat();
        let identity = self.outreach().await?.identity;
        let record = identity.record();
        let server = if let Some(vip) = record.welcome.networks.vip {
            (vip, record.listen.port()).into()
        } else if record.has_lost_address().await {
            identity.local()
        } else {
            record.welcome.address
        };
        let server = format!("https://{server}");
        Ok(kubeconfig::render("orc", &server, &roots, &issued).to_string())
    }

    async fn services(&self) -> Result<Arc<dyn Services>> {
        let Outreach { manager, calls, .. } = self.outreach().await?;
        let streams = Arc::new(calls);
        Ok(Arc::new(Swarm::new(
            manager.objects,
            streams,
            self.clock.clone(),
        )))
    }

    async fn volumes(&self) -> Result<Arc<dyn ClusterVolumes>> {
        let Outreach {
            manager,
            identity,
            calls,
        } = self.outreach().await?;
        let (own, engine) = (identity.record().node, self.engine.clone());
        let name = own.clone();
        let connect = move |node: &str| -> Arc<dyn NodeDaemon> {
            if node == name {
                return engine.clone();
            }
            let (calls, node) = (calls.clone(), node.to_owned());
            Arc::new(Client::through(OtherDaemon { calls, node }))
        };
        Ok(Arc::new(Volumes::new(
            manager.objects,
            self.clock.clone(),
            Arc::new(connect),
            own,
        )))
    }

    async fn set_address(&self, spec: &InitSpec) -> Result<SocketAddr> {
        let (identity, manager) = match &*self.part.lock().await {
            Part::None => return Err(Error::unavailable("This node is not part of a swarm")),
            Part::AtWork(running) => (running.identity.clone(), running.manager.clone()),
            Part::Halted(identity, _) => (identity.clone(), None),
            Part::Locked => return Err(record_file::locked()),
            Part::Damaged(error) => return Err(damage::unreadable_record(error)),
        };
        let (listen, address) = address::choose(&identity.record(), spec)?;
        let is_alone = match &manager {
            Some(manager) => nodes::count(&*manager.objects).await == 1,
            None => false,
        };
        if address.ip().is_loopback() && !is_alone {
            return Err(Error::invalid(format!(
                "other nodes cannot reach {address}"
            )));
        }
        let status = manager.map(|manager| manager.store.status());
        let leads = status.is_some_and(|status| status.leader == Some(status.node));
        address::register(&identity, listen, address, leads).await?;
        self.halt(Error::unavailable("the node's address is being changed"))
            .await;
        if !self.resume().await {
            let _ = self.turns.send(Turn::Again).await;
            if let Part::Halted(_, why) = &*self.part.lock().await {
                return Err(why
                    .clone()
                    .within("the address was changed, but the node is still trying to rejoin"));
            }
        }
        if let Ok(outreach) = self.outreach().await {
            outreach.visit_all(true).await?;
        }
        Ok(address)
    }

    async fn project_files(&self, node: &str) -> Result<Arc<dyn ProjectFiles>> {
        if node.is_empty() {
            return Ok(self.engine.clone());
        }
        let (calls, node) = (self.outreach().await?.calls, node.to_owned());
        Client::through(OtherDaemon { calls, node })
            .project_files("")
            .await
    }

    async fn adopt_image(&self, name: &str) -> Result<()> {
        self.agent().await?.adopt_image(name).await
    }

    async fn sync_images(&self) -> Result<()> {
        let outreach = self.outreach().await?;
        self.agent().await?.confirm_deployed_images().await?;
        orc_cluster::images::sync(&*outreach.manager.objects, &outreach.daemons()).await
    }

    async fn image_platform(&self, name: &str) -> Result<Option<String>> {
        let outreach = self.outreach().await?;
        orc_cluster::images::platform(&*outreach.manager.objects, &outreach.daemons(), name).await
    }

    async fn host_of(&self, container: &str) -> Result<Option<Arc<dyn Host>>> {
        let (objects, calls, own) = match &*self.part.lock().await {
            Part::AtWork(Running {
                manager: Some(manager),
                calls,
                identity,
                ..
            }) => (
                manager.objects.clone(),
                calls.clone(),
                identity.record().node,
            ),
            _ => return Ok(None),
        };
        let node = swarm::node_of(&objects.pods_by_container(container).await?, container)?;
        let other = node.filter(|node| *node != own);
        Ok(other.map(|node| Arc::new(Client::through(OtherDaemon { calls, node })) as _))
    }

    async fn telemetry(&self) -> Result<Arc<dyn Telemetry>> {
        let (node, manager) = match &*self.part.lock().await {
            Part::None | Part::Locked | Part::Damaged(_) => (String::new(), None),
            Part::Halted(identity, _) => (identity.record().node, None),
            Part::AtWork(running) => (running.identity.record().node, running.collector.clone()),
        };
        Ok(Arc::new(Sources {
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

    async fn recover(&self, meant: bool) -> Result<Survivors> {
        if let Some(found) = self.salvage(meant).await? {
            return Ok(found);
        }
        let Outreach {
            manager, identity, ..
        } = self.outreach().await?;
        let found = recovery::look(&manager, &identity).await?;
        drop(manager);
        if !meant {
            return Ok(found);
        }
        if found.best != identity.record().node {
            return Err(Error::conflict(format!(
                "{} has a newer raft log than this manager: run `orc swarm recover` on that node",
                found.best
            )));
        }
        self.begin_again().await?;
        Ok(found)
    }

    async fn restore(&self, spec: &InitSpec, key: &str, backup: Stream<Bytes>) -> Result<()> {
        let mut part = self.part.lock().await;
        let is_damaged = match &*part {
            Part::Halted(identity, _) => damage::verify_store(&self.directory, &identity.record())
                .await
                .is_err(),
            other => matches!(other, Part::Damaged(_)),
        };
        if !is_damaged {
            taken(&part)?;
        }
        let (listen, address) = addresses::choose(&Wanted {
            listen: spec.listen,
            advertise: spec.advertise,
            interface: spec.interface.as_deref(),
        })?;
        let wanted = recovery::Wanted {
            node: self.name(spec.name.as_deref()).await?,
            listen,
            address,
        };
        let aside = is_damaged
            .then(|| damage::set_aside(&self.directory))
            .transpose()?;
        let clock = self.clock.clone();
        let begun = async {
            let directory = &self.directory;
            let record = recovery::restore(directory, wanted, key, backup, clock.clone()).await?;
            let identity = Identity::begin(directory, record, clock)?;
            self.start(identity, Beginning::Again).await
        };
        match begun.await {
            Ok(running) => *part = Part::AtWork(running),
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
    /// `swarm recover` on the only manager, if its store is damaged: goes on with what can be read.
    async fn salvage(&self, confirmed: bool) -> Result<Option<Survivors>> {
        let part = self.part.lock().await;
        let Part::Halted(identity, _) = &*part else {
            return Ok(None);
        };
        let Some(found) = damage::remains(&self.directory, &identity.record()).await else {
            return Ok(None);
        };
        if confirmed {
            recovery::begin_again(&self.directory, identity)
                .await
                .context(|| "recover the cluster")?;
            drop(part);
            self.resume().await;
        }
        Ok(Some(found))
    }

    /// Stops this manager, lets its store begin again without the others, and goes on, also when that failed.
    async fn begin_again(&self) -> Result<()> {
        let why = Error::unavailable("cluster recovery is in progress");
        let Some(identity) = self.halt(why).await else {
            return Err(Error::unavailable("this node is leaving the cluster"));
        };
        let begun = recovery::begin_again(&self.directory, &identity).await;
        if !self.resume().await {
            // It is tried on.
            let _ = self.turns.send(Turn::Again).await;
        }
        begun.context(|| "recover the cluster")
    }
}
