//! Fills the Secrets of the type `kubernetes.io/service-account-token`.
//!
//! The token is bound to the Secret and its service account, so deleting either revokes it.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures_util::TryStreamExt as _;
use orc_base::duty::Duty;
use orc_base::{Clock, Context as _, Result, Time};
use orc_kube::kinds::{SECRET, SERVICE_ACCOUNT};
use orc_kube::{
    DeleteOptions, FieldSelector, Object, Objects, Reason, Scope, Target, WatchEvent, WatchOptions,
    WriteOptions,
};

use crate::auth::jwt::{Binding, Claims, Keys, MAX_LIFETIME};

const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";
/// How soon a new or deleted service account is noticed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(5);

/// Runs on the leader until the watch ends. `roots` is the cluster's CA bundle.
pub async fn run(objects: &dyn Objects, keys: &Keys, roots: &str, clock: &dyn Clock) -> Result<()> {
    let options = WatchOptions {
        fields: FieldSelector::equal("type", "kubernetes.io/service-account-token"),
        ..WatchOptions::default()
    };
    let mut watch = objects.watch(&Scope::all(&SECRET), &options).await?;
    let (mut secrets, mut resync) = (
        BTreeMap::<String, Object>::new(),
        tokio::time::interval(RESYNC_INTERVAL),
    );
    resync.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut duty = Duty::new("token-secrets", RESYNC_INTERVAL);
    loop {
        let mut due = Vec::new();
        tokio::select! {
            event = watch.try_next() => match event? {
                Some(WatchEvent::Added(secret) | WatchEvent::Modified(secret)) => {
                    secrets.insert(secret.uid().to_owned(), Object::clone(&secret));
                    due.extend(secrets.get(secret.uid()));
                }
                Some(WatchEvent::Deleted(secret)) => drop(secrets.remove(secret.uid())),
                Some(_) => {}
                None => return Ok(()),
            },
            _ = resync.tick(), if !secrets.is_empty() => due.extend(secrets.values()),
        }
        let mut result = Ok(());
        for secret in due {
            let filled = reconcile(objects, keys, roots, secret, clock.now()).await;
            result = result.and(filled.context(|| format!("fill {secret}")));
        }
        duty.report(result);
    }
}

async fn reconcile(
    objects: &dyn Objects,
    keys: &Keys,
    roots: &str,
    secret: &Object,
    now: Time,
) -> Result<()> {
    let (target, namespace) = (Target::for_object(&SECRET, secret), secret.namespace());
    let name = secret.annotation(ACCOUNT_NAME).unwrap_or_default();
    let account = match objects
        .get(&Target::new(&SERVICE_ACCOUNT, namespace, name), "")
        .await
    {
        Err(status) if status.reason() == Reason::NotFound => None,
        found => Some(found?),
    };
    let token = BASE64_STANDARD
        .decode(secret.text(&["data", "token"]))
        .unwrap_or_default();
    let issued = keys.verify(&String::from_utf8_lossy(&token), &[], now).ok();
    // A token that the user supplied, perhaps of another cluster, is neither changed nor deleted.
    if !token.is_empty()
        && issued
            .and_then(|claims| claims.binding.secret)
            .is_none_or(|bound| bound.uid != secret.uid())
    {
        return Ok(());
    }
    let Some(account) = account.filter(|account| {
        secret
            .annotation(ACCOUNT_UID)
            .is_none_or(|uid| uid == account.uid())
    }) else {
        if !token.is_empty() {
            objects
                .delete(
                    &target,
                    &DeleteOptions {
                        uid: Some(secret.uid().to_owned()),
                        ..DeleteOptions::default()
                    },
                )
                .await?;
        }
        return Ok(());
    };
    let mut filled = secret.clone();
    filled.set(&["metadata", "annotations", ACCOUNT_UID], account.uid());
    let mut set = |key, value: &str| filled.set(&["data", key], BASE64_STANDARD.encode(value));
    set("ca.crt", roots);
    set("namespace", namespace);
    if token.is_empty() {
        let binding = Binding {
            namespace: namespace.to_owned(),
            serviceaccount: (&account).into(),
            secret: Some(secret.into()),
            pod: None,
            node: None,
        };
        set(
            "token",
            &keys.sign(&Claims::new(binding, &[], now, MAX_LIFETIME))?,
        );
    }
    if filled != *secret {
        objects
            .update(&target, filled, &WriteOptions::by("orc"))
            .await?;
    }
    Ok(())
}
