//! Promises about sandboxes, of the hosts that make them.

use std::net::IpAddr;
use std::time::Duration;

use orc_base::Kind;

use crate::container::{ContainerSpec, Content, WaitFor};
use crate::contract::bench::{Bench, refused};
use crate::network::{EndpointSpec, NetworkSpec, PortBinding};
use crate::sandbox::{Sandbox, SandboxSpec};
use crate::stop::StopOptions;
use crate::volume::{Access, VolumeContent, VolumeFile, VolumeSpec};

/// A sandbox on a network of its own, which is the second name.
async fn sandbox(bench: &Bench) -> (Sandbox, String) {
    let network = NetworkSpec {
        name: bench.name("net"),
        ..NetworkSpec::default()
    };
    let host = &bench.host;
    host.create_network(&network).await.expect("a network");
    let spec = SandboxSpec {
        name: bench.name("pod"),
        hostname: "web".into(),
        labels: [("a".to_owned(), "b".to_owned())].into(),
        networks: vec![EndpointSpec {
            network: network.name.clone(),
            ..EndpointSpec::default()
        }],
        ..SandboxSpec::default()
    };
    let sandbox = host.create_sandbox(&spec).await.expect("a sandbox");
    assert_eq!(sandbox.spec, spec);
    (sandbox, network.name)
}

async fn remove(bench: &Bench, sandbox: &Sandbox, network: &str) {
    let host = &bench.host;
    host.remove_sandbox(&sandbox.id).await.expect("remove");
    host.remove_network(network).await.expect("nobody is on it");
}

fn within(bench: &Bench, sandbox: &str, command: &[&str]) -> ContainerSpec {
    ContainerSpec {
        sandbox: Some(sandbox.into()),
        ..bench.spec(command)
    }
}

pub(crate) async fn sandboxes_come_and_go(bench: Bench) {
    let (sandbox, network) = sandbox(&bench).await;
    let address = sandbox.endpoints[0].address.expect("an address");
    let listed = bench.host.list_sandboxes().await.expect("list");
    assert!(listed.contains(&sandbox), "{listed:?}");
    refused(
        bench.host.create_sandbox(&sandbox.spec).await,
        Kind::Conflict,
    );
    let found = bench.host.inspect_network(&network).await.expect("it");
    assert_eq!(found.endpoints[0].address, address);
    assert_eq!(found.endpoints[0].container, sandbox.id);
    let text = refused(bench.host.remove_network(&network).await, Kind::Conflict);
    assert!(text.contains(&sandbox.spec.name), "{text}");
    remove(&bench, &sandbox, &network).await;
    let gone = bench.host.remove_sandbox(&sandbox.spec.name).await;
    gone.expect("it is fine when there is none");
    let listed = bench.host.list_sandboxes().await.expect("list");
    assert!(!listed.contains(&sandbox), "{listed:?}");
}

pub(crate) async fn containers_share_a_sandbox(bench: Bench) {
    let (sandbox, network) = sandbox(&bench).await;
    let by_name = within(&bench, &sandbox.spec.name, &["sleep", "1000"]);
    let by_id = within(&bench, &sandbox.id, &["sleep", "1000"]);
    let one = bench.start("one", &by_name).await;
    let other = bench.start("other", &by_id).await;
    for name in [&one, &other] {
        let container = bench.host.inspect_container(name).await.expect("it");
        assert_eq!(container.hostname, "web");
        assert!(container.endpoints.is_empty(), "they are the sandbox's");
    }
    let found = bench.host.inspect_network(&network).await.expect("it");
    assert_eq!(found.endpoints.len(), 1, "{:?}", found.endpoints);
    let at_once = StopOptions::within(Some(Duration::ZERO));
    let stopped = bench.host.stop_container(&one, &at_once).await;
    stopped.expect("stop");
    bench.host.start_container(&one).await.expect("start again");
    bench.remove(&other).await;
    let listed = bench.host.list_sandboxes().await.expect("list");
    assert!(listed.contains(&sandbox), "nothing changed it: {listed:?}");
    let text = refused(
        bench.host.remove_sandbox(&sandbox.spec.name).await,
        Kind::Conflict,
    );
    assert!(text.contains(&one), "{text}");
    let stopped = bench.host.stop_container(&one, &at_once).await;
    stopped.expect("stop");
    remove(&bench, &sandbox, &network).await;
    let kept = bench.host.inspect_container(&one).await.expect("it stays");
    assert!(kept.state.exit().is_some());
    refused(bench.host.start_container(&one).await, Kind::Conflict);
    bench.remove(&one).await;
}

pub(crate) async fn ports_stay_with_the_sandbox(bench: Bench) {
    let (sandbox, network) = sandbox(&bench).await;
    let binding = PortBinding {
        port: "80/tcp".parse().expect("a port"),
        host_ip: Some(IpAddr::from([127, 0, 0, 1])),
        host_ports: None,
    };
    let spec = SandboxSpec {
        name: bench.name("published"),
        ports: vec![binding.clone()],
        ..sandbox.spec.clone()
    };
    let published = bench.host.create_sandbox(&spec).await.expect("a sandbox");
    assert_eq!(published.published[0].port, binding.port);
    assert!(published.published[0].host_port > 0);
    let spec = within(&bench, &spec.name, &["sleep", "1000"]);
    let name = bench.start("c", &spec).await;
    let container = bench.host.inspect_container(&name).await.expect("it");
    assert!(container.published.is_empty(), "they are the sandbox's");
    bench.remove(&name).await;
    let removed = bench.host.remove_sandbox(&published.id).await;
    removed.expect("remove");
    remove(&bench, &sandbox, &network).await;
}

pub(crate) async fn a_sandbox_decides_for_its_containers(bench: Bench) {
    let (sandbox, network) = sandbox(&bench).await;
    let plain = within(&bench, &sandbox.id, &["true"]);
    let named = ContainerSpec {
        hostname: Some("other".into()),
        ..plain.clone()
    };
    let host = &bench.host;
    let name = bench.name("c");
    let text = refused(
        host.create_container(Some(&name), &named).await,
        Kind::Invalid,
    );
    assert!(text.contains("hostname"), "{text}");
    let nowhere = within(&bench, "no-such-sandbox", &["true"]);
    refused(
        host.create_container(Some(&name), &nowhere).await,
        Kind::NotFound,
    );
    let name = bench.create("c", &plain).await;
    refused(
        host.connect_network(&name, &sandbox.spec.networks[0]).await,
        Kind::Conflict,
    );
    bench.remove(&name).await;
    remove(&bench, &sandbox, &network).await;
}

pub(crate) async fn nobody_listens_in_an_empty_sandbox(bench: Bench) {
    let (sandbox, network) = sandbox(&bench).await;
    let host = &bench.host;
    let connected = host
        .connect_to_sandbox(&sandbox.id, crate::sandbox::Destination::Any, 80)
        .await
        .map(drop);
    refused(connected, Kind::Unavailable);
    let connected = host
        .connect_to_sandbox("no-such-sandbox", crate::sandbox::Destination::Any, 80)
        .await;
    refused(connected.map(drop), Kind::NotFound);
    remove(&bench, &sandbox, &network).await;
}

pub(crate) async fn a_program_has_a_last_word(bench: Bench) {
    let (sandbox, network) = sandbox(&bench).await;
    let command = ["sh", "-c", "echo done >/dev/last-words || true"];
    let spec = ContainerSpec {
        last_words: Some("/dev/last-words".into()),
        user: Some("1000".into()),
        ..within(&bench, &sandbox.id, &command)
    };
    let name = bench.start("c", &spec).await;
    let ended = bench.host.wait_container(&name, WaitFor::NotRunning).await;
    assert_eq!(ended.expect("it ends").code, 0);
    let said = bench.host.last_words(&name).await.expect("its words");
    // The fake's programs write no files.
    assert!(matches!(said.as_str(), "" | "done\n"), "{said}");
    bench.remove(&name).await;
    remove(&bench, &sandbox, &network).await;
}

pub(crate) async fn files_of_a_volume_change_together(bench: Bench) {
    let host = &bench.host;
    let spec = VolumeSpec {
        name: bench.name("vol"),
        ..VolumeSpec::default()
    };
    host.create_volume(&spec).await.expect("a volume");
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
    refused(outside, Kind::Invalid);
    let nowhere = host.write_volume("no-such-volume", &file("one")).await;
    refused(nowhere, Kind::NotFound);
    let removed = host.remove_volume(&spec.name, false).await;
    removed.expect("remove");
}
