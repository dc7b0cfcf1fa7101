//! The ACME account. One is stored per combination of server and external account binding.

use instant_acme::{Account, ExternalAccountKey, NewAccount};
use orc_base::{Context as _, Result};
use serde_json::{Value, json};

use crate::certificates::transport::{RetryAfter, account_builder, request_error};
use crate::certificates::vault::{Vault, digest, mac_key};
use crate::config::Config;

/// The field of the stored credentials that holds the address last sent to the server. Release 0.2.0 did not
/// store it.
const EMAIL_FIELD: &str = "email";

pub(super) fn vault_name(config: &Config) -> String {
    let external = config
        .acme_eab
        .as_ref()
        .map(|account| format!(" {}", account.key_id));
    format!(
        "account-{}",
        digest(&format!(
            "{}{}",
            config.acme_directory,
            external.unwrap_or_default()
        ))
    )
}

fn contact(config: &Config) -> Option<String> {
    config
        .acme_email
        .as_ref()
        .map(|email| format!("mailto:{email}"))
}

/// Opens the stored account, and sends a changed `acme-email` to the server.
pub(super) async fn open(
    config: &Config,
    vault: &dyn Vault,
    retry_after: &RetryAfter,
) -> Result<Option<Account>> {
    let Some(text) = vault.load(&vault_name(config)).await? else {
        return Ok(None);
    };
    let account = account_builder(config, retry_after)?
        .from_credentials(serde_json::from_str(&text)?)
        .await
        .map_err(request_error)?;
    let stored: Value = serde_json::from_str(&text)?;
    if stored.get(EMAIL_FIELD) != Some(&json!(config.acme_email)) {
        let contact = contact(config);
        match account.update_contacts(contact.as_deref().as_slice()).await {
            Ok(()) => save(config, vault, stored).await?,
            // A rejected address must not block renewals.
            Err(error) => tracing::warn!(%error, "send acme-email to the ACME server"),
        }
    }
    Ok(Some(account))
}

/// Registers a new account in place of the stored one.
pub(super) async fn register(
    config: &Config,
    vault: &dyn Vault,
    retry_after: &RetryAfter,
) -> Result<Account> {
    let mut binding = None;
    if let Some(external) = &config.acme_eab {
        let key = mac_key(vault, &external.key_from)
            .await
            .context(|| "acme-eab")?;
        binding = Some(ExternalAccountKey::new(external.key_id.clone(), &key));
    }
    let contact = contact(config);
    let contact = contact.as_deref();
    let new = NewAccount {
        contact: contact.as_slice(),
        terms_of_service_agreed: true,
        only_return_existing: false,
    };
    let created = account_builder(config, retry_after)?
        .create(&new, config.acme_directory.clone(), binding.as_ref())
        .await;
    if created
        .as_ref()
        .is_err_and(|error| is_problem(error, "externalAccountRequired"))
    {
        return Err(orc_base::Error::denied(
            "the ACME server requires an external account: set `acme-eab`",
        ));
    }
    let (account, credentials) = created
        .map_err(request_error)
        .context(|| "register an account")?;
    save(config, vault, serde_json::to_value(credentials)?).await?;
    Ok(account)
}

async fn save(config: &Config, vault: &dyn Vault, mut credentials: Value) -> Result<()> {
    credentials[EMAIL_FIELD] = json!(config.acme_email);
    vault
        .save(&vault_name(config), &credentials.to_string())
        .await
}

/// Whether the server responded with this error type of RFC 8555, 6.7.
pub(super) fn is_problem(error: &instant_acme::Error, name: &str) -> bool {
    matches!(error, instant_acme::Error::Api(problem) if problem.r#type == Some(format!("urn:ietf:params:acme:error:{name}")))
}
