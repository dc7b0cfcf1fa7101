//! Contract tests for hosts that support pod sandboxes.

use std::net::IpAddr;
use std::time::Duration;

use orc_base::Kind;

use crate::container::sandbox::{Sandbox, SandboxSpec};
use crate::container::stop::StopOptions;
use crate::container::{ContainerSpec, Content, WaitFor};
use crate::contract::fixture::{Fixture, expect_error};
use crate::network::{EndpointSpec, NetworkSpec, PortBinding};
use crate::volume::{Access, VolumeContent, VolumeFile, VolumeSpec};

/// Creates a sandbox on a new network. Returns the sandbox and the network's name.
async fn create_sandbox(fixture: &Fixture) -> (Sandbox, String) {
    let network = NetworkSpec {
        name: fixture.name("net"),
        ..NetworkSpec::default()
    };
    let host = &fixture.host;
    host.create_network(&network)
        .await
        .expect("create the network");
    let spec = SandboxSpec {
        name: fixture.name("pod"),
        hostname: "web".into(),
        labels: [("a".to_owned(), "b".to_owned())].into(),
        networks: vec![EndpointSpec {
            network: network.name.clone(),
            ..EndpointSpec::default()
        }],
        ..SandboxSpec::default()
    };
    let sandbox = host
        .create_sandbox(&spec)
        .await
        .expect("create the sandbox");
    assert_eq!(sandbox.spec, spec);
    (sandbox, network.name)
}

async fn remove(fixture: &Fixture, sandbox: &Sandbox, network: &str) {
    let host = &fixture.host;
    host.remove_sandbox(&sandbox.id).await.expect("remove");
    host.remove_network(network)
        .await
        .expect("remove the unused network");
}

fn container_spec(fixture: &Fixture, sandbox: &str, command: &[&str]) -> ContainerSpec {
    ContainerSpec {
        sandbox: Some(sandbox.into()),
        ..fixture.spec(command)
    }
}

pub(crate) async fn sandbox_create_and_remove(fixture: Fixture) {
    let (sandbox, network) = create_sandbox(&fixture).await;
    let address = sandbox.endpoints[0]
        .address
        .expect("the sandbox should have an address");
    let listed = fixture.host.list_sandboxes().await.expect("list");
    assert!(listed.contains(&sandbox), "{listed:?}");
    expect_error(
        fixture.host.create_sandbox(&sandbox.spec).await,
        Kind::Conflict,
    );
    let found = fixture
        .host
        .inspect_network(&network)
        .await
        .expect("inspect");
    assert_eq!(found.endpoints[0].address, address);
    assert_eq!(found.endpoints[0].container, sandbox.id);
    let message = expect_error(fixture.host.remove_network(&network).await, Kind::Conflict);
    assert!(message.contains(&sandbox.spec.name), "{message}");
    remove(&fixture, &sandbox, &network).await;
    let gone = fixture.host.remove_sandbox(&sandbox.spec.name).await;
    gone.expect("removing a missing sandbox should succeed");
    let listed = fixture.host.list_sandboxes().await.expect("list");
    assert!(!listed.contains(&sandbox), "{listed:?}");
}

pub(crate) async fn containers_share_a_sandbox(fixture: Fixture) {
    let (sandbox, network) = create_sandbox(&fixture).await;
    let by_name = container_spec(&fixture, &sandbox.spec.name, &["sleep", "1000"]);
    let by_id = container_spec(&fixture, &sandbox.id, &["sleep", "1000"]);
    let first = fixture.start("one", &by_name).await;
    let second = fixture.start("other", &by_id).await;
    for name in [&first, &second] {
        let container = fixture.host.inspect_container(name).await.expect("inspect");
        assert_eq!(container.hostname, "web");
        assert!(
            container.endpoints.is_empty(),
            "endpoints and ports belong to the sandbox"
        );
    }
    let found = fixture
        .host
        .inspect_network(&network)
        .await
        .expect("inspect");
    assert_eq!(found.endpoints.len(), 1, "{:?}", found.endpoints);
    let no_grace = StopOptions::with_timeout(Some(Duration::ZERO));
    let stopped = fixture.host.stop_container(&first, &no_grace).await;
    stopped.expect("stop");
    fixture
        .host
        .start_container(&first)
        .await
        .expect("start again");
    fixture.remove(&second).await;
    let listed = fixture.host.list_sandboxes().await.expect("list");
    assert!(
        listed.contains(&sandbox),
        "the sandbox should be unchanged: {listed:?}"
    );
    let message = expect_error(
        fixture.host.remove_sandbox(&sandbox.spec.name).await,
        Kind::Conflict,
    );
    assert!(message.contains(&first), "{message}");
    let stopped = fixture.host.stop_container(&first, &no_grace).await;
    stopped.expect("stop");
    remove(&fixture, &sandbox, &network).await;
    let kept = fixture
        .host
        .inspect_container(&first)
        .await
        .expect("the container should outlive its sandbox");
    assert!(kept.state.exit().is_some());
    expect_error(fixture.host.start_container(&first).await, Kind::Conflict);
    fixture.remove(&first).await;
}

pub(crate) async fn ports_belong_to_sandbox(fixture: Fixture) {
    let (sandbox, network) = create_sandbox(&fixture).await;
    let binding = PortBinding {
        port: "80/tcp".parse().expect("parse the port"),
        host_ip: Some(IpAddr::from([127, 0, 0, 1])),
        host_ports: None,
    };
    let spec = SandboxSpec {
        name: fixture.name("published"),
        ports: vec![binding.clone()],
        ..sandbox.spec.clone()
    };
    let published = fixture
        .host
        .create_sandbox(&spec)
        .await
        .expect("create the sandbox");
    assert_eq!(published.published[0].port, binding.port);
    assert!(published.published[0].host_port > 0);
    let spec = container_spec(&fixture, &spec.name, &["sleep", "1000"]);
    let name = fixture.start("c", &spec).await;
    let container = fixture
        .host
        .inspect_container(&name)
        .await
        .expect("inspect");
    assert!(
        container.published.is_empty(),
        "endpoints and ports belong to the sandbox"
    );
    fixture.remove(&name).await;
    let removed = fixture.host.remove_sandbox(&published.id).await;
    removed.expect("remove");
    remove(&fixture, &sandbox, &network).await;
}

pub(crate) async fn sandbox_owns_hostname_and_networks(fixture: Fixture) {
    let (sandbox, network) = create_sandbox(&fixture).await;
    let plain = container_spec(&fixture, &sandbox.id, &["true"]);
    let named = ContainerSpec {
        hostname: Some("other".into()),
        ..plain.clone()
    };
    let host = &fixture.host;
    let name = fixture.name("c");
    let message = expect_error(
        host.create_container(Some(&name), &named).await,
        Kind::Invalid,
    );
    assert!(message.contains("hostname"), "{message}");
    let missing = container_spec(&fixture, "no-such-sandbox", &["true"]);
    expect_error(
        host.create_container(Some(&name), &missing).await,
        Kind::NotFound,
    );
    let name = fixture.create("c", &plain).await;
    expect_error(
        host.connect_network(&name, &sandbox.spec.networks[0]).await,
        Kind::Conflict,
    );
    fixture.remove(&name).await;
    remove(&fixture, &sandbox, &network).await;
}

pub(crate) async fn empty_sandbox_refuses_connections(fixture: Fixture) {
    let (sandbox, network) = create_sandbox(&fixture).await;
    let host = &fixture.host;
    let connected = host
        .connect_to_sandbox(
            &sandbox.id,
            crate::container::sandbox::Destination::LoopbackOrSandbox,
            80,
        )
        .await
        .map(drop);
    expect_error(connected, Kind::Unavailable);
    let connected = host
        .connect_to_sandbox(
            "no-such-sandbox",
            crate::container::sandbox::Destination::LoopbackOrSandbox,
            80,
        )
        .await;
    expect_error(connected.map(drop), Kind::NotFound);
    remove(&fixture, &sandbox, &network).await;
}

pub(crate) async fn termination_message_is_read(fixture: Fixture) {
    let (sandbox, network) = create_sandbox(&fixture).await;
    let command = ["sh", "-c", "echo done >/dev/last-words || true"];
    let spec = ContainerSpec {
        last_words: Some("/dev/last-words".into()),
        user: Some("1000".into()),
        ..container_spec(&fixture, &sandbox.id, &command)
    };
    let name = fixture.start("c", &spec).await;
    let exit = fixture
        .host
        .wait_container(&name, WaitFor::NotRunning)
        .await;
    assert_eq!(exit.expect("wait for the container").code, 0);
    let message = fixture
        .host
        .termination_message(&name)
        .await
        .expect("read the termination message");
    // The fake's processes write no files.
    assert!(matches!(message.as_str(), "" | "done\n"), "{message}");
    fixture.remove(&name).await;
    remove(&fixture, &sandbox, &network).await;
}

pub(crate) async fn write_volume_validates_paths(fixture: Fixture) {
    let host = &fixture.host;
    let spec = VolumeSpec {
        name: fixture.name("vol"),
        ..VolumeSpec::default()
    };
    host.create_volume(&spec).await.expect("create the volume");
    let file = |path: &str| VolumeContent {
        files: Some(vec![VolumeFile {
            path: path.into(),
            content: Content(b"text".to_vec()),
            access: Access {
                uid: 0,
                gid: 0,
                mode: 0o444,
            },
        }]),
        ..VolumeContent::default()
    };
    for path in ["one", "sub/two"] {
        let written = host.write_volume(&spec.name, &file(path)).await;
        written.expect("write");
    }
    let outside = host.write_volume(&spec.name, &file("../three")).await;
    expect_error(outside, Kind::Invalid);
    let missing = host.write_volume("no-such-volume", &file("one")).await;
    expect_error(missing, Kind::NotFound);
    let removed = host.remove_volume(&spec.name, false).await;
    removed.expect("remove");
}
