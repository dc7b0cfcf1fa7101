//! Whom the loader asks for files that are elsewhere.
//!
//! Loading is not asynchronous, and the way to a registry or repository is: it is gone by a thread of
//! its own, and whoever loads waits. Nothing else is under way then, so an interruption ends the process.

use std::collections::BTreeMap;

use orc_base::os::{SignalKind, signal};
use orc_base::{Context, Error, Result};
use orc_compose::load::remote::{Address, Fetched, Remotes};
use orc_ui::out;

use crate::remote::endpoint::Endpoint;
use crate::remote::{artifact, git};

/// Docker compose's switches; both are on.
const OCI_SWITCH: &str = "COMPOSE_EXPERIMENTAL_OCI_REMOTE";
const GIT_SWITCH: &str = "COMPOSE_EXPERIMENTAL_GIT_REMOTE";

/// A shell's exit code for SIGINT.
const INTERRUPTED: i32 = 130;

/// Fetches through the daemon of a place, and by this machine's git.
#[derive(Debug)]
pub struct Fetcher<E> {
    place: E,
    switches: BTreeMap<&'static str, String>,
}

impl<E: Endpoint> Fetcher<E> {
    /// Nothing is connected yet. `setting` looks up a variable in the project's `.env`.
    pub fn new<'a>(place: E, setting: impl Fn(&str) -> Option<&'a str>) -> Self {
        let switches = [OCI_SWITCH, GIT_SWITCH]
            .into_iter()
            .filter_map(|name| Some((name, setting(name)?.to_owned())))
            .collect();
        Self { place, switches }
    }

    async fn find(&self, address: &Address) -> Result<Fetched> {
        let cache = self.place.cache()?;
        match address {
            Address::Artifact(name) => {
                let host = self.place.connect().await?;
                artifact::fetch(&host, &cache, name).await
            }
            Address::Repository(repository) => git::fetch(&cache, repository).await,
        }
    }
}

impl<E: Endpoint> Remotes for Fetcher<E> {
    fn fetch(&self, address: &Address) -> Result<Fetched> {
        let switch = match address {
            Address::Artifact(_) => OCI_SWITCH,
            Address::Repository(_) => GIT_SWITCH,
        };
        let here = std::env::var(switch).ok();
        let value = here.or_else(|| self.switches.get(switch).cloned());
        let value = value.unwrap_or_default();
        if !is_on(switch, &value)? {
            return Err(Error::denied(format!(
                "cannot fetch {}: disabled by {switch}={value}",
                address.shown()
            )));
        }
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| apart(self.find(address)));
            thread
                .join()
                .map_err(|_| Error::internal("the fetch thread exited unexpectedly"))?
        })
    }
}

fn is_on(switch: &str, value: &str) -> Result<bool> {
    match value.to_ascii_lowercase().as_str() {
        "" | "1" | "t" | "true" => Ok(true),
        "0" | "f" | "false" => Ok(false),
        _ => Err(Error::invalid(format!(
            "invalid value `{value}` for {switch}: use true or false"
        ))),
    }
}

/// Runs `work` to its end on a runtime of its own.
fn apart<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context(|| "start the async runtime")?;
    let done = runtime.block_on(async {
        let listen = |kind| signal(kind).context(|| "install signal handlers");
        let mut interrupt = listen(SignalKind::interrupt())?;
        let mut terminate = listen(SignalKind::terminate())?;
        tokio::select! {
            done = work => done.map(Some),
            _ = interrupt.recv() => Ok(None),
            _ = terminate.recv() => Ok(None),
        }
    });
    match done? {
        Some(done) => Ok(done),
        // What was under way is dropped: programs are killed, drafts removed.
        None => out::exit(INTERRUPTED),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switches() {
        for on in ["", "1", "True"] {
            assert!(is_on("X", on).unwrap());
        }
        assert!(!is_on("X", "0").unwrap());
        assert!(is_on("X", "maybe").is_err());
    }
}
