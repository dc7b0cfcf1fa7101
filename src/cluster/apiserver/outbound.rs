//! Outbound HTTP requests of the API server: to webhooks, extension API servers and pods.
//!
//! They use no proxy and follow no redirects. Buffered responses are limited in time and size.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orc_base::{Error, Result, bridge_net};
use orc_kube::json::text;
use orc_kube::kinds::SERVICE;
use orc_kube::{Objects, Target};
use parking_lot::Mutex;
use reqwest::{Client, ClientBuilder, Method, RequestBuilder};
use rustls::client::ResolvesClientCert;
use serde_json::Value;
use tokio::runtime::Runtime;
use tower::util::MapFutureLayer;

/// Large enough for the conversion of a long list.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
const MAX_CLIENTS: usize = 256;

/// Which server certificates are accepted.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) enum Trust {
    /// Certificates from the host's root CAs.
    #[default]
    System,
    /// Certificates from the CAs in this PEM bundle.
    Bundle(Vec<u8>),
    /// Any certificate, without verification.
    Insecure,
}

impl Trust {
    pub(crate) fn config(&self) -> Result<rustls::ClientConfig> {
        let trust = match self {
            Self::System => orc_tls::Trust::Roots(orc_tls::system_roots()),
            Self::Bundle(pem) => match orc_tls::certificates(pem) {
                Ok(roots) if !roots.is_empty() => orc_tls::Trust::Roots(roots),
                _ => return Err(Error::invalid("the CA bundle has no valid certificate")),
            },
            Self::Insecure => orc_tls::Trust::Any,
        };
        Ok(orc_tls::client(trust, None))
    }
}

/// The destination of a request.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    pub(crate) url: String,
    pub(crate) trust: Trust,
    /// A DNS override: a Service's name, which only pods can resolve, and its cluster IP. For a pod, its
    /// address as both.
    service: Option<(String, IpAddr)>,
}

impl Endpoint {
    pub(crate) fn new(url: String, trust: Trust) -> Self {
        Self {
            url,
            trust,
            service: None,
        }
    }

    /// Skips verification, because pods have no certificates for their addresses.
    pub(crate) fn for_pod(url: String, address: IpAddr) -> Self {
        Self {
            url,
            trust: Trust::Insecure,
            service: Some((address.to_string(), address)),
        }
    }

    /// Resolves a `WebhookClientConfig`, or the spec of an APIService.
    pub(crate) async fn from_config(objects: &dyn Objects, config: &Value) -> Result<Self> {
        let trust = match text(config, "caBundle") {
            _ if config["insecureSkipTLSVerify"] == true => Trust::Insecure,
            "" => Trust::System,
            bundle => Trust::Bundle(BASE64_STANDARD.decode(bundle).unwrap_or_default()),
        };
        if let Some(url) = config["url"].as_str() {
            return Ok(Self::new(url.to_owned(), trust));
        }
        let service = &config["service"];
        let (namespace, name) = (text(service, "namespace"), text(service, "name"));
        let found = objects
            .get(&Target::new(&SERVICE, namespace, name), "0")
            .await;
        let found = found.map_err(|status| Error::unavailable(status.message().to_owned()))?;
        let address = found.text(&["spec", "clusterIP"]).parse();
        let address = address.map_err(|_| {
            Error::unavailable(format!("service {namespace}/{name} has no cluster IP"))
        })?;
        let (host, path) = (
            format!("{name}.{namespace}.svc"),
            text(service, "path").trim_start_matches('/'),
        );
        Ok(Self {
            url: format!(
                "https://{host}:{}/{path}",
                service["port"].as_u64().unwrap_or(443)
            ),
            trust,
            service: Some((host, address)),
        })
    }
}

type Key = (Trust, Option<(String, IpAddr)>);

/// An HTTP client that keeps connections open between requests.
#[derive(Debug, Default)]
pub(crate) struct Outbound {
    clients: Mutex<HashMap<Key, Client>>,
    certificate: Option<Arc<dyn ResolvesClientCert>>,
}

impl Outbound {
    pub(crate) fn with_certificate(certificate: Option<Arc<dyn ResolvesClientCert>>) -> Self {
        Self {
            clients: Mutex::default(),
            certificate,
        }
    }

    pub(crate) fn request(&self, method: Method, endpoint: &Endpoint) -> Result<RequestBuilder> {
        let key = (endpoint.trust.clone(), endpoint.service.clone());
        let mut clients = self.clients.lock();
        if !clients.contains_key(&key) {
            if clients.len() >= MAX_CLIENTS {
                clients.clear();
            }
            clients.insert(key.clone(), self.client(endpoint)?);
        }
        Ok(clients[&key].request(method, &endpoint.url))
    }

    /// Posts a JSON body and reads a JSON response.
    pub(crate) async fn post_json(
        &self,
        endpoint: &Endpoint,
        body: &Value,
        timeout: Duration,
    ) -> Result<Value> {
        let request = self.request(Method::POST, endpoint)?.json(body);
        read_json(request, &endpoint.url, timeout).await
    }

    fn client(&self, endpoint: &Endpoint) -> Result<Client> {
        let mut tls = endpoint.trust.config()?;
        if let Some(certificate) = &self.certificate {
            tls.client_auth_cert_resolver = certificate.clone();
        }
        let mut builder = orc_tls::http::client(tls)
            .no_proxy()
            .connect_timeout(Duration::from_secs(10))
            // A connection to a pod that is gone is never closed by its peer.
            .pool_idle_timeout(Duration::from_secs(2));
        if let Some((host, address)) = &endpoint.service {
            builder = builder.resolve(host, SocketAddr::new(*address, 0));
            if bridge_net::is_separate() {
                builder = connect_from_bridge_namespace(builder)?;
            }
        }
        builder.build().map_err(|error| request_error(&error))
    }
}

/// A rootless daemon can reach pods only from its bridges' network namespace, so connections are opened by a
/// thread in that namespace.
fn connect_from_bridge_namespace(builder: ClientBuilder) -> Result<ClientBuilder> {
    static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        runtime.on_thread_start(|| drop(bridge_net::enter()));
        runtime.worker_threads(1).enable_all().build()
    });
    let runtime = RUNTIME
        .as_ref()
        .map_err(|error| Error::internal(format!("start a runtime: {error}")))?;
    Ok(
        builder.connector_layer(MapFutureLayer::new(move |connect| async move {
            runtime.spawn(connect).await?
        })),
    )
}

/// Converts an HTTP client error, keeping its root cause.
pub(crate) fn request_error(error: &reqwest::Error) -> Error {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| {
        error.source()
    });
    let cause = causes.last().map(ToString::to_string).unwrap_or_default();
    let url = error.url().map(ToString::to_string).unwrap_or_default();
    Error::unavailable(format!("request to {url} failed: {cause}"))
}

/// Sends a request and parses the JSON response. `url` is only used in errors.
pub(crate) async fn read_json(
    request: RequestBuilder,
    url: &str,
    timeout: Duration,
) -> Result<Value> {
    let failed = |error: reqwest::Error| match error.is_timeout() {
        // Clients recognize a timeout by Go's error message.
        true => Error::unavailable(format!(
            "{url} did not respond within {timeout:?}: context deadline exceeded"
        )),
        false => request_error(&error),
    };
    let mut response = request
        .header("accept", "application/json")
        .timeout(timeout)
        .send()
        .await
        .map_err(failed)?;
    if !response.status().is_success() {
        return Err(Error::unavailable(format!(
            "{url} responded with status {}",
            response.status()
        )));
    }
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > MAX_RESPONSE_BYTES {
            return Err(Error::unavailable(format!(
                "the response of {url} exceeds {MAX_RESPONSE_BYTES} bytes"
            )));
        }
    }
    serde_json::from_slice(&bytes)
        .map_err(|_| Error::unavailable(format!("the response of {url} is not JSON")))
}
