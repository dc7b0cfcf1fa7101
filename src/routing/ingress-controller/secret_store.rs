//! Stores the cluster's automatic certificates as Secrets in `kube-system`.

use std::sync::Arc;

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_base::Result;
use orc_identity::CertificateAuthority;
use orc_ingress::{CertificateStore, Config, Vault};
use orc_kube::kinds::{INGRESS_CLASS, SECRET};
use orc_kube::{
    DeleteOptions, LabelSelector, ListOptions, Object, Objects, Patch, Reason, Scope, Target,
    WriteOptions,
};
use orc_swarm::keys::PART_OF;

use crate::class::{MANAGER, parse_config};
use crate::secret_data::decode;

const KEY: &str = "value";

pub(super) struct SecretStore(pub(super) Arc<dyn Objects>);

/// The cluster's vault, with the settings of its IngressClass.
pub async fn certificate_store(objects: Arc<dyn Objects>) -> Result<CertificateStore> {
    let class = Target::new(&INGRESS_CLASS, "", orc_swarm::keys::INGRESS_CLASS);
    let config = match objects.get(&class, "").await {
        Err(status) if status.reason() == Reason::NotFound => Config::default(),
        class => parse_config(&class?)?,
    };
    Ok(CertificateStore {
        vault: Arc::new(SecretStore(objects)),
        config,
    })
}

fn target(name: &str) -> Target {
    Target::new(&SECRET, "kube-system", &format!("orc-ingress-{name}"))
}

#[async_trait]
impl Vault for SecretStore {
    async fn load(&self, name: &str) -> Result<Option<String>> {
        match self.0.get(&target(name), "").await {
            Err(status) if status.reason() == Reason::NotFound => Ok(None),
            secret => Ok(Some(decode(secret?.text(&["data", KEY])))),
        }
    }

    async fn save(&self, name: &str, text: &str) -> Result<()> {
        let target = target(name);
        let mut secret = Object::new("v1", SECRET.kind, &target.namespace, &target.name);
        secret.set(&["metadata", "labels", PART_OF], "ingress");
        secret.set(&["data", KEY], BASE64_STANDARD.encode(text));
        let options = WriteOptions {
            force: true,
            ..WriteOptions::by(MANAGER)
        };
        self.0
            .patch(&target, &Patch::Apply(secret.into_value()), &options)
            .await?;
        Ok(())
    }

    async fn list(&self, prefix: &str) -> Result<Vec<String>> {
        let base = target("");
        let options = ListOptions {
            labels: LabelSelector::from_labels(&[(PART_OF, "ingress")].into()),
            ..ListOptions::default()
        };
        let secrets = self
            .0
            .list(&Scope::namespaced(&SECRET, &base.namespace), &options)
            .await?
            .items;
        let names = secrets
            .iter()
            .filter_map(|secret| secret.name().strip_prefix(base.name.as_str()));
        Ok(names
            .filter(|name| name.starts_with(prefix))
            .map(str::to_owned)
            .collect())
    }

    async fn credential(&self, source: &str) -> Result<String> {
        let secret = self
            .0
            .get(&Target::new(&SECRET, "kube-system", source), "")
            .await;
        let problem = match &secret {
            Ok(secret) => match secret.text(&["data", "key"]) {
                "" => "it has no such entry".to_owned(),
                text => return Ok(decode(text)),
            },
            Err(status) => status.reason().to_string(),
        };
        Err(orc_base::Error::unavailable(format!(
            "read the entry `key` of that Secret in kube-system: {problem}"
        )))
    }

    async fn identity_ca(&self) -> Result<CertificateAuthority> {
        orc_kube::pki::workload::load_or_create_ca(&*self.0).await
    }

    async fn remove(&self, name: &str) -> Result<()> {
        self.0
            .delete(&target(name), &DeleteOptions::default())
            .await?;
        Ok(())
    }
}
