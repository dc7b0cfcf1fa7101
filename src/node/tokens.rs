//! The tokens that `join-token` shows. The store keeps only their hashes, so each manager remembers those that
//! it made itself, as long as they are good.

use std::time::Duration;

use orc_apiserver::membership::Members;
use orc_base::{Result, Time};
use orc_kube::pki::identity::Role;
use orc_kube::pki::token::JoinToken;
use tokio::sync::Mutex;

/// A token that ends sooner is not shown any more.
const LEFT: Duration = Duration::from_secs(1800);

/// Tokens as text.
pub(crate) struct Shown {
    pub(crate) worker: String,
    pub(crate) manager: String,
}

/// Those of this manager.
#[derive(Default)]
pub(crate) struct Tokens(Mutex<Vec<(Role, JoinToken)>>);

impl Tokens {
    /// A token for each role, made when there is none that is good for a while.
    pub(crate) async fn current(&self, members: &Members, now: Time) -> Result<Shown> {
        let mut own = self.0.lock().await;
        let good = members.tokens().await?;
        let is_good = |token: &JoinToken| {
            let mut good = good.iter();
            good.any(|good| good.id == token.id && good.expires > now.plus(LEFT))
        };
        own.retain(|(_, token)| is_good(token));
        for role in [Role::Worker, Role::Manager] {
            if !own.iter().any(|(other, _)| *other == role) {
                own.push((role, members.create_token(role, None, None).await?));
            }
        }
        let text = |role| {
            let found = own.iter().find(|(other, _)| *other == role);
            found.map(|(_, token)| token.reveal()).unwrap_or_default()
        };
        Ok(Shown {
            worker: text(Role::Worker),
            manager: text(Role::Manager),
        })
    }
}
