//! Fetches a bearer token from a registry's token service (token authentication in the distribution
//! specification).
//!
//! `auth` decides whether the realm gets credentials; they never follow a redirect to an untrusted origin.
//! The response size is bounded, and the token must be a valid header value.

use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use reqwest::{Method, Url};
use serde::Deserialize;

use orc_base::Error;
use orc_host::image::Credentials;

use crate::client::errors::{ErrorResponse, Operation};
use crate::client::http::{HttpClient, Payload, RegistryResponse, RequestSpec};
use crate::client::redirects::{self, BaseUrl};
use crate::client::retry::Failure;
use crate::credentials::{basic_auth, secrets};

const MAX_TOKEN_BYTES: u64 = 1 << 20;
const MAX_ERROR_BYTES: usize = 64 << 10;
const FORM: HeaderValue = HeaderValue::from_static("application/x-www-form-urlencoded");

pub(crate) struct TokenRequest<'a> {
    pub(crate) registry: &'a str,
    pub(crate) repository: &'a str,
    pub(crate) base: &'a BaseUrl,
    pub(crate) realm: Url,
    pub(crate) service: Option<String>,
    pub(crate) scopes: Vec<String>,
    pub(crate) credentials: Option<&'a Credentials>,
}

/// Fetches a token and returns it as an `Authorization` header value.
pub(crate) async fn fetch(
    http: &HttpClient,
    request: &TokenRequest<'_>,
) -> Result<HeaderValue, Failure> {
    let (realm, credentials) = (&request.realm, request.credentials);
    let trusted = |url: &Url| {
        url.origin() == realm.origin()
            || redirects::is_trusted_realm(request.registry, request.base, url, &http.config)
    };
    let spec = match credentials {
        Some(credentials) if !credentials.identity_token.is_empty() => {
            refresh_request(request, realm.clone(), &credentials.identity_token)
        }
        _ => get_request(request, realm.clone(), credentials),
    };
    let basic = match credentials {
        Some(credentials) if credentials.identity_token.is_empty() => {
            Some(sensitive_header(&basic_auth(credentials))?)
        }
        _ => None,
    };
    let authorize = |url: &Url| basic.clone().filter(|_| trusted(url));
    let response = http
        .send(request.registry, request.base, &spec, authorize)
        .await?;
    if !response.status().is_success() {
        return Err(error_for(http, request, response, credentials.is_some()).await);
    }
    read_token(http, request, response).await
}

/// The request used without a refresh token: `GET realm?service=…&scope=…`.
fn get_request(
    request: &TokenRequest<'_>,
    mut realm: Url,
    account: Option<&Credentials>,
) -> RequestSpec {
    {
        let mut query = realm.query_pairs_mut();
        if let Some(service) = &request.service {
            query.append_pair("service", service);
        }
        for scope in &request.scopes {
            query.append_pair("scope", scope);
        }
        if let Some(account) = account {
            query.append_pair("account", &account.username);
        }
    }
    RequestSpec::new(Method::GET, realm)
}

/// The OAuth2 refresh token grant.
fn refresh_request(request: &TokenRequest<'_>, realm: Url, token: &str) -> RequestSpec {
    // Form bodies use the same encoding as query strings.
    let mut form = realm.clone();
    form.query_pairs_mut()
        .clear()
        .append_pair("grant_type", "refresh_token")
        .append_pair("service", request.service.as_deref().unwrap_or_default())
        .append_pair("client_id", "orc")
        .append_pair("scope", &request.scopes.join(" "))
        .append_pair("refresh_token", token);
    let mut spec = RequestSpec::new(Method::POST, realm);
    spec.headers.insert(CONTENT_TYPE, FORM);
    spec.payload = Payload::Secret(form.query().unwrap_or_default().to_owned().into());
    spec
}

async fn read_token(
    http: &HttpClient,
    request: &TokenRequest<'_>,
    response: RegistryResponse,
) -> Result<HeaderValue, Failure> {
    #[derive(Deserialize)]
    struct Body {
        #[serde(default)]
        token: Option<String>,
        #[serde(default)]
        access_token: Option<String>,
    }

    let peer = format!("the token service of registry {}", request.registry);
    let bytes = response
        .read_body(MAX_TOKEN_BYTES, &peer, http.limits())
        .await?;
    // Discard the parse error, which could quote the token.
    let body: Option<Body> = serde_json::from_slice(&bytes).ok();
    let token = body
        .into_iter()
        .flat_map(|body| [body.token, body.access_token])
        .flatten()
        .find(|token| !token.is_empty());
    match token {
        Some(token) => Ok(sensitive_header(&format!("Bearer {token}"))?),
        None => Err(Failure::permanent(Error::invalid(format!(
            "{peer} returned no token"
        )))),
    }
}

async fn error_for(
    http: &HttpClient,
    request: &TokenRequest<'_>,
    response: RegistryResponse,
    had_credentials: bool,
) -> Failure {
    let secrets = request.credentials.map(secrets).unwrap_or_default();
    let (status, via) = (response.status(), response.via.clone());
    let retry_after = response.retry_after();
    let body = response
        .read_body_prefix(MAX_ERROR_BYTES, http.limits())
        .await;
    let error_response = ErrorResponse {
        registry: request.registry,
        repository: request.repository,
        operation: if request.scopes.is_empty() && matches!(status.as_u16(), 401 | 403) {
            Operation::Login
        } else {
            Operation::Token
        },
        status,
        body: &body,
        retry_after,
        had_credentials,
        secrets: &secrets,
    };
    error_response.to_failure_via(&via)
}

/// A header value that is omitted from debug output.
pub(crate) fn sensitive_header(text: &str) -> orc_base::Result<HeaderValue> {
    let mut value = HeaderValue::from_str(text).map_err(|_| {
        Error::invalid(format!(
            "the credentials contain a character that is not allowed in the `{AUTHORIZATION}` header"
        ))
    })?;
    value.set_sensitive(true);
    Ok(value)
}
