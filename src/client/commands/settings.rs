//! The user's registry credentials and proxies, from Docker's `config.json` and the environment.
//!
//! As with Docker's client, a broken file or credential helper is a warning and the request goes on
//! anonymously: the image may be public.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use orc_base::Result;
use orc_docker_api::client::Settings;
use orc_host::image::Credentials;
use orc_host::image::build::BuildSpec;
use orc_host::system::proxy::Proxies;
use orc_notation::flags::detach::DetachKeys;
use orc_notation::reference::Reference;
use orc_registry::credentials::config_file::{ClientConfig, default_file};
use orc_terminal::out;
use parking_lot::Mutex;

use crate::build::base_images;

/// How many credential helpers run at once for a build.
const MAX_LOOKUPS: usize = 8;

/// Re-read for each request, so that a long-running `compose watch` picks up a new login.
pub struct UserSettings {
    /// The daemon's address as a key of `proxies`.
    host: String,
    is_remote: bool,
}

impl UserSettings {
    /// The settings for the daemon at the address `host`.
    pub fn new(host: String, is_remote: bool) -> Self {
        Self { host, is_remote }
    }
}

#[async_trait]
impl Settings for UserSettings {
    async fn credentials(&self, image: &str) -> Option<Credentials> {
        credentials(image).await
    }

    async fn build_credentials(
        &self,
        spec: &BuildSpec,
        architecture: &str,
    ) -> BTreeMap<String, Credentials> {
        let (named, from_dockerfile) = (
            base_images::from_options(spec),
            base_images::from_dockerfile(spec, architecture),
        );
        let images = named.iter().chain(from_dockerfile.iter().flatten());
        let mut registries: BTreeSet<_> = images.filter_map(|image| registry_of(image)).collect();
        let sources = &sources();
        for source in sources {
            // ONBUILD triggers can name images that only the daemon learns of.
            registries.extend(source.logins());
            // Cloud credential helpers are slow, so all of them are queried only if the images are unknown.
            if from_dockerfile.is_none() {
                registries.extend(source.helper_registries().await);
            }
        }
        stream::iter(registries)
            .map(|registry| async move {
                find(sources, &registry)
                    .await
                    .map(|found| (registry, found))
            })
            .buffered(MAX_LOOKUPS)
            .filter_map(std::future::ready)
            .collect()
            .await
    }

    fn proxies(&self) -> Proxies {
        // The local proxies may be unreachable from a remote daemon.
        if self.is_remote {
            Proxies::default()
        } else {
            Proxies::from_env()
        }
    }

    fn proxy_variables(&self) -> Vec<(String, String)> {
        config_file().proxy_variables(&self.host)
    }
}

/// The stored credentials for the registry of `image`.
pub async fn credentials(image: &str) -> Option<Credentials> {
    find(&sources(), &registry_of(image)?).await
}

/// The value of a flag, or else of `key` in `config.json`. An empty value counts as none.
pub fn flag_or_config(flag: Option<&str>, key: &str) -> Option<String> {
    let non_empty = |text: Option<&str>| text.filter(|text| !text.is_empty()).map(str::to_owned);
    non_empty(flag).or_else(|| non_empty(config_file().get(key)?.as_str()))
}

/// The keys of `--detach-keys`, or else of `detachKeys` in `config.json`.
pub fn detach_keys(flag: Option<&str>) -> Result<DetachKeys> {
    DetachKeys::parse_or_default(flag_or_config(flag, "detachKeys").as_deref())
}

/// The `--filter` flags of a `prune` command, and the `pruneFilters` of `config.json`. A flag overrides a
/// configured label filter that contradicts it.
pub fn prune_filters(flags: &[String]) -> Vec<String> {
    let config = config_file();
    let configured = config.get("pruneFilters").and_then(|all| all.as_array());
    let configured = configured
        .into_iter()
        .flatten()
        .filter_map(|filter| filter.as_str());
    let is_overridden = |filter: &str| match filter.split_once('=') {
        Some(("label", label)) => flags.contains(&format!("label!={label}")),
        Some(("label!", label)) => flags.contains(&format!("label={label}")),
        Some(_) => false,
        None => true,
    };
    let configured = configured.filter(|filter| !is_overridden(filter));
    configured
        .map(str::to_owned)
        .chain(flags.iter().cloned())
        .collect()
}

/// `None` for an invalid name, which the daemon reports.
fn registry_of(image: &str) -> Option<String> {
    Some(Reference::parse(image).ok()?.registry().to_owned())
}

async fn find(sources: &[ClientConfig], registry: &str) -> Option<Credentials> {
    for source in sources {
        let consequence = format!("ignoring the stored credentials for {registry}");
        if let Some(found) = or_warn(source.find(registry).await, &consequence) {
            return Some(found);
        }
    }
    None
}

/// In order of precedence.
fn sources() -> [ClientConfig; 2] {
    [
        or_warn(ClientConfig::from_env(), "ignoring an environment variable"),
        config_file(),
    ]
}

fn config_file() -> ClientConfig {
    let loaded = default_file().map(|file| ClientConfig::load(&file));
    or_warn(
        loaded.transpose(),
        "ignoring stored credentials and proxies",
    )
    .unwrap_or_default()
}

fn or_warn<T: Default>(result: Result<T>, consequence: &str) -> T {
    result.unwrap_or_else(|error| {
        warn_once(&format!("{consequence}: {error}"));
        T::default()
    })
}

/// Prints each distinct warning once.
pub fn warn_once(warning: &str) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut printed = PRINTED.lock();
    if printed.insert(warning.to_owned()) {
        out::warning(warning);
    }
}
