//! Issues credentials for another user: an expiring client certificate, its record and a role binding.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orc_base::{Error, Result, Time};
use orc_kube::credentials::{self, Credential, Role};
use orc_kube::kinds::{
    CERTIFICATE_REQUEST, CLIENT_SIGNER, CLUSTER_ROLE, NAMESPACE, csr_has_condition,
};
use orc_kube::pki::ca::new_user_csr;
use orc_kube::pki::peer::Peer;
use orc_kube::{Object, Objects, Patch, Reason, Scope, Subresource, Target, WriteOptions};
use orc_terminal::out;
use serde_json::{Value, json};

const POD_SECURITY_LABEL: &str = "pod-security.kubernetes.io/enforce";
const ISSUE_TIMEOUT: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_secs(3600);

/// The access to grant to a user.
#[derive(Debug)]
pub struct Grant<'g> {
    pub user: &'g str,
    /// The name of a ClusterRole.
    pub role: &'g str,
    /// The namespace in which the role applies, or `None` for the whole cluster.
    pub namespace: Option<&'g str>,
    /// How long the certificate is valid.
    pub lifetime: Duration,
}

impl Grant<'_> {
    /// Issues the certificate and binds the role. Returns the `user` entry for a kubeconfig, and the
    /// credential's ID.
    pub async fn issue(&self, objects: &dyn Objects) -> Result<(Value, String)> {
        if !(HOUR..=credentials::MAX_LIFETIME).contains(&self.lifetime) {
            return Err(Error::invalid("--expires must be between 1h and 8760h"));
        }
        if self.user.is_empty() || self.user.contains(['/', '%']) {
            return Err(Error::invalid(
                "--for needs a user name without `/` and `%`",
            ));
        }
        if self.namespace == Some("") {
            return Err(Error::invalid("--scope needs the name of a namespace"));
        }
        if self.namespace == Some("kube-system")
            && ["edit", "admin", "cluster-admin"].contains(&self.role)
        {
            return Err(Error::invalid(
                "whoever may write in kube-system controls the cluster: choose another --scope, or omit it to allow that",
            ));
        }
        objects
            .get(&Target::new(&CLUSTER_ROLE, "", self.role), "")
            .await?;
        let role = Role {
            name: self.role.to_owned(),
            namespace: self.namespace.unwrap_or_default().to_owned(),
        };
        // The cluster's clock decides the expiry.
        let mut credential = Credential::new(self.user, Some(role), Time::EPOCH);
        let (request, key) = new_user_csr(&credential.subject())?;
        let certificate =
            tokio::time::timeout(ISSUE_TIMEOUT, self.request_certificate(objects, &request)).await;
        let certificate = certificate.map_err(|_| {
            Error::unavailable("the cluster did not issue the certificate within 30s")
        })??;
        if let Some(namespace) = self.namespace {
            self.ensure_namespace(objects, namespace).await?;
        }
        let pem = BASE64_STANDARD.decode(&certificate).unwrap_or_default();
        let issued = Peer::from_pem(&String::from_utf8_lossy(&pem))?;
        credential.expires = Some(issued.not_after);
        credential.issuer = credentials::issuer_of(&pem);
        credentials::register(objects, &credential).await?;
        if let Err(error) = credentials::prune(objects, issued.not_before).await {
            out::warning(&format!("cannot remove expired credentials: {error}"));
        }
        if let Ok(true) = credentials::is_bound_by_hand(objects, self.user).await {
            out::warning(&format!(
                "the role bindings for {:?} do not apply to this file: add the user {:?} to them",
                self.user,
                credential.subject()
            ));
        }
        let user = json!({ "client-certificate-data": certificate, "client-key-data": BASE64_STANDARD.encode(key) });
        Ok((user, credential.id))
    }

    /// An existing namespace keeps its labels, because the administrator's workloads may need more than
    /// `baseline`. The API server holds the user to that level all the same.
    async fn ensure_namespace(&self, objects: &dyn Objects, name: &str) -> Result<()> {
        match objects.get(&Target::new(&NAMESPACE, "", name), "").await {
            Err(status) if status.reason() == Reason::NotFound => {
                let mut namespace = Object::new("v1", NAMESPACE.kind, "", name);
                namespace.set(&["metadata", "labels", POD_SECURITY_LABEL], "baseline");
                objects
                    .create(&Scope::all(&NAMESPACE), namespace, &WriteOptions::by("orc"))
                    .await?;
                out::note(&format!(
                    "Created namespace {name} with the Pod Security level baseline"
                ));
            }
            Ok(namespace)
                if namespace.label(POD_SECURITY_LABEL) == Some("privileged")
                    && self.role != "view" =>
            {
                out::warning(&format!(
                    "namespace {name} has the Pod Security level privileged, so this file can become root on a node: to allow that only for administrators, run `orc kube label namespace {name} {POD_SECURITY_LABEL}-`"
                ));
            }
            result => drop(result?),
        }
        Ok(())
    }

    async fn request_certificate(&self, objects: &dyn Objects, pem: &str) -> Result<String> {
        let (kind, options) = (&CERTIFICATE_REQUEST, WriteOptions::by("orc"));
        let request = json!({
            "apiVersion": kind.api_version(),
            "kind": kind.kind,
            "metadata": { "generateName": "orc-" },
            "spec": { "request": BASE64_STANDARD.encode(pem), "signerName": CLIENT_SIGNER, "usages": ["client auth"], "expirationSeconds": self.lifetime.as_secs() },
        });
        let target = Target::for_object(
            kind,
            &objects
                .create(&Scope::all(kind), Object::from_value(request)?, &options)
                .await?
                .object,
        );
        let approval = json!({ "status": { "conditions": [{ "type": "Approved", "status": "True", "reason": "OrcKubeConfig" }] } });
        objects
            .patch(
                &target.clone().with_subresource(Subresource::Approval),
                &Patch::Merge(approval),
                &options,
            )
            .await?;
        loop {
            let request = objects.get(&target, "").await?;
            if csr_has_condition(&request, "Failed") {
                return Err(Error::invalid(
                    request.get(&["status", "conditions"])[1]["message"]
                        .as_str()
                        .unwrap_or_default()
                        .to_owned(),
                ));
            }
            match request.text(&["status", "certificate"]) {
                "" => tokio::time::sleep(Duration::from_millis(50)).await,
                certificate => return Ok(certificate.to_owned()),
            }
        }
    }
}
