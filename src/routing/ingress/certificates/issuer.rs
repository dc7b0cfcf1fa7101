//! Issues and renews the automatic certificate of each host that needs one.
//!
//! One ACME job runs at a time, in the background. A certificate stays in use until it is replaced, even if
//! the ACME server changes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use orc_base::{Error, Result, Time};
use orc_host::ingress::CertificateState;
use orc_host::ingress::table::KeyPair;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

use crate::certificates::account;
use crate::certificates::acme;
use crate::certificates::adopted;
use crate::certificates::dns;
use crate::certificates::identity::ProxyIdentity;
use crate::certificates::local_ca;
use crate::certificates::renewal::{INITIAL_BACKOFF, OrderState, Period, is_within, wildcard_of};
use crate::certificates::transport::RetryAfter;
use crate::certificates::vault::{Vault, digest};
use crate::config::Config;

const ORDER_TIMEOUT: Duration = Duration::from_secs(180);
/// How often renewal information is fetched by default. The next two constants bound the server's
/// `Retry-After` (RFC 9773, section 4.3).
const CHECK_INTERVAL: Duration = Duration::from_secs(6 * 3600);
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(60);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(86_400);
/// Limits orders to one per this interval if the server suggests renewing every new certificate immediately.
const MIN_SUGGESTED_AGE: Duration = Duration::from_secs(3600);

type Challenges = BTreeMap<String, String>;

/// The automatic certificates of a host or cluster.
pub struct Issuer {
    vault: Arc<dyn Vault>,
    /// For a cluster: the vault of the leader's host.
    host_vault: Option<Arc<dyn Vault>>,
    /// The settings in effect, including adopted ones.
    config: Config,
    /// The settings that `config` was derived from, or why the adopted ones cannot be read.
    own_config: Result<Config>,
    identity: ProxyIdentity,
    /// For a cluster: the directory with the DNS hooks that it may run.
    hooks: Option<PathBuf>,
    /// The local CAs, by domain.
    local_cas: BTreeMap<String, KeyPair>,
    hosts: BTreeMap<String, Certificate>,
    job: Option<(String, AbortOnDropHandle<Outcome>)>,
    pending_challenges: watch::Sender<Challenges>,
    served_challenges: watch::Sender<Challenges>,
}

/// The result of a background job.
enum Outcome {
    /// The order's result and the server's `Retry-After`.
    Order(Result<KeyPair>, Option<Duration>),
    RenewalWindow(Result<Option<(Period, Option<Duration>)>>),
}

#[derive(Clone, Default)]
struct Certificate {
    pair: Option<KeyPair>,
    validity: Period,
    error: Option<String>,
    orders: OrderState,
    /// Whether the vault was read with the current settings.
    is_loaded: bool,
    /// When a step other than an order last failed.
    failed_at: Option<Time>,
    /// The renewal time that was picked from the server's window.
    suggested: Option<Time>,
    renewed_at: Time,
    next_check: Time,
}

impl Certificate {
    fn set(&mut self, pair: KeyPair) -> Result<()> {
        self.validity = Period::from_certificate(&pair)?;
        self.pair = Some(pair);
        (self.error, self.suggested, self.next_check) = (None, None, Time::EPOCH);
        Ok(())
    }

    fn is_due(&self, now: Time) -> bool {
        now >= self.validity.renewal_time()
            || self.suggested.is_some_and(|at| now >= at)
                && !is_within(self.renewed_at, MIN_SUGGESTED_AGE, now)
    }
}

impl Issuer {
    pub fn new(vault: Arc<dyn Vault>) -> Self {
        Self {
            vault,
            host_vault: None,
            config: Config::default(),
            own_config: Ok(Config::default()),
            identity: ProxyIdentity::default(),
            hooks: None,
            local_cas: BTreeMap::new(),
            hosts: BTreeMap::new(),
            job: None,
            pending_challenges: watch::Sender::default(),
            served_challenges: watch::Sender::default(),
        }
    }

    /// An issuer for a cluster. If the cluster has no local CA, it adopts that of the leader's host, which
    /// the user may already trust.
    pub fn for_cluster(vault: Arc<dyn Vault>, host_vault: Arc<dyn Vault>, hooks: PathBuf) -> Self {
        Self {
            host_vault: Some(host_vault),
            hooks: Some(hooks),
            ..Self::new(vault)
        }
    }

    /// Copies the host's local CAs into the cluster's vault, so that they survive a change of leader.
    pub async fn adopt_local_cas(&self) -> Result<()> {
        let Some(host) = &self.host_vault else {
            return Ok(());
        };
        for name in host.list(local_ca::PREFIX).await? {
            if let Some(text) = host.load(&name).await?
                && self.vault.load(&name).await?.is_none()
            {
                self.vault.save(&name, &text).await?;
            }
        }
        Ok(())
    }

    /// Advances issuance and renewal for `hosts`. Call it about once a second.
    pub async fn refresh(&mut self, hosts: BTreeSet<String>, config: &Config, now: Time) {
        // A new host may have brought settings.
        let has_new_host = hosts.iter().any(|host| !self.hosts.contains_key(host));
        if has_new_host || self.own_config.as_ref().ok() != Some(config) {
            self.configure(config).await;
        }
        self.job.take_if(|(host, _)| !hosts.contains(host));
        let removed = Vec::from_iter(
            self.hosts
                .keys()
                .filter(|host| !hosts.contains(*host))
                .cloned(),
        );
        for host in removed {
            // Reset the backoff: users retry by redeploying a route after fixing its DNS.
            if let Some(mut certificate) = self.hosts.remove(&host)
                && certificate.orders.reset_backoff()
            {
                self.save_orders(&host, &certificate.orders).await;
            }
        }
        for host in hosts {
            // Work on a copy, so that cancelling this future loses no certificate.
            let mut certificate = self.hosts.get(&host).cloned().unwrap_or_default();
            if let Some((_, job)) = self
                .job
                .take_if(|(owner, job)| *owner == host && job.is_finished())
            {
                let panicked = |error: JoinError| {
                    Outcome::Order(Err(Error::internal(error.to_string())), None)
                };
                self.apply_outcome(
                    &host,
                    &mut certificate,
                    job.await.unwrap_or_else(panicked),
                    now,
                )
                .await;
            }
            if !certificate
                .failed_at
                .is_some_and(|at| is_within(at, INITIAL_BACKOFF, now))
                && let Err(error) = self.step(&host, &mut certificate, now).await
            {
                certificate.error = Some(log_failure(&host, error).to_string());
                certificate.failed_at = Some(now);
            }
            self.hosts.insert(host, certificate);
        }
        if self.job.is_none() {
            self.pending_challenges.send_replace(Challenges::new());
        }
    }

    async fn configure(&mut self, own: &Config) {
        match adopted::effective(&*self.vault, own).await {
            Ok(config) if config == self.config && self.own_config.as_ref().ok() == Some(own) => {}
            Ok(config) => {
                (self.config, self.own_config, self.job) = (config, Ok(own.clone()), None);
                for certificate in self.hosts.values_mut() {
                    (certificate.is_loaded, certificate.failed_at) = (false, None);
                }
            }
            Err(error) => self.own_config = Err(error),
        }
    }

    async fn step(&mut self, host: &str, certificate: &mut Certificate, now: Time) -> Result<()> {
        if let Some(domain) = self.config.local_domain(host).map(str::to_owned) {
            if !certificate.is_loaded || certificate.is_due(now) || now < certificate.validity.start
            {
                certificate.set(local_ca::issue(
                    &self.load_local_ca(domain, now).await?,
                    host,
                    now,
                )?)?;
                certificate.is_loaded = true;
            }
            return Ok(());
        }
        if !certificate.is_loaded {
            self.load(host, certificate, now).await?;
        }
        // Without the adopted settings, an order could go to the wrong CA.
        self.own_config.as_ref().map_err(Error::clone)?;
        if host.is_empty() || host.starts_with('*') && self.config.dns_zone(host).is_none() {
            return Err(Error::unsupported(
                "ACME issues wildcards only by DNS-01: add the zone to `acme-dns`, or use `tls: {secret: NAME}`",
            ));
        }
        let is_from_server =
            certificate.orders.issued_by.as_ref() == Some(&self.config.acme_directory);
        let needs_order = !is_from_server || certificate.is_due(now);
        // A wildcard sorts before the names that it covers, so its state is current.
        if needs_order
            && !host.starts_with('*')
            && let Some(wildcard) = self.hosts.get(&wildcard_of(host))
            && (wildcard.error.is_none() || now < wildcard.validity.end)
        {
            // The host stays due, so it gets its own order once the wildcard is gone.
            if now < wildcard.validity.end {
                certificate.pair.clone_from(&wildcard.pair);
            }
            certificate.error = None;
            return Ok(());
        }
        let failure = certificate
            .orders
            .failure(&self.config)
            .filter(|_| needs_order);
        certificate.error = failure.map(|failure| failure.error.clone());
        if self.job.is_some() {
            return Ok(());
        }
        if needs_order {
            // If our clock is ahead of the server's, even a new certificate looks due.
            let pause = certificate
                .validity
                .renewal_time()
                .since(certificate.validity.start)
                / 2;
            let is_too_soon = is_from_server
                && certificate.validity.renewal_time() <= certificate.renewed_at
                && is_within(certificate.renewed_at, pause, now);
            if !is_too_soon && certificate.orders.may_order(&self.config, now) {
                let replaces = certificate.pair.clone().filter(|_| is_from_server);
                self.job = Some((host.to_owned(), self.start_order(host.to_owned(), replaces)));
            }
        } else if !is_within(now, MAX_CHECK_INTERVAL * 2, certificate.next_check)
            && let Some(pair) = certificate.pair.clone()
        {
            let (config, vault) = (self.config.clone(), self.vault.clone());
            let check = async move {
                // A change of settings triggers this check, so a new contact address is sent without waiting
                // for the next order.
                if let Err(error) = account::open(&config, &*vault, &RetryAfter::default()).await {
                    tracing::warn!(%error, "open the ACME account");
                }
                Outcome::RenewalWindow(acme::renewal_window(&config, &pair).await)
            };
            self.job = Some((host.to_owned(), AbortOnDropHandle::new(tokio::spawn(check))));
        }
        Ok(())
    }

    /// Loads the stored certificate from the configured server, falling back to the one that was in use.
    async fn load(&self, host: &str, certificate: &mut Certificate, now: Time) -> Result<()> {
        let stored = self.vault.load(&orders_name(host)).await?;
        certificate.orders = stored
            .and_then(|text| serde_json::from_str(&text).ok())
            .unwrap_or_default();
        // Release 0.2.0 did not store the server.
        let previous = certificate
            .orders
            .issued_by
            .clone()
            .unwrap_or_else(|| Config::default().acme_directory);
        let mut found = Vec::new();
        for directory in [self.config.acme_directory.clone(), previous] {
            let text = self.vault.load(&certificate_name(host, &directory)).await?;
            if let Some(pair) = text.as_deref().map(KeyPair::from_bundle)
                && orc_proxy::check_certificate(&pair).is_ok()
            {
                found.push((Period::from_certificate(&pair)?.end <= now, directory, pair));
            }
        }
        if let Some((_, directory, pair)) = found
            .into_iter()
            .min_by_key(|(has_expired, ..)| *has_expired)
        {
            certificate.set(pair)?;
            if certificate.orders.issued_by.replace(directory.clone()) != Some(directory) {
                self.save_orders(host, &certificate.orders).await;
            }
        }
        certificate.is_loaded = true;
        Ok(())
    }

    async fn apply_outcome(
        &self,
        host: &str,
        certificate: &mut Certificate,
        outcome: Outcome,
        now: Time,
    ) {
        match outcome {
            Outcome::Order(result, retry_after) => {
                let is_renewal = certificate.pair.is_some();
                match result.and_then(|pair| certificate.set(pair)) {
                    Ok(()) => {
                        certificate.renewed_at = if is_renewal { now } else { Time::EPOCH };
                        certificate.orders = OrderState {
                            issued_by: Some(self.config.acme_directory.clone()),
                            failure: None,
                        };
                        // Use the CA's time, so that a wrong local clock cannot cause a removal.
                        if let Err(error) = self.remove_unused(certificate.validity.start).await {
                            tracing::warn!(%error, "remove expired certificates");
                        }
                    }
                    Err(error) => certificate.orders.record_failure(
                        &log_failure(host, error),
                        retry_after,
                        &self.config,
                        now,
                    ),
                }
                self.save_orders(host, &certificate.orders).await;
            }
            Outcome::RenewalWindow(result) => {
                let mut interval = CHECK_INTERVAL;
                match result {
                    Ok(Some((Period { start, end }, retry_after))) => {
                        let [fraction] = orc_base::id::random_bytes::<1>();
                        certificate.suggested =
                            Some(start.plus(end.since(start) / 256 * u32::from(fraction)));
                        interval = retry_after.unwrap_or(interval);
                    }
                    Ok(None) => {}
                    Err(error) => {
                        tracing::warn!(host, %error, "fetch a certificate's renewal information");
                    }
                }
                certificate.next_check =
                    now.plus(interval.clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL));
            }
        }
    }

    /// Removes the certificates that have expired, and the order state of hosts without a route.
    async fn remove_unused(&self, now: Time) -> Result<()> {
        for name in self.vault.list("certificate-").await? {
            if let Some(text) = self.vault.load(&name).await?
                && Period::from_certificate(&KeyPair::from_bundle(&text))
                    .is_ok_and(|period| period.end < now)
            {
                self.vault.remove(&name).await?;
            }
        }
        let used = BTreeSet::from_iter(self.hosts.keys().map(|host| orders_name(host)));
        for name in self.vault.list("orders-").await? {
            if !used.contains(&name) {
                self.vault.remove(&name).await?;
            }
        }
        Ok(())
    }

    /// Only logs errors: a full disk must not take a certificate out of use.
    async fn save_orders(&self, host: &str, orders: &OrderState) {
        let text = serde_json::json!(orders).to_string();
        if let Err(error) = self.vault.save(&orders_name(host), &text).await {
            tracing::warn!(host, %error, "save the state of certificate orders");
        }
    }

    fn start_order(&self, host: String, replaces: Option<KeyPair>) -> AbortOnDropHandle<Outcome> {
        let (config, vault) = (self.config.clone(), self.vault.clone());
        let (pending, served) = (
            self.pending_challenges.clone(),
            self.served_challenges.clone(),
        );
        let publish = move |name: String, answer: String| {
            pending.send_replace([(name.clone(), answer.clone())].into());
            let mut served = served.subscribe();
            async move {
                drop(
                    served
                        .wait_for(|served| served.get(&name) == Some(&answer))
                        .await,
                );
            }
        };
        let hooks = self.hooks.clone();
        let dns_timeout = config
            .dns_zone(&host)
            .map(|zone| zone.delay() + dns::UPDATE_TIMEOUT * 2);
        let timeout = ORDER_TIMEOUT + dns_timeout.unwrap_or_default();
        let retry_after = RetryAfter::default();
        let order_retry_after = retry_after.clone();
        let order = async move {
            let order = tokio::time::timeout(
                timeout,
                acme::order(
                    &config,
                    &*vault,
                    hooks.as_deref(),
                    &host,
                    replaces.as_ref(),
                    &order_retry_after,
                    publish,
                ),
            );
            let timed_out =
                |_| Error::timeout(format!("the order took more than {}s", timeout.as_secs()));
            let pair = order.await.map_err(timed_out)??;
            orc_proxy::check_certificate(&pair)?;
            vault
                .save(
                    &certificate_name(&host, &config.acme_directory),
                    &bundle(&pair),
                )
                .await?;
            tracing::info!(host, "got a certificate");
            Ok::<_, Error>(pair)
        };
        AbortOnDropHandle::new(tokio::spawn(async move {
            Outcome::Order(order.await, retry_after.get().copied())
        }))
    }

    async fn load_local_ca(&mut self, domain: String, now: Time) -> Result<KeyPair> {
        let name = local_ca::vault_name(&domain);
        let mut pair = match self.local_cas.get(&domain) {
            Some(pair) => pair.clone(),
            None => match self.vault.load(&name).await? {
                Some(text) => KeyPair::from_bundle(&text),
                None => {
                    let pair = host_local_ca(
                        self.host_vault.as_deref().unwrap_or(&*self.vault),
                        &domain,
                        now,
                    )
                    .await?;
                    self.adopt_local_cas().await?;
                    pair
                }
            },
        };
        if let Some(extended) = local_ca::extend(&pair, &domain, now)? {
            self.vault.save(&name, &bundle(&extended)).await?;
            tracing::warn!("extended the local CA: update your trust store from `orc route ca`");
            pair = extended;
        }
        self.local_cas.insert(domain, pair.clone());
        Ok(pair)
    }

    /// Keeps the proxy's own certificate valid while a route needs it.
    pub async fn refresh_identity(&mut self, is_needed: bool, now: Time) {
        if is_needed {
            self.identity.refresh(&*self.vault, now).await;
        }
    }

    /// The trust bundle for service identities and the proxy's client certificate, or the error that
    /// prevented issuing them.
    pub(crate) fn identity(&self) -> Result<(&str, &KeyPair), &str> {
        self.identity.get()
    }

    /// Records which challenges all proxies now serve.
    pub fn set_served(&self, challenges: &Challenges) {
        self.served_challenges.send_replace(challenges.clone());
    }

    pub(crate) fn challenges(&self) -> Challenges {
        self.pending_challenges.borrow().clone()
    }

    pub(crate) fn local_cas(&self) -> Vec<String> {
        self.local_cas
            .values()
            .map(|pair| pair.chain.clone())
            .collect()
    }

    /// `None` if the host has no automatic certificate.
    pub(crate) fn state(&self, host: &str) -> Option<CertificateState> {
        let certificate = self.hosts.get(host)?;
        Some(match (&certificate.error, &certificate.pair) {
            (Some(error), _) => CertificateState::Failed(error.clone()),
            (None, None) => CertificateState::Ordering,
            (None, Some(_)) if self.config.local_domain(host).is_some() => CertificateState::Local,
            (None, Some(_)) => CertificateState::Acme,
        })
    }

    /// The certificate of a host, and why the last attempt to get one failed.
    pub(crate) fn get(&self, host: &str) -> (Option<&KeyPair>, Option<&str>) {
        self.hosts.get(host).map_or((None, None), |certificate| {
            (certificate.pair.as_ref(), certificate.error.as_deref())
        })
    }
}

/// Loads or creates the local CA of a host.
async fn host_local_ca(vault: &dyn Vault, domain: &str, now: Time) -> Result<KeyPair> {
    // The host's issuer and the cluster's issuer may race to create it.
    static CREATION: Mutex<()> = Mutex::const_new(());
    let _guard = CREATION.lock().await;
    let name = local_ca::vault_name(domain);
    if let Some(text) = vault.load(&name).await? {
        return Ok(KeyPair::from_bundle(&text));
    }
    let text = bundle(&local_ca::create(domain, now)?);
    vault.save(&name, &text).await?;
    Ok(KeyPair::from_bundle(&text))
}

fn bundle(pair: &KeyPair) -> String {
    format!("{}\n{}", pair.chain.trim_end(), pair.key)
}

pub(super) fn certificate_name(host: &str, directory: &str) -> String {
    format!("certificate-{}", digest(&format!("{host} {directory}")))
}

pub(super) fn orders_name(host: &str) -> String {
    format!("orders-{}", digest(host))
}

fn log_failure(host: &str, error: Error) -> Error {
    let error = error.within(format!("get a certificate for {host}"));
    tracing::warn!("{error}");
    error
}
