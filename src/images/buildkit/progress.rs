//! Reports a build as BuildKit's vertices, statuses, logs and warnings.

use std::collections::BTreeMap;

use bytes::Bytes;
use orc_base::clock::SystemClock;
use orc_base::{Clock, Error, Id};
use orc_host::image::build::{BuildEvent, BuildStep, StepState};
use orc_host::stream::Output;
use orc_notation::digest::Digest;
use tokio::sync::mpsc;

use crate::proto::control::{
    StatusResponse, Timestamp, Vertex, VertexLog, VertexStatus, VertexWarning,
};
use orc_grpc::encode;

/// Maximum number of updates queued for the client. When the queue is full, the engine truncates the output
/// of steps.
const QUEUED_UPDATES: usize = 256;
/// Clients show a vertex as cancelled if its error ends with this.
const CANCELLED: &str = "context canceled";

/// The progress of one job. Its stream of encoded [`StatusResponse`]s ends when this is dropped.
pub(crate) struct Progress {
    updates: mpsc::Sender<Bytes>,
    /// Each vertex with its unfinished transfers.
    vertices: Vec<(Vertex, BTreeMap<String, VertexStatus>)>,
    /// The vertex of each step of the plan.
    steps: Vec<usize>,
    /// The vertex for loading the Dockerfile, to which warnings are also attached.
    definition: usize,
}

fn now() -> Option<Timestamp> {
    Some(SystemClock.now().into())
}

impl Progress {
    pub(crate) fn new() -> (Self, mpsc::Receiver<Bytes>) {
        let (updates, queue) = mpsc::channel(QUEUED_UPDATES);
        let progress = Self {
            updates,
            vertices: Vec::new(),
            steps: Vec::new(),
            definition: 0,
        };
        (progress, queue)
    }

    /// Starts a build. Call this before [`Self::event`], [`Self::warn`] and [`Self::fail`].
    pub(crate) async fn start_build(&mut self, dockerfile: &str) {
        self.steps.clear();
        let name = format!("[internal] load build definition from {dockerfile}");
        self.definition = self.start(&name).await;
    }

    fn add(&mut self, name: String) -> usize {
        let vertex = Vertex {
            digest: Digest::of(Id::random().as_str().as_bytes()).to_string(),
            name,
            ..Vertex::default()
        };
        self.vertices.push((vertex, BTreeMap::new()));
        self.vertices.len() - 1
    }

    /// Starts a vertex that is not a step.
    pub(crate) async fn start(&mut self, name: &str) -> usize {
        let vertex = self.add(name.to_owned());
        self.update(vertex, None).await;
        vertex
    }

    pub(crate) async fn finish(&mut self, vertex: usize, error: Option<&Error>) {
        let error = error.map(ToString::to_string).unwrap_or_default();
        self.update(vertex, Some(error)).await;
    }

    /// Marks a vertex as started, and as completed if `end` is set. `end` is the error, or empty on success.
    async fn update(&mut self, vertex: usize, end: Option<String>) {
        let (vertex, transfers) = &mut self.vertices[vertex];
        let mut response = StatusResponse::default();
        vertex.started = vertex.started.take().or_else(now);
        if let Some(error) = end {
            (vertex.completed, vertex.error) = (now(), error);
            for mut status in std::mem::take(transfers).into_values() {
                (status.timestamp, status.completed) = (now(), now());
                response.statuses.push(status);
            }
        }
        response.vertexes.push(vertex.clone());
        self.send(response).await;
    }

    /// Reports the progress of a transfer.
    pub(crate) async fn transfer(
        &mut self,
        vertex: usize,
        label: String,
        current: u64,
        total: Option<u64>,
    ) {
        let (vertex, transfers) = &mut self.vertices[vertex];
        let status = transfers
            .entry(label.clone())
            .or_insert_with(|| VertexStatus {
                id: label,
                vertex: vertex.digest.clone(),
                started: now(),
                ..VertexStatus::default()
            });
        (status.current, status.total) = (current as i64, total.unwrap_or(0) as i64);
        status.timestamp = now();
        let response = StatusResponse {
            statuses: vec![status.clone()],
            ..StatusResponse::default()
        };
        self.send(response).await;
    }

    /// Reports a completed action of a vertex.
    pub(crate) async fn report_done(&self, vertex: usize, label: &str) {
        let status = VertexStatus {
            id: label.to_owned(),
            vertex: self.vertices[vertex].0.digest.clone(),
            timestamp: now(),
            started: now(),
            completed: now(),
            ..VertexStatus::default()
        };
        self.send(StatusResponse {
            statuses: vec![status],
            ..StatusResponse::default()
        })
        .await;
    }

    pub(crate) async fn warn(&self, text: String) {
        let warning = VertexWarning {
            vertex: self.vertices[self.definition].0.digest.clone(),
            level: 1,
            short: text,
        };
        self.send(StatusResponse {
            warnings: vec![warning],
            ..StatusResponse::default()
        })
        .await;
    }

    /// Completes the vertices that a failed build has left running.
    pub(crate) async fn fail(&mut self) {
        for index in 0..self.vertices.len() {
            let (vertex, _) = &self.vertices[index];
            if vertex.started.is_some() && vertex.completed.is_none() {
                let error = if index == self.definition {
                    ""
                } else {
                    CANCELLED
                };
                self.update(index, Some(error.into())).await;
            }
        }
    }

    pub(crate) async fn event(&mut self, event: BuildEvent) {
        match event {
            BuildEvent::Dockerfile { .. } => self.finish(self.definition, None).await,
            BuildEvent::Planned(steps) => {
                let several_stages = steps.iter().any(|step| !is_only_stage(&step.stage));
                for step in steps.iter().skip(self.steps.len()) {
                    let vertex = self.add(vertex_name(step, several_stages));
                    self.steps.push(vertex);
                }
            }
            BuildEvent::Step { step, state, .. } => {
                let Some(&vertex) = self.steps.get(step) else {
                    return;
                };
                self.vertices[vertex].0.cached = state == StepState::Cached;
                let end = match state {
                    StepState::Running => None,
                    StepState::Cached | StepState::Done => Some(String::new()),
                    StepState::Failed { reason: why, .. } => Some(why),
                    // `fail` reports the cancelled steps that had started.
                    StepState::Cancelled => return,
                };
                self.update(vertex, end).await;
            }
            BuildEvent::Output {
                step,
                output,
                bytes,
            } => {
                let log = self.steps.get(step).map(|vertex| VertexLog {
                    vertex: self.vertices[*vertex].0.digest.clone(),
                    timestamp: now(),
                    stream: if output == Output::Stdout { 1 } else { 2 },
                    msg: bytes,
                });
                self.send(StatusResponse {
                    logs: log.into_iter().collect(),
                    ..StatusResponse::default()
                })
                .await;
            }
            BuildEvent::Progress {
                step,
                item: label,
                current,
                total,
            } => {
                if let Some(&vertex) = self.steps.get(step) {
                    self.transfer(vertex, label, current, total).await;
                }
            }
            BuildEvent::Warning(text) => self.warn(text).await,
            BuildEvent::CacheMiss { .. } | BuildEvent::Shell { .. } | BuildEvent::Built { .. } => {}
        }
    }

    async fn send(&self, response: StatusResponse) {
        // The client may never call `Status`.
        let _ = self.updates.send(encode(&response)).await;
    }
}

/// Whether a stage label occurs in a Dockerfile with one unnamed stage, built for one platform.
fn is_only_stage(stage: &str) -> bool {
    matches!(stage, "" | "stage-0")
}

/// `[builder 2/5] RUN make`
fn vertex_name(step: &BuildStep, several_stages: bool) -> String {
    let BuildStep { stage, text, .. } = step;
    match step.position {
        Some((index, count)) if several_stages => format!("[{stage} {index}/{count}] {text}"),
        Some((index, count)) => format!("[{index}/{count}] {text}"),
        None => format!("[{}] {text}", format!("{stage} internal").trim_start()),
    }
}
