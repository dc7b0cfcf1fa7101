//! Writes to stdout and stderr.
//!
//! When the reader of a pipe has exited (`orc ps | head -1`), the process exits silently with the status that
//! a shell reports for SIGPIPE. Rust ignores that signal, which is right for sockets, so `EPIPE` is handled
//! here. Failures to write a message to stderr are ignored.

use std::borrow::Cow;
use std::cell::RefCell;
use std::io::{ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use orc_base::clock::{Clock, SystemClock};
use orc_host::stream::Output;
use serde_json::json;

use crate::{footer, hints, terminal};

/// The status that a shell reports for a process killed by SIGPIPE.
const SIGPIPE_STATUS: i32 = 128 + 13;

static AS_JSON: AtomicBool = AtomicBool::new(false);

thread_local! {
    static NOTES: RefCell<Option<String>> = const { RefCell::new(None) };
    static PREFIX: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Starts each line of the data that `future` writes with `prefix`. Every write then ends its last line.
pub async fn with_prefix<T>(prefix: String, future: impl Future<Output = T>) -> T {
    with_local(&PREFIX, &RefCell::new(prefix), future).await
}

/// Returns the notes and warnings of `future` instead of printing them.
pub async fn collect_notes<T>(future: impl Future<Output = T>) -> (T, String) {
    let notes = RefCell::new(Some(String::new()));
    let output = with_local(&NOTES, &notes, future).await;
    (output, notes.take().unwrap_or_default())
}

/// Sets a thread-local variable to `value` whenever `future` is polled.
async fn with_local<V, T>(
    key: &'static std::thread::LocalKey<RefCell<V>>,
    value: &RefCell<V>,
    future: impl Future<Output = T>,
) -> T {
    let mut future = std::pin::pin!(future);
    std::future::poll_fn(|context| {
        key.with(|current| {
            current.swap(value);
            let result = future.as_mut().poll(context);
            current.swap(value);
            result
        })
    })
    .await
}

fn prefixed(bytes: &[u8]) -> Cow<'_, [u8]> {
    PREFIX.with_borrow(|prefix| {
        if prefix.is_empty() {
            return bytes.into();
        }
        let lines = bytes.split_inclusive(|byte| *byte == b'\n');
        lines
            .flat_map(|line| {
                [
                    prefix.as_bytes(),
                    line.strip_suffix(b"\n").unwrap_or(line),
                    b"\n",
                ]
                .concat()
            })
            .collect()
    })
}

/// Writes a line to stdout.
pub fn line(text: &str) {
    let footer_guard = footer::suspend();
    let mut out = std::io::stdout().lock();
    let written = out.write_all(&prefixed(format!("{text}\n").as_bytes()));
    drop((out, footer_guard));
    exit_on_error(written);
}

/// Writes an escaped line of a diagnosis to stdout.
pub fn finding(text: &str) {
    line(&crate::escape::line(&hints::complete(text)));
}

/// Writes raw bytes to stdout and flushes it.
pub fn bytes(bytes: &[u8]) {
    let footer_guard = footer::suspend();
    let mut out = std::io::stdout().lock();
    let written = out.write_all(&prefixed(bytes)).and_then(|()| out.flush());
    drop((out, footer_guard));
    exit_on_error(written);
}

/// Writes raw bytes, such as a container's stderr, to stderr.
pub fn error_bytes(bytes: &[u8]) {
    let footer_guard = footer::suspend();
    let mut err = std::io::stderr().lock();
    let written = err.write_all(&prefixed(bytes));
    drop((err, footer_guard));
    exit_on_error(written);
}

/// Prints later notes, warnings and errors as JSON objects, as Docker Compose does with `--progress json`.
pub fn use_json() {
    AS_JSON.store(true, Ordering::Relaxed);
}

pub(crate) fn uses_json() -> bool {
    AS_JSON.load(Ordering::Relaxed)
}

fn log_record(level: &str, text: &str) -> String {
    json!({"level": level, "msg": text, "time": SystemClock.now().to_string()}).to_string()
}

/// Writes a message line to stderr.
pub fn note(text: &str) {
    let text = &*hints::complete(text);
    if uses_json() {
        error_line(&log_record("info", text));
    } else {
        error_line(text);
    }
}

/// Writes a line to stderr as it is.
pub(crate) fn error_line(text: &str) {
    if NOTES
        .with_borrow_mut(|notes| notes.as_mut().map(|notes| notes.extend([text, "\n"])))
        .is_some()
    {
        return;
    }
    let _footer_guard = footer::suspend();
    let mut err = std::io::stderr().lock();
    let _ = err.write_all(format!("{text}\n").as_bytes());
}

/// Writes an escaped `warning:` line to stderr.
pub fn warning(text: &str) {
    let text = hints::complete(text);
    let text = orc_base::redact::logins(text);
    if uses_json() {
        error_line(&log_record("warning", &text));
    } else {
        error_line(&format!("warning: {}", crate::escape::line(&text)));
    }
}

/// Prints each warning.
pub fn warnings(texts: &[String]) {
    texts.iter().for_each(|text| warning(text));
}

/// Writes a container's output to the same stream of this process.
pub fn stream(output: Output, data: &[u8]) {
    match output {
        Output::Stdout => bytes(data),
        Output::Stderr => error_bytes(data),
    }
}

/// Joins the lines of a log into few writes. What is held is written before any wait, and when this is dropped.
#[derive(Default)]
pub struct Batch {
    output: Option<Output>,
    bytes: Vec<u8>,
}

impl Batch {
    const MAX_BYTES: usize = 64 << 10;

    pub fn write(&mut self, output: Output, data: &[u8]) {
        if self.output != Some(output) || self.bytes.len() >= Self::MAX_BYTES {
            self.flush();
        }
        self.output = Some(output);
        self.bytes.extend_from_slice(data);
    }

    /// Awaits `future`, and flushes if it is not ready.
    pub async fn wait<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        std::future::poll_fn(|context| {
            let result = future.as_mut().poll(context);
            if result.is_pending() {
                self.flush();
            }
            result
        })
        .await
    }

    pub fn flush(&mut self) {
        if let Some(output) = self.output.take() {
            stream(output, &self.bytes);
            self.bytes.clear();
        }
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        self.flush();
    }
}

/// Restores the terminal, flushes stdout and exits.
pub fn exit(code: i32) -> ! {
    terminal::restore();
    let _ = std::io::stdout().flush();
    std::process::exit(code)
}

fn exit_on_error(written: std::io::Result<()>) {
    match written {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::BrokenPipe => exit(SIGPIPE_STATUS),
        Err(error) => {
            note(&format!("orc: write output: {error}"));
            exit(1)
        }
    }
}
