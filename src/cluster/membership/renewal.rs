//! Renews the node's certificate, and reports when that keeps failing.
//!
//! The node authenticates with its current key, even if the certificate has expired. A failure never stops a container.

use std::sync::Arc;
use std::time::Duration;

use orc_apiserver::join::{self, ManagerClient};
use orc_base::metrics::{Collector, Gauge};
use orc_base::{Error, Kind, Result, Time};
use orc_kube::kinds::NODE;
use orc_kube::pki::peer::Peer;
use orc_kube::pki::renewal;
use orc_kube::{Object, Objects, Patch, Subresource, Target, WriteOptions};
use serde_json::json;
use tokio::time::Instant;

use crate::record::Identity;

const CONDITION: &str = "CertificateRenewalFailing";
/// Timers follow neither a suspended host nor a step of the wall clock, so the clock is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay after a failure doubles up to this.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);
/// The maximum delay during clock skew, when each attempt issues certificates.
const MAX_SKEW_RETRY_DELAY: Duration = Duration::from_secs(600);
/// Fewer failures in a row are normal while managers start.
const REPORT_AFTER: u32 = 3;
const WARN_INTERVAL: Duration = Duration::from_secs(3600);

static EXPIRY: Gauge = Gauge::new(
    "orc_node_certificate_expiration_timestamp_seconds",
    "When this node's certificate expires, in seconds since the Unix epoch.",
);
static FAILING: Gauge = Gauge::new(
    "orc_node_certificate_renewal_failing",
    "1 while this node cannot renew its certificate.",
);
pub(crate) static METRICS: &[&dyn Collector] = &[&EXPIRY, &FAILING];

/// The result of a renewal that a manager answered.
pub(crate) enum Outcome {
    Renewed,
    /// The new certificate is for another role or raft member.
    RoleChanged,
    Removed,
    /// Renewed, but this manager's clock disagrees with ours.
    ClockSkew(String),
}

/// Schedules renewals and counts their failures.
pub(crate) struct Renewer {
    identity: Arc<Identity>,
    /// Spreads the renewals of a cluster's nodes over time.
    jitter: u16,
    failures: u32,
    retry_at: Option<Instant>,
    warned_at: Option<Instant>,
}

impl Renewer {
    pub(crate) fn new(identity: Arc<Identity>) -> Self {
        identity.renewal_failure.send_replace(None);
        FAILING.with(&[]).set(0);
        Self {
            identity,
            jitter: u16::from_be_bytes(orc_base::id::random_bytes()),
            failures: 0,
            retry_at: None,
            warned_at: None,
        }
    }

    /// Waits until the certificate should be renewed, or a failed renewal repeated.
    pub(crate) async fn wait_until_due(&self) {
        let certificate = certificate(&self.identity);
        if let Some(certificate) = &certificate {
            EXPIRY.with(&[]).set(certificate.not_after.secs());
        }
        // A corrected clock ends the backoff.
        let was_due = self.retry_at.is_some() && self.is_due(certificate.as_ref());
        while self.is_due(certificate.as_ref()) == was_due
            && self.retry_at.is_none_or(|at| Instant::now() < at)
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn is_due(&self, certificate: Option<&Peer>) -> bool {
        let now = self.identity.clock().now();
        certificate.is_none_or(|current| !is_fresh(current, now, self.jitter))
    }

    /// Tries once. `None` if that failed.
    pub(crate) async fn attempt(&mut self) -> Option<Outcome> {
        let identity = self.identity.clone();
        let result = async { renew(&identity, &identity.manager_client()?).await }.await;
        match &result {
            Ok(Outcome::ClockSkew(manager)) => {
                let error = Error::invalid(format!(
                    "the clocks of this node and of manager {manager} differ: correct the wrong one"
                ));
                self.record_failure(error, MAX_SKEW_RETRY_DELAY);
            }
            Ok(_) => {
                if self.warned_at.is_some() {
                    tracing::info!("renewed this node's certificate");
                }
                *self = Self::new(identity);
                return result.ok();
            }
            Err(error) if error.kind() == Kind::Denied => {
                let error = Error::denied(format!(
                    "{error}; its containers keep running. If the managers were restored from a backup, restore a newer one, or run `orc swarm leave --force` here, `orc node rm {}` on a manager if it is listed, and `orc swarm join`",
                    identity.record().node
                ));
                self.record_failure(error, MAX_RETRY_DELAY);
            }
            Err(error) if self.failures > 0 || self.is_due(certificate(&identity).as_ref()) => {
                let error = Error::unavailable(format!(
                    "{error}; check that this node reaches a quorum of managers and can write to its data root"
                ));
                self.record_failure(error, MAX_RETRY_DELAY);
            }
            // A node that has lost its managers requests a renewal only to learn whether it is still a
            // member.
            Err(error) => tracing::debug!(%error, "renew this node's certificate"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        result.ok()
    }

    fn record_failure(&mut self, error: Error, max_delay: Duration) {
        self.failures = self.failures.saturating_add(1);
        let delay = POLL_INTERVAL * 2_u32.saturating_pow(self.failures);
        self.retry_at = Some(Instant::now() + delay.min(max_delay));
        if self.failures < REPORT_AFTER {
            return;
        }
        let is_skew = error.kind() == Kind::Invalid;
        let error = error.within(match certificate(&self.identity) {
            Some(current) if current.not_after <= self.identity.clock().now() && !is_skew => {
                format!(
                    "renew this node's certificate, which expired at {}",
                    current.not_after
                )
            }
            _ => "renew this node's certificate".to_owned(),
        });
        let previous = self
            .identity
            .renewal_failure
            .send_replace(Some(error.clone()));
        if previous.is_none_or(|previous| previous.kind() != error.kind())
            || self
                .warned_at
                .is_none_or(|at| at.elapsed() >= WARN_INTERVAL)
        {
            tracing::warn!("{error}");
            self.warned_at = Some(Instant::now());
        }
        FAILING.with(&[]).set(1);
    }
}

fn certificate(identity: &Identity) -> Option<Peer> {
    Peer::from_pem(&identity.record().join_response.grant.chain).ok()
}

/// Whether a certificate is valid and not yet due for renewal.
fn is_fresh(certificate: &Peer, now: Time, jitter: u16) -> bool {
    let (start, end) = (certificate.not_before, certificate.not_after);
    (start..renewal::renewal_time(start, end, jitter)).contains(&now)
}

/// Asks the managers in turn, because one may have a wrong clock.
pub(crate) async fn renew(identity: &Identity, client: &ManagerClient) -> Result<Outcome> {
    let _renewing = identity.renewal_lock.lock().await;
    let record = identity.record();
    let (mut issued, mut skewed, mut errors) = (None, None, Vec::new());
    for manager in &client.managers {
        match join::renew(&client.for_manager(manager), record.advertised_address()).await {
            Ok(None) => return Ok(Outcome::Removed),
            Ok(Some((response, key))) => {
                let certificate = Peer::from_pem(&response.grant.chain)?;
                issued = Some((response, key));
                if is_fresh(&certificate, identity.clock().now(), 0) {
                    // Agreement with this node's own manager does not disprove the skew, because both use the
                    // same clock.
                    skewed.take_if(|_| manager.node != record.node);
                    break;
                }
                skewed = Some(manager.node.clone());
            }
            Err(error) => errors.push(error),
        }
    }
    let Some((response, key)) = issued else {
        let error = errors
            .into_iter()
            .min_by_key(|error| error.kind() != Kind::Denied);
        return Err(error.unwrap_or_else(|| Error::unavailable("no known cluster managers")));
    };
    let is_same = !record.changes_role(&response);
    // A file permission error must not look like a rejection by the cluster.
    identity
        .apply_response(response, key)
        .map_err(|error| error.with_kind(Kind::Unavailable))?;
    if is_same {
        Ok(skewed.map_or(Outcome::Renewed, Outcome::ClockSkew))
    } else {
        Ok(Outcome::RoleChanged)
    }
}

/// The renewal error, if it locks this node out of its cluster so that no Node condition can report it.
pub(crate) fn lockout_error(identity: &Identity) -> Option<String> {
    let error = identity.renewal_failure.borrow().clone()?;
    let is_locked_out = match error.kind() {
        Kind::Denied => true,
        Kind::Unavailable => !certificate(identity)?.is_valid_at(identity.clock().now()),
        _ => false,
    };
    is_locked_out.then(|| error.to_string())
}

/// Keeps the condition of this node's `Node` current. It is absent while renewals work.
pub(crate) async fn report(
    identity: &Identity,
    objects: &dyn Objects,
    node: &Object,
) -> Result<()> {
    let message = identity
        .renewal_failure
        .borrow()
        .as_ref()
        .map(Error::to_string);
    let mut conditions = node.list(&["status", "conditions"]).iter();
    let reported = conditions.find(|condition| condition["type"] == CONDITION);
    if reported.and_then(|condition| condition["message"].as_str()) == message.as_deref() {
        return Ok(());
    }
    let condition = match message {
        None => json!({ "type": CONDITION, "$patch": "delete" }),
        Some(message) => json!({
            "type": CONDITION,
            "status": "True",
            "reason": "RenewalFailed",
            "message": message,
            "lastTransitionTime": orc_kube::format_time(identity.clock().now()),
        }),
    };
    let patch = Patch::Strategic(json!({ "status": { "conditions": [condition] } }));
    let target = Target::for_object(&NODE, node).with_subresource(Subresource::Status);
    objects
        .patch(&target, &patch, &WriteOptions::by("orc-node"))
        .await?;
    Ok(())
}

#[cfg(test)]
mod tests;
