//! Issues the administrator's kubeconfig. This always works without a quorum, because a repair may need it.

use std::time::Duration;

use orc_apiserver::server::kubeconfig;
use orc_base::{Error, Result, Time};
use orc_kube::Objects;
use orc_kube::credentials::{self, ADMIN_USER, Credential, MAX_LIFETIME, SOCKET_SUBJECT, State};
use orc_kube::pki::ca::IssuedCertificate;

use crate::manager_context::ManagerContext;

const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
/// A script that asks for a file in each run must not fill the store.
const MAX_ACTIVE: usize = 1000;

/// For orc's own commands, which ask each time.
pub(crate) async fn unrecorded(context: &ManagerContext) -> Result<String> {
    issue(context, SOCKET_SUBJECT, MAX_LIFETIME).await
}

/// For a file. If the record cannot be written, the subject has no ID, and the client warns.
pub(crate) async fn recorded(
    context: &ManagerContext,
    now: Time,
    lifetime: Duration,
) -> Result<String> {
    if !(Duration::from_secs(3600)..=MAX_LIFETIME).contains(&lifetime) {
        return Err(Error::invalid("--expires must be between 1h and 8760h"));
    }
    let mut credential = Credential::new(ADMIN_USER, None, now.plus(lifetime));
    let members = &context.manager.members;
    let issued = members
        .issue_admin_certificate(&credential.subject(), lifetime)
        .await?;
    credential.issuer = credentials::issuer_of(issued.certificate.as_bytes());
    let write = record(&*context.manager.objects, &credential, now);
    let written = tokio::time::timeout(RECORD_TIMEOUT, write).await;
    match written.unwrap_or_else(|_| Err(Error::timeout("no quorum responded"))) {
        Ok(()) => render(context, &issued).await,
        Err(error) => {
            tracing::warn!(%error, "issuing an administrator's certificate without a record");
            issue(context, ADMIN_USER, lifetime).await
        }
    }
}

async fn record(objects: &dyn Objects, credential: &Credential, now: Time) -> Result<()> {
    let mut active = credentials::list(objects, now).await?;
    active.retain(|(other, state)| other.is_admin() && *state == State::Active);
    if active.len() >= MAX_ACTIVE {
        return Err(Error::conflict(format!(
            "administrators have {MAX_ACTIVE} active credentials: revoke some"
        )));
    }
    if let Err(error) = credentials::prune(objects, now).await {
        tracing::warn!(%error, "cannot remove expired credentials");
    }
    credentials::register(objects, credential).await
}

async fn issue(context: &ManagerContext, subject: &str, lifetime: Duration) -> Result<String> {
    let members = &context.manager.members;
    let issued = members.issue_admin_certificate(subject, lifetime).await?;
    render(context, &issued).await
}

async fn render(context: &ManagerContext, issued: &IssuedCertificate) -> Result<String> {
    let members = &context.manager.members;
    let roots = members.local_roots().await?.trusted_roots().concat();
    let record = context.identity.record();
    let server = if let Some(vip) = record.join_response.networks.vip {
        (vip, record.listen.port()).into()
    } else if record.has_lost_address().await {
        context.identity.local_address()
    } else {
        record.join_response.address
    };
    let server = format!("https://{server}");
    Ok(kubeconfig::render("orc", &server, &roots, issued).to_string())
}
