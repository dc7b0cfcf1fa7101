//! Looks up certificates, CAs and passwords in the cached Secrets and ConfigMaps.

use orc_base::{Context as _, Error, Result};
use orc_host::ingress::access::KeyPair;

use crate::secret_data::{CA_KEY, CRL_KEY};
use crate::view::View;

impl View {
    /// The value under `key` in a Secret or ConfigMap. Falls back to a Secret's only value, since Swarm
    /// secrets have just one.
    pub(super) fn value(
        &self,
        kind: &'static str,
        namespace: &str,
        name: &str,
        key: &str,
    ) -> Result<String> {
        let found = self.get(kind, namespace, name).and_then(|object| {
            object
                .at(&["values", key])
                .or(object.at(&["only"]))?
                .as_str()
        });
        found.map(str::to_owned).ok_or_else(|| {
            Error::not_found(format!(
                "{} {namespace}/{name} does not exist, or has no valid `{key}`",
                kind.to_lowercase()
            ))
        })
    }

    /// The CA certificates of a Secret or ConfigMap.
    pub(super) fn ca_certificates(
        &self,
        kind: &'static str,
        namespace: &str,
        name: &str,
    ) -> Result<String> {
        let pem = KeyPair::from_bundle(&self.value(kind, namespace, name, CA_KEY)?).chain;
        let has_revocations = self
            .get(kind, namespace, name)
            .is_some_and(|object| object.at(&["values", CRL_KEY]).is_some());
        let checked = if has_revocations {
            Err(Error::invalid(format!("`{CRL_KEY}` is not supported")))
        } else {
            orc_ingress::check_ca(&pem)
        };
        checked.context(|| format!("{} {namespace}/{name}", kind.to_lowercase()))?;
        Ok(pem)
    }

    /// Converts a Secret that maps user names to password hashes into an htpasswd file.
    pub(super) fn password_map(&self, namespace: &str, name: &str) -> String {
        let values = self
            .get("Secret", namespace, name)
            .into_iter()
            .flat_map(|secret| secret.string_map(&["values"]));
        values
            .map(|(user, hash)| format!("{user}:{hash}"))
            .collect::<Vec<_>>()
            .join("\n")
    }

    /// Whether cert-manager renews the certificate.
    pub(super) fn is_renewed(&self, pair: &KeyPair) -> bool {
        self.all("Secret")
            .any(|secret| secret.flag(&["renewed"]) && secret.text(&["chain"]) == pair.chain)
    }

    /// Reads a `kubernetes.io/tls` Secret, or a Secret with the chain and the key in a single value.
    pub(super) fn certificate(&self, namespace: &str, name: &str) -> Result<KeyPair> {
        let secret = self
            .get("Secret", namespace, name)
            .filter(|secret| secret.at(&["chain"]).is_some())
            .ok_or_else(|| {
                Error::not_found(format!(
                    "secret {namespace}/{name} does not exist, or has no certificate in PEM"
                ))
            })?;
        let pair = KeyPair {
            chain: secret.text(&["chain"]).into(),
            key: secret.text(&["key"]).into(),
        };
        match secret.get(&["error"]).as_str() {
            Some(error) => {
                Err(Error::invalid(error)).context(|| format!("secret {namespace}/{name}"))
            }
            None => Ok(pair),
        }
    }
}
