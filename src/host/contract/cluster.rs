//! What every [`Membership`] and every [`Services`] promises, as far as nothing has to run for it.
//!
//! The fake cluster keeps it, the client of the Docker API in front of one, and the real one. Each case
//! makes its own things and removes them; the first that fails panics with what was promised.

#![expect(clippy::unwrap_used, reason = "a suite of tests")]

use std::sync::Arc;
use std::time::Duration;

use orc_base::{Id, Kind, Result};

use crate::container::{ContainerSpec, Content, Resources, RestartPolicy};
use crate::network::{EndpointSpec, NetworkSpec};
use crate::swarm::{
    Availability, InitSpec, JoinSpec, LocalState, Membership, Rotate, ServiceMode, ServicePort,
    ServiceSpec, Services, SourceFile, SourceKind, SourceSpec, TaskSpec, UpdatePolicy,
};

fn kind<T>(result: Result<T>) -> Option<Kind> {
    result.err().map(|error| error.kind())
}

fn name(what: &str) -> String {
    format!("contract-{what}-{}", Id::random().short())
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

/// Runs all cases about what a cluster runs. Tasks may never start: nothing waits for them.
pub async fn services(services: &dyn Services, image: &str) {
    a_service_comes_and_goes(services, image).await.unwrap();
    what_was_asked_for_is_kept(services, image).await.unwrap();
    a_service_changes_and_goes_back(services, image)
        .await
        .unwrap();
    for kind in [SourceKind::Secret, SourceKind::Config] {
        sources_come_and_go(services, kind, image).await.unwrap();
    }
    networks_come_and_go(services, image).await.unwrap();
}

async fn a_service_comes_and_goes(services: &dyn Services, image: &str) -> Result<()> {
    let name = name("web");
    let spec = service(&name, image);
    let made = services.create_service(&spec).await?;
    let again = services.create_service(&spec).await;
    assert_eq!(kind(again), Some(Kind::Conflict), "a name is taken once");
    for wanted in [&name, &made.id, &made.id[..made.id.len() - 2]] {
        let found = services.inspect_service(wanted).await?;
        assert_eq!(found.id, made.id, "found as {wanted}");
    }
    let listed = services.list_services().await?;
    assert!(listed.iter().any(|service| service.id == made.id));
    let names = listed.iter().map(|service| &service.spec.name);
    assert!(names.is_sorted(), "services are in order of name");
    services.remove_service(&name).await?;
    let gone = services.inspect_service(&name).await;
    assert_eq!(kind(gone), Some(Kind::NotFound));
    let gone = services.remove_service(&name).await;
    assert_eq!(kind(gone), Some(Kind::NotFound));
    Ok(())
}

async fn what_was_asked_for_is_kept(services: &dyn Services, image: &str) -> Result<()> {
    let mut spec = service(&name("much"), image);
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
    let made = services.create_service(&spec).await?;
    let found = services.inspect_service(&made.id).await?;
    services.remove_service(&made.id).await?;
    assert_eq!(found.spec, spec);
    assert_eq!((found.previous, found.update), (None, None));
    Ok(())
}

async fn a_service_changes_and_goes_back(services: &dyn Services, image: &str) -> Result<()> {
    let first = service(&name("changes"), image);
    let made = services.create_service(&first).await?;
    let before = services.inspect_service(&made.id).await?;
    let nothing = services.roll_back_service(&made.id, before.version).await;
    assert_eq!(kind(nothing), Some(Kind::Invalid), "there is no way back");
    let mut second = first.clone();
    second.task.container.env = vec!["A=b".into()];
    services
        .update_service(&made.id, before.version, &second)
        .await?;
    let late = services
        .update_service(&made.id, before.version, &first)
        .await;
    assert_eq!(kind(late), Some(Kind::Conflict), "it has changed since");
    let after = services.inspect_service(&made.id).await?;
    assert!(after.version > before.version);
    assert_eq!(
        (&after.spec, after.previous.as_ref()),
        (&second, Some(&first))
    );
    services.roll_back_service(&made.id, after.version).await?;
    let back = services.inspect_service(&made.id).await?;
    services.remove_service(&made.id).await?;
    assert_eq!(back.spec, first);
    Ok(())
}

async fn sources_come_and_go(services: &dyn Services, sort: SourceKind, image: &str) -> Result<()> {
    let mut spec = SourceSpec {
        name: name("source"),
        data: Content(b"what is in it\0\xff".to_vec()),
        ..SourceSpec::default()
    };
    let id = services.create_source(sort, &spec).await?;
    let again = services.create_source(sort, &spec).await;
    assert_eq!(kind(again), Some(Kind::Conflict), "a name is taken once");
    let find = || async {
        let all = services.list_sources(sort).await?;
        Ok::<_, orc_base::Error>(all.into_iter().find(|source| source.id == id))
    };
    let found = find().await?.expect("it is listed");
    let shown = match sort {
        SourceKind::Secret => Content::default(),
        SourceKind::Config => spec.data.clone(),
    };
    assert_eq!(found.spec.data, shown);
    spec.labels.insert("a".into(), "b".into());
    services
        .update_source(sort, &spec.name, found.version, &spec)
        .await?;
    let found = find().await?.expect("it is listed");
    assert_eq!(
        found.spec.labels, spec.labels,
        "other labels, the same data"
    );
    let other = SourceSpec {
        data: Content(b"something else".to_vec()),
        ..spec.clone()
    };
    let changed = services
        .update_source(sort, &id, found.version, &other)
        .await;
    assert_eq!(kind(changed), Some(Kind::Invalid), "data never changes");

    let mut user = service(&name("reader"), image);
    let file = SourceFile {
        source: spec.name.clone(),
        target: "/run/secrets/it".into(),
        uid: 0,
        gid: 0,
        mode: 0o444,
    };
    match sort {
        SourceKind::Secret => user.task.secrets.push(file),
        SourceKind::Config => user.task.configs.push(file),
    }
    services.create_service(&user).await?;
    let used = services.remove_source(sort, &id).await.unwrap_err();
    services.remove_service(&user.name).await?;
    assert_eq!(used.kind(), Kind::Invalid);
    assert!(used.to_string().contains(&user.name), "{used}");
    services.remove_source(sort, &id).await?;
    assert!(find().await?.is_none());
    let gone = services.remove_source(sort, &id).await;
    assert_eq!(kind(gone), Some(Kind::NotFound));
    Ok(())
}

async fn networks_come_and_go(services: &dyn Services, image: &str) -> Result<()> {
    let spec = NetworkSpec {
        name: name("net"),
        driver: "overlay".into(),
        labels: [("a".to_owned(), "b".to_owned())].into(),
        ..NetworkSpec::default()
    };
    let id = services.create_network(&spec).await?;
    let again = services.create_network(&spec).await;
    assert_eq!(kind(again), Some(Kind::Conflict), "a name is taken once");
    let listed = services.list_networks().await?;
    let found = listed.iter().find(|network| network.id == id);
    assert_eq!(found.map(|network| &network.spec), Some(&spec));
    let mut user = service(&name("guest"), image);
    user.task.container.networks.push(EndpointSpec {
        network: id.clone(),
        ..EndpointSpec::default()
    });
    services.create_service(&user).await?;
    let used = services.remove_network(&spec.name).await.unwrap_err();
    services.remove_service(&user.name).await?;
    assert_eq!(used.kind(), Kind::Invalid);
    assert!(used.to_string().contains(&user.name), "{used}");
    services.remove_network(&spec.name).await?;
    let gone = services.remove_network(&id).await;
    assert_eq!(kind(gone), Some(Kind::NotFound));
    Ok(())
}

/// Runs all cases about a machine that is in no cluster, and leaves it so.
pub async fn membership(machine: Arc<dyn Membership>) {
    a_machine_begins_a_cluster(&*machine).await.unwrap();
}

async fn a_machine_begins_a_cluster(machine: &dyn Membership) -> Result<()> {
    assert_eq!(machine.state().await?, LocalState::Inactive);
    let services = match machine.services().await {
        Ok(services) => services.list_services().await,
        Err(error) => Err(error),
    };
    for refused in [
        kind(machine.cluster().await),
        kind(machine.nodes().await),
        kind(services),
        kind(machine.leave(true).await),
    ] {
        assert_eq!(refused, Some(Kind::Unavailable), "it is no manager");
    }
    let nonsense = JoinSpec {
        token: "nonsense".into(),
        remote: vec!["127.0.0.1:1".into()],
        ..JoinSpec::default()
    };
    assert!(machine.join(&nonsense).await.is_err());
    let spec = InitSpec {
        name: Some("n1".into()),
        advertise: Some("127.0.0.1:0".parse().expect("an address")),
        ..InitSpec::default()
    };
    let id = machine.init(&spec).await?;
    assert_eq!(kind(machine.init(&spec).await), Some(Kind::Unavailable));
    let LocalState::Active(own) = machine.state().await? else {
        panic!("a machine that began a cluster is in it");
    };
    assert_eq!((own.id.as_str(), own.name.as_str()), (id.as_str(), "n1"));
    assert!(own.is_manager && own.nodes == 1);

    let before = machine.cluster().await?;
    machine.rotate(Rotate::WorkerToken).await?;
    let after = machine.cluster().await?;
    assert_ne!(after.worker_token, before.worker_token);
    assert_eq!(after.manager_token, before.manager_token);

    machine.set_heartbeat(Duration::from_secs(1)).await?;
    assert_eq!(machine.cluster().await?.heartbeat, Duration::from_secs(1));

    let node = machine.nodes().await?.remove(0);
    assert!(
        node.manager
            .as_ref()
            .is_some_and(|manager| manager.is_leader)
    );
    let mut wanted = node.spec.clone();
    wanted.labels.insert("zone".into(), "a".into());
    wanted.availability = Availability::Drain;
    machine.update_node("n1", &wanted).await?;
    let node = machine.nodes().await?.remove(0);
    assert_eq!(node.spec, wanted);
    let running = machine.remove_node(&node.id, false).await;
    assert_eq!(kind(running), Some(Kind::Invalid), "it is not down");
    assert!(machine.kubeconfig().await?.contains("Config"));

    let manager = machine.leave(false).await;
    assert_eq!(
        kind(manager),
        Some(Kind::Unavailable),
        "a manager is forced"
    );
    machine.leave(true).await?;
    assert_eq!(machine.state().await?, LocalState::Inactive);
    Ok(())
}

#[cfg(test)]
mod tests {
    use orc_base::clock::SystemClock;

    use super::*;
    use crate::fake::cluster::FakeCluster;

    #[tokio::test]
    async fn the_fake_keeps_every_promise() {
        let machine = FakeCluster::new(Arc::new(SystemClock));
        membership(Arc::new(machine.clone())).await;
        machine.init(&InitSpec::default()).await.unwrap();
        services(&machine, "busybox:latest").await;
    }
}
