//! Renewal times and the backoff of failed orders. The values follow Let's Encrypt's integration guide.

use std::time::Duration;

use orc_base::{Error, Result, Time};
use orc_host::ingress::table::KeyPair;
use serde::{Deserialize, Serialize};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use crate::certificates::vault::digest;
use crate::config::Config;

/// Let's Encrypt allows five failed validations per hour. The delay doubles after each failure.
pub(super) const INITIAL_BACKOFF: Duration = Duration::from_secs(120);
const MAX_BACKOFF: Duration = Duration::from_secs(86_400);
/// Let's Encrypt's longest rate limits last a week.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(7 * 86_400);
const SHORT_LIFETIME: Duration = Duration::from_secs(10 * 86_400);

/// Whether `time` is in the `length` after `start`. Unlike a deadline check, this also turns false when the
/// clock is set back.
pub(super) fn is_within(start: Time, length: Duration, time: Time) -> bool {
    (start..start.plus(length)).contains(&time)
}

/// The DNS names for which a certificate is valid, in lower case.
pub fn dns_names(pair: &KeyPair) -> Vec<String> {
    let names = with_leaf(pair, |leaf| {
        let extension = leaf.subject_alternative_name().ok().flatten();
        let all = extension
            .iter()
            .flat_map(|extension| &extension.value.general_names);
        all.filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
            _ => None,
        })
        .collect()
    });
    names.unwrap_or_default()
}

/// The wildcard name that covers `host` (RFC 6125, section 6.4.3).
pub(super) fn wildcard_of(host: &str) -> String {
    format!("*.{}", host.split_once('.').unwrap_or_default().1)
}

/// Parses the first certificate of the chain and passes it to `read`.
pub(super) fn with_leaf<T>(
    pair: &KeyPair,
    read: impl FnOnce(&X509Certificate<'_>) -> T,
) -> Result<T> {
    let invalid = || Error::invalid("the certificate is not X.509 in PEM");
    let (_, pem) =
        x509_parser::pem::parse_x509_pem(pair.chain.as_bytes()).map_err(|_| invalid())?;
    let leaf = pem.parse_x509().map_err(|_| invalid())?;
    Ok(read(&leaf))
}

/// A certificate's validity period, or the window in which its CA wants it renewed.
#[derive(Clone, Copy, Default, Deserialize)]
pub(super) struct Period {
    pub(super) start: Time,
    pub(super) end: Time,
}

impl Period {
    pub(super) fn from_certificate(pair: &KeyPair) -> Result<Self> {
        with_leaf(pair, Self::from_x509)
    }

    pub(super) fn from_x509(certificate: &X509Certificate<'_>) -> Self {
        Self {
            start: Time::from_secs(certificate.validity().not_before.timestamp()),
            end: Time::from_secs(certificate.validity().not_after.timestamp()),
        }
    }

    /// When a certificate with this validity period is due for renewal.
    pub(super) fn renewal_time(self) -> Time {
        let lifetime = self.end.since(self.start);
        self.start.plus(if lifetime < SHORT_LIFETIME {
            lifetime / 2
        } else {
            lifetime / 3 * 2
        })
    }
}

/// The persisted state of a host's ACME orders, which survives a restart or a change of leader.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct OrderState {
    /// The directory of the server that issued the certificate in use.
    pub(super) issued_by: Option<String>,
    pub(super) failure: Option<Failure>,
}

/// The most recent of one or more consecutive failed orders.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Failure {
    pub(super) error: String,
    directory: String,
    /// A digest of the other ACME settings.
    settings: String,
    at: Time,
    count: u32,
    /// From the server's `Retry-After`.
    not_before: Option<Time>,
}

impl OrderState {
    pub(super) fn record_failure(
        &mut self,
        error: &Error,
        retry_after: Option<Duration>,
        config: &Config,
        now: Time,
    ) {
        let earlier = self.failure(config).map_or(0, |failure| failure.count);
        self.failure = Some(Failure {
            error: error.to_string(),
            directory: config.acme_directory.clone(),
            settings: settings_digest(config),
            at: now,
            count: earlier.saturating_add(1),
            not_before: retry_after.map(|delay| now.plus(delay.min(MAX_RETRY_AFTER))),
        });
    }

    /// The last failure, unless the settings have changed since. A `Retry-After` is lifted only by switching
    /// servers.
    pub(super) fn failure(&self, config: &Config) -> Option<&Failure> {
        self.failure.as_ref().filter(|failure| {
            failure.directory == config.acme_directory
                && (failure.not_before.is_some() || failure.settings == settings_digest(config))
        })
    }

    pub(super) fn may_order(&self, config: &Config, now: Time) -> bool {
        self.failure(config).is_none_or(|failure| {
            let backoff = INITIAL_BACKOFF * 2_u32.saturating_pow(failure.count.saturating_sub(1));
            let retry = failure.at.plus(backoff.min(MAX_BACKOFF));
            now >= retry.max(failure.not_before.unwrap_or_default())
                || failure.at.is_far_ahead_of(now)
        })
    }

    /// Clears the backoff unless the server requested it. Returns whether it was cleared.
    pub(super) fn reset_backoff(&mut self) -> bool {
        self.failure
            .take_if(|failure| failure.not_before.is_none())
            .is_some()
    }
}

fn settings_digest(config: &Config) -> String {
    let account = (&config.acme_email, &config.acme_ca, &config.acme_eab);
    digest(&format!(
        "{account:?} {:?} {:?}",
        config.acme_dns, config.acme_challenge
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400;

    #[test]
    fn short_lived_certificates_renew_at_half_lifetime() {
        for (days, due) in [(90, 60), (45, 30), (6, 3)] {
            let (start, end) = (Time::EPOCH, Time::from_secs(days * DAY));
            assert_eq!(Period { start, end }.renewal_time().secs(), due * DAY);
        }
    }

    #[test]
    fn backoff_is_capped_at_one_day() {
        let (config, mut orders, mut times) =
            (Config::default(), OrderState::default(), Vec::new());
        for now in (0..50 * DAY).step_by(120).map(Time::from_secs) {
            if orders.may_order(&config, now) {
                orders.record_failure(&Error::denied("no DNS"), None, &config, now);
                times.push(now.secs());
            }
        }
        assert_eq!(times.iter().filter(|time| **time < 3600).count(), 5);
        assert_eq!(times[50] - times[49], DAY);
    }

    #[test]
    fn stored_rate_limit_applies_only_to_its_server() {
        let mut orders: OrderState =
            serde_json::from_str(include_str!("../testdata/v1/orders.json")).unwrap();
        let (early, late) = (
            "2027-01-01T23:00:00Z".parse().unwrap(),
            "2027-01-02T00:00:00Z".parse().unwrap(),
        );
        let mut config = Config::default();
        assert!(!orders.reset_backoff());
        assert!(!orders.may_order(&config, early) && orders.may_order(&config, late));
        config.acme_directory = orders.issued_by.clone().unwrap();
        assert!(orders.may_order(&config, early));
    }
}
