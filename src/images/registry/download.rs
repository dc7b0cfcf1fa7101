//! Downloads a small file, such as a manifest to apply, into memory.

use std::sync::Arc;

use orc_base::{Context, Error, Result};
use orc_host::system::proxy::Proxies;

use crate::client::config::RegistryConfig;
use crate::client::http::HttpClient;
use crate::client::realms::Realms;
use crate::fetch;

/// Downloads an `http` or `https` URL. Fails with `Exhausted` if the body exceeds `limit` bytes.
pub async fn download(url: &str, limit: u64) -> Result<Vec<u8>> {
    let config = RegistryConfig {
        proxies: Proxies::from_env(),
        ..RegistryConfig::default()
    };
    let http = Arc::new(HttpClient::new(config, Realms::default()));
    let download = async {
        let mut response = fetch::open(&http, fetch::parse(url)?).await?;
        let mut bytes = Vec::new();
        while let Some(chunk) = fetch::next_chunk(&mut response).await? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() as u64 > limit {
                return Err(Error::exhausted(format!("download exceeds {limit} bytes")));
            }
        }
        Ok(bytes)
    };
    download
        .await
        .context(|| format!("download {}", fetch::redact_url(url)))
}
