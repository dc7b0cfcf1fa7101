//! Copies a project's automatic certificates between a host and its cluster, with what it takes to renew them.
//!
//! The source stays as it is, so the project can return. A refusal writes nothing, and every step can be repeated.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use orc_base::{Error, Result, Time};
use orc_host::ingress::CertificateHandover;
use orc_host::ingress::table::KeyPair;
use serde_json::Value;

use crate::certificates::account;
use crate::certificates::adopted::{self, DIRECTORY, Keys, ZONES};
use crate::certificates::issuer::{certificate_name, orders_name};
use crate::certificates::local_ca;
use crate::certificates::renewal::{OrderState, Period, wildcard_of};
use crate::certificates::vault::{ADOPTED_KEY, Vault, digest, key_text};
use crate::config::Config;
use crate::config::acme::ProxyChallenge;

/// The vault and the own settings of a host or cluster.
pub struct CertificateStore {
    pub vault: Arc<dyn Vault>,
    pub config: Config,
}

pub(crate) struct Handover<'a> {
    pub(crate) request: &'a CertificateHandover,
    pub(crate) from: &'a CertificateStore,
    pub(crate) to: &'a CertificateStore,
    /// The hosts that already have automatic certificates at the destination.
    pub(crate) present: BTreeSet<String>,
    /// The directory with the cluster's DNS hooks.
    pub(crate) hooks: &'a Path,
}

impl Handover<'_> {
    /// Returns the names of the settings that the destination has newly adopted.
    pub(crate) async fn run(&self) -> Result<Vec<String>> {
        let source = adopted::effective(&*self.from.vault, &self.from.config).await?;
        let hosts = &self.request.hosts;
        let changed = if hosts
            .iter()
            .any(|host| source.local_domain(host) != Some("localhost"))
        {
            self.copy_settings(&source).await?
        } else {
            Vec::new()
        };
        for host in hosts {
            if let Some(domain) = source.local_domain(host) {
                self.copy_if_missing(&local_ca::vault_name(domain)).await?;
                continue;
            }
            // The key of an external account binding may work only once.
            self.copy_if_missing(&account::vault_name(&source)).await?;
            self.copy_certificate(&source, host, host).await?;
            let wildcard = wildcard_of(host);
            if !hosts.contains(&wildcard) {
                self.copy_certificate(&source, &wildcard, host).await?;
            }
        }
        Ok(changed)
    }

    async fn copy_settings(&self, source: &Config) -> Result<Vec<String>> {
        let CertificateStore { vault, config: own } = self.to;
        let mut keys = adopted::remainder(&own.certificate_keys, self.needed_settings(source));
        let mut entries = Vec::new();
        if let Some(account) = keys.get_mut("acme-eab") {
            entries.extend(self.adopt_key(account).await?);
        }
        if let Some(Value::Array(zones)) = keys.get_mut(ZONES) {
            for zone in zones {
                if let Some(Value::String(hook)) = zone.get_mut("hook") {
                    *hook = self.adopt_hook(hook)?;
                }
                if let Some(server) = zone.get_mut("rfc2136") {
                    entries.extend(self.adopt_key(server).await?);
                }
            }
        }
        // They apply only together with the server that they belong to.
        if keys.contains_key("acme-ca") || keys.contains_key("acme-eab") {
            keys.insert(DIRECTORY.to_owned(), source.acme_directory.as_str().into());
        }
        let before = adopted::load(&**vault).await?;
        let after = adopted::merge(&keys, before.clone());
        let changed: Vec<String> = after
            .keys()
            .filter(|key| after.get(*key) != before.get(*key))
            .cloned()
            .collect();
        if after != before {
            entries.push((adopted::NAME.to_owned(), serde_json::to_string(&after)?));
        }
        self.check(
            source,
            &adopted::apply(own, before)?,
            &adopted::apply(own, after)?,
        )?;
        for (name, text) in entries {
            vault.save(&name, &text).await?;
        }
        Ok(changed)
    }

    /// The source's settings, without the zones that the project does not use.
    fn needed_settings(&self, source: &Config) -> Keys {
        let hosts = &self.request.hosts;
        let zones: Value = adopted::zones(&source.certificate_keys)
            .zip(&source.acme_dns)
            .filter(|(_, zone)| {
                hosts
                    .iter()
                    .any(|host| source.dns_zone(host) == Some(*zone))
            })
            .map(|(given, _)| given.clone())
            .collect();
        let mut keys = source.certificate_keys.clone();
        keys.insert(ZONES.to_owned(), zones);
        keys
    }

    /// Points the `key-from` of `settings` to an entry of the vault, and returns that entry.
    async fn adopt_key(&self, settings: &mut Value) -> Result<Option<(String, String)>> {
        let Some(Value::String(source)) = settings.get_mut("key-from") else {
            return Ok(None);
        };
        let text = key_text(&*self.from.vault, source).await?;
        if !source.starts_with(ADOPTED_KEY) {
            *source = format!("{ADOPTED_KEY}{}", digest(source));
        }
        Ok(Some((source.clone(), text)))
    }

    /// A host names a hook by its path, and a cluster by its name in the directory of hooks.
    fn adopt_hook(&self, hook: &str) -> Result<String> {
        let name = hook.rsplit('/').next().unwrap_or(hook);
        let path = self.hooks.join(name);
        if !path.is_file() {
            return Err(Error::conflict(format!(
                "renewals need the DNS hook {hook}: install it as {} on every manager",
                path.display()
            )));
        }
        Ok(if self.request.to_cluster {
            name.to_owned()
        } else {
            path.display().to_string()
        })
    }

    /// Refuses to change how a name gets its certificate, unless the destination's own settings ask for it.
    fn check(&self, source: &Config, before: &Config, after: &Config) -> Result<()> {
        let (own, moved) = (&self.to.config.certificate_keys, &self.request.hosts);
        let is_chosen = |host: &str| {
            if source.local_domain(host) != after.local_domain(host) {
                // The default of `local-domains` depends on the server.
                own.contains_key("local-domains") || own.contains_key(DIRECTORY)
            } else if source.acme_directory == after.acme_directory {
                own.contains_key("acme-challenge") || self.to.config.dns_zone(host).is_some()
            } else {
                own.contains_key(DIRECTORY)
            }
        };
        let arriving = moved
            .iter()
            .filter(|host| !is_chosen(host))
            .map(|host| (host, source));
        let staying = self.present.difference(moved).map(|host| (host, before));
        for (host, config) in arriving.chain(staying) {
            let (old, new) = (issuer_of(config, host), issuer_of(after, host));
            if old != new {
                let place = if self.request.to_cluster {
                    "the annotation of the IngressClass orc"
                } else {
                    "`ingress` of daemon.json"
                };
                return Err(Error::conflict(format!(
                    "{host} would get its certificate from {new} instead of {old}: choose with `acme-directory`, `acme-challenge` and `local-domains` in {place}"
                )));
            }
        }
        Ok(())
    }

    async fn copy_if_missing(&self, name: &str) -> Result<()> {
        if let Some(text) = self.from.vault.load(name).await?
            && self.to.vault.load(name).await?.is_none()
        {
            self.to.vault.save(name, &text).await?;
        }
        Ok(())
    }

    /// Stores the source's certificate for `name` as that of `host`, unless the destination's lasts longer.
    async fn copy_certificate(&self, source: &Config, name: &str, host: &str) -> Result<()> {
        let (from, to) = (&self.from.vault, &self.to.vault);
        let stored = from.load(&orders_name(name)).await?.unwrap_or_default();
        let mut orders: OrderState = serde_json::from_str(&stored).unwrap_or_default();
        orders.reset_backoff();
        let directory = orders
            .issued_by
            .get_or_insert_with(|| source.acme_directory.clone());
        let Some(text) = from.load(&certificate_name(name, directory)).await? else {
            return Ok(());
        };
        let entry = certificate_name(host, directory);
        let present = to.load(&entry).await?.unwrap_or_default();
        if end_of(&present) <= end_of(&text) {
            to.save(&entry, &text).await?;
            let state = serde_json::to_string(&orders)?;
            to.save(&orders_name(host), &state).await?;
        }
        Ok(())
    }
}

fn issuer_of(config: &Config, host: &str) -> String {
    let server = &config.acme_directory;
    match config.local_domain(host) {
        Some(domain) => format!("the local CA of {domain}"),
        None if config.dns_zone(host).is_none()
            && config.acme_challenge == ProxyChallenge::TlsAlpn =>
        {
            format!("{server} by TLS-ALPN-01")
        }
        None => server.clone(),
    }
}

fn end_of(bundle: &str) -> Time {
    Period::from_certificate(&KeyPair::from_bundle(bundle))
        .unwrap_or_default()
        .end
}

#[cfg(test)]
mod tests;
