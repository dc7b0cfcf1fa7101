//! Resolves the credentials of a connection or request to a user.
//!
//! A client certificate has already been verified by TLS (`pki::trust`) and names its user, unless its credential
//! is revoked. A service account token is valid while the account and the pod it is bound to exist, and the
//! credential that requested it is not revoked. Long-running requests are re-authenticated.

use std::sync::Arc;

use orc_base::{Clock, Error, Result, Time};

use crate::auth::jwt::{BoundObject, Claims, Keys, Requester};
use orc_kube::Reason;
use orc_kube::pki::ca::issue_time;
use orc_kube::pki::identity::ADMIN_GROUP;
use orc_kube::pki::peer::Peer;
use orc_kube::pki::trust::PeerCheck;
use orc_kube::user::User;
use orc_kube::{Objects, Target};
use orc_kube::{credentials, kinds};

/// The attribute of a user that identifies the token or certificate.
pub(crate) const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";
/// The attribute in which a kubelet passes [`revocable_since`] to a SubjectAccessReview.
pub(crate) const ISSUED: &str = "orc.dev/issued";

/// The credential that a client presented.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Credential {
    Anonymous,
    /// A client certificate that TLS has verified.
    Certificate(Box<Peer>),
    Token(Token),
}

/// A bearer token. Its `Debug` output omits the value.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(pub String);

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token")
    }
}

pub struct Authenticator {
    objects: Arc<dyn Objects>,
    keys: Keys,
    peer_check: PeerCheck,
    clock: Arc<dyn Clock>,
}

impl Authenticator {
    /// `peer_check` checks a certificate against the list of removed nodes, on every authentication.
    pub fn new(
        objects: Arc<dyn Objects>,
        keys: Keys,
        peer_check: PeerCheck,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            objects,
            keys,
            peer_check,
            clock,
        }
    }

    /// Fails with `Denied` if the credential is invalid or no longer valid, and with `Unavailable` if it
    /// cannot be checked now.
    pub async fn authenticate(&self, credential: &Credential) -> Result<User> {
        match credential {
            Credential::Anonymous => Ok(User::anonymous()),
            Credential::Certificate(peer) => {
                if self.clock.now() >= peer.not_after {
                    return Err(Error::denied("the certificate has expired"));
                }
                (self.peer_check)(peer)?;
                if let Some(issued) = revocable_since(peer) {
                    credentials::check(&*self.objects, &peer.common_name, issued).await?;
                }
                Ok(certificate_user(peer))
            }
            Credential::Token(token) => Ok(self.authenticate_token(&token.0, &[]).await?.0),
        }
    }

    /// Verifies a service account token and returns its user and claims.
    pub async fn authenticate_token(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<(User, Claims)> {
        let claims = self.keys.verify(token, audiences, self.clock.now())?;
        if let Some(requester) = &claims.requester {
            credentials::check(&*self.objects, &requester.subject, requester.issued).await?;
        }
        let binding = &claims.binding;
        let namespace = &binding.namespace;
        let account = &binding.serviceaccount;
        self.check_bound_object(namespace, "serviceaccounts", account)
            .await?;
        let mut user = User::service_account(namespace, &account.name, &account.uid);
        for (plural, bound) in [("pods", &binding.pod), ("secrets", &binding.secret)] {
            if let Some(bound) = bound {
                self.check_bound_object(namespace, plural, bound).await?;
            }
        }
        if let (Some(node), None) = (&binding.node, &binding.pod) {
            self.check_bound_object("", "nodes", node).await?;
        }
        let credential = vec![format!("JTI={}", claims.jti)];
        user.extra.insert(CREDENTIAL_ID.to_owned(), credential);
        for (kind, bound) in [("pod", &binding.pod), ("node", &binding.node)] {
            let Some(bound) = bound else { continue };
            let extra = |name: &str| format!("authentication.kubernetes.io/{kind}-{name}");
            user.extra.insert(extra("name"), vec![bound.name.clone()]);
            user.extra.insert(extra("uid"), vec![bound.uid.clone()]);
        }
        Ok((user, claims))
    }

    /// The credential with which the tokens that this client requests must end. Nodes, pods and the socket have none.
    pub(crate) async fn requester(&self, credential: &Credential) -> Result<Option<Requester>> {
        Ok(match credential {
            Credential::Anonymous => None,
            Credential::Certificate(peer) => revocable_since(peer).map(|issued| Requester {
                subject: peer.common_name.clone(),
                issued,
                expires: peer.not_after,
            }),
            Credential::Token(token) => self.authenticate_token(&token.0, &[]).await?.1.requester,
        })
    }

    /// The keys that verify the tokens of service accounts, as a JSON Web Key Set.
    pub fn public_keys(&self) -> Result<serde_json::Value> {
        self.keys.jwks()
    }

    pub fn sign(&self, claims: &Claims) -> Result<String> {
        self.keys.sign(claims)
    }

    async fn check_bound_object(
        &self,
        namespace: &str,
        plural: &str,
        bound: &BoundObject,
    ) -> Result<()> {
        let kind = kinds::by_resource("", "v1", plural).expect("the resource is a built-in kind");
        let target = Target::new(kind, namespace, &bound.name);
        match self.objects.get(&target, "0").await {
            Ok(object) if object.uid() == bound.uid => Ok(()),
            Ok(_) => Err(Error::denied(
                "the object that the token is bound to no longer exists",
            )),
            Err(status) if status.reason() == Reason::NotFound => Err(Error::denied(
                "the object that the token is bound to no longer exists",
            )),
            Err(status) => Err(status.into()),
        }
    }
}

/// When the certificate was issued, if it can belong to a credential.
pub(crate) fn revocable_since(peer: &Peer) -> Option<Time> {
    let name = peer.common_name.as_str();
    let is_admin_file = name != credentials::SOCKET_SUBJECT
        && (name == credentials::ADMIN_USER || admin_credential(peer).is_some());
    let is_revocable = peer.organizations.is_empty() || is_admin_file;
    (peer.node.is_none() && is_revocable).then(|| issue_time(peer))
}

/// The user and the ID, if this is an administrator's file.
fn admin_credential(peer: &Peer) -> Option<(&str, &str)> {
    User::split_credential(&peer.common_name).filter(|_| peer.organizations == [ADMIN_GROUP])
}

/// Nodes are identified by the certificate's URI, which only the CA assigns. A user therefore cannot become a
/// node through the common name, and a node belongs only to the nodes group.
pub(crate) fn certificate_user(peer: &Peer) -> User {
    match &peer.node {
        Some(node) => User::new(
            &node.user(),
            &[orc_kube::pki::identity::NODES_GROUP.to_owned()],
        ),
        None => {
            let mut groups = peer.organizations.clone();
            groups.retain(|group| group == ADMIN_GROUP || !group.starts_with("system:"));
            let mut user = User::new(&peer.common_name, &groups);
            // RBAC need not tell these files apart, and admission policies may name the administrator.
            if let Some((name, id)) = admin_credential(peer) {
                user.name = name.to_owned();
                if peer.common_name != credentials::SOCKET_SUBJECT {
                    user.extra
                        .insert(CREDENTIAL_ID.to_owned(), vec![id.to_owned()]);
                }
            }
            user
        }
    }
}
