//! The state shared between the main thread and the workers.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use orc_host::ingress::table::RouteTable;
use tokio::sync::{Semaphore, watch};

use crate::access_log::AccessLog;
use crate::otlp::SpanQueue;
use crate::table::Table;

/// The limit on mirrored requests in flight. Further requests are not mirrored.
const MAX_MIRRORS: usize = 256;

pub(crate) struct State {
    pub(crate) tables: watch::Sender<Arc<Table>>,
    pub(crate) demand: watch::Sender<Demand>,
    pub(crate) mirrors: Arc<Semaphore>,
    pub(crate) spans: SpanQueue,
    pub(crate) access_log: AccessLog,
    pub(crate) draining: AtomicBool,
    pub(crate) http_port: u16,
    pub(crate) https_port: u16,
}

/// Counts the requests that started waiting for an upstream without endpoints.
#[derive(Default)]
pub(crate) struct Demand {
    pub(crate) raised: u64,
    /// The value of `raised` that the daemon has acknowledged.
    pub(crate) reported: u64,
}

impl State {
    pub(crate) fn new(
        http_port: u16,
        https_port: u16,
        spans: SpanQueue,
        access_log: AccessLog,
    ) -> Self {
        Self {
            tables: watch::Sender::default(),
            demand: watch::Sender::default(),
            mirrors: Arc::new(Semaphore::new(MAX_MIRRORS)),
            spans,
            access_log,
            draining: AtomicBool::new(false),
            http_port,
            https_port,
        }
    }

    pub(crate) fn table(&self) -> Arc<Table> {
        self.tables.borrow().clone()
    }

    pub(crate) fn configure(&self, spec: &RouteTable) {
        let table = Arc::new(self.table().updated(spec));
        let previous = self.tables.send_replace(table.clone());
        // Retire after publishing, so that a request that finds an endpoint retired also finds the new table.
        previous.retire_endpoints(&table);
    }
}
