//! The cluster's TLS server and client configurations, and readable errors for failed handshakes.
//!
//! Only TLS 1.3 is supported, with *ring* as the crypto provider. Time comes from a [`Clock`], so that clock
//! skew can be tested and distinguished from a bad certificate.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use orc_base::{Clock, Error, Kind, Result, Time};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{AlertDescription, CertificateError, ClientConfig, ServerConfig};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::pki::reloadable::ReloadableCert;
use crate::pki::token::Digest;
use crate::pki::trust::{
    ClientVerifier, PeerCheck, ServerVerifier, TrustSource, TrustStore, allow_all_peers,
};

/// How long to wait for a TCP connection attempt before starting another in parallel.
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(250);

/// The ALPN protocols of the Kubernetes API, in order of preference.
pub const API_PROTOCOLS: &[&str] = &["h2", "http/1.1"];

/// Whether a listener requires a client certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    /// For the port that cluster members use.
    Required,
    /// For the Kubernetes API, which also accepts bearer tokens, and for the join endpoint.
    Optional,
}

/// A listener's configuration. `protocols` are its ALPN protocols, in order of preference.
pub fn server_config(
    certificate: Arc<ReloadableCert>,
    trust: Arc<TrustStore>,
    peer_check: PeerCheck,
    client_auth: ClientAuth,
    protocols: &[&str],
    clock: Arc<dyn Clock>,
) -> Result<ServerConfig> {
    let provider = provider();
    let verifier = ClientVerifier {
        trust,
        peer_check,
        required: client_auth == ClientAuth::Required,
        provider: provider.clone(),
    };
    let mut config = ServerConfig::builder_with_details(provider, Arc::new(TlsClock(clock)))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| tls_error(&error))?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(certificate);
    config.alpn_protocols = alpn_list(protocols);
    // A resumed session would skip the peer check.
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// A client's configuration. Without `certificate` the client is anonymous.
pub fn client_config(
    certificate: Option<Arc<ReloadableCert>>,
    trust: Arc<TrustStore>,
    peer_check: PeerCheck,
    protocols: &[&str],
    clock: Arc<dyn Clock>,
) -> Result<ClientConfig> {
    build_client_config(
        certificate,
        TrustSource::Roots(trust),
        peer_check,
        protocols,
        clock,
    )
}

/// The configuration of a host that has only a join token. It trusts only the root that the token pins, so
/// with any other server the handshake fails before the token is sent.
pub fn join_client_config(
    digest: Digest,
    protocols: &[&str],
    clock: Arc<dyn Clock>,
) -> Result<ClientConfig> {
    build_client_config(
        None,
        TrustSource::Pinned(digest),
        allow_all_peers(),
        protocols,
        clock,
    )
}

fn build_client_config(
    certificate: Option<Arc<ReloadableCert>>,
    trust_source: TrustSource,
    peer_check: PeerCheck,
    protocols: &[&str],
    clock: Arc<dyn Clock>,
) -> Result<ClientConfig> {
    let provider = provider();
    let verifier = ServerVerifier {
        trust_source,
        peer_check,
        provider: provider.clone(),
    };
    let config = ClientConfig::builder_with_details(provider, Arc::new(TlsClock(clock)))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| tls_error(&error))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match certificate {
        Some(certificate) => config.with_client_cert_resolver(certificate),
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = alpn_list(protocols);
    config.resumption = rustls::client::Resumption::disabled();
    Ok(config)
}

/// Connects and completes the handshake. `Unavailable` if the peer cannot be reached within `timeout`.
pub async fn connect(
    tls: &TlsConnector,
    address: SocketAddr,
    name: ServerName<'static>,
    timeout: Duration,
) -> Result<TlsStream<TcpStream>> {
    let connect = async {
        let stream = connect_tcp(address).await;
        let stream = stream.map_err(|error| Error::from(error).with_kind(Kind::Unavailable))?;
        stream.set_nodelay(true)?;
        tls.connect(name, stream).await.map_err(handshake_error)
    };
    tokio::time::timeout(timeout, connect).await.map_err(|_| {
        Error::unavailable(format!("connection timed out after {}s", timeout.as_secs()))
    })?
}

/// The kernel retransmits a lost SYN only after a second, which is as long as a virtual IP takes to move.
async fn connect_tcp(address: SocketAddr) -> std::io::Result<TcpStream> {
    let mut attempts = FuturesUnordered::new();
    loop {
        attempts.push(TcpStream::connect(address));
        if let Ok(Some(result)) = tokio::time::timeout(CONNECT_RETRY_DELAY, attempts.next()).await {
            return result;
        }
    }
}

/// Converts the error of a failed handshake, or of the first read after it, into a readable one. With TLS 1.3
/// a rejected client sees a successful handshake and gets the alert on its first read.
pub fn handshake_error(error: std::io::Error) -> Error {
    let tls = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match tls {
        Some(tls) => explain_tls(tls),
        None => error.into(),
    }
}

fn explain_tls(error: &rustls::Error) -> Error {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::Other(other)) => {
            match other.0.downcast_ref::<Error>() {
                Some(inner) => inner.clone(),
                None => Error::denied(error.to_string()),
            }
        }
        rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext {
            time,
            not_before,
        }) => {
            let skew = not_before.as_secs().saturating_sub(time.as_secs());
            Error::denied(format!(
                "the peer's certificate is not valid for another {}: this host's clock is probably behind; correct it and try again",
                format_seconds(skew)
            ))
        }
        rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { time, not_after }) => {
            let skew = time.as_secs().saturating_sub(not_after.as_secs());
            Error::denied(format!(
                "the peer's certificate expired {} ago: this host's clock is ahead, or the certificate was not renewed",
                format_seconds(skew)
            ))
        }
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => Error::denied("the peer's certificate is not signed by this cluster's CA"),
        rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => Error::denied("the peer's certificate was issued for a different node"),
        rustls::Error::AlertReceived(alert) => explain_alert(*alert),
        rustls::Error::NoCertificatesPresented => {
            Error::denied("the peer presented no certificate")
        }
        _ => Error::denied(format!("TLS: {error}")),
    }
}

/// Explains the alert with which the peer closed the connection.
fn explain_alert(alert: AlertDescription) -> Error {
    let message = match alert {
        AlertDescription::CertificateExpired => {
            "the peer rejected this node's certificate as expired or not yet valid: one of the two clocks is wrong, or the certificate was not renewed"
        }
        AlertDescription::UnknownCA => {
            "the peer does not trust this node's CA: the peer or this node's certificate belongs to a different cluster"
        }
        AlertDescription::CertificateRequired => "the peer requires a client certificate",
        AlertDescription::CertificateUnknown | AlertDescription::CertificateRevoked => {
            "the peer rejected this node's certificate: the node was removed from the cluster, or its role changed"
        }
        AlertDescription::ProtocolVersion => {
            "no TLS version in common with the peer: cluster nodes support only TLS 1.3"
        }
        AlertDescription::NoApplicationProtocol => {
            // Workers listen too. `Unavailable` makes the caller try the next member.
            return Error::unavailable(
                "the peer is not a manager, or runs an incompatible orc version: run `orc node ls` on a manager to list the managers",
            );
        }
        other => {
            return Error::denied(format!(
                "the peer closed the connection with TLS alert {other:?}"
            ));
        }
    };
    Error::denied(message)
}

fn format_seconds(seconds: u64) -> String {
    let (number, unit) = match seconds {
        0..120 => (seconds, "seconds"),
        120..7200 => (seconds / 60, "minutes"),
        7200..172_800 => (seconds / 3600, "hours"),
        _ => (seconds / 86_400, "days"),
    };
    format!("{number} {unit}")
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(orc_tls::provider())
}

fn alpn_list(protocols: &[&str]) -> Vec<Vec<u8>> {
    protocols
        .iter()
        .map(|name| name.as_bytes().to_vec())
        .collect()
}

fn tls_error(error: &rustls::Error) -> Error {
    Error::internal(format!("TLS: {error}"))
}

/// Adapts a [`Clock`] to rustls.
struct TlsClock(Arc<dyn Clock>);

impl fmt::Debug for TlsClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsClock")
    }
}

impl TimeProvider for TlsClock {
    fn current_time(&self) -> Option<UnixTime> {
        let since = self.0.now().since(Time::EPOCH);
        Some(UnixTime::since_unix_epoch(Duration::from_secs(
            since.as_secs(),
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::ca::{CertificateAuthority, DEFAULT_NODE_VALIDITY};
    use crate::pki::identity::{NodeIdentity, Role, Subject};
    use crate::pki::rotation::Roots;
    use orc_base::clock::FakeClock;
    use rustls::pki_types::ServerName;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    const DAY: Duration = Duration::from_secs(86_400);

    fn noon() -> Time {
        "2026-11-21T12:00:00Z".parse().unwrap()
    }

    fn clock(now: Time) -> Arc<dyn Clock> {
        Arc::new(FakeClock::at(now))
    }

    fn subject(node: &str, role: Role) -> Subject {
        Subject::Node {
            identity: NodeIdentity::new("c1", node, role).unwrap(),
            names: vec![],
        }
    }

    /// A node certificate from the signer of `roots`, with its chain.
    fn node_certificate(roots: &Roots, node: &str, role: Role) -> Arc<ReloadableCert> {
        let signer = roots.signer().unwrap();
        let issued = signer
            .issue(&subject(node, role), noon(), DEFAULT_NODE_VALIDITY)
            .unwrap();
        let chain = issued.certificate + &roots.chain().concat();
        Arc::new(ReloadableCert::new(&chain, &issued.key).unwrap())
    }

    fn trust(roots: &Roots) -> Arc<TrustStore> {
        Arc::new(TrustStore::new(roots.trusted_roots()).unwrap())
    }

    fn manager_server(roots: &Roots, peer_check: PeerCheck, now: Time) -> ServerConfig {
        let certificate = node_certificate(roots, "m1", Role::Manager);
        let required = ClientAuth::Required;
        server_config(
            certificate,
            trust(roots),
            peer_check,
            required,
            &["h2"],
            clock(now),
        )
        .unwrap()
    }

    fn node_client(roots: &Roots, node: &str, role: Role, now: Time) -> ClientConfig {
        let certificate = node_certificate(roots, node, role);
        client_config(
            Some(certificate),
            trust(roots),
            allow_all_peers(),
            &["h2"],
            clock(now),
        )
        .unwrap()
    }

    /// Connects the two and lets the server send `hello`. Returns the client's and the server's outcome as
    /// text.
    async fn handshake(server: ServerConfig, client: ClientConfig) -> (String, String) {
        let (client_io, server_io) = tokio::io::duplex(1 << 16);
        let server_side = async {
            let mut stream = TlsAcceptor::from(Arc::new(server))
                .accept(server_io)
                .await?;
            stream.write_all(b"hello").await?;
            stream.shutdown().await
        };
        let client_side = async {
            let name = ServerName::try_from("m1.node.c1.orc.internal").unwrap();
            let connector = TlsConnector::from(Arc::new(client));
            let mut stream = connector.connect(name, client_io).await?;
            let mut text = String::new();
            stream.read_to_string(&mut text).await?;
            Ok(text)
        };
        let (server_result, client_result): (std::io::Result<()>, std::io::Result<String>) =
            tokio::join!(server_side, client_side);
        let server_result =
            server_result.map_or_else(|e| handshake_error(e).to_string(), |()| "ok".to_owned());
        let client_result = client_result.unwrap_or_else(|e| handshake_error(e).to_string());
        (client_result, server_result)
    }

    fn only_managers() -> PeerCheck {
        Arc::new(|peer| match &peer.node {
            Some(node) if node.role == Role::Manager => Ok(()),
            _ => Err(Error::denied("only managers may do this")),
        })
    }

    #[tokio::test]
    async fn managers_connect() {
        let roots = Roots::generate("c1", noon()).unwrap();
        let server = manager_server(&roots, only_managers(), noon());
        let client = node_client(&roots, "m2", Role::Manager, noon());
        assert_eq!(
            handshake(server, client).await,
            ("hello".into(), "ok".into())
        );
    }

    #[tokio::test]
    async fn another_role_is_refused() {
        let roots = Roots::generate("c1", noon()).unwrap();
        let server = manager_server(&roots, only_managers(), noon());
        let client = node_client(&roots, "w1", Role::Worker, noon());
        let (client_result, server_result) = handshake(server, client).await;
        assert!(
            client_result.contains("its role changed"),
            "{client_result}"
        );
        assert_eq!(server_result, "only managers may do this");
    }

    #[tokio::test]
    async fn a_removed_node_is_refused_at_once() {
        let roots = Roots::generate("c1", noon()).unwrap();
        let removed: PeerCheck = Arc::new(|peer| match &peer.node {
            Some(node) if node.node == "w1" => Err(Error::denied("w1 was removed")),
            _ => Ok(()),
        });
        let server = manager_server(&roots, removed, noon());
        let client = node_client(&roots, "w1", Role::Worker, noon());
        let (client_result, server_result) = handshake(server, client).await;
        assert!(
            client_result.contains("the node was removed from the cluster"),
            "{client_result}"
        );
        assert_eq!(server_result, "w1 was removed");
    }

    #[tokio::test]
    async fn missing_client_certificate_is_rejected() {
        let roots = Roots::generate("c1", noon()).unwrap();
        let server = manager_server(&roots, allow_all_peers(), noon());
        let client = client_config(
            None,
            trust(&roots),
            allow_all_peers(),
            &["h2"],
            clock(noon()),
        )
        .unwrap();
        let (client_result, server_result) = handshake(server, client).await;
        assert_eq!(client_result, "the peer requires a client certificate");
        assert_eq!(server_result, "the peer presented no certificate");
    }

    #[tokio::test]
    async fn another_cluster_is_refused_on_both_sides() {
        let ours = Roots::generate("c1", noon()).unwrap();
        let theirs = Roots::generate("c1", noon()).unwrap();
        let server = manager_server(&ours, allow_all_peers(), noon());
        let member = node_client(&theirs, "m2", Role::Manager, noon());
        let (client_result, _) = handshake(server, member).await;
        assert_eq!(
            client_result,
            "the peer's certificate is not signed by this cluster's CA"
        );
        // A client that trusts our root but has a certificate from the other cluster.
        let server = manager_server(&ours, allow_all_peers(), noon());
        let certificate = Some(node_certificate(&theirs, "m2", Role::Manager));
        let client = client_config(
            certificate,
            trust(&ours),
            allow_all_peers(),
            &["h2"],
            clock(noon()),
        )
        .unwrap();
        let (client_result, server_result) = handshake(server, client).await;
        assert!(
            client_result.contains("belongs to a different cluster"),
            "{client_result}"
        );
        assert_eq!(
            server_result,
            "the peer's certificate is not signed by this cluster's CA"
        );
    }

    #[tokio::test]
    async fn errors_mention_clock_skew() {
        let roots = Roots::generate("c1", noon()).unwrap();
        let early = Time::from_secs(noon().secs() - 86_400);
        let server = manager_server(&roots, allow_all_peers(), noon());
        let client = node_client(&roots, "m2", Role::Manager, early);
        let (client_result, _) = handshake(server, client).await;
        assert_eq!(
            client_result,
            "the peer's certificate is not valid for another 23 hours: this host's clock is probably behind; correct it and try again"
        );
        let late = noon().plus(DEFAULT_NODE_VALIDITY).plus(DAY);
        let server = manager_server(&roots, allow_all_peers(), noon());
        let client = node_client(&roots, "m2", Role::Manager, late);
        let (client_result, _) = handshake(server, client).await;
        assert!(
            client_result.contains("expired 24 hours ago: this host's clock is ahead"),
            "{client_result}"
        );
    }

    #[tokio::test]
    async fn validity_period_is_ignored_only_for_exempt_roles() {
        let roots = Roots::generate("c1", noon()).unwrap();
        let foreign = Roots::generate("c1", noon()).unwrap();
        let lenient = trust(&roots).ignoring_validity_for(&[Role::Manager]);
        for now in [Time::EPOCH, noon().plus(DAY * 730)] {
            for (signer, role, is_accepted) in [
                (&roots, Role::Manager, true),
                (&roots, Role::Worker, false),
                (&foreign, Role::Manager, false),
            ] {
                let (certificate, required) = (
                    node_certificate(&roots, "m1", Role::Manager),
                    ClientAuth::Required,
                );
                let server = server_config(
                    certificate,
                    lenient.clone(),
                    allow_all_peers(),
                    required,
                    &[],
                    clock(now),
                );
                let certificate = Some(node_certificate(signer, "n2", role));
                let client = client_config(
                    certificate,
                    lenient.clone(),
                    allow_all_peers(),
                    &[],
                    clock(now),
                );
                let (client_result, _) = handshake(server.unwrap(), client.unwrap()).await;
                assert_eq!(
                    client_result == "hello",
                    is_accepted,
                    "{role} at {now}: {client_result}"
                );
            }
        }
    }

    #[tokio::test]
    async fn join_token_pins_the_root_ca() {
        let roots = Roots::generate("c1", noon()).unwrap();
        let accept = |roots: &Roots| {
            let certificate = node_certificate(roots, "m1", Role::Manager);
            let optional = ClientAuth::Optional;
            server_config(
                certificate,
                trust(roots),
                allow_all_peers(),
                optional,
                &["h2"],
                clock(noon()),
            )
            .unwrap()
        };
        let digest = roots.signer().unwrap().digest().unwrap();
        let client = join_client_config(digest, &["h2"], clock(noon())).unwrap();
        assert_eq!(handshake(accept(&roots), client).await.0, "hello");
        let other = Roots::generate("c1", noon()).unwrap();
        let client = join_client_config(digest, &["h2"], clock(noon())).unwrap();
        let (client_result, _) = handshake(accept(&other), client).await;
        assert!(
            client_result.starts_with("the cluster's root CA does not match the join token"),
            "{client_result}"
        );
    }

    #[tokio::test]
    async fn node_with_old_root_accepts_cross_signed_chain() {
        let old = Roots::generate("c1", noon()).unwrap();
        let new = old.begin("c1", noon()).unwrap().step(&[]).unwrap().unwrap();
        let server = manager_server(&new, allow_all_peers(), noon());
        let client = node_client(&old, "m2", Role::Manager, noon());
        assert_eq!(handshake(server, client).await.0, "hello");
        let done = new.step(&[]).unwrap().unwrap();
        let server = manager_server(&done, allow_all_peers(), noon());
        let client = node_client(&old, "m2", Role::Manager, noon());
        assert!(
            handshake(server, client)
                .await
                .0
                .contains("not signed by this cluster's CA")
        );
    }

    #[tokio::test]
    async fn replaced_certificate_is_used_by_next_connection() {
        let roots = Roots::generate("c1", noon()).unwrap();
        let certificate = node_certificate(&roots, "m1", Role::Manager);
        let optional = ClientAuth::Optional;
        let later = noon().plus(DEFAULT_NODE_VALIDITY).plus(DAY);
        let now = clock(later);
        let config = |certificate: &Arc<ReloadableCert>| {
            let peer_check = allow_all_peers();
            server_config(
                certificate.clone(),
                trust(&roots),
                peer_check,
                optional,
                &["h2"],
                now.clone(),
            )
            .unwrap()
        };
        let client =
            || client_config(None, trust(&roots), allow_all_peers(), &["h2"], now.clone()).unwrap();
        assert!(
            handshake(config(&certificate), client())
                .await
                .0
                .contains("expired 24 hours ago")
        );
        let signer: CertificateAuthority = roots.signer().unwrap();
        let node = subject("m1", Role::Manager);
        let next = signer.issue(&node, later, DEFAULT_NODE_VALIDITY).unwrap();
        certificate.replace(&next.certificate, &next.key).unwrap();
        assert_eq!(handshake(config(&certificate), client()).await.0, "hello");
        let other = signer.issue(&node, later, DEFAULT_NODE_VALIDITY).unwrap();
        assert!(certificate.replace(&next.certificate, &other.key).is_err());
    }

    #[tokio::test]
    async fn older_versions_of_tls_are_refused() {
        let roots = Roots::generate("c1", noon()).unwrap();
        let old = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS12])
            .unwrap()
            .with_root_certificates(rustls::RootCertStore::empty())
            .with_no_client_auth();
        let (client_result, server_result) =
            handshake(manager_server(&roots, allow_all_peers(), noon()), old).await;
        assert!(client_result.contains("only TLS 1.3"), "{client_result}");
        assert_ne!(server_result, "ok");
    }
}
