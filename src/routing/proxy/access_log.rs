//! The access log: one line of JSON per request. A background thread writes it, so no request waits for the
//! disk.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::JoinHandle;

use hyper::header;
use hyper::http::request::Parts;
use orc_base::Clock as _;
use orc_base::clock::SystemClock;
use parking_lot::Mutex;
use serde::Serialize;

use crate::headers;

const MAX_FILE_BYTES: u64 = 64 << 20;
/// Further records are dropped, and counted in the next record that is written.
const MAX_QUEUED: usize = 8192;
const MAX_FIELD_BYTES: usize = 2048;

#[derive(Serialize)]
pub(crate) struct Record {
    time: String,
    client: IpAddr,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    method: String,
    scheme: &'static str,
    host: String,
    /// Without the query, which often holds tokens.
    path: String,
    protocol: String,
    pub(crate) status: u16,
    pub(crate) bytes: u64,
    pub(crate) seconds: f64,
    route: Option<String>,
    user_agent: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    dropped: Option<u64>,
}

impl Record {
    pub(crate) fn new(
        head: &Parts,
        client: IpAddr,
        scheme: &'static str,
        route: Option<String>,
    ) -> Box<Self> {
        let field = |text: &str| text[..text.floor_char_boundary(MAX_FIELD_BYTES)].to_owned();
        Box::new(Self {
            time: SystemClock.now().to_string(),
            client,
            user: None,
            method: field(head.method.as_str()),
            scheme,
            host: field(headers::get_str(&head.headers, &header::HOST)),
            path: field(head.uri.path()),
            protocol: format!("{:?}", head.version),
            status: 0,
            bytes: 0,
            seconds: 0.0,
            route,
            user_agent: field(headers::get_str(&head.headers, &header::USER_AGENT)),
            dropped: None,
        })
    }
}

/// The default discards all records.
#[derive(Default)]
pub(crate) struct AccessLog(Mutex<Sink>);

#[derive(Default)]
struct Sink {
    /// Held until the first record starts the writer thread.
    files: Option<LogFiles>,
    writer: Option<(SyncSender<Box<Record>>, JoinHandle<()>)>,
    dropped: Option<u64>,
}

impl AccessLog {
    /// Opens `path` and `path.1`, which the proxy cannot do once it has dropped its privileges.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let open = |path: &Path| {
            File::options()
                .read(true)
                .append(true)
                .create(true)
                .mode(0o600)
                .open(path)
        };
        let files = LogFiles {
            current: open(path)?,
            previous: open(&path.with_added_extension("1"))?,
        };
        Ok(Self(Mutex::new(Sink {
            files: Some(files),
            ..Sink::default()
        })))
    }

    pub(crate) fn push(&self, mut record: Box<Record>) {
        let sink = &mut *self.0.lock();
        if let Some(files) = sink.files.take() {
            let (sender, records) = mpsc::sync_channel(MAX_QUEUED);
            match std::thread::Builder::new()
                .name("access-log".into())
                .spawn(move || files.write_all(&records))
            {
                Ok(thread) => sink.writer = Some((sender, thread)),
                Err(error) => tracing::warn!(%error, "start the access log"),
            }
        }
        if let Some((sender, _)) = &sink.writer {
            record.dropped = sink.dropped;
            sink.dropped = sender
                .try_send(record)
                .err()
                .map(|_| sink.dropped.unwrap_or(0) + 1);
        }
    }

    /// Flushes the queued records and stops the writer.
    pub(crate) fn close(&self) {
        let writer = self.0.lock().writer.take();
        if let Some((sender, thread)) = writer {
            drop(sender);
            let _ = thread.join();
        }
    }
}

struct LogFiles {
    current: File,
    previous: File,
}

impl LogFiles {
    fn write_all(mut self, records: &Receiver<Box<Record>>) {
        let mut has_failed = false;
        while let Ok(first) = records.recv() {
            let mut lines = Vec::new();
            for record in std::iter::once(first).chain(records.try_iter().take(MAX_QUEUED)) {
                let _ = serde_json::to_writer(&mut lines, &record);
                lines.push(b'\n');
            }
            let result = self.rotate().and(self.current.write_all(&lines));
            if let (Err(error), false) = (&result, has_failed) {
                tracing::warn!(%error, "write the access log");
            }
            has_failed = result.is_err();
        }
    }

    fn rotate(&mut self) -> io::Result<()> {
        let size = self.current.metadata()?.len();
        if size < MAX_FILE_BYTES {
            return Ok(());
        }
        self.previous.set_len(0)?;
        self.current.rewind()?;
        let copied = io::copy(&mut (&self.current).take(size), &mut self.previous);
        // Truncate even if the copy failed, so that the size limit also holds on a full disk.
        copied.and(self.current.set_len(0))
    }
}
