//! The join protocol: the new node's request, the cluster's decision and the node's verification of the
//! response. No I/O.
//!
//! The TLS connection (see [`crate::pki::tls::join_client_config`]) has authenticated the cluster before a
//! [`JoinRequest`] is sent. The caller must record the token's use and the new node in one transaction when
//! it responds.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orc_base::{Error, Result, Time};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};

use crate::pki::ca;
use crate::pki::identity::{AltName, NodeIdentity, Role, Subject, alt_names};
use crate::pki::peer::Peer;
use crate::pki::rotation::Roots;
use crate::pki::token::{self, JoinToken, TokenRecord};

/// The maximum clock skew, which must be less than the hour by which certificates are backdated.
const MAX_SKEW: Duration = Duration::from_secs(1800);

/// Sent by a host that wants to join.
#[derive(Clone, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The token's ID.
    pub token: String,
    /// The token's secret.
    pub secret: String,
    /// The requested node name.
    pub node: String,
    /// The certificate signing request, as base64 of DER.
    pub request: String,
    /// The host's current time, to detect clock skew.
    pub time: Time,
}

/// The credentials that the cluster returns for a successful join.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JoinCredentials {
    /// The cluster ID.
    pub cluster: String,
    /// The new node's role.
    pub role: Role,
    /// The node's certificate followed by its chain, in PEM.
    pub chain: String,
    /// The root certificates to trust, in PEM.
    pub roots: String,
}

/// The cluster state that is needed to decide on a join request.
#[derive(Debug)]
pub struct Cluster<'c> {
    pub id: &'c str,
    pub roots: &'c Roots,
    /// The issued join tokens.
    pub tokens: &'c [TokenRecord],
    /// The names of the existing nodes.
    pub nodes: &'c [String],
    /// The names and addresses that all managers share.
    pub api: &'c [AltName],
    pub now: Time,
    /// The validity period of node certificates.
    pub validity: Duration,
}

/// Step 1, on the joining host: returns the request and a new private key, which never leaves the host.
pub fn new_request(token: &JoinToken, node: &str, now: Time) -> Result<(JoinRequest, String)> {
    let (request, key) = ca::new_node_csr()?;
    let request = JoinRequest {
        token: token.id.clone(),
        secret: token.secret(),
        node: node.to_owned(),
        request: STANDARD.encode(request),
        time: now,
    };
    Ok((request, key))
}

/// Step 2, on a manager: returns the response and the updated token record to store. Fails with `Denied` for
/// a bad token, `Conflict` for a name in use, and `Invalid` for a bad clock, name or signing request.
pub fn admit(
    cluster: &Cluster<'_>,
    request: &JoinRequest,
    address: std::net::IpAddr,
) -> Result<(JoinCredentials, TokenRecord)> {
    // Check the token first, so that unauthenticated callers learn nothing else.
    let used = token::redeem(cluster.tokens, &request.token, &request.secret, cluster.now)?;
    check_clock(request.time, cluster.now)?;
    let identity = NodeIdentity::new(cluster.id, &request.node, used.role)?;
    if cluster.nodes.contains(&request.node) {
        let node = &request.node;
        return Err(Error::conflict(format!(
            "node {node} already exists in the cluster: use a different node name, or remove the old node with `orc node rm {node}`"
        )));
    }
    let bytes = STANDARD
        .decode(&request.request)
        .map_err(|_| Error::invalid("the certificate signing request is not valid base64"))?;
    let subject = Subject::Node {
        identity,
        names: alt_names(used.role, address, cluster.api),
    };
    let signer = cluster.roots.signer()?;
    let certificate = signer.sign(&bytes, &subject, cluster.now, cluster.validity)?;
    let response = JoinCredentials {
        cluster: cluster.id.to_owned(),
        role: used.role,
        chain: certificate + &cluster.roots.chain().concat(),
        roots: cluster.roots.trusted_roots().concat(),
    };
    Ok((response, used))
}

/// Step 3, on the joining host: checks that the certificate is currently valid and names this node.
pub fn verify_response(response: &JoinCredentials, node: &str, now: Time) -> Result<NodeIdentity> {
    let leaf = CertificateDer::from_pem_slice(response.chain.as_bytes())
        .map_err(|_| Error::invalid("the join response contains no certificate"))?;
    let peer = Peer::from_der(&leaf)?;
    if now < peer.not_before || now >= peer.not_after {
        let (begin, end) = (peer.not_before, peer.not_after);
        return Err(Error::invalid(format!(
            "the certificate issued to this node is valid from {begin} to {end}, but the local time is {now}: correct the system clock"
        )));
    }
    let identity = NodeIdentity::new(&response.cluster, node, response.role)?;
    if peer.node.as_ref() != Some(&identity) {
        return Err(Error::invalid(
            "the join response contains a certificate for a different node",
        ));
    }
    Ok(identity)
}

fn check_clock(node_time: Time, cluster_time: Time) -> Result<()> {
    let skew = node_time
        .since(cluster_time)
        .max(cluster_time.since(node_time));
    if skew <= MAX_SKEW {
        return Ok(());
    }
    let direction = if node_time > cluster_time {
        "ahead of"
    } else {
        "behind"
    };
    let hours = skew.as_secs() / 3600;
    let minutes = skew.as_secs() / 60 % 60;
    Err(Error::invalid(format!(
        "this host's clock is {hours}h {minutes}m {direction} the cluster's ({cluster_time}): correct the clock, then join again"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::token::DEFAULT_WORKER_TTL;

    fn noon() -> Time {
        "2026-11-21T12:00:00Z".parse().unwrap()
    }

    struct Fixture {
        roots: Roots,
        token: JoinToken,
        tokens: Vec<TokenRecord>,
        nodes: Vec<String>,
    }

    fn fixture() -> Fixture {
        let roots = Roots::generate("c1", noon()).unwrap();
        let digest = roots.signer().unwrap().digest().unwrap();
        let (token, record) =
            token::create(digest, Role::Worker, noon(), DEFAULT_WORKER_TTL, Some(1));
        Fixture {
            roots,
            token,
            tokens: vec![record],
            nodes: vec!["n1".to_owned()],
        }
    }

    impl Fixture {
        fn admit(&self, request: &JoinRequest) -> Result<(JoinCredentials, TokenRecord)> {
            let cluster = Cluster {
                validity: ca::DEFAULT_NODE_VALIDITY,
                id: "c1",
                roots: &self.roots,
                tokens: &self.tokens,
                nodes: &self.nodes,
                api: &[AltName::Address([10, 96, 0, 1].into())],
                now: noon(),
            };
            admit(&cluster, request, [10, 0, 0, 2].into())
        }
    }

    #[test]
    fn single_use_token_admits_one_node() {
        let mut fixture = fixture();
        let (request, _) = new_request(&fixture.token, "n2", noon()).unwrap();
        let (response, used) = fixture.admit(&request).unwrap();
        let identity = verify_response(&response, "n2", noon()).unwrap();
        assert_eq!(identity.to_string(), "spiffe://c1/node/n2/worker");
        assert!(verify_response(&response, "n3", noon()).is_err());
        fixture.tokens = vec![used];
        let error = fixture.admit(&request).unwrap_err().to_string();
        assert!(error.contains("has no uses left"), "{error}");
    }

    #[test]
    fn errors_explain_rejected_joins() {
        let fixture = fixture();
        let error_for = |node: &str, time: Time, change: fn(&mut JoinRequest)| {
            let (mut request, _) = new_request(&fixture.token, node, time).unwrap();
            change(&mut request);
            fixture.admit(&request).unwrap_err().to_string()
        };
        let day = Duration::from_secs(86_400);
        assert_eq!(
            error_for("n2", noon().plus(day), |_| ()),
            "this host's clock is 24h 0m ahead of the cluster's (2026-11-21T12:00:00Z): correct the clock, then join again"
        );
        let taken = error_for("n1", noon(), |_| ());
        assert!(taken.starts_with("node n1 already exists in the cluster"));
        let name = error_for("../n", noon(), |_| ());
        assert!(name.contains("invalid node name"), "{name}");
        let token = error_for("n2", noon(), |request| request.secret.push('x'));
        assert!(token.starts_with("the join token is not valid for this cluster"));
        let bytes = error_for("n2", noon(), |request| request.request = "AAAA".to_owned());
        assert!(
            bytes.contains("invalid certificate signing request"),
            "{bytes}"
        );
    }
}
