//! The `LLBBridge` service, through which a client directs the build of its pending `Solve` call.

use std::collections::BTreeMap;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::path::Path;

use orc_base::{Error, Result};
use orc_linux::root::Root;
use rustix::fs::{FileType, Mode, OFlags};
use tokio::sync::{Mutex, mpsc};
use tonic::Status;

use crate::proto::gateway::{
    ApiCap, FileRequest, PongResponse, Ref, ReturnRequest, SolveRequest, SolveResponse,
    SolveResult, StatFileResponse,
};
use crate::proto::session::BytesMessage;
use crate::solver::Solver;
use crate::{frontend, llb, send};
use orc_grpc::{Call, Messages, reply, status};

const FRONTEND_CAPS: [&str; 13] = [
    "solve.base",
    "readfile",
    "statfile",
    "return",
    "returnmap",
    "importcaches",
    "proto.refarray",
    "reference.output",
    "frontend.inputs",
    "frontend.caps",
    "gateway.solve.metadata",
    "gateway.solve.evaluate",
    "gateway.evaluate",
];
/// The capabilities that buildx requires for multiple outputs, `--max-used-space` and downloads.
const LLB_CAPS: [&str; 6] = [
    "exporter.multiple",
    "gc.freespacefilter",
    "source.http",
    "constraints",
    "platform",
    "meta.description",
];
const MAX_READ_BYTES: u64 = 4 << 20;

/// A `Solve` call that waits for the client's `Return`.
pub(crate) struct Gateway {
    pub(crate) solver: Mutex<Solver>,
    pub(crate) returned: mpsc::Sender<ReturnRequest>,
}

impl Gateway {
    pub(crate) async fn handle(&self, method: &str, mut call: Call) -> Result<Messages, Status> {
        match method {
            "Ping" => {
                let cap = |id: &str| ApiCap {
                    id: id.into(),
                    enabled: true,
                };
                Ok(reply(&PongResponse {
                    frontend_api_caps: FRONTEND_CAPS.map(cap).into(),
                    llb_caps: LLB_CAPS.map(cap).into(),
                }))
            }
            "Solve" => Ok(reply(&self.solve(call.message().await?).await?)),
            // `Solve` is not lazy, so there is nothing left to evaluate.
            "Evaluate" => Ok(reply(&())),
            "StatFile" | "ReadFile" => {
                let request: FileRequest = call.message().await?;
                let solver = self.solver.lock().await;
                let root = solver.result().and_then(|result| result.roots.first());
                let (_, root) = root.ok_or_else(|| status("the build has no result"))?;
                inspect(root, &request, method == "ReadFile").map_err(status)
            }
            "Return" => {
                let sent = self.returned.try_send(call.message().await?);
                sent.map_err(|_| status("the build has already returned"))?;
                Ok(reply(&()))
            }
            _ => Err(Status::unimplemented(format!(
                "LLBBridge.{method} is not supported: orc builds only Dockerfiles"
            ))),
        }
    }

    async fn solve(&self, request: SolveRequest) -> Result<SolveResponse, Status> {
        let options = frontend::options(&request).map_err(status)?;
        let mut solver = self.solver.lock().await;
        let metadata: BTreeMap<_, _> = solver.build(options, None).await?;
        let reference = solver.result().map(|result| Ref {
            id: result.digest.clone(),
            def: Some(llb::result_definition(&result.digest)),
        });
        let result = Some(SolveResult {
            reference,
            metadata,
        });
        Ok(SolveResponse { result })
    }
}

/// Returns the contents of a file in the result if `read` is set, and its metadata otherwise.
fn inspect(root: &OwnedFd, request: &FileRequest, read: bool) -> Result<Messages> {
    let root = Root::from_fd(root.try_clone()?);
    let stat = rustix::fs::fstat(root.open_at(&request.path, OFlags::PATH, Mode::empty())?)?;
    if !read {
        let stat = send::to_proto_stat(Path::new(&request.path), &stat);
        return Ok(reply(&StatFileResponse { stat }));
    }
    if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile
        || stat.st_size.unsigned_abs() > MAX_READ_BYTES
        || request.range.is_some()
    {
        return Err(Error::unsupported(format!(
            "only whole regular files of up to {MAX_READ_BYTES} bytes can be read"
        )));
    }
    let file = std::fs::File::from(root.open_at(&request.path, OFlags::RDONLY, Mode::empty())?);
    let mut data = Vec::new();
    file.take(MAX_READ_BYTES).read_to_end(&mut data)?;
    Ok(reply(&BytesMessage { data: data.into() }))
}
