//! What the services of a stack write, on one screen.

use futures_util::StreamExt;
use futures_util::stream::SelectAll;
use orc_base::Result;
use orc_host::stream::{LogOptions, Output};
use orc_host::swarm::LogsOf;
use orc_ui::out;
use orc_ui::prefix::Prefixes;

use crate::stack::deployment::Brought;
use crate::stack::services::short_name;

/// Shows the lines of all services as they come; with `follow`, until nothing can write any more.
pub async fn follow(
    brought: &Brought,
    stack: &str,
    options: &LogOptions,
    shown: impl Fn(&str) -> bool,
    mut prefixes: Prefixes,
) -> Result<()> {
    let mut all = SelectAll::new();
    for name in &brought.names {
        let short = short_name(name, stack).to_owned();
        if !shown(&short) {
            continue;
        }
        prefixes.add(&short);
        let lines = brought
            .services
            .logs(LogsOf::Service(name), options)
            .await?;
        all.push(lines.map(move |line| (short.clone(), line)).boxed());
    }
    while let Some((name, line)) = all.next().await {
        let line = line?.line;
        let bytes = prefixes.line(&name, line.time, &line.bytes);
        match line.output {
            Output::Stdout => out::bytes(&bytes),
            Output::Stderr => out::error_bytes(&bytes),
        }
    }
    Ok(())
}
