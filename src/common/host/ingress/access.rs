//! The access control and TLS trust settings of the route table.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use orc_base::error::excerpt;
use orc_base::subnet::split_cidr;
use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};

/// Access checks of a route. A request must pass all of them.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Access {
    /// The route is invalid. It responds with 503, so that its requests do not fall through to a broader
    /// route.
    pub blocked: bool,
    /// Other client addresses get 403.
    pub allow_from: Option<Vec<AddressRange>>,
    /// These client addresses get 403, even if they are allowed.
    pub deny_from: Vec<AddressRange>,
    /// Mutual TLS.
    pub client_certificate: Option<ClientCertificate>,
    /// A larger request body gets 413.
    pub max_body_bytes: Option<u64>,
    pub basic_auth: Option<BasicAuth>,
    /// A service that authorizes each request.
    pub forward_auth: Option<ForwardAuth>,
    /// Client addresses that skip basic and forward authentication.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exempt: Vec<AddressRange>,
}

impl Access {
    /// Whether there is nothing to check.
    pub fn is_open(&self) -> bool {
        *self == Self::default()
    }
}

/// An IPv4 or IPv6 address, or a range in CIDR notation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AddressRange(IpNet);

impl AddressRange {
    /// Whether one of `ranges` contains `address`.
    pub fn any_contains(ranges: &[Self], address: IpAddr) -> bool {
        ranges
            .iter()
            .any(|range| range.0.contains(&address.to_canonical()))
    }
}

impl FromStr for AddressRange {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let net = match split_cidr(text) {
            Some((address, prefix)) => IpNet::new(address, prefix).ok(),
            None => text.parse::<IpAddr>().ok().map(IpNet::from),
        };
        // An IPv4-mapped range would never match.
        let net = net.filter(|net| net.addr() == net.addr().to_canonical());
        net.map(Self).ok_or_else(|| {
            Error::invalid(format!(
                "`{}` is not an address or a range such as 192.0.2.0/24",
                excerpt(text)
            ))
        })
    }
}

impl TryFrom<String> for AddressRange {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<AddressRange> for String {
    fn from(range: AddressRange) -> Self {
        range.0.to_string()
    }
}

/// Verification of the client's certificate.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClientCertificate {
    /// The trusted CAs in PEM.
    pub ca: String,
    pub missing: MissingCertificate,
    /// Maximum number of intermediate CAs in a chain.
    #[serde(rename = "maxIntermediates", skip_serializing_if = "Option::is_none")]
    pub max_intermediates: Option<usize>,
}

/// What happens to a client without a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MissingCertificate {
    /// Respond with 403.
    #[default]
    Forbid,
    /// Fail the handshake if all routes of the host have this setting; otherwise respond with 403.
    FailHandshake,
    /// Serve the request.
    Allow,
}

/// Basic authentication (RFC 7617).
#[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BasicAuth {
    /// Shown in the browser's prompt.
    pub realm: String,
    /// Password hashes by user, from [`crate::ingress::htpasswd::parse`].
    pub users: BTreeMap<String, String>,
}

impl std::fmt::Debug for BasicAuth {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("BasicAuth").finish_non_exhaustive()
    }
}

/// An authorization service that receives each request's headers first. A 2xx response admits the request;
/// any other is returned to the client.
///
/// `path` and `sign_in` may contain nginx's variables, such as `$host` and `$request_uri`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ForwardAuth {
    /// The authorization service's upstream name in the route table.
    pub upstream: String,
    /// May include a query string. Variables are allowed only in the query.
    pub path: String,
    /// Defaults to the host of the original request.
    pub host: Option<String>,
    /// Defaults to GET.
    pub method: Option<String>,
    /// Headers copied from the authorization response to the request. The client's own values are removed.
    pub response_headers: Vec<String>,
    /// The URL to which the client is redirected instead of getting 401.
    pub sign_in: Option<String>,
}

/// TLS to the endpoints of an upstream.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct BackendTls {
    /// Sent as SNI unless it is empty. Without `names`, the certificate must be valid for it.
    pub server_name: String,
    /// The trusted CAs in PEM. Defaults to the node's trust store.
    pub ca: Option<String>,
    /// DNS names or URIs such as SPIFFE IDs, of which the certificate must have one.
    pub names: Vec<String>,
    /// Accepts any certificate.
    pub insecure: bool,
    /// The proxy's client certificate.
    pub identity: Option<KeyPair>,
}

/// A certificate chain and its private key, in PEM.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyPair {
    /// Leaf certificate first.
    pub chain: String,
    /// PKCS #8, PKCS #1 or SEC 1.
    pub key: String,
}

impl KeyPair {
    /// Splits a PEM bundle: certificates go to `chain`, all other blocks to `key`.
    pub fn from_bundle(text: &str) -> Self {
        let mut pair = Self::default();
        for block in text.split("-----BEGIN ").skip(1) {
            let is_certificate = block.starts_with("CERTIFICATE-");
            let part = if is_certificate {
                &mut pair.chain
            } else {
                &mut pair.key
            };
            *part += &format!("-----BEGIN {}\n", block.trim_end());
        }
        pair
    }
}

impl std::fmt::Debug for KeyPair {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("KeyPair").finish_non_exhaustive()
    }
}
