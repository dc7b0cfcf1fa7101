//! Updates a zone: the TXT record of a DNS-01 challenge (RFC 8555, section 8.4), and the address records of a
//! federation. The TXT record is always removed, even if the order fails or is cancelled.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use orc_base::{Context as _, Error, Result};

use crate::certificates::rfc2136::Primary;
use crate::certificates::vault::{Vault, mac_key};
use crate::config::acme::DnsZone;

/// Applies separately to adding and to removing the record.
pub(super) const UPDATE_TIMEOUT: Duration = Duration::from_secs(120);

/// The mechanism that updates a zone.
pub(crate) enum Provider {
    Rfc2136(Box<Primary>),
    Hook(PathBuf),
}

impl Provider {
    /// In a cluster the hook must be inside `hooks`; otherwise permission to edit the IngressClass would
    /// grant root on the leader.
    pub(crate) async fn new(
        zone: &DnsZone,
        vault: &dyn Vault,
        hooks: Option<&Path>,
    ) -> Result<Self> {
        if let Some(settings) = &zone.rfc2136 {
            let key = mac_key(vault, &settings.key_from).await?;
            return Ok(Self::Rfc2136(Box::new(Primary::new(
                &zone.zone.0,
                settings,
                key,
            )?)));
        }
        let hook = zone.hook.as_deref().unwrap_or_default();
        match hooks {
            None if hook.starts_with('/') => Ok(Self::Hook(hook.into())),
            None => Err(Error::invalid("hook: expected an absolute path")),
            Some(directory) if !hook.contains('/') => Ok(Self::Hook(directory.join(hook))),
            Some(directory) => Err(Error::invalid(format!(
                "hook: expected the name of a program in {} on every manager",
                directory.display()
            ))),
        }
    }

    /// Replaces the A and AAAA records of `name`.
    pub(crate) async fn set_addresses(
        &self,
        name: &str,
        ttl: u32,
        addresses: &BTreeSet<IpAddr>,
    ) -> Result<()> {
        match self {
            Self::Rfc2136(primary) => {
                with_timeout(primary.set_addresses(name, ttl, addresses)).await
            }
            Self::Hook(path) => {
                let mut arguments = vec!["addresses".into(), name.into(), ttl.to_string()];
                arguments.extend(addresses.iter().map(IpAddr::to_string));
                run_hook(path, &arguments).await
            }
        }
    }
}

async fn with_timeout(update: impl Future<Output = Result<()>>) -> Result<()> {
    let timed_out = |_| {
        Err(Error::timeout(format!(
            "no result within {}s",
            UPDATE_TIMEOUT.as_secs()
        )))
    };
    tokio::time::timeout(UPDATE_TIMEOUT, update)
        .await
        .unwrap_or_else(timed_out)
}

/// Its output is discarded because it may contain credentials.
async fn run_hook(hook: &Path, arguments: &[impl AsRef<OsStr>]) -> Result<()> {
    let run = async {
        let status = tokio::process::Command::new(hook)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .status()
            .await?;
        if status.success() {
            Ok(())
        } else {
            Err(Error::unavailable(status.to_string()))
        }
    };
    with_timeout(run)
        .await
        .context(|| format!("hook {}", hook.display()))
}

struct Record {
    provider: Provider,
    name: String,
    value: String,
}

impl Record {
    async fn set(&self, is_present: bool) -> Result<()> {
        let result = match &self.provider {
            Provider::Rfc2136(primary) => {
                with_timeout(primary.update(&self.name, &self.value, is_present)).await
            }
            // The arguments of lego's `exec` provider.
            Provider::Hook(path) => {
                run_hook(
                    path,
                    &[
                        if is_present { "present" } else { "cleanup" },
                        &self.name,
                        &self.value,
                    ],
                )
                .await
            }
        };
        result.context(|| format!("update {}", self.name))
    }

    async fn remove(&self) {
        if let Err(error) = self.set(false).await {
            tracing::warn!(%error, "remove the record of a DNS-01 challenge");
        }
    }
}

/// Removes the record on drop. It is armed before the record is added, because a failed update may still have
/// taken effect.
#[derive(Default)]
pub(super) struct Challenge(Option<Record>);

impl Challenge {
    pub(super) async fn present(
        &mut self,
        provider: Provider,
        host: &str,
        value: String,
    ) -> Result<()> {
        let name = format!("_acme-challenge.{}.", host.trim_start_matches("*."));
        self.0
            .insert(Record {
                provider,
                name,
                value,
            })
            .set(true)
            .await
    }

    /// Unlike dropping, this waits for the removal, so it cannot race with the next order for the same name.
    pub(super) async fn clean_up(mut self) {
        if let Some(record) = &self.0 {
            record.remove().await;
        }
        self.0 = None;
    }
}

impl Drop for Challenge {
    fn drop(&mut self) {
        if let (Some(record), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current())
        {
            runtime.spawn(async move { record.remove().await });
        }
    }
}
