//! Contract tests for networks, volumes, images and host info.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use orc_base::Kind;

use crate::container::{ContainerSpec, Mount, RemoveOptions};
use crate::contract::fixture::{Fixture, expect_error};
use crate::network::{EndpointSpec, NetworkSpec};
use crate::volume::VolumeSpec;

pub(crate) async fn network_create_and_remove(fixture: Fixture) {
    let spec = NetworkSpec {
        name: fixture.name("net"),
        labels: BTreeMap::from([("a".into(), "b".into())]),
        internal: true,
        ..NetworkSpec::default()
    };
    let id = fixture.host.create_network(&spec).await.expect("create");
    expect_error(fixture.host.create_network(&spec).await, Kind::Conflict);
    let network = fixture
        .host
        .inspect_network(&spec.name)
        .await
        .expect("inspect");
    assert_eq!(
        (&network.id, &network.spec.labels, network.spec.internal),
        (&id, &spec.labels, true)
    );
    assert_eq!(network.spec.driver, "bridge");
    assert!(
        network.spec.ipam[0].subnet.is_some(),
        "a subnet should be allocated"
    );
    let listed = fixture.host.list_networks().await.expect("list");
    assert!(listed.iter().any(|network| network.id == id));
    fixture
        .host
        .remove_network(&spec.name)
        .await
        .expect("remove");
    expect_error(fixture.host.inspect_network(&id).await, Kind::NotFound);
}

pub(crate) async fn a_container_joins_networks(fixture: Fixture) {
    let mut networks = Vec::new();
    for suffix in ["one", "two"] {
        let spec = NetworkSpec {
            name: fixture.name(suffix),
            ..NetworkSpec::default()
        };
        fixture
            .host
            .create_network(&spec)
            .await
            .expect("create network");
        networks.push(spec.name);
    }
    let endpoint = |network: &String| EndpointSpec {
        network: network.clone(),
        aliases: vec!["web".into()],
        ..EndpointSpec::default()
    };
    let spec = ContainerSpec {
        networks: vec![endpoint(&networks[0])],
        ..fixture.spec(&["sleep", "1000"])
    };
    let name = fixture.start("c", &spec).await;
    let container = fixture
        .host
        .inspect_container(&name)
        .await
        .expect("inspect");
    let attachment = &container.endpoints[0];
    assert_eq!(attachment.network_name, networks[0]);
    let address: Ipv4Addr = attachment
        .address
        .expect("a running container should have an address");
    for dns_name in ["web", &name, &container.id[..12]] {
        assert!(
            attachment.dns_names.iter().any(|found| found == dns_name),
            "{:?}",
            attachment.dns_names
        );
    }
    let network = fixture
        .host
        .inspect_network(&networks[0])
        .await
        .expect("inspect network");
    assert_eq!(network.endpoints[0].address, address);
    let message = expect_error(
        fixture.host.remove_network(&networks[0]).await,
        Kind::Conflict,
    );
    assert!(message.contains(&name), "{message}");

    fixture
        .host
        .connect_network(&name, &endpoint(&networks[1]))
        .await
        .expect("connect");
    expect_error(
        fixture
            .host
            .connect_network(&name, &endpoint(&networks[1]))
            .await,
        Kind::Conflict,
    );
    let container = fixture
        .host
        .inspect_container(&name)
        .await
        .expect("inspect");
    assert!(
        container
            .endpoints
            .iter()
            .all(|attachment| attachment.address.is_some())
    );
    assert_eq!(container.endpoints.len(), 2);
    fixture
        .host
        .disconnect_network(&networks[1], &name, false)
        .await
        .expect("disconnect");
    let container = fixture
        .host
        .inspect_container(&name)
        .await
        .expect("inspect");
    assert_eq!(container.endpoints.len(), 1);
    fixture.remove(&name).await;
    for network in networks {
        fixture
            .host
            .remove_network(&network)
            .await
            .expect("remove network");
    }
}

pub(crate) async fn volume_create_and_remove(fixture: Fixture) {
    let spec = VolumeSpec {
        name: fixture.name("vol"),
        labels: BTreeMap::from([("a".into(), "b".into())]),
        ..VolumeSpec::default()
    };
    let created = fixture.host.create_volume(&spec).await.expect("create");
    assert_eq!(
        (created.driver.as_str(), &created.labels, created.anonymous),
        ("local", &spec.labels, false)
    );
    let again = fixture
        .host
        .create_volume(&spec)
        .await
        .expect("create again");
    assert_eq!(again, created);
    let container = ContainerSpec {
        mounts: vec![Mount::Volume {
            name: spec.name.clone(),
            target: "/data".into(),
            read_only: false,
            no_copy: false,
            subpath: None,
            labels: BTreeMap::new(),
            driver: String::new(),
            options: BTreeMap::new(),
        }],
        ..fixture.spec(&["true"])
    };
    let name = fixture.create("c", &container).await;
    let mounts = fixture
        .host
        .inspect_container(&name)
        .await
        .expect("inspect")
        .mounts;
    assert_eq!(
        (mounts[0].name.as_ref(), &mounts[0].source),
        (Some(&spec.name), &created.mountpoint)
    );
    let message = expect_error(
        fixture.host.remove_volume(&spec.name, false).await,
        Kind::Conflict,
    );
    assert!(message.contains(&name), "{message}");
    fixture.remove(&name).await;
    assert!(
        fixture
            .host
            .list_volumes()
            .await
            .expect("list")
            .contains(&created)
    );
    fixture
        .host
        .remove_volume(&spec.name, false)
        .await
        .expect("remove");
    expect_error(
        fixture.host.inspect_volume(&spec.name).await,
        Kind::NotFound,
    );
}

pub(crate) async fn anonymous_volumes_are_removed_on_request(fixture: Fixture) {
    let spec = ContainerSpec {
        anonymous_volumes: ["/data".to_string()].into(),
        ..fixture.spec(&["true"])
    };
    for keep in [false, true] {
        let name = fixture.create("c", &spec).await;
        let mounts = fixture
            .host
            .inspect_container(&name)
            .await
            .expect("inspect")
            .mounts;
        let volume = mounts[0]
            .name
            .clone()
            .expect("the mount should name a volume");
        let options = RemoveOptions {
            force: false,
            volumes: !keep,
        };
        fixture
            .host
            .remove_container(&name, options)
            .await
            .expect("remove");
        if keep {
            assert!(
                fixture
                    .host
                    .inspect_volume(&volume)
                    .await
                    .expect("the volume should be kept")
                    .anonymous
            );
            fixture
                .host
                .remove_volume(&volume, false)
                .await
                .expect("remove volume");
        }
        expect_error(fixture.host.inspect_volume(&volume).await, Kind::NotFound);
    }
}

pub(crate) async fn image_tag_and_untag(fixture: Fixture) {
    let image = fixture
        .host
        .inspect_image(&fixture.image)
        .await
        .expect("inspect the test image");
    assert!(image.id.starts_with("sha256:"), "{}", image.id);
    let tag = format!("{}:v1", fixture.name("image"));
    fixture
        .host
        .tag_image(&fixture.image, &tag)
        .await
        .expect("tag");
    let same = fixture
        .host
        .inspect_image(&tag)
        .await
        .expect("inspect by the new tag");
    assert_eq!(same.id, image.id);
    assert!(same.tags.contains(&tag), "{:?}", same.tags);
    let by_id = fixture
        .host
        .inspect_image(&image.id[7..19])
        .await
        .expect("inspect by short ID");
    assert_eq!(by_id.id, image.id);
    fixture.host.remove_image(&tag, false).await.expect("untag");
    expect_error(fixture.host.inspect_image(&tag).await, Kind::NotFound);
    fixture
        .host
        .inspect_image(&fixture.image)
        .await
        .expect("the original tag should remain");
}

pub(crate) async fn info_describes_host(fixture: Fixture) {
    let info = fixture.host.info().await.expect("info");
    assert!(info.cpus > 0 && info.memory_bytes > 0, "{info:?}");
    assert!(matches!(info.cgroup_version, 1 | 2));
    assert!(!info.version.is_empty() && !info.kernel.is_empty());
}
