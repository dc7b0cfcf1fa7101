//! `orc source job`, which the daemon runs.

use std::io::{self, BufRead as _};

use orc_base::{Error, Result, os};
use orc_deploy::source::job;
use orc_terminal::color::Ansi;
use orc_terminal::progress::Mode;

use crate::connect::connect_if_running;
use crate::project::ProjectFlags;
use crate::session::Session;

pub(super) async fn run(session: &Session) -> Result<()> {
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line)?;
    let job = serde_json::from_str(&line)?;
    // The input ends when the daemon does.
    std::thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        os::kill_group(std::process::id());
    });
    // The session would start another one.
    connect_if_running(&session.endpoint)
        .await?
        .ok_or_else(|| Error::unavailable("the daemon is not running"))?;
    // The log's readers reach the daemon in their own way.
    orc_terminal::hints::select(orc_terminal::hints::Selection::default());
    let flags = ProjectFlags {
        progress: Mode::Plain,
        ansi: Ansi::Never,
        ..ProjectFlags::default()
    };
    Box::pin(job::run(session, flags.run_options(), &job)).await
}
