//! Parses the data of a Secret. Values that no route can use are dropped, so they are never cached.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_host::ingress::access::KeyPair;
use orc_host::ingress::htpasswd;
use orc_kube::Object;

pub(super) const CA_KEY: &str = "ca.crt";
pub(super) const CRL_KEY: &str = "ca.crl";

/// Reduces a Secret to its password hashes, CA certificates and key pair. `None` if it has none of them.
pub(super) fn parse_secret(object: &Object) -> Option<Object> {
    let mut stripped = Object::new("", "Secret", object.namespace(), object.name());
    let (data, mut bundle) = (object.string_map(&["data"]), String::new());
    for (key, value) in data.iter().map(|(key, value)| (*key, decode(value))) {
        if key != CA_KEY && key != CRL_KEY {
            bundle += &value;
        }
        if [CA_KEY, CRL_KEY, "auth"].contains(&key)
            || htpasswd::Scheme::detect(value.trim()).is_some()
        {
            stripped.set(&["values", key], value);
        } else if data.len() == 1
            && (value.contains("-----BEGIN CERTIFICATE") || htpasswd::parse(&value).is_ok())
        {
            stripped.set(&["only"], value);
        }
    }
    let pair = KeyPair::from_bundle(&bundle);
    if pair.chain.is_empty() {
        return stripped
            .at(&["values"])
            .or(stripped.at(&["only"]))
            .is_some()
            .then_some(stripped);
    }
    stripped.set(
        &["error"],
        orc_ingress::check_certificate(&pair)
            .err()
            .map(|error| error.to_string()),
    );
    stripped.set(
        &["renewed"],
        object
            .annotation("cert-manager.io/certificate-name")
            .is_some(),
    );
    stripped.set(&["chain"], pair.chain);
    stripped.set(&["key"], pair.key);
    Some(stripped)
}

/// Decodes a base64 Secret value as text.
pub(super) fn decode(value: &str) -> String {
    String::from_utf8_lossy(&BASE64_STANDARD.decode(value).unwrap_or_default()).into_owned()
}
