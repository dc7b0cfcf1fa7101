//! The validated access controls of a route.

use hyper::Method;
use hyper::header::{HeaderName, HeaderValue};
use hyper::http::uri::PathAndQuery;
use orc_base::{Context as _, Result};
use orc_host::ingress::access::{Access, ForwardAuth};

use crate::client_certificate::ClientCertPolicy;
use crate::filters::{header_name, header_value, invalid};
use crate::password::Passwords;
use crate::variables;

pub(crate) struct RouteAuth {
    pub(crate) certificate: Option<ClientCertPolicy>,
    pub(crate) passwords: Option<Passwords>,
    pub(crate) authorizer: Option<Authorizer>,
}

/// The forward authentication service.
pub(crate) struct Authorizer {
    pub(crate) spec: ForwardAuth,
    pub(crate) method: Method,
    pub(crate) host: Option<HeaderValue>,
    pub(crate) response_headers: Vec<HeaderName>,
}

impl RouteAuth {
    /// `None` for a route without access controls.
    pub(crate) fn new(spec: &Access) -> Result<Option<Self>> {
        if spec.is_open() {
            return Ok(None);
        }
        Ok(Some(Self {
            certificate: spec
                .client_certificate
                .as_ref()
                .map(ClientCertPolicy::new)
                .transpose()
                .context(|| "client certificates")?,
            passwords: spec
                .basic_auth
                .as_ref()
                .map(Passwords::new)
                .transpose()
                .context(|| "basic authentication")?,
            authorizer: spec
                .forward_auth
                .as_ref()
                .map(Authorizer::new)
                .transpose()
                .context(|| "forward authentication")?,
        }))
    }
}

impl Authorizer {
    fn new(spec: &ForwardAuth) -> Result<Self> {
        // With a variable in the path, the client could choose which endpoint is queried.
        let target = spec.path.parse::<PathAndQuery>();
        if !spec.path.starts_with('/') || !target.is_ok_and(|target| !target.path().contains('$')) {
            return Err(invalid("path", &spec.path));
        }
        spec.sign_in.as_deref().map(header_value).transpose()?;
        variables::check(&spec.path)?;
        spec.sign_in.as_deref().map(variables::check).transpose()?;
        let method = spec.method.as_deref().unwrap_or("GET");
        let copied = |name: &String| match header_name(name)? {
            parsed
                if parsed == "content-length" || crate::headers::is_hop_by_hop(parsed.as_str()) =>
            {
                Err(invalid("response header", name))
            }
            parsed => Ok(parsed),
        };
        Ok(Self {
            spec: spec.clone(),
            method: method.parse().map_err(|_| invalid("method", method))?,
            host: spec.host.as_deref().map(header_value).transpose()?,
            response_headers: spec
                .response_headers
                .iter()
                .map(copied)
                .collect::<Result<_>>()?,
        })
    }
}
