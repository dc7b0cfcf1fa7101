//! The names in a certificate. Every workload name includes its namespace, so no other namespace can obtain
//! it.

use orc_base::name::{dns_label, rfc1035_label};

/// Fixed, so that a project's access rules work both on a single host and on a cluster.
pub(crate) const TRUST_DOMAIN: &str = "spiffe://orc.internal";

/// The holder of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    pub(crate) path: String,
    pub(crate) dns_names: Vec<String>,
}

impl Subject {
    /// A service in a project or namespace. A namespace name is never altered.
    pub fn service(scope: &str, service: &str) -> Self {
        let (scope, service) = (dns_label(scope), rfc1035_label(service));
        Self {
            path: format!("ns/{scope}/service/{service}"),
            dns_names: ["svc", "svc.cluster.local"]
                .map(|domain| format!("{service}.{scope}.{domain}"))
                .into(),
        }
    }

    /// A Kubernetes service account.
    pub fn service_account(namespace: &str, name: &str) -> Self {
        Self {
            path: format!("ns/{namespace}/sa/{name}"),
            dns_names: Vec::new(),
        }
    }

    /// The ingress proxy, as a client of its backends.
    pub fn proxy() -> Self {
        Self {
            path: "proxy".into(),
            dns_names: vec!["proxy.orc.internal".into()],
        }
    }

    /// The SPIFFE ID.
    pub fn id(&self) -> String {
        format!("{TRUST_DOMAIN}/{}", self.path)
    }
}
