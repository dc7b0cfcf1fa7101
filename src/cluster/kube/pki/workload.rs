//! Service identities in a cluster: their CA, and the request with which a node gets a pod's certificate.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use k8s_openapi::api::core::v1::Volume;
use orc_base::{Context as _, Result};
use orc_identity::{CertificateAuthority, DRIVER, Settings};
use serde::{Deserialize, Serialize};

use crate::kinds::SECRET;
use crate::object::Object;
use crate::objects::{Objects, Scope, Target, WriteOptions};
use crate::status::Reason;

const NAMESPACE: &str = "kube-system";
const CA_SECRET_NAME: &str = "orc-identity-ca";
const CA_SECRET_KEY: &str = "ca.pem";

/// Does not name an identity: the manager derives that from the stored pod.
#[derive(Debug, Serialize, Deserialize)]
pub struct SigningRequest {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The pod's UID.
    pub uid: String,
    /// The name of the pod's identity volume.
    pub volume: String,
    /// In PEM.
    pub public_key: String,
}

/// The settings of a pod's volume, if it is an identity volume.
pub fn volume_settings(volume: &Volume) -> Option<Result<Settings>> {
    let source = volume
        .csi
        .as_ref()
        .filter(|source| source.driver == DRIVER)?;
    Some(Settings::from_pairs(
        source.volume_attributes.iter().flatten(),
    ))
}

/// Loads the cluster's identity CA. The first manager that needs it creates it.
pub async fn load_or_create_ca(objects: &dyn Objects) -> Result<CertificateAuthority> {
    let target = Target::new(&SECRET, NAMESPACE, CA_SECRET_NAME);
    let secret = match objects.get(&target, "").await {
        Err(status) if status.reason() == Reason::NotFound => {
            let mut secret = Object::new("v1", SECRET.kind, NAMESPACE, CA_SECRET_NAME);
            // Keeps it out of the Swarm API.
            secret.set(
                &["metadata", "labels", crate::swarm_keys::PART_OF],
                "identity",
            );
            secret.set(
                &["data", CA_SECRET_KEY],
                BASE64_STANDARD.encode(CertificateAuthority::generate()?),
            );
            let (scope, options) = (
                Scope::namespaced(&SECRET, NAMESPACE),
                WriteOptions::by("identity-signer"),
            );
            match objects.create(&scope, secret, &options).await {
                Err(status) if status.reason() != Reason::AlreadyExists => {
                    return Err(status.into());
                }
                _ => objects.get(&target, "").await?,
            }
        }
        secret => secret?,
    };
    let text = BASE64_STANDARD
        .decode(secret.text(&["data", CA_SECRET_KEY]))
        .unwrap_or_default();
    CertificateAuthority::parse(&String::from_utf8_lossy(&text))
        .context(|| format!("read {CA_SECRET_KEY} of Secret {NAMESPACE}/{CA_SECRET_NAME}"))
}
