//! The join tokens that `join-token` prints. The store holds only their hashes, so each manager caches the
//! tokens that it created for as long as they are valid.

use std::time::Duration;

use orc_apiserver::membership::Membership;
use orc_base::{Result, Time};
use orc_kube::pki::identity::Role;
use orc_kube::pki::token::JoinToken;
use tokio::sync::Mutex;

/// A token that expires sooner than this is no longer printed.
const MIN_REMAINING_LIFETIME: Duration = Duration::from_secs(1800);

/// The join tokens in plaintext.
pub(crate) struct JoinTokens {
    pub(crate) worker: String,
    pub(crate) manager: String,
}

/// The tokens that this manager created.
#[derive(Default)]
pub(crate) struct TokenCache(Mutex<Vec<(Role, JoinToken)>>);

impl TokenCache {
    /// Returns a token for each role, and creates one if no cached token has enough lifetime left.
    pub(crate) async fn current(&self, members: &Membership, now: Time) -> Result<JoinTokens> {
        let mut cached = self.0.lock().await;
        let stored = members.tokens().await?;
        let is_valid = |token: &JoinToken| {
            let mut stored = stored.iter();
            stored.any(|stored| {
                stored.id == token.id && stored.expires > now.plus(MIN_REMAINING_LIFETIME)
            })
        };
        cached.retain(|(_, token)| is_valid(token));
        for role in [Role::Worker, Role::Manager] {
            if !cached.iter().any(|(other, _)| *other == role) {
                cached.push((role, members.create_token(role, None, None).await?));
            }
        }
        let text = |role| {
            let found = cached.iter().find(|(other, _)| *other == role);
            found
                .map(|(_, token)| token.expose_secret())
                .unwrap_or_default()
        };
        Ok(JoinTokens {
            worker: text(Role::Worker),
            manager: text(Role::Manager),
        })
    }
}
