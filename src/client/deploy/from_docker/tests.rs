//! What a takeover copies and refuses, for given containers in Docker.

use orc_compose::load::{LoadOptions, load};
use orc_compose::model::Project;
use orc_compose::plan::Up;
use orc_compose::state::labels;
use orc_docker_api::dockerd::{Container, Mount, Source};
use orc_host::volume::Volume;

use crate::from_docker::originals::in_start_order;
use crate::from_docker::survey::Survey;

fn project(mounts: &str, volumes: &str) -> Project {
    let text = format!(
        "services: {{db: {{image: db, volumes: [{mounts}]}}, copy: {{image: db}}}}\nvolumes: {{{volumes}}}"
    );
    let options = LoadOptions {
        files: vec!["-".into()],
        stdin: Some(text),
        project_directory: Some("/srv/shop".into()),
        working_dir: "/".into(),
        ..LoadOptions::default()
    };
    load(&options).unwrap().project
}

/// A running container with `source` at `/data`.
fn container(service: &str, number: &str, source: &str) -> Container {
    let labels = [
        (labels::SERVICE, service),
        (labels::CONTAINER_NUMBER, number),
    ];
    let source = if source.starts_with('/') {
        Source::Path(source.into())
    } else {
        Source::Volume(source.into())
    };
    Container {
        id: format!("{service}-{number}"),
        labels: labels.map(|(key, value)| (key.into(), value.into())).into(),
        is_running: true,
        mounts: vec![Mount {
            source,
            target: "/data".into(),
            is_writable: true,
        }],
        ..Container::default()
    }
}

fn survey(containers: Vec<Container>) -> Survey {
    let volumes = ["a", "b", "shop_db"].map(|name| Volume {
        name: name.into(),
        driver: "local".into(),
        anonymous: name.len() == 1,
        ..Volume::default()
    });
    Survey {
        containers,
        volumes: volumes.into(),
        is_same_host: true,
        ..Survey::default()
    }
}

#[test]
fn each_replica_keeps_its_anonymous_volume() {
    let borrower = Container {
        has_volumes_from: true,
        ..container("copy", "1", "b")
    };
    let survey = survey(vec![
        borrower,
        container("db", "10", "a"),
        container("db", "2", "b"),
    ]);
    let (project, mut up) = (project("/data", ""), Up::default());
    survey.keep_scale(&project, &mut up);
    assert_eq!(up.scale, [("db".into(), 2)].into());
    let replicas = survey.moves(&project, &up).unwrap().replicas;
    assert_eq!(Vec::from_iter(replicas.keys()), ["shop_db"]);
    assert_eq!(
        Vec::from_iter(
            replicas["shop_db"]
                .iter()
                .map(|replica| &replica.volumes["/data"])
        ),
        ["b", "a"]
    );
}

#[test]
fn a_directory_is_copied_only_if_orc_would_not_find_it() {
    for (old, new, is_same_host, copies, left_to_user) in [
        ("/srv/shop/data", "./data", true, 0, 0),
        ("/srv/shop/data", "./data", false, 1, 0),
        ("/srv/old/data", "./data", true, 1, 0),
        ("/mnt/data", "/mnt/data", true, 0, 0),
        ("/mnt/data", "/mnt/data", false, 0, 1),
        ("/run/docker.sock", "/run/docker.sock", false, 0, 0),
    ] {
        let survey = Survey {
            is_same_host,
            ..survey(vec![container("db", "1", old)])
        };
        let moves = survey
            .moves(&project(&format!("'{new}:/data'"), ""), &Up::default())
            .unwrap();
        assert_eq!(
            (moves.volumes.len(), moves.paths.len()),
            (copies, left_to_user),
            "{old} {new} {is_same_host}"
        );
    }
}

#[test]
fn data_that_would_be_missed_is_reported() {
    let mut survey = survey(vec![container("db", "1", "shop_db")]);
    let renamed = survey.moves(&project("'new:/data'", "new: {}"), &Up::default());
    assert!(
        renamed
            .unwrap()
            .losses
            .first()
            .unwrap()
            .contains("left behind")
    );
    survey.others.push(container("other", "1", "shop_db"));
    for (volume, expected) in [
        ("db: {}", "also writes"),
        ("db: {driver: nas}", "another driver"),
    ] {
        let error = survey
            .moves(&project("'db:/data'", volume), &Up::default())
            .unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn other_data_at_a_mount_is_a_loss() {
    for (old, mounts, volumes, losses) in [
        ("shop_db", "'db:/data'", "db: {}", 0),
        ("shop_db", "'db:/moved'", "db: {}", 0),
        ("shop_db", "'./data:/data', 'db:/other'", "db: {}", 1),
        ("shop_db", "'new:/data', 'db:/other'", "db: {}, new: {}", 1),
        ("shop_db", "", "db: {}", 1),
        ("shop_db", "", "", 1),
        ("/mnt/live", "", "", 1),
        ("/mnt/live", "'/mnt/test:/data'", "", 1),
    ] {
        let survey = survey(vec![container("db", "1", old)]);
        let moves = survey.moves(&project(mounts, volumes), &Up::default());
        assert_eq!(moves.unwrap().losses.len(), losses, "{old} {mounts}");
    }
}

#[test]
fn each_directory_needs_a_place_of_its_own() {
    for (second, mounts, losses) in [
        ("/old/data/b", "'./data:/data', './data/b:/b'", 0),
        ("/old/files", "'./data:/data', './data/b:/b'", 1),
        ("/old/files", "'./data:/data', './data:/b'", 1),
        ("/old/files", "'./data:/data', './b:/b'", 0),
    ] {
        let mut found = container("db", "1", second);
        found.mounts[0].target = "/b".into();
        found
            .mounts
            .extend(container("db", "1", "/old/data").mounts);
        let moves = survey(vec![found]).moves(&project(mounts, ""), &Up::default());
        assert_eq!(moves.unwrap().losses.len(), losses, "{second} {mounts}");
    }
}

#[test]
fn without_containers_an_empty_start_is_a_loss() {
    for (mounts, losses) in [
        ("'db:/db'", 0),
        ("'db:/db', './data:/data'", 1),
        ("'db:/db', 'new:/data'", 1),
    ] {
        let mut survey = survey(Vec::new());
        survey.volumes.push(Volume {
            name: "shop_old".into(),
            labels: [(labels::PROJECT.into(), "shop".into())].into(),
            ..Volume::default()
        });
        let moves = survey.moves(&project(mounts, "db: {}, new: {}"), &Up::default());
        assert_eq!(moves.unwrap().losses.len(), losses, "{mounts}");
    }
}

#[test]
fn a_shared_volume_does_not_identify_the_project() {
    let mut survey = survey(Vec::new());
    let mut twin = container("db", "1", "shop_db");
    twin.labels.insert(labels::PROJECT.into(), "shop-x1".into());
    twin.mounts[0].is_writable = false;
    survey.others.push(twin);
    let project = project("'db:/data'", "db: {external: true, name: shop_db}");
    let error = survey.moves(&project, &Up::default()).unwrap_err();
    assert!(error.to_string().ends_with("`-p`: shop-x1"), "{error}");
}

#[test]
fn one_tag_cannot_stand_for_two_versions() {
    let containers = [("db", "15"), ("copy", "16")].map(|(service, version)| Container {
        image: "db".into(),
        image_id: version.into(),
        ..container(service, "1", "a")
    });
    let moves = survey(containers.into()).moves(&project("/data", ""), &Up::default());
    let error = moves.unwrap_err().to_string();
    assert!(error.contains("different versions of image db"), "{error}");
}

#[test]
fn neighbours_in_docker_are_named() {
    let [own, mut proxy] = ["db", "proxy"].map(|name| Container {
        name: name.into(),
        endpoints: [("edge".into(), Default::default())].into(),
        ..container(name, "1", "shop_db")
    });
    proxy.mounts[0].is_writable = false;
    let mut survey = survey(vec![own]);
    survey.others.push(proxy);
    let moves = survey.moves(&project("'db:/data'", "db: {}"), &Up::default());
    assert_eq!(
        moves.unwrap().warnings,
        [
            "the project leaves Docker's network edge, and loses its connection to proxy",
            "Docker's container proxy keeps reading Docker's copy of volume shop_db"
        ]
    );
}

#[test]
fn dependencies_start_first_and_a_cycle_last() {
    let containers = [
        ("web", "db:service_healthy:false,gone"),
        ("db", ""),
        ("x", "y"),
        ("y", "x"),
    ]
    .map(|(service, needs)| {
        let mut found = container(service, "1", "a");
        found.labels.insert(labels::DEPENDS_ON.into(), needs.into());
        found
    });
    let groups = in_start_order(&containers).into_iter();
    let groups =
        groups.map(|group| String::from_iter(group.into_iter().map(|original| original.id)));
    assert_eq!(Vec::from_iter(groups), ["db-1", "web-1", "x-1y-1"]);
}
