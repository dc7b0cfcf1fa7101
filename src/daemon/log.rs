//! The daemon's log, written to standard error.

use std::io::Write;

pub(super) fn init(level: &str) {
    // orc's crates log at `level`, and dependencies only warnings. openraft's warnings are suppressed because
    // orc's own crates report those that matter. A target matches by prefix.
    let filter = format!("warn,openraft=error,openraft::raft::api=off,audit={level},orc={level}");
    tracing_subscriber::fmt()
        .compact()
        .with_ansi(false)
        .with_env_filter(filter)
        .with_writer(|| LossyWriter)
        .init();
}

/// A log writer that ignores write errors. The standard print macros panic on a full or failing disk, which
/// must not abort unrelated work.
struct LossyWriter;

impl Write for LossyWriter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let line = orc_base::redact::logins(String::from_utf8_lossy(bytes));
        let _ = super::log_rotation::write(line.as_bytes());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
