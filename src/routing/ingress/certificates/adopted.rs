//! The certificate settings that came with projects. They fill in what a host or cluster has not set itself.

use orc_base::{Context as _, Result};
use serde_json::{Map, Value};

use crate::certificates::vault::Vault;
use crate::config::Config;

/// The entry in the vault.
pub(super) const NAME: &str = "adopted-settings";
pub(super) const DIRECTORY: &str = "acme-directory";
pub(super) const ZONES: &str = "acme-dns";

pub(super) type Keys = Map<String, Value>;

pub(super) async fn load(vault: &dyn Vault) -> Result<Keys> {
    let text = vault.load(NAME).await?;
    Ok(serde_json::from_str(text.as_deref().unwrap_or("{}"))?)
}

/// The certificate settings that are in effect.
pub(super) async fn effective(vault: &dyn Vault, own: &Config) -> Result<Config> {
    let adopted = load(vault).await.context(|| NAME)?;
    apply(own, adopted).context(|| NAME)
}

pub(super) fn apply(own: &Config, adopted: Keys) -> Result<Config> {
    Config::parse(&Value::Object(merge(&own.certificate_keys, adopted)))
}

/// The part of `other` that `preferred` does not override.
pub(super) fn remainder(preferred: &Keys, mut other: Keys) -> Keys {
    let has_other_server =
        preferred.contains_key(DIRECTORY) && preferred.get(DIRECTORY) != other.get(DIRECTORY);
    other.retain(|key, value| match (key.as_str(), value) {
        (ZONES, Value::Array(all)) => {
            all.retain(|zone| zones(preferred).all(|own| own["zone"] != zone["zone"]));
            !all.is_empty()
        }
        ("acme-ca" | "acme-eab", _) if has_other_server => false,
        _ => !preferred.contains_key(key),
    });
    other
}

pub(super) fn merge(preferred: &Keys, other: Keys) -> Keys {
    let mut merged = remainder(preferred, other);
    let all: Vec<Value> = zones(&merged).chain(zones(preferred)).cloned().collect();
    merged.extend(preferred.clone());
    if !all.is_empty() {
        merged.insert(ZONES.to_owned(), all.into());
    }
    merged
}

pub(super) fn zones(keys: &Keys) -> impl Iterator<Item = &Value> {
    keys.get(ZONES)
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
}
