//! The entry points: routes gRPC calls, implements the `Control` service, and keeps the sessions.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future, stream};
use orc_base::{Error, Result};
use orc_docker_api::buildkit::{BuildKit, BuildProgress, Connection, Output, SHARED_KEY_HEADER};
use orc_host::Host;
use orc_host::image::build::BuildRequest;
use orc_host::stream::Stream;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use crate::client::Session;
use crate::frontend::{self, Options};
use crate::gateway::Gateway;
use crate::progress::Progress;
use crate::proto::control::{
    Backend, DiskUsageResponse, InfoResponse, ListWorkersResponse, SolveRequest, SolveResponse,
    StatusRequest,
};
use crate::proto::gateway::SolveRequest as FrontendRequest;
use crate::rendezvous::{RENDEZVOUS_TIMEOUT, Rendezvous};
use crate::solver::Solver;
use crate::{cache, diagnostics, llb, tunnel, worker};
use orc_grpc::{Call, Channel, Messages, encode, receiver_stream, reply, status};

const CONTROL: &str = "/moby.buildkit.v1.Control/";
const GATEWAY: &str = "/moby.buildkit.v1.frontend.LLBBridge/";
/// Identifies the `Solve` call that a gateway call belongs to.
const BUILD_ID_HEADER: &str = "buildkit-controlapi-buildid";
const SESSION_ID_HEADER: &str = "x-docker-expose-session-uuid";

/// The progress updates of a job, until a `Status` call takes them.
type Updates = Arc<Mutex<Option<mpsc::Receiver<Bytes>>>>;

/// BuildKit's API for one host. Clones share their builds and sessions.
#[derive(Clone)]
pub struct Service {
    host: Arc<dyn Host>,
    sessions: Rendezvous<Session>,
    gateways: Rendezvous<Arc<Gateway>>,
    updates: Rendezvous<Updates>,
}

impl Service {
    /// `host` must be in this process, because its builder calls back into sessions.
    pub fn new(host: Arc<dyn Host>) -> Self {
        Self {
            host,
            sessions: Rendezvous::new("session"),
            gateways: Rendezvous::new("build"),
            updates: Rendezvous::new("build"),
        }
    }

    async fn handle(self, mut call: Call) -> Result<Messages, Status> {
        let path = call.method.clone();
        if let Some(method) = path.strip_prefix(GATEWAY) {
            let id = call
                .headers
                .get(BUILD_ID_HEADER)
                .and_then(|id| id.to_str().ok());
            let id = id.ok_or_else(|| Status::invalid_argument("missing build ID"))?;
            let gateway = self.gateways.get(id).await.map_err(status)?;
            return gateway.handle(method, call).await;
        }
        match path.strip_prefix(CONTROL).unwrap_or_default() {
            "Solve" => {
                let exporter_response = self.solve(call.message().await?).await?;
                Ok(reply(&SolveResponse { exporter_response }))
            }
            "Status" => {
                let request: StatusRequest = call.message().await?;
                let updates = self.updates.get(&request.reference).await.map_err(status)?;
                let queue = updates.lock().take();
                let queue = queue.ok_or_else(|| status("the status is already being read"))?;
                Ok(receiver_stream(queue).map(Ok).boxed())
            }
            "Session" => self.tunnel_session(call),
            "ListWorkers" => {
                let record = vec![worker::describe(&*self.host).await];
                Ok(reply(&ListWorkersResponse { record }))
            }
            "Info" => Ok(reply(&InfoResponse {
                buildkit_version: Some(worker::version()),
            })),
            "DiskUsage" => {
                let request = call.message().await?;
                let record = cache::usage(&*self.host, &request).await.map_err(status)?;
                Ok(reply(&DiskUsageResponse { record }))
            }
            "Prune" => {
                let request = call.message().await?;
                let records = cache::prune(&*self.host, &request).await.map_err(status)?;
                Ok(stream::iter(records)
                    .map(|record| Ok(encode(&record)))
                    .boxed())
            }
            _ => Err(Status::unimplemented(format!(
                "{path} is not supported by orc"
            ))),
        }
    }

    fn tunnel_session(self, call: Call) -> Result<Messages, Status> {
        let id = call.headers.get(SESSION_ID_HEADER);
        let id = id.and_then(|id| id.to_str().ok()).map(String::from);
        let id = id.ok_or_else(|| Status::invalid_argument("missing session ID"))?;
        let shared_key = call
            .headers
            .get(SHARED_KEY_HEADER)
            .and_then(|key| key.to_str().ok())
            .map(String::from);
        let (connection, outgoing) = tunnel::open(call.messages);
        tokio::spawn(async move {
            if let Err(error) = self.serve_session(id, shared_key, connection).await {
                tracing::debug!(%error, "BuildKit session ended");
            }
        });
        Ok(outgoing)
    }

    async fn solve(&self, mut request: SolveRequest) -> Result<BTreeMap<String, String>, Status> {
        let id = request.reference.clone();
        let (progress, queue) = Progress::new();
        // `Status` can arrive after a short job has ended. If it never does, the queue is closed.
        let updates = self.updates.insert(&id, Arc::new(Mutex::new(Some(queue))));
        let updates = updates.map_err(status)?;
        tokio::spawn(async move {
            tokio::time::sleep(RENDEZVOUS_TIMEOUT).await;
            drop(updates);
        });
        if request
            .definition
            .as_ref()
            .is_some_and(|definition| !definition.def.is_empty())
        {
            return Err(status(llb::unsupported()));
        }
        if request.exporters.is_empty() && !request.exporter_deprecated.is_empty() {
            request.exporters.push(Backend {
                kind: request.exporter_deprecated.clone(),
                attrs: request.exporter_attrs_deprecated.clone(),
            });
        }
        let direct = FrontendRequest {
            definition: None,
            frontend: std::mem::take(&mut request.frontend),
            frontend_opt: std::mem::take(&mut request.frontend_attrs),
            frontend_inputs: std::mem::take(&mut request.frontend_inputs),
        };
        let mut solver = Solver::new(self.host.clone(), self.sessions.clone(), request, progress);
        if !direct.frontend.is_empty() {
            let options = frontend::options(&direct).map_err(status)?;
            solver.build(options, None).await?;
            return solver.export().await;
        }
        let (returned, mut returns) = mpsc::channel(1);
        let gateway = Arc::new(Gateway {
            solver: solver.into(),
            returned,
        });
        let _registration = self.gateways.insert(&id, gateway.clone()).map_err(status)?;
        // This takes as long as the build. It ends early if the client cancels or disconnects.
        if let Some(error) = returns.recv().await.and_then(|request| request.error) {
            return Err(diagnostics::to_grpc_status(&error));
        }
        let mut solver = gateway.solver.lock().await;
        solver.export().await
    }
}

#[async_trait]
impl BuildKit for Service {
    async fn serve_control(&self, connection: Box<dyn Connection>) -> Result<()> {
        let service = self.clone();
        let handler = move |call: Call| service.clone().handle(call).boxed();
        orc_grpc::serve(connection, Arc::new(handler)).await
    }

    async fn serve_session(
        &self,
        id: String,
        shared_key: Option<String>,
        connection: Box<dyn Connection>,
    ) -> Result<()> {
        let (channel, driver) = Channel::connect(connection).await?;
        let _registration = self.sessions.insert(
            &id,
            Session {
                channel,
                shared_key,
            },
        )?;
        driver.await
    }

    fn build(
        &self,
        request: BuildRequest,
        session: Option<&str>,
        outputs: Vec<Output>,
    ) -> Result<Stream<BuildProgress>> {
        let BuildRequest {
            mut spec, archive, ..
        } = request;
        let outputs = outputs.into_iter().map(|output| Backend {
            kind: output.kind,
            attrs: output.attributes.unwrap_or_default(),
        });
        let mut exporters: Vec<Backend> = outputs.collect();
        if exporters.is_empty() {
            exporters.push(Backend {
                kind: "moby".into(),
                attrs: BTreeMap::new(),
            });
        }
        exporters.retain(|exporter| exporter.kind != "cacheonly");
        let names = std::mem::take(&mut spec.tags).join(",");
        for exporter in exporters.iter_mut().filter(|_| !names.is_empty()) {
            exporter.attrs.insert("name".into(), names.clone());
        }
        let inline = spec.args.get("BUILDKIT_INLINE_CACHE");
        if inline.is_some_and(|value| value == "1" || value.eq_ignore_ascii_case("true")) {
            spec.cache_to.push("type=inline".into());
        }
        let request = SolveRequest {
            session: session.unwrap_or_default().to_owned(),
            exporters,
            ..SolveRequest::default()
        };
        let (progress, queue) = Progress::new();
        let mut solver = Solver::new(self.host.clone(), self.sessions.clone(), request, progress);
        let task = AbortOnDropHandle::new(tokio::spawn(async move {
            let options = Options {
                spec,
                ..Options::default()
            };
            solver.build(options, archive).await?;
            solver.export().await
        }));
        let end = stream::once(task).filter_map(|joined| {
            future::ready(match joined {
                Ok(Ok(mut response)) => response
                    .remove("containerimage.config.digest")
                    .map(|id| Ok(BuildProgress::Image(id))),
                Ok(Err(status)) => Some(Err(Error::invalid(status.message()))),
                Err(error) => Some(Err(Error::internal(format!("build task failed: {error}")))),
            })
        });
        let traces = receiver_stream(queue).map(|update| Ok(BuildProgress::Trace(update)));
        Ok(Box::pin(traces.chain(end)))
    }
}
