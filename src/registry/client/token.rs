//! Gets a token from the issuer that a registry names (the distribution specification's token
//! authentication).
//!
//! `auth` decides whether the realm gets credentials; they do not follow a redirect to an untrusted
//! origin. The answer is bounded and must be a token that is valid in a header.

use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use reqwest::{Method, Url};
use serde::Deserialize;

use orc_base::Error;
use orc_host::image::Credentials;

use crate::client::hops::{self, Home};
use crate::client::http::{Answer, Ask, Http, Payload};
use crate::client::refusal::{Asked, Refusal};
use crate::client::retry::Failure;
use crate::credentials::{basic_auth, secrets};

const MAX_TOKEN_BYTES: u64 = 1 << 20;
const MAX_ERROR_BYTES: usize = 64 << 10;
const FORM: HeaderValue = HeaderValue::from_static("application/x-www-form-urlencoded");

/// What a token is wanted for.
pub(crate) struct Wanted<'a> {
    pub(crate) registry: &'a str,
    pub(crate) repository: &'a str,
    pub(crate) home: &'a Home,
    pub(crate) realm: Url,
    pub(crate) service: Option<String>,
    pub(crate) scopes: Vec<String>,
    pub(crate) credentials: Option<&'a Credentials>,
}

/// A header value with a fresh token.
pub(crate) async fn fetch(http: &Http, wanted: &Wanted<'_>) -> Result<HeaderValue, Failure> {
    let (realm, shown) = (&wanted.realm, wanted.credentials);
    let trusted = |url: &Url| {
        url.origin() == realm.origin()
            || hops::may_issue(wanted.registry, wanted.home, url, &http.config)
    };
    let ask = match shown {
        Some(credentials) if !credentials.identity_token.is_empty() => {
            refresh(wanted, realm.clone(), &credentials.identity_token)
        }
        _ => anonymous(wanted, realm.clone(), shown),
    };
    let basic = match shown {
        Some(credentials) if credentials.identity_token.is_empty() => {
            Some(secret_value(&basic_auth(credentials))?)
        }
        _ => None,
    };
    let authorize = |url: &Url| basic.clone().filter(|_| trusted(url));
    let answer = http
        .ask(wanted.registry, wanted.home, &ask, authorize)
        .await?;
    if !answer.status().is_success() {
        return Err(refuse(http, wanted, answer, shown.is_some()).await);
    }
    read(http, wanted, answer).await
}

/// The question without a refresh token: `GET realm?service=…&scope=…`.
fn anonymous(wanted: &Wanted<'_>, mut realm: Url, account: Option<&Credentials>) -> Ask {
    {
        let mut query = realm.query_pairs_mut();
        if let Some(service) = &wanted.service {
            query.append_pair("service", service);
        }
        for scope in &wanted.scopes {
            query.append_pair("scope", scope);
        }
        if let Some(account) = account {
            query.append_pair("account", &account.username);
        }
    }
    Ask::new(Method::GET, realm)
}

/// OAuth2's question with a refresh token.
fn refresh(wanted: &Wanted<'_>, realm: Url, token: &str) -> Ask {
    // The encoding of a form is that of a query.
    let mut form = realm.clone();
    form.query_pairs_mut()
        .clear()
        .append_pair("grant_type", "refresh_token")
        .append_pair("service", wanted.service.as_deref().unwrap_or_default())
        .append_pair("client_id", "orc")
        .append_pair("scope", &wanted.scopes.join(" "))
        .append_pair("refresh_token", token);
    let mut ask = Ask::new(Method::POST, realm);
    ask.headers.insert(CONTENT_TYPE, FORM);
    ask.payload = Payload::Secret(form.query().unwrap_or_default().to_owned().into());
    ask
}

async fn read(http: &Http, wanted: &Wanted<'_>, answer: Answer) -> Result<HeaderValue, Failure> {
    #[derive(Deserialize)]
    struct Body {
        #[serde(default)]
        token: Option<String>,
        #[serde(default)]
        access_token: Option<String>,
    }

    let who = format!("the token service of registry {}", wanted.registry);
    let bytes = answer.whole(MAX_TOKEN_BYTES, &who, http.limits()).await?;
    // serde's own words could quote the token.
    let body: Option<Body> = serde_json::from_slice(&bytes).ok();
    let token = body
        .and_then(|body| body.token.or(body.access_token))
        .filter(|token| !token.is_empty());
    match token {
        Some(token) => Ok(secret_value(&format!("Bearer {token}"))?),
        None => Err(Failure::last(Error::invalid(format!(
            "{who} returned no token"
        )))),
    }
}

async fn refuse(
    http: &Http,
    wanted: &Wanted<'_>,
    answer: Answer,
    had_credentials: bool,
) -> Failure {
    let secrets = wanted.credentials.map(secrets).unwrap_or_default();
    let (status, via) = (answer.status(), answer.via.clone());
    let retry_after = answer.retry_after();
    let body = answer.beginning(MAX_ERROR_BYTES, http.limits()).await;
    let refusal = Refusal {
        registry: wanted.registry,
        repository: wanted.repository,
        asked: if wanted.scopes.is_empty() && matches!(status.as_u16(), 401 | 403) {
            Asked::Login
        } else {
            Asked::Token
        },
        status,
        body: &body,
        retry_after,
        had_credentials,
        secrets: &secrets,
    };
    refusal.failure_via(&via)
}

/// A header value that debug output leaves out.
pub(crate) fn secret_value(text: &str) -> orc_base::Result<HeaderValue> {
    let mut value = HeaderValue::from_str(text).map_err(|_| {
        Error::invalid(format!(
            "the credentials contain a character that is not allowed in the `{AUTHORIZATION}` header"
        ))
    })?;
    value.set_sensitive(true);
    Ok(value)
}
