//! Client certificate authentication (mutual TLS).
//!
//! A handshake accepts the CAs of all routes for its server name, and a request may name any host, so each
//! request is checked again against the CAs of its own route.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use hyper::header::{HeaderName, HeaderValue};
use hyper::{HeaderMap, StatusCode};
use orc_base::{Error, Result};
use orc_host::ingress::access::{ClientCertificate, MissingCertificate};
use orc_tls::Certificates;
use parking_lot::Mutex;
use rustls::RootCertStore;
use rustls::pki_types::UnixTime;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

use crate::tls::parse_roots;

static VERIFY: HeaderName = HeaderName::from_static("ssl-client-verify");

/// The client certificate requirement of one route.
pub(crate) struct ClientCertPolicy {
    roots: Certificates,
    verifier: Arc<dyn ClientCertVerifier>,
    pub(crate) missing: MissingCertificate,
    max_intermediates: usize,
}

/// The client's certificate chain, from a handshake that requested one.
pub(crate) struct PresentedChain {
    chain: Certificates,
    /// Caches the verifier that last accepted the chain, valid for that second.
    accepted: Mutex<Option<(Arc<dyn ClientCertVerifier>, UnixTime)>>,
    headers: HeaderMap,
}

fn verifier(roots: Certificates, is_mandatory: bool) -> Result<Arc<dyn ClientCertVerifier>> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(roots);
    let provider = Arc::new(orc_tls::provider());
    let mut builder = WebPkiClientVerifier::builder_with_provider(Arc::new(store), provider);
    if !is_mandatory {
        builder = builder.allow_unauthenticated();
    }
    builder
        .build()
        .map_err(|error| Error::invalid(error.to_string()))
}

/// A handshake verifier that accepts the CAs of all these requirements.
pub(crate) fn handshake_verifier(
    requirements: &[&ClientCertPolicy],
    is_mandatory: bool,
) -> Result<Arc<dyn ClientCertVerifier>> {
    let mut roots = Certificates::new();
    for root in requirements
        .iter()
        .flat_map(|requirement| &requirement.roots)
    {
        if !roots.contains(root) {
            roots.push(root.clone());
        }
    }
    verifier(roots, is_mandatory)
}

impl ClientCertPolicy {
    pub(crate) fn new(spec: &ClientCertificate) -> Result<Self> {
        let roots = parse_roots(&spec.ca)?;
        Ok(Self {
            verifier: verifier(roots.clone(), true)?,
            roots,
            missing: spec.missing,
            max_intermediates: spec.max_intermediates.unwrap_or(usize::MAX),
        })
    }

    /// Verifies a request's certificate, and describes it in `headers`.
    pub(crate) fn check(
        &self,
        presented: Option<&PresentedChain>,
        headers: &mut HeaderMap,
    ) -> Result<(), StatusCode> {
        let Some(presented) = presented.filter(|presented| !presented.chain.is_empty()) else {
            headers.insert(&VERIFY, HeaderValue::from_static("NONE"));
            let is_allowed = self.missing == MissingCertificate::Allow;
            return is_allowed.then_some(()).ok_or(StatusCode::FORBIDDEN);
        };
        let (now, mut accepted) = (UnixTime::now(), presented.accepted.lock());
        if !accepted
            .as_ref()
            .is_some_and(|(by, at)| Arc::ptr_eq(by, &self.verifier) && *at == now)
        {
            let count = self.max_intermediates.min(presented.chain.len() - 1);
            self.verifier
                .verify_client_cert(&presented.chain[0], &presented.chain[1..][..count], now)
                .map_err(|_| StatusCode::FORBIDDEN)?;
            *accepted = Some((self.verifier.clone(), now));
        }
        headers.insert(&VERIFY, HeaderValue::from_static("SUCCESS"));
        headers.extend(presented.headers.clone());
        Ok(())
    }
}

impl PresentedChain {
    pub(crate) fn new(chain: Certificates) -> Self {
        let headers = chain
            .first()
            .and_then(|leaf| certificate_headers(leaf))
            .unwrap_or_default();
        Self {
            chain,
            accepted: Mutex::default(),
            headers,
        }
    }
}

/// The headers that ingress-nginx sends.
fn certificate_headers(der: &[u8]) -> Option<HeaderMap> {
    let (_, leaf) = x509_parser::parse_x509_certificate(der).ok()?;
    let lines: Vec<String> = der
        .chunks(48)
        .map(|line| BASE64_STANDARD.encode(line))
        .collect();
    let pem = format!(
        "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
        lines.join("\n")
    );
    let mut headers = HeaderMap::new();
    for (name, value) in [
        ("ssl-client-subject-dn", distinguished_name(leaf.subject())),
        ("ssl-client-issuer-dn", distinguished_name(leaf.issuer())),
        ("ssl-client-cert", orc_base::url::encode(&pem).to_string()),
    ] {
        headers.insert(name, value.parse().ok()?);
    }
    Some(headers)
}

/// RFC 4514. The parser's own format does not escape, so one attribute could pose as two.
fn distinguished_name(name: &X509Name<'_>) -> String {
    let attribute = |attribute: &AttributeTypeAndValue<'_>| {
        let oid = attribute.attr_type();
        let key =
            oid2abbrev(oid, oid_registry()).map_or_else(|_| oid.to_id_string(), str::to_owned);
        let bytes = attribute.as_slice();
        let escaped = bytes.iter().enumerate().map(|(index, &byte)| match byte {
            b' ' if index == 0 || index + 1 == bytes.len() => "\\20".to_owned(),
            b'"' | b'#' | b'+' | b',' | b';' | b'<' | b'>' | b'\\' => {
                format!("\\{}", char::from(byte))
            }
            b' '..=b'~' => char::from(byte).to_string(),
            _ => format!("\\{byte:02X}"),
        });
        format!("{key}={}", escaped.collect::<String>())
    };
    let mut parts: Vec<String> = name
        .iter()
        .map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"))
        .collect();
    parts.reverse();
    parts.join(",")
}
