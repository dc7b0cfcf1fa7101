//! Changes to the settings of a running cluster.

use orc_apiserver::membership::ClusterRecord;
use orc_base::{Error, Result};
use orc_host::swarm::ClusterSettings;
use orc_store::SecretKey;

use crate::manager::Manager;
use crate::record::Identity;
use crate::{api_addresses, autolock, vip};

pub(crate) async fn update(
    manager: &Manager,
    identity: &Identity,
    settings: &ClusterSettings,
) -> Result<()> {
    let cluster = manager.members.cluster().await?;
    let new_vip = settings.vip.flatten();
    let new_vip = new_vip.filter(|address| cluster.networks.vip != Some(*address));
    if let Some(address) = new_vip {
        vip::check(address, &identity.record())?;
        let nodes = manager.members.nodes().await?;
        if let Some((name, _)) = nodes.iter().find(|(_, node)| node.address.ip() == address) {
            return Err(Error::conflict(format!(
                "virtual IP {address} is the address of node {name}: choose an unused address"
            )));
        }
    }
    manager
        .members
        .update_cluster(|cluster| apply(settings, cluster))
        .await?;
    autolock::apply(manager, identity).await?;
    match &settings.api_addresses {
        Some(addresses) => api_addresses::wait_until_certified(identity, addresses).await,
        None => Ok(()),
    }
}

fn apply(settings: &ClusterSettings, cluster: &mut ClusterRecord) -> Result<()> {
    let ClusterSettings {
        certificate_lifetime: certificate_life,
        encrypted,
        autolock,
        vip,
        api_addresses,
        recorded,
    } = settings;
    if cluster.networks.encrypted && *encrypted == Some(false) {
        return Err(Error::invalid(
            "encryption of the data path cannot be turned off: create a cluster with `orc swarm init --encrypt-data-path=false`",
        ));
    }
    cluster.networks.encrypted |= *encrypted == Some(true);
    cluster.networks.vip = vip.unwrap_or(cluster.networks.vip);
    if let Some(addresses) = api_addresses {
        api_addresses::check(addresses)?;
        cluster.api_addresses.clone_from(addresses);
    }
    cluster.certificate_lifetime = certificate_life.or(cluster.certificate_lifetime);
    cluster.inert_settings.extend(recorded.clone());
    if let Some(autolock) = autolock {
        let key = cluster.unlock_key.take();
        cluster.unlock_key = autolock.then(|| key.unwrap_or_else(SecretKey::generate));
    }
    Ok(())
}

pub(crate) async fn rotate_unlock_key(manager: &Manager, identity: &Identity) -> Result<()> {
    let rotate = |cluster: &mut ClusterRecord| {
        let old = cluster.unlock_key.replace(SecretKey::generate());
        old.map(drop)
            .ok_or_else(|| Error::invalid("cannot rotate because autolock is not turned on"))
    };
    manager.members.update_cluster(rotate).await?;
    autolock::apply(manager, identity).await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use orc_apiserver::membership::Networks;

    use super::*;

    fn cluster() -> ClusterRecord {
        ClusterRecord {
            id: "cluster".into(),
            created: orc_base::Time::default(),
            networks: Networks {
                vip: Some([192, 0, 2, 9].into()),
                ..Networks::default()
            },
            heartbeat: Duration::from_secs(5),
            certificate_lifetime: Some(Duration::from_secs(7200)),
            inert_settings: [("name".into(), "default".into())].into(),
            unlock_key: Some(SecretKey([7; 32])),
            api_addresses: vec!["orc.example.com".parse().unwrap()],
            recovery_count: 0,
        }
    }

    #[test]
    fn an_update_changes_only_the_given_settings() {
        let (mut actual, mut expected) = (cluster(), cluster());
        let mut settings = ClusterSettings::default();
        apply(&settings, &mut actual).unwrap();
        // As in Docker, enabling autolock again does not rotate the key.
        settings.autolock = Some(true);
        apply(&settings, &mut actual).unwrap();
        assert_eq!(actual, expected);

        (settings.autolock, settings.vip) = (Some(false), Some(None));
        apply(&settings, &mut actual).unwrap();
        (expected.unlock_key, expected.networks.vip) = (None, None);
        assert_eq!(actual, expected);
    }

    #[test]
    fn stored_api_addresses_round_trip() {
        crate::fixtures::assert_round_trip::<ClusterRecord>(
            "../optional-members/api-addresses.json",
        );
    }

    #[test]
    fn encryption_can_be_turned_on_but_not_off() {
        let mut cluster = cluster();
        let encrypt = |value| ClusterSettings {
            encrypted: Some(value),
            ..ClusterSettings::default()
        };
        apply(&encrypt(false), &mut cluster).unwrap();
        apply(&encrypt(true), &mut cluster).unwrap();
        apply(&encrypt(false), &mut cluster).unwrap_err();
        assert!(cluster.networks.encrypted);
    }
}
