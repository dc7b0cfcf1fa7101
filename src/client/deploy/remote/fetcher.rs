//! Fetches remote Compose files on behalf of the loader.
//!
//! The loader is synchronous, but registry and git access is async, so each fetch runs on its own thread
//! while the loader blocks. Nothing else is in progress at that point, so a signal exits the process.

use std::collections::BTreeMap;

use orc_base::os::{SignalKind, signal};
use orc_base::{Context, Error, Result};
use orc_compose::load::remote::{Address, Fetched, RemoteFetcher};
use orc_terminal::out;

use crate::remote::endpoint::Endpoint;
use crate::remote::{artifact, git};

/// Docker compose's feature flags. Both default to enabled.
const OCI_FLAG: &str = "COMPOSE_EXPERIMENTAL_OCI_REMOTE";
const GIT_FLAG: &str = "COMPOSE_EXPERIMENTAL_GIT_REMOTE";

/// A shell's exit code for SIGINT.
const INTERRUPTED: i32 = 130;

/// Fetches OCI artifacts through the daemon, and repositories with the local `git`.
#[derive(Debug)]
pub struct Fetcher<E> {
    endpoint: E,
    flags: BTreeMap<&'static str, String>,
}

impl<E: Endpoint> Fetcher<E> {
    /// Does not connect yet. `setting` looks up a variable in the project's `.env`.
    pub fn new<'a>(endpoint: E, setting: impl Fn(&str) -> Option<&'a str>) -> Self {
        let flags = [OCI_FLAG, GIT_FLAG]
            .into_iter()
            .filter_map(|name| Some((name, setting(name)?.to_owned())))
            .collect();
        Self { endpoint, flags }
    }

    async fn fetch_async(&self, address: &Address) -> Result<Fetched> {
        let cache = self.endpoint.cache()?;
        match address {
            Address::Artifact(name) => {
                let host = self.endpoint.connect().await?;
                artifact::fetch(&host, &cache, name).await
            }
            Address::Repository(repository) => git::fetch(&cache, repository).await,
        }
    }
}

impl<E: Endpoint> RemoteFetcher for Fetcher<E> {
    fn fetch(&self, address: &Address) -> Result<Fetched> {
        let flag = match address {
            Address::Artifact(_) => OCI_FLAG,
            Address::Repository(_) => GIT_FLAG,
        };
        let from_env = std::env::var(flag).ok();
        let value = from_env.or_else(|| self.flags.get(flag).cloned());
        let value = value.unwrap_or_default();
        if !is_enabled(flag, &value)? {
            return Err(Error::denied(format!(
                "cannot fetch {}: disabled by {flag}={value}",
                address.redacted()
            )));
        }
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| block_on(self.fetch_async(address)));
            thread
                .join()
                .map_err(|_| Error::internal("the fetch thread exited unexpectedly"))?
        })
    }
}

fn is_enabled(flag: &str, value: &str) -> Result<bool> {
    match value.to_ascii_lowercase().as_str() {
        "" | "1" | "t" | "true" => Ok(true),
        "0" | "f" | "false" => Ok(false),
        _ => Err(Error::invalid(format!(
            "invalid value `{value}` for {flag}: use true or false"
        ))),
    }
}

/// Runs `future` to completion on a new runtime, and exits the process on SIGINT or SIGTERM.
fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context(|| "start the async runtime")?;
    let result = runtime.block_on(async {
        let listen = |kind| signal(kind).context(|| "install signal handlers");
        let mut interrupt = listen(SignalKind::interrupt())?;
        let mut terminate = listen(SignalKind::terminate())?;
        tokio::select! {
            result = future => result.map(Some),
            _ = interrupt.recv() => Ok(None),
            _ = terminate.recv() => Ok(None),
        }
    });
    match result? {
        Some(result) => Ok(result),
        // The future has been dropped, which kills its child processes and removes its staging directories.
        None => out::exit(INTERRUPTED),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_boolean_flags() {
        for on in ["", "1", "True"] {
            assert!(is_enabled("X", on).unwrap());
        }
        assert!(!is_enabled("X", "0").unwrap());
        assert!(is_enabled("X", "maybe").is_err());
    }
}
