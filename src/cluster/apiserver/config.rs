//! The `kubernetes` section of a manager's configuration file. Its keys are named like kube-apiserver's flags.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_base::{Context as _, Error, Result};
use reqwest::{Proxy, Url};
use serde::Deserialize;
use serde_json::Value;

use crate::auth::abac::Abac;
use crate::auth::oidc::Oidc;
use crate::auth::static_tokens::StaticTokens;
use crate::auth::webhook::WebhookAuthorizer;
use crate::outbound::{Endpoint, Trust};
use crate::server::audit_log::AuditLog;

const MAX_FILE_BYTES: u64 = 16 << 20;

/// An admission plugin that is off by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) enum AdmissionPlugin {
    AlwaysAdmit,
    AlwaysDeny,
    DenyEscalatingExec,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum CloudProvider {
    External,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
struct RawConfig {
    allowed_unsafe_sysctls: Vec<String>,
    audit_log_path: Option<PathBuf>,
    authorization_policy_file: Option<PathBuf>,
    authorization_webhook_ca_file: Option<PathBuf>,
    authorization_webhook_url: Option<String>,
    cloud_provider: Option<CloudProvider>,
    enable_admission_plugins: Vec<AdmissionPlugin>,
    oidc_ca_file: Option<PathBuf>,
    oidc_client_id: Option<String>,
    oidc_groups_claim: String,
    oidc_groups_prefix: String,
    oidc_issuer_url: Option<String>,
    oidc_username_claim: Option<String>,
    oidc_username_prefix: Option<String>,
    runtime_handlers: Vec<String>,
    token_auth_file: Option<PathBuf>,
}

/// The parsed section, with its referenced files loaded.
#[derive(Default)]
pub struct Config {
    /// The log at `audit-log-path`.
    pub audit_log: Option<Arc<AuditLog>>,
    pub(crate) admission_plugins: Vec<AdmissionPlugin>,
    pub(crate) has_cloud_provider: bool,
    pub(crate) unsafe_sysctls: Vec<String>,
    pub(crate) runtime_handlers: Vec<String>,
    pub(crate) tokens: StaticTokens,
    pub(crate) oidc: Option<Oidc>,
    pub(crate) abac: Abac,
    pub(crate) webhook: Option<WebhookAuthorizer>,
}

impl std::fmt::Debug for Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Config").finish_non_exhaustive()
    }
}

impl Config {
    /// Parses the section and reads the files it references.
    pub fn load(section: &Value) -> Result<Self> {
        let keys =
            RawConfig::deserialize(section).map_err(|error| Error::invalid(error.to_string()))?;
        let oidc = match (keys.oidc_issuer_url, keys.oidc_client_id) {
            (None, None) => None,
            (Some(url), Some(client)) => {
                let mut oidc = Oidc::new(endpoint(url, keys.oidc_ca_file.as_deref())?, client);
                oidc.set_username_claim(keys.oidc_username_claim, keys.oidc_username_prefix);
                oidc.groups = (keys.oidc_groups_claim, keys.oidc_groups_prefix);
                Some(oidc)
            }
            _ => {
                return Err(Error::invalid(
                    "oidc-issuer-url and oidc-client-id must be set together",
                ));
            }
        };
        let webhook = keys
            .authorization_webhook_url
            .map(|url| endpoint(url, keys.authorization_webhook_ca_file.as_deref()));
        Ok(Self {
            audit_log: keys.audit_log_path.map(AuditLog::new).map(Arc::new),
            admission_plugins: keys.enable_admission_plugins,
            has_cloud_provider: keys.cloud_provider.is_some(),
            unsafe_sysctls: keys.allowed_unsafe_sysctls,
            runtime_handlers: keys.runtime_handlers,
            tokens: parse_file(keys.token_auth_file.as_deref())?,
            abac: parse_file(keys.authorization_policy_file.as_deref())?,
            webhook: webhook.transpose()?.map(WebhookAuthorizer::new),
            oidc,
        })
    }

    /// Reaches the OIDC provider through the HTTP proxy that `select` returns for a URL.
    pub fn use_proxy(&self, select: impl Fn(&Url) -> Option<Url> + Send + Sync + 'static) {
        if let Some(oidc) = &self.oidc {
            oidc.keys.proxy.get_or_init(|| Proxy::custom(select));
        }
    }
}

fn parse_file<T: Default + std::str::FromStr<Err = Error>>(path: Option<&Path>) -> Result<T> {
    let Some(path) = path else {
        return Ok(T::default());
    };
    let bytes = orc_base::fs::read_limited(path, MAX_FILE_BYTES)?;
    let name = path.display().to_string();
    orc_base::text::decode(&name, &bytes)?
        .parse()
        .context(|| name)
}

fn endpoint(url: String, ca_file: Option<&Path>) -> Result<Endpoint> {
    if !url.starts_with("https://") {
        return Err(Error::invalid(format!("{url} is not an https:// URL")));
    }
    let bundle = ca_file
        .map(|path| orc_base::fs::read_limited(path, MAX_FILE_BYTES))
        .transpose()?;
    Ok(Endpoint::new(
        url,
        bundle.map(Trust::Bundle).unwrap_or_default(),
    ))
}
