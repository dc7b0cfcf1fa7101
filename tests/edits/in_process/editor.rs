//! The sessions of a kubeconfig's users, with the API server's own authorization and admission.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use hyper::header::{CONNECTION, HOST, UPGRADE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use orc_apiserver::aggregation::Aggregator;
use orc_apiserver::auth::authenticator::Authenticator;
use orc_apiserver::auth::jwt::Keys;
use orc_apiserver::server::service::Service;
use orc_apiserver::server::state::ServerDeps;
use orc_base::{Result, Time};
use orc_docker_api::Client;
use orc_docker_api::client::Dial;
use orc_host::container::sandbox::Connection;
use orc_kube::kinds::ROLE_BINDING;
use orc_kube::pki::identity::ADMIN_GROUP;
use orc_kube::pki::peer::Peer;
use orc_kube::usage::{NodeUsage, UsageSource};
use orc_kube::{Object, Objects as _, Scope, Target, WriteOptions};
use serde_json::json;

use crate::disk::partly;
use crate::membership::Cluster;
use crate::three_nodes::Socket;
use crate::world::Link;

pub(crate) const EDITOR: &str = "ci";
pub(crate) const ADMINISTRATOR: &str = "admin";

struct NoUsage;

partly! { UsageSource for NoUsage, unused { usage(&str) -> NodeUsage; } }

struct ClusterPort(Arc<Service>, Peer);

#[async_trait]
impl Dial for ClusterPort {
    async fn dial(&self) -> Result<Box<dyn Connection>> {
        let ((client, server), api, peer) =
            (tokio::io::duplex(1 << 16), self.0.clone(), self.1.clone());
        let service = service_fn(move |request| {
            let (api, peer) = (api.clone(), peer.clone());
            async move { Ok::<_, Infallible>(api.handle(request, Some(peer)).await) }
        });
        tokio::spawn(
            http1::Builder::new()
                .serve_connection(TokioIo::new(server), service)
                .with_upgrades(),
        );
        let request = hyper::Request::get(orc_kube::routes::SESSION.path("shop"))
            .header(HOST, "n1")
            .header(CONNECTION, "Upgrade")
            .header(UPGRADE, "tcp");
        let response =
            orc_tls::http::send(client, request.body(String::new()).expect("a request")).await;
        let upgraded = hyper::upgrade::on(response.expect("a response")).await;
        Ok(Box::new(TokioIo::new(
            upgraded.expect("the user may open a session"),
        )))
    }
}

impl fmt::Display for ClusterPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the cluster port")
    }
}

impl Cluster {
    pub(crate) fn serve_sessions(&self, socket: Socket) -> Result<()> {
        let (objects, clock) = (self.objects.clone(), self.clock.clone());
        let keys = Keys::load([Keys::generate()?.as_slice()])?;
        let api = Service::new(ServerDeps {
            objects: objects.clone(),
            authenticator: Authenticator::new(
                objects.clone(),
                keys,
                Arc::new(|_| Ok(())),
                clock.clone(),
            ),
            node_streams: self.streams.clone(),
            usage: Arc::new(NoUsage),
            aggregator: Aggregator::new(objects.clone(), None),
            clock: clock.clone(),
            audit: Box::new(|_| ()),
            ready: Box::new(|| Ok(())),
            metrics: Arc::new(String::new),
            kubelets: Box::new(|_, _| Box::pin(async { Ok(String::new()) })),
            max_watches: 100,
        });
        api.serve_sessions(Arc::new(move |session, connection| {
            let (daemon, jobs) = (Client::with_dialer(socket.clone()), socket.1.jobs.clone());
            let served = orc_membership::serve_session(
                session,
                connection,
                daemon,
                jobs,
                objects.clone(),
                clock.clone(),
            );
            Box::pin(async { drop(served.await) })
        }));
        let _ = self.api.set(api);
        Ok(())
    }

    /// The namespace exists once the project has been deployed.
    pub(crate) async fn grant_edit(&self) -> Result<()> {
        if self
            .objects
            .get(&Target::new(&ROLE_BINDING, "shop", EDITOR), "")
            .await
            .is_err()
        {
            let mut binding = Object::new(
                &ROLE_BINDING.api_version(),
                ROLE_BINDING.kind,
                "shop",
                EDITOR,
            );
            binding.set(
                &["roleRef"],
                json!({ "apiGroup": ROLE_BINDING.group, "kind": "ClusterRole", "name": "edit" }),
            );
            binding.set(&["subjects"], json!([{ "kind": "User", "name": EDITOR }]));
            self.objects
                .create(
                    &Scope::namespaced(&ROLE_BINDING, "shop"),
                    binding,
                    &WriteOptions::by("test"),
                )
                .await?;
        }
        Ok(())
    }

    pub(crate) fn session(&self, user: &str) -> Link {
        let peer = Peer {
            common_name: user.into(),
            organizations: Vec::from_iter((user == ADMINISTRATOR).then(|| ADMIN_GROUP.into())),
            node: None,
            serial: "01".into(),
            not_before: Time::EPOCH,
            not_after: Time::from_secs(4_000_000_000),
        };
        let port = ClusterPort(self.api.get().expect("sessions are served").clone(), peer);
        Link::new(Client::with_dialer(port), Some("shop"), self.clock.clone())
    }
}
