//! Contract tests for [`Membership`] and [`Services`] that need no running task.
//!
//! They run against the fake cluster, the Docker API client and the real cluster. Each case creates and
//! removes its own objects. The first failure panics.

#![expect(clippy::unwrap_used, reason = "contract tests panic on failure")]

use std::sync::Arc;
use std::time::Duration;

use orc_base::{Id, Kind, Result};

use crate::container::{ContainerSpec, Content, Resources, RestartPolicy};
use crate::network::{EndpointSpec, NetworkSpec};
use crate::swarm::{
    Availability, InitSpec, JoinSpec, LocalState, Membership, Rotate, ServiceMode, ServicePort,
    ServiceSpec, Services, SourceFile, SourceKind, SourceSpec, TaskSpec, UpdatePolicy,
};

fn failure_kind<T>(result: Result<T>) -> Option<Kind> {
    result.err().map(|error| error.kind())
}

fn unique_name(prefix: &str) -> String {
    format!("contract-{prefix}-{}", Id::random().short())
}

fn service(name: &str, image: &str) -> ServiceSpec {
    ServiceSpec {
        name: name.into(),
        task: TaskSpec {
            container: ContainerSpec {
                image: image.into(),
                restart: RestartPolicy::Always,
                ..ContainerSpec::default()
            },
            ..TaskSpec::default()
        },
        ..ServiceSpec::default()
    }
}

/// Runs all [`Services`] cases. No case waits for a task to start.
pub async fn services(services: &dyn Services, image: &str) {
    service_create_and_remove(services, image).await.unwrap();
    service_spec_round_trips(services, image).await.unwrap();
    service_update_and_rollback(services, image).await.unwrap();
    for kind in [SourceKind::Secret, SourceKind::Config] {
        secret_or_config_lifecycle(services, kind, image)
            .await
            .unwrap();
    }
    network_create_and_remove(services, image).await.unwrap();
}

async fn service_create_and_remove(services: &dyn Services, image: &str) -> Result<()> {
    let name = unique_name("web");
    let spec = service(&name, image);
    let created = services.create_service(&spec).await?;
    let duplicate = services.create_service(&spec).await;
    assert_eq!(
        failure_kind(duplicate),
        Some(Kind::Conflict),
        "a duplicate name should conflict"
    );
    for reference in [&name, &created.id, &created.id[..created.id.len() - 2]] {
        let found = services.inspect_service(reference).await?;
        assert_eq!(found.id, created.id, "lookup by {reference}");
    }
    let listed = services.list_services().await?;
    assert!(listed.iter().any(|service| service.id == created.id));
    let names = listed.iter().map(|service| &service.spec.name);
    assert!(names.is_sorted(), "services should be sorted by name");
    services.remove_service(&name).await?;
    let gone = services.inspect_service(&name).await;
    assert_eq!(failure_kind(gone), Some(Kind::NotFound));
    let gone = services.remove_service(&name).await;
    assert_eq!(failure_kind(gone), Some(Kind::NotFound));
    Ok(())
}

async fn service_spec_round_trips(services: &dyn Services, image: &str) -> Result<()> {
    let mut spec = service(&unique_name("much"), image);
    spec.labels.insert("a".into(), "b".into());
    spec.mode = ServiceMode::Replicated(3);
    spec.update = Some(UpdatePolicy {
        parallelism: 2,
        delay: Duration::from_secs(1),
        start_first: true,
        ..UpdatePolicy::default()
    });
    spec.ports = vec![ServicePort {
        target: 80,
        published: Some(30_080),
        ..ServicePort::default()
    }];
    spec.task.constraints = vec!["node.labels.zone == a".into()];
    spec.task.reservation.memory_bytes = Some(1 << 20);
    let container = &mut spec.task.container;
    container.command = Some(vec!["sleep".into(), "1000".into()]);
    container.env = vec!["A=b".into()];
    container.labels.insert("c".into(), "d".into());
    container.resources = Resources {
        memory_bytes: Some(64 << 20),
        nano_cpus: Some(500_000_000),
        ..Resources::default()
    };
    let created = services.create_service(&spec).await?;
    let found = services.inspect_service(&created.id).await?;
    services.remove_service(&created.id).await?;
    assert_eq!(found.spec, spec);
    assert_eq!((found.previous, found.update), (None, None));
    Ok(())
}

async fn service_update_and_rollback(services: &dyn Services, image: &str) -> Result<()> {
    let first = service(&unique_name("changes"), image);
    let created = services.create_service(&first).await?;
    let before = services.inspect_service(&created.id).await?;
    let no_previous = services
        .roll_back_service(&created.id, before.version)
        .await;
    assert_eq!(
        failure_kind(no_previous),
        Some(Kind::Invalid),
        "rollback without a previous spec should fail"
    );
    let mut second = first.clone();
    second.task.container.env = vec!["A=b".into()];
    services
        .update_service(&created.id, before.version, &second)
        .await?;
    let stale = services
        .update_service(&created.id, before.version, &first)
        .await;
    assert_eq!(
        failure_kind(stale),
        Some(Kind::Conflict),
        "an update with a stale version should conflict"
    );
    let after = services.inspect_service(&created.id).await?;
    assert!(after.version > before.version);
    assert_eq!(
        (&after.spec, after.previous.as_ref()),
        (&second, Some(&first))
    );
    services
        .roll_back_service(&created.id, after.version)
        .await?;
    let rolled_back = services.inspect_service(&created.id).await?;
    services.remove_service(&created.id).await?;
    assert_eq!(rolled_back.spec, first);
    Ok(())
}

async fn secret_or_config_lifecycle(
    services: &dyn Services,
    source_kind: SourceKind,
    image: &str,
) -> Result<()> {
    let mut spec = SourceSpec {
        name: unique_name("source"),
        data: Content(b"what is in it\0\xff".to_vec()),
        ..SourceSpec::default()
    };
    let id = services.create_source(source_kind, &spec).await?;
    let duplicate = services.create_source(source_kind, &spec).await;
    assert_eq!(
        failure_kind(duplicate),
        Some(Kind::Conflict),
        "a duplicate name should conflict"
    );
    let find = || async {
        let all = services.list_sources(source_kind).await?;
        Ok::<_, orc_base::Error>(all.into_iter().find(|source| source.id == id))
    };
    let found = find().await?.expect("the object should be listed");
    let expected_data = match source_kind {
        SourceKind::Secret => Content::default(),
        SourceKind::Config => spec.data.clone(),
    };
    assert_eq!(found.spec.data, expected_data);
    spec.labels.insert("a".into(), "b".into());
    services
        .update_source(source_kind, &spec.name, found.version, &spec)
        .await?;
    let found = find().await?.expect("the object should be listed");
    assert_eq!(found.spec.labels, spec.labels, "labels should be updatable");
    let other = SourceSpec {
        data: Content(b"something else".to_vec()),
        ..spec.clone()
    };
    let changed = services
        .update_source(source_kind, &id, found.version, &other)
        .await;
    assert_eq!(
        failure_kind(changed),
        Some(Kind::Invalid),
        "data should be immutable"
    );

    let mut user = service(&unique_name("reader"), image);
    let file = SourceFile {
        source: spec.name.clone(),
        target: "/run/secrets/it".into(),
        uid: 0,
        gid: 0,
        mode: 0o444,
    };
    match source_kind {
        SourceKind::Secret => user.task.secrets.push(file),
        SourceKind::Config => user.task.configs.push(file),
    }
    services.create_service(&user).await?;
    let in_use = services.remove_source(source_kind, &id).await.unwrap_err();
    services.remove_service(&user.name).await?;
    assert_eq!(in_use.kind(), Kind::Invalid);
    assert!(in_use.to_string().contains(&user.name), "{in_use}");
    services.remove_source(source_kind, &id).await?;
    assert!(find().await?.is_none());
    let gone = services.remove_source(source_kind, &id).await;
    assert_eq!(failure_kind(gone), Some(Kind::NotFound));
    Ok(())
}

async fn network_create_and_remove(services: &dyn Services, image: &str) -> Result<()> {
    let spec = NetworkSpec {
        name: unique_name("net"),
        driver: "overlay".into(),
        labels: [("a".to_owned(), "b".to_owned())].into(),
        ..NetworkSpec::default()
    };
    let id = services.create_network(&spec).await?;
    let duplicate = services.create_network(&spec).await;
    assert_eq!(
        failure_kind(duplicate),
        Some(Kind::Conflict),
        "a duplicate name should conflict"
    );
    let listed = services.list_networks().await?;
    let found = listed.iter().find(|network| network.id == id);
    assert_eq!(found.map(|network| &network.spec), Some(&spec));
    let mut user = service(&unique_name("guest"), image);
    user.task.container.networks.push(EndpointSpec {
        network: id.clone(),
        ..EndpointSpec::default()
    });
    services.create_service(&user).await?;
    let in_use = services.remove_network(&spec.name).await.unwrap_err();
    services.remove_service(&user.name).await?;
    assert_eq!(in_use.kind(), Kind::Invalid);
    assert!(in_use.to_string().contains(&user.name), "{in_use}");
    services.remove_network(&spec.name).await?;
    let gone = services.remove_network(&id).await;
    assert_eq!(failure_kind(gone), Some(Kind::NotFound));
    Ok(())
}

/// Runs all [`Membership`] cases. The host must not be in a cluster, and is in none afterwards.
pub async fn membership(host: Arc<dyn Membership>) {
    init_update_and_leave(&*host).await.unwrap();
}

async fn init_update_and_leave(host: &dyn Membership) -> Result<()> {
    assert_eq!(host.state().await?, LocalState::Inactive);
    let services = match host.services().await {
        Ok(services) => services.list_services().await,
        Err(error) => Err(error),
    };
    for error_kind in [
        failure_kind(host.cluster().await),
        failure_kind(host.nodes().await),
        failure_kind(services),
        failure_kind(host.leave(true).await),
    ] {
        assert_eq!(
            error_kind,
            Some(Kind::Unavailable),
            "manager operations should fail outside a cluster"
        );
    }
    let invalid_join = JoinSpec {
        token: "nonsense".into(),
        remote: vec!["127.0.0.1:1".into()],
        ..JoinSpec::default()
    };
    assert!(host.join(&invalid_join).await.is_err());
    let spec = InitSpec {
        name: Some("n1".into()),
        advertise: Some("127.0.0.1:0".parse().expect("parse the address")),
        ..InitSpec::default()
    };
    let id = host.init(&spec).await?;
    assert_eq!(
        failure_kind(host.init(&spec).await),
        Some(Kind::Unavailable)
    );
    let LocalState::Active(local) = host.state().await? else {
        panic!("the host should be a cluster member after init");
    };
    assert_eq!(
        (local.id.as_str(), local.name.as_str()),
        (id.as_str(), "n1")
    );
    assert!(local.is_manager && local.nodes == 1);

    let before = host.cluster().await?;
    host.rotate(Rotate::WorkerToken).await?;
    let after = host.cluster().await?;
    assert_ne!(after.worker_token, before.worker_token);
    assert_eq!(after.manager_token, before.manager_token);

    host.set_heartbeat(Duration::from_secs(1)).await?;
    assert_eq!(host.cluster().await?.heartbeat, Duration::from_secs(1));

    let node = host.nodes().await?.remove(0);
    assert!(
        node.manager
            .as_ref()
            .is_some_and(|manager| manager.is_leader)
    );
    let mut desired = node.spec.clone();
    desired.labels.insert("zone".into(), "a".into());
    desired.availability = Availability::Drain;
    host.update_node("n1", &desired).await?;
    let node = host.nodes().await?.remove(0);
    assert_eq!(node.spec, desired);
    let running = host.remove_node(&node.id, false).await;
    assert_eq!(
        failure_kind(running),
        Some(Kind::Invalid),
        "removing a node that is not down should fail"
    );
    assert!(host.kubeconfig().await?.contains("Config"));

    let manager = host.leave(false).await;
    assert_eq!(
        failure_kind(manager),
        Some(Kind::Unavailable),
        "a manager should not leave without force"
    );
    host.leave(true).await?;
    assert_eq!(host.state().await?, LocalState::Inactive);
    Ok(())
}

#[cfg(test)]
mod tests {
    use orc_base::clock::SystemClock;

    use super::*;
    use crate::fake::cluster::FakeCluster;

    #[tokio::test]
    async fn fake_cluster_passes_contract() {
        let host = FakeCluster::new(Arc::new(SystemClock));
        membership(Arc::new(host.clone())).await;
        host.init(&InitSpec::default()).await.unwrap();
        services(&host, "busybox:latest").await;
    }
}
