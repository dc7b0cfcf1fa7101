//! Answers a registry's authentication challenges.
//!
//! Credentials go only to the registry and to its trusted token service. A host that the registry
//! redirects to may issue its own Bearer challenge, which is answered anonymously.

use std::collections::HashMap;

use reqwest::Url;
use reqwest::header::{HeaderValue, WWW_AUTHENTICATE};

use orc_base::{Context, Error, Result};
use orc_host::image::Credentials;

use crate::client::address::origin;
use crate::client::challenge::{self, Challenge};
use crate::client::config::RegistryConfig;
use crate::client::http::{HttpClient, RegistryResponse};
use crate::client::redirects::{self, BaseUrl, HostKind};
use crate::client::retry::Failure;
use crate::client::token::{self, TokenRequest};
use crate::credentials::helper;
use crate::credentials::helper_path::Helper;
use crate::credentials::{basic_auth, config_file, secrets};

pub(crate) struct AuthTarget<'a> {
    pub(crate) registry: &'a str,
    pub(crate) repository: &'a str,
    pub(crate) base: &'a BaseUrl,
    pub(crate) scopes: &'a [String],
    /// True for an explicit `login`, which accepts a new token service.
    pub(crate) is_login: bool,
}

/// The authentication state of one registry or mirror during one operation.
#[derive(Debug, Default)]
pub(crate) struct Auth {
    /// `Authorization` headers by origin.
    pub(crate) headers: HashMap<String, HeaderValue>,
    /// Counts changes of `headers`, so that concurrent requests share one new token.
    pub(crate) generation: u64,
    /// The origin that received the credentials.
    pub(crate) realm: Option<String>,
    /// The untrusted origin that asked for the credentials and did not get them.
    withheld_from: Option<String>,
    credentials: Option<Credentials>,
    looked_up: bool,
}

impl Auth {
    /// Without `credentials`, the daemon's own are looked up at the first challenge.
    pub(crate) fn new(credentials: Option<Credentials>) -> Self {
        Self {
            looked_up: credentials.is_some(),
            credentials: credentials.filter(|credentials| !credentials.is_empty()),
            ..Self::default()
        }
    }

    /// Returns whether credentials are present, and the strings to redact from errors.
    pub(crate) fn secrets(&self) -> (bool, Vec<String>) {
        let credentials = self.credentials.as_ref();
        let mut secrets = credentials.map(secrets).unwrap_or_default();
        let sent = self.headers.values();
        secrets
            .extend(sent.filter_map(|value| Some(value.to_str().ok()?.split(' ').nth(1)?.into())));
        (credentials.is_some(), secrets)
    }

    /// The error to report instead of a 401 or 403 if credentials were withheld.
    pub(crate) fn withheld_error(&self, registry: &str) -> Option<Failure> {
        let realm = self.withheld_from.as_ref()?;
        Some(Failure::permanent(Error::denied(format!(
            "the token service of registry {registry} has changed to {realm}, so the credentials were not sent: if you trust that host, run `orc login {registry}` or add it to `tokenHosts` in registries.json"
        ))))
    }

    /// Responds to the challenge in a 401 response. Returns false if repeating the request would not help.
    pub(crate) async fn handle_challenge(
        &mut self,
        http: &HttpClient,
        target: &AuthTarget<'_>,
        response: &RegistryResponse,
    ) -> Result<bool, Failure> {
        let headers = response.inner.headers().get_all(WWW_AUTHENTICATE);
        let challenge = challenge::parse(headers.iter().filter_map(|value| value.to_str().ok()));
        let header = match (challenge, response.host_kind) {
            (Some(challenge), HostKind::Registry) => {
                self.authenticate(http, target, challenge).await?
            }
            // An anonymous token would make `login` accept any password.
            (
                Some(Challenge::Bearer {
                    realm,
                    service,
                    scope,
                    ..
                }),
                HostKind::Foreign,
            ) if !target.is_login => {
                let scopes = scope.map_or_else(|| target.scopes.to_vec(), |scope| vec![scope]);
                Some(
                    token::fetch(
                        http,
                        &target.anonymous_request(http, &realm, service, scopes)?,
                    )
                    .await?,
                )
            }
            _ => None,
        };
        let origin = origin(response.inner.url());
        let Some(header) = header.filter(|new| self.headers.get(&origin) != Some(new)) else {
            return Ok(false);
        };
        self.headers.insert(origin, header);
        self.generation += 1;
        Ok(true)
    }

    async fn authenticate(
        &mut self,
        http: &HttpClient,
        target: &AuthTarget<'_>,
        challenge: Challenge,
    ) -> Result<Option<HeaderValue>, Failure> {
        if !self.looked_up {
            self.credentials = lookup_credentials(&http.config, target.registry).await?;
            self.looked_up = true;
        }
        let header = match (challenge, self.credentials.clone()) {
            (_, Some(credentials)) if !credentials.registry_token.is_empty() => {
                token::sensitive_header(&format!("Bearer {}", credentials.registry_token))?
            }
            (Challenge::Basic, None) => return Ok(None),
            (Challenge::Basic, Some(credentials)) => {
                // Recorded so that a later switch to a token service counts as a change.
                self.check_realm(http, target, &target.base.url);
                token::sensitive_header(&basic_auth(&credentials))?
            }
            (
                Challenge::Bearer {
                    realm,
                    service,
                    scope,
                    ..
                },
                credentials,
            ) => {
                let mut request =
                    target.anonymous_request(http, &realm, service, target.scopes_with(scope))?;
                request.credentials = credentials
                    .as_ref()
                    .filter(|_| self.check_realm(http, target, &request.realm));
                match token::fetch(http, &request).await {
                    Err(failure) if failure.error.kind() == orc_base::Kind::Denied => {
                        return Err(self.withheld_error(target.registry).unwrap_or(failure));
                    }
                    token => token?,
                }
            }
        };
        Ok(Some(header))
    }

    /// Returns whether `realm` may receive the credentials, and records the decision.
    fn check_realm(&mut self, http: &HttpClient, target: &AuthTarget<'_>, realm: &Url) -> bool {
        let origin = origin(realm);
        let trusted = target.is_login
            || http.realms.trust_on_first_use(target.registry, &origin)
            || redirects::is_trusted_realm(target.registry, target.base, realm, &http.config);
        (self.realm, self.withheld_from) = if trusted {
            (Some(origin), None)
        } else {
            (None, Some(origin))
        };
        trusted
    }
}

impl AuthTarget<'_> {
    /// Builds a token request without credentials. The realm is validated like a redirect target.
    fn anonymous_request(
        &self,
        http: &HttpClient,
        realm: &str,
        service: Option<String>,
        scopes: Vec<String>,
    ) -> Result<TokenRequest<'_>> {
        let realm = Url::parse(realm).map_err(|_| {
            Error::invalid(format!(
                "registry {} returned an invalid token service URL (realm)",
                self.registry
            ))
        })?;
        redirects::check_url(self.base, &realm, &http.config)?;
        Ok(TokenRequest {
            registry: self.registry,
            repository: self.repository,
            base: self.base,
            realm,
            service,
            scopes,
            credentials: None,
        })
    }

    /// The session's scopes, plus the challenge's scope if it is for the same repository.
    fn scopes_with(&self, challenge_scope: Option<String>) -> Vec<String> {
        let prefix = format!("repository:{}:", self.repository);
        let extra = challenge_scope.filter(|scope| {
            scope.starts_with(&prefix) && !scope.contains(' ') && !self.scopes.contains(scope)
        });
        self.scopes.iter().cloned().chain(extra).collect()
    }
}

/// Looks up the daemon's own credentials for a registry.
async fn lookup_credentials(
    config: &RegistryConfig,
    registry: &str,
) -> Result<Option<Credentials>> {
    let helper = config
        .host(registry)
        .and_then(|host| host.helper.as_deref());
    match (helper, &config.credentials_file) {
        (Some(helper), _) => helper::get(&Helper::Path(helper.to_owned()), registry).await,
        (None, Some(file)) => config_file::find(file, registry).await,
        (None, None) => Ok(None),
    }
    .context(|| format!("log in to registry {registry}"))
}
