//! Tells which root CA signed a credential, and which ones the cluster still trusts.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;
use x509_parser::pem::{Pem, parse_x509_pem};

use crate::kinds::CONFIG_MAP;
use crate::objects::{Objects, Target};

/// The name of the CA that signed the first certificate of a chain in PEM.
pub fn issuer_of(chain: &[u8]) -> Option<String> {
    name(&parse_x509_pem(chain).ok()?.1)
}

fn name(pem: &Pem) -> Option<String> {
    let certificate = pem.parse_x509().ok()?;
    Some(certificate.issuer().to_string())
}

/// `None` if they cannot be read, as before the first leader has published them.
pub(super) async fn trusted(objects: &dyn Objects) -> Option<Vec<String>> {
    let target = Target::new(&CONFIG_MAP, "kube-public", "cluster-info");
    let info = objects.get(&target, "").await.ok()?;
    let config: Value = serde_json::from_str(info.text(&["data", "kubeconfig"])).ok()?;
    let roots = config["clusters"][0]["cluster"]["certificate-authority-data"].as_str()?;
    let roots = BASE64_STANDARD.decode(roots).ok()?;
    Pem::iter_from_buffer(&roots)
        .map(|root| name(&root.ok()?))
        .collect()
}
