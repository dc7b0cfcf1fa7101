//! Runs a build and displays its progress.

use futures_util::StreamExt;
use orc_base::Result;
use orc_host::Host;
use orc_host::image::build::{BuildEvent, BuildRequest};
use orc_terminal::build::BuildDisplay;
use orc_terminal::progress::{Mode, TICK_INTERVAL};

use crate::build::shell;

pub struct BuildSummary {
    /// The image ID; `None` for a check.
    pub image: Option<String>,
    pub warnings: usize,
}

pub async fn build(host: &dyn Host, request: BuildRequest, mode: Mode) -> Result<BuildSummary> {
    let mut display = BuildDisplay::new(mode);
    let mut summary = BuildSummary {
        image: None,
        warnings: 0,
    };
    let mut events = host.build_image(request).await?;
    let mut ticker = tokio::time::interval(TICK_INTERVAL);
    loop {
        let event = tokio::select! {
            event = events.next() => event,
            _ = ticker.tick() => {
                display.tick();
                continue;
            }
        };
        match event {
            None => break,
            Some(Ok(event)) => {
                display.event(&event);
                match event {
                    BuildEvent::Built { image } => summary.image = Some(image),
                    BuildEvent::Warning(_) => summary.warnings += 1,
                    BuildEvent::Shell { exec, tty } => shell::attach(host, &exec, tty).await?,
                    _ => {}
                }
            }
            Some(Err(error)) => {
                display.fail(&error);
                return Err(error);
            }
        }
    }
    display.finish();
    Ok(summary)
}
