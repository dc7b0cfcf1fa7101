//! The proxy's client certificate, and the bundle with which it verifies backends that have a service identity.

use std::time::Duration;

use orc_base::{Result, Time};
use orc_host::ingress::table::KeyPair;
use orc_identity::{Key, Settings, Subject};

use crate::certificates::renewal::is_within;
use crate::certificates::vault::Vault;

/// How soon a changed CA is noticed, or a failure retried.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct ProxyIdentity {
    /// The trust bundle and the certificate. They stay in use if a renewal fails.
    current: Option<(String, KeyPair)>,
    error: String,
    issued_at: Time,
    checked_at: Time,
}

impl ProxyIdentity {
    pub(super) async fn refresh(&mut self, vault: &dyn Vault, now: Time) {
        if is_within(self.checked_at, CHECK_INTERVAL, now) {
            return;
        }
        let error = self.renew(vault, now).await.err();
        let error = error
            .map(|error| format!("issue the proxy's identity certificate: {error}"))
            .unwrap_or_default();
        if !error.is_empty() && error != self.error {
            tracing::warn!("{error}");
        }
        (self.error, self.checked_at) = (error, now);
    }

    async fn renew(&mut self, vault: &dyn Vault, now: Time) -> Result<()> {
        let (ca, settings) = (vault.identity_ca().await?, Settings::default());
        let has_same_ca = self.get().is_ok_and(|(bundle, _)| bundle == ca.bundle());
        if !has_same_ca || !is_within(self.issued_at, settings.renew_after(), now) {
            let key = Key::generate()?;
            let svid = ca.sign(&Subject::proxy(), &key.public, settings.lifetime, now)?;
            let pair = KeyPair {
                chain: svid.certificate,
                key: key.private,
            };
            (self.current, self.issued_at) = (Some((svid.bundle, pair)), now);
        }
        Ok(())
    }

    pub(super) fn get(&self) -> Result<(&str, &KeyPair), &str> {
        let (bundle, pair) = self.current.as_ref().ok_or(self.error.as_str())?;
        Ok((bundle, pair))
    }
}
