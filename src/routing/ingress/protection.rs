//! Converts a route's access-control and backend TLS settings into route table entries, resolving their
//! secrets. No I/O.

use orc_base::{Context as _, Result};
use orc_host::ingress::access::{
    BackendTls, BasicAuth, ClientCertificate, ForwardAuth, KeyPair, MissingCertificate,
};
use orc_host::ingress::htpasswd;
use orc_host::ingress::settings::{self, BackendTrust, RouteSettings, Target};
use orc_host::ingress::table::Route;

use crate::builder::{Builder, Owner};

impl Builder<'_> {
    /// Adds to the route's existing protections. On error, the caller must block the route.
    pub(crate) fn apply_access_control(
        &mut self,
        owner: Owner<'_>,
        route: &mut Route,
        settings: &RouteSettings,
        port: &str,
    ) -> Result<()> {
        let access = &mut route.access;
        access.deny_from.extend(&settings.deny_from);
        if let Some(ranges) = &settings.allow_from {
            set_once(&mut access.allow_from, "allow_from", ranges.clone())?;
        }
        let limit = settings.max_body_size.map(|size| size.0.0);
        access.max_body_bytes = access.max_body_bytes.into_iter().chain(limit).min();
        // Set first, and in spite of an error: the service's other routes must remove its `response_headers`.
        if let Some(settings::ForwardAuth {
            service,
            path,
            response_headers,
            sign_in,
        }) = settings.forward_auth.clone()
        {
            let upstream = self.auth_upstream(owner, &service.0, port);
            let auth = ForwardAuth {
                upstream: upstream.as_deref().unwrap_or_default().to_owned(),
                path,
                response_headers,
                sign_in,
                host: None,
                method: None,
            };
            set_once(&mut access.forward_auth, "forward_auth", auth)?;
            upstream?;
        }
        if let Some(settings::BasicAuth { secret, realm }) = &settings.basic_auth {
            let text = self.services.secret(owner, secret, "auth")?;
            let auth = BasicAuth {
                realm: realm.as_deref().unwrap_or("Restricted").to_owned(),
                users: htpasswd::parse(&text).context(|| format!("secret {secret}"))?,
            };
            set_once(&mut access.basic_auth, "basic_auth", auth)?;
        }
        if let Some(settings::ClientCertificate { ca, optional }) = &settings.client_certificate {
            let client = ClientCertificate {
                ca: self.ca_bundle(owner, ca)?,
                max_intermediates: None,
                missing: if optional.0 {
                    MissingCertificate::Allow
                } else {
                    MissingCertificate::Forbid
                },
            };
            set_once(&mut access.client_certificate, "client_certificate", client)?;
        }
        let tls = match &settings.backend_tls {
            Some(settings::BackendTls::Declared(trust)) => self.backend_tls(owner, trust)?,
            Some(settings::BackendTls::Resolved(tls)) => tls.clone(),
            Some(settings::BackendTls::Identity) => {
                for backend in &mut route.backends {
                    backend.upstream = self.with_identity(owner, &backend.upstream);
                }
                return Ok(());
            }
            None => return Ok(()),
        };
        for backend in &mut route.backends {
            backend.upstream = self.with_tls(owner, &backend.upstream, tls.clone());
        }
        Ok(())
    }

    /// A service of another project must consent, because this route's clients see its responses.
    fn auth_upstream(&mut self, owner: Owner<'_>, target: &Target, port: &str) -> Result<String> {
        let Some(project) = &target.project else {
            return Ok(self.target_upstream(owner, target, port));
        };
        let (service, user) = (&target.service, owner.scope);
        let Some(scope) = self.services.auth_scope(project, service, user) else {
            return Err(orc_base::Error::denied(format!(
                "forward_auth: service {project}/{service} does not exist or is not shared: both projects must run on the same host or both on the cluster, and its route needs `share_auth: [{user}]`"
            )));
        };
        let owner = Owner {
            name: owner.name,
            scope: &scope,
        };
        Ok(self.target_upstream(owner, target, port))
    }

    fn backend_tls(&self, owner: Owner<'_>, trust: &BackendTrust) -> Result<BackendTls> {
        let BackendTrust { ca, name, insecure } = trust;
        Ok(BackendTls {
            server_name: name
                .clone()
                .filter(|name| !name.contains("://"))
                .unwrap_or_default(),
            ca: ca
                .as_ref()
                .map(|ca| self.ca_bundle(owner, ca))
                .transpose()?,
            names: name.iter().cloned().collect(),
            insecure: insecure.0,
            identity: None,
        })
    }

    /// Strips any private key from the secret, because the table is sent to every node.
    fn ca_bundle(&self, owner: Owner<'_>, secret: &str) -> Result<String> {
        let pem = KeyPair::from_bundle(&self.services.secret(owner, secret, "ca.crt")?).chain;
        orc_proxy::check_ca(&pem).context(|| format!("secret {secret}"))?;
        Ok(pem)
    }
}

/// A route must not override a protection that its Gateway or another annotation has set.
fn set_once<T>(slot: &mut Option<T>, key: &str, value: T) -> Result<()> {
    if slot.is_some() {
        return Err(orc_base::Error::conflict(format!(
            "{key}: already set by the Gateway or by another annotation"
        )));
    }
    *slot = Some(value);
    Ok(())
}

#[cfg(test)]
mod tests;
