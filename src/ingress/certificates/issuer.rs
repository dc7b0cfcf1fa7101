//! Keeps a valid certificate for each host that asks for one.
//!
//! One ACME order runs at a time, in the background. A certificate is renewed after two thirds of its life, and stays
//! in use while that fails.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use orc_base::{Error, Result, Time};
use orc_host::ingress::CertificateState;
use orc_host::ingress::table::KeyPair;
use tokio::sync::{Mutex, watch};
use tokio_util::task::AbortOnDropHandle;

use crate::certificates::acme;
use crate::certificates::local_ca;
use crate::certificates::vault::{Vault, digest};
use crate::config::Config;

const AUTHORITY: &str = "local-ca";
const ORDER_TIMEOUT: Duration = Duration::from_secs(180);
/// Let's Encrypt allows five failed validations an hour. The delay doubles.
const FIRST_RETRY: Duration = Duration::from_secs(120);
const LAST_RETRY: Duration = Duration::from_secs(3600);

type Challenges = BTreeMap<String, String>;

/// The automatic certificates of a host or cluster.
pub struct Issuer {
    vault: Arc<dyn Vault>,
    /// For a cluster: the vault of the leader's host.
    host_vault: Option<Arc<dyn Vault>>,
    config: Config,
    authority: Option<KeyPair>,
    hosts: BTreeMap<String, Certificate>,
    order: Option<(String, AbortOnDropHandle<Result<KeyPair>>)>,
    wanted: watch::Sender<Challenges>,
    served: watch::Sender<Challenges>,
}

#[derive(Default)]
struct Certificate {
    pair: Option<KeyPair>,
    error: Option<String>,
    due: Time,
    delay: Duration,
}

impl Certificate {
    fn record(&mut self, host: &str, result: Result<KeyPair>, now: Time) {
        match result.and_then(|pair| Ok((renewal(&pair)?, pair))) {
            Ok((due, pair)) => {
                *self = Self {
                    pair: Some(pair),
                    due,
                    ..Self::default()
                }
            }
            Err(error) => {
                let error = error.within(format!("get a certificate for {host}"));
                tracing::warn!("{error}");
                self.delay = (self.delay * 2).clamp(FIRST_RETRY, LAST_RETRY);
                (self.error, self.due) = (Some(error.to_string()), now.plus(self.delay));
            }
        }
    }
}

impl Issuer {
    /// One that has loaded nothing yet.
    pub fn new(vault: Arc<dyn Vault>) -> Self {
        Self {
            vault,
            host_vault: None,
            config: Config::default(),
            authority: None,
            hosts: BTreeMap::new(),
            order: None,
            wanted: watch::Sender::default(),
            served: watch::Sender::default(),
        }
    }

    /// One for a cluster. Unless that has a local CA, it takes the one of the leader's host, which the user may trust already.
    pub fn of_cluster(vault: Arc<dyn Vault>, host_vault: Arc<dyn Vault>) -> Self {
        Self {
            host_vault: Some(host_vault),
            ..Self::new(vault)
        }
    }

    /// Copies the host's local CA, if it has one, before another manager can become the leader.
    pub async fn adopt_authority(&self) -> Result<()> {
        if let Some(host) = &self.host_vault
            && let Some(text) = host.load(AUTHORITY).await?
            && self.vault.load(AUTHORITY).await?.is_none()
        {
            self.vault.save(AUTHORITY, &text).await?;
        }
        Ok(())
    }

    /// Takes the next step for these hosts. Call it about every second.
    pub async fn refresh(&mut self, hosts: BTreeSet<String>, config: &Config, now: Time) {
        if self.config != *config {
            (self.config, self.order) = (config.clone(), None);
            self.hosts.retain(|host, _| local_ca::is_local(host));
        }
        self.hosts.retain(|host, _| hosts.contains(host));
        self.order.take_if(|(host, _)| !hosts.contains(host));
        if let Some((host, task)) = self.order.take_if(|(_, task)| task.is_finished()) {
            let result = task
                .await
                .unwrap_or_else(|error| Err(Error::internal(error.to_string())));
            self.hosts
                .entry(host.clone())
                .or_default()
                .record(&host, result, now);
        }
        if self.order.is_none() {
            self.wanted.send_replace(Challenges::new());
        }
        for host in hosts {
            let held = self.hosts.get(&host);
            if held.is_none_or(|held| held.due <= now)
                && let Some(result) = self.obtain(&host, held.is_none(), now).await.transpose()
            {
                self.hosts
                    .entry(host.clone())
                    .or_default()
                    .record(&host, result, now);
            }
            self.hosts.entry(host).or_default();
        }
    }

    /// `None` while it is being ordered.
    async fn obtain(&mut self, host: &str, is_new: bool, now: Time) -> Result<Option<KeyPair>> {
        if local_ca::is_local(host) {
            return local_ca::issue(self.load_authority(now).await?, host, now).map(Some);
        }
        if host.is_empty() || host.starts_with('*') {
            return Err(Error::unsupported(
                "ACME over HTTP cannot issue wildcards: use `tls: {secret: NAME}`",
            ));
        }
        let name = format!(
            "certificate-{}",
            digest(&format!("{host} {}", self.config.acme_directory))
        );
        let has_failed = |held: &Certificate| held.pair.is_none() && held.error.is_some();
        if (is_new || self.hosts.get(host).is_some_and(has_failed))
            && let Some(pair) = self
                .vault
                .load(&name)
                .await?
                .as_deref()
                .map(KeyPair::from_bundle)
            && orc_proxy::check_certificate(&pair).is_ok()
        {
            return Ok(Some(pair));
        }
        if self.order.is_none() {
            self.order = Some((host.to_owned(), self.start_order(host.to_owned(), name)));
        }
        Ok(None)
    }

    fn start_order(&self, host: String, name: String) -> AbortOnDropHandle<Result<KeyPair>> {
        let (config, vault) = (self.config.clone(), self.vault.clone());
        let (wanted, served) = (self.wanted.clone(), self.served.clone());
        let publish = move |token: String, answer| {
            wanted.send_replace([(token.clone(), answer)].into());
            let mut served = served.subscribe();
            async move { drop(served.wait_for(|served| served.contains_key(&token)).await) }
        };
        AbortOnDropHandle::new(tokio::spawn(async move {
            let order =
                tokio::time::timeout(ORDER_TIMEOUT, acme::order(&config, &*vault, &host, publish));
            let late = |_| {
                Error::timeout(format!(
                    "the order took more than {}s",
                    ORDER_TIMEOUT.as_secs()
                ))
            };
            let pair = order.await.map_err(late)??;
            orc_proxy::check_certificate(&pair)?;
            vault.save(&name, &bundle(&pair)).await?;
            tracing::info!(host, "got a certificate");
            Ok(pair)
        }))
    }

    async fn load_authority(&mut self, now: Time) -> Result<&KeyPair> {
        let pair = match self.authority.take() {
            Some(pair) => pair,
            None => match self.vault.load(AUTHORITY).await? {
                Some(text) => KeyPair::from_bundle(&text),
                None => {
                    let pair =
                        host_authority(self.host_vault.as_deref().unwrap_or(&*self.vault), now)
                            .await?;
                    self.adopt_authority().await?;
                    pair
                }
            },
        };
        Ok(self.authority.insert(pair))
    }

    /// Says which challenges all proxies serve.
    pub fn set_served(&self, challenges: &Challenges) {
        self.served.send_replace(challenges.clone());
    }

    pub(crate) fn challenges(&self) -> Challenges {
        self.wanted.borrow().clone()
    }

    pub(crate) fn authority(&self) -> Option<String> {
        self.authority.as_ref().map(|pair| pair.chain.clone())
    }

    /// `None` if the host has no automatic certificate.
    pub(crate) fn state(&self, host: &str) -> Option<CertificateState> {
        let held = self.hosts.get(host)?;
        Some(match (&held.error, &held.pair) {
            (Some(error), _) => CertificateState::Failed(error.clone()),
            (None, None) => CertificateState::Ordering,
            (None, Some(_)) if local_ca::is_local(host) => CertificateState::Local,
            (None, Some(_)) => CertificateState::Acme,
        })
    }

    /// The certificate of a host, and why the last attempt to get one failed.
    pub(crate) fn get(&self, host: &str) -> (Option<&KeyPair>, Option<&str>) {
        self.hosts.get(host).map_or((None, None), |held| {
            (held.pair.as_ref(), held.error.as_deref())
        })
    }
}

/// Loads or creates the local CA of a host.
async fn host_authority(vault: &dyn Vault, now: Time) -> Result<KeyPair> {
    // The issuers of the host and of its cluster may both need it first.
    static CREATION: Mutex<()> = Mutex::const_new(());
    let _guard = CREATION.lock().await;
    if let Some(text) = vault.load(AUTHORITY).await? {
        return Ok(KeyPair::from_bundle(&text));
    }
    let text = bundle(&local_ca::create(now)?);
    vault.save(AUTHORITY, &text).await?;
    Ok(KeyPair::from_bundle(&text))
}

fn bundle(pair: &KeyPair) -> String {
    format!("{}\n{}", pair.chain.trim_end(), pair.key)
}

fn renewal(pair: &KeyPair) -> Result<Time> {
    let invalid = || Error::invalid("the certificate is not X.509 in PEM");
    let (_, pem) =
        x509_parser::pem::parse_x509_pem(pair.chain.as_bytes()).map_err(|_| invalid())?;
    let validity = pem.parse_x509().map_err(|_| invalid())?.validity().clone();
    let (first, last) = (
        validity.not_before.timestamp(),
        validity.not_after.timestamp(),
    );
    Ok(Time::from_secs(last - (last - first) / 3))
}
