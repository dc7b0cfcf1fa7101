//! Runs a build and displays its progress.

use futures_util::StreamExt;
use orc_base::Result;
use orc_host::Host;
use orc_host::image_build::{BuildEvent, BuildRequest};
use orc_ui::build::Display;
use orc_ui::progress::{Mode, TICK};

/// What came of a build.
pub struct Built {
    /// The image; none after a check.
    pub image: Option<String>,
    /// How many warnings there were.
    pub warnings: usize,
}

/// Builds and shows the progress.
pub async fn build(host: &dyn Host, request: BuildRequest, mode: Mode) -> Result<Built> {
    let mut display = Display::new(mode);
    let mut built = Built {
        image: None,
        warnings: 0,
    };
    let mut events = host.build_image(request).await?;
    let mut clock = tokio::time::interval(TICK);
    loop {
        let event = tokio::select! {
            event = events.next() => event,
            _ = clock.tick() => {
                display.tick();
                continue;
            }
        };
        match event {
            None => break,
            Some(Ok(event)) => {
                display.event(&event);
                match event {
                    BuildEvent::Built { image } => built.image = Some(image),
                    BuildEvent::Warning(_) => built.warnings += 1,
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
    Ok(built)
}
