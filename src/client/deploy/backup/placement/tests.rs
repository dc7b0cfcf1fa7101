//! The plans of `plans.txt`. Each case has a title, a line of facts, and the plan or its refusal.
//!
//! The backup has the volume `data` and the directory `./uploads`, both of the service `app`, and the volume `shared`,
//! which that only reads. On a cluster, they were on the node `n2`.

use std::collections::BTreeSet;

use orc_base::Time;
use orc_compose::load::{LoadOptions, load};
use orc_host::backup::ProjectPath;
use orc_host::swarm::{Availability, NodeSpec, NodeState};

use super::*;

const FILE: &str = "name: shop
services: {app: {image: a, volumes: ['data:/data', './uploads:/uploads', 'shared:/shared:ro'], deploy: {placement: {constraints: [RULE]}}}}
volumes: {data: {}, shared: {external: true}}";

fn items(node: &str) -> Vec<Item> {
    let volume = |name: &str| ItemKind::Volume {
        spec: VolumeSpec {
            name: name.into(),
            ..VolumeSpec::default()
        },
        anonymous: false,
        per_node: false,
        mounted_at: None,
    };
    let uploads = ItemKind::ProjectPath {
        relative: "./uploads".into(),
        source: Source::Path("/old/uploads".into()),
        is_file: false,
        sent: None,
    };
    [volume("shop_data"), uploads, volume("shared")]
        .map(|kind| Item {
            path: String::new(),
            node: node.into(),
            kind,
        })
        .into()
}

fn node(name: &str, is_down: bool) -> Node {
    Node {
        id: name.into(),
        name: name.into(),
        version: 1,
        created: Time::EPOCH,
        spec: NodeSpec {
            availability: Availability::Active,
            ..NodeSpec::default()
        },
        state: if is_down {
            NodeState::Down
        } else {
            NodeState::Ready
        },
        message: String::new(),
        address: None,
        manager: None,
        architecture: String::new(),
        engine_version: String::new(),
        nano_cpus: 0,
        memory_bytes: 0,
    }
}

fn plan(facts: &BTreeSet<&str>) -> Result<Vec<String>> {
    let (has, directory) = (|fact: &str| facts.contains(fact), Path::new("/srv/shop"));
    let stdin = Some(FILE.replace(
        "RULE",
        if has("pinned-to-n2") {
            "node.hostname == n2"
        } else {
            ""
        },
    ));
    let project = load(&LoadOptions {
        files: vec!["-".into()],
        stdin,
        working_dir: directory.into(),
        defer_checks: true,
        ..LoadOptions::default()
    })?
    .project;
    let uploads = ProjectPath {
        path: directory.join("uploads"),
        volume: "shop_.uploads".into(),
        writable: true,
        ..ProjectPath::default()
    };
    let (is_cluster, is_deployed) = (has("cluster"), has("deployed"));
    let backed_up = items(if is_cluster { "n2" } else { "" });
    let mut located = items("");
    located[1].kind = ItemKind::ProjectPath {
        relative: "./uploads".into(),
        source: Source::Path(uploads.path.clone()),
        is_file: false,
        sent: None,
    };
    located.retain(|item| {
        is_deployed && !(has("data-unmounted") && item.title() == "volume shop_data")
    });
    let copy = ClusterVolume {
        name: "shop_data".into(),
        node: "n3".into(),
        state: VolumeState::Bound,
        node_status: "ready".into(),
        project: "shop".into(),
        services: Vec::new(),
        claim: String::new(),
        journal: None,
    };
    let planner = Planner {
        request: Request {
            directory,
            is_users_directory: true,
            is_new_clone: has("new-clone"),
            starts: true,
            force: has("--force"),
            needs_volumes: false,
            only: Vec::from_iter(has("--volume=data").then_some(0)),
            kept_at: (!has("--no-keep")).then_some(Time::from_secs(1_800_000_000)),
        },
        project: &project,
        is_deployed,
        differing_files: Vec::from_iter(has("edited-secret").then(|| "./key".to_owned())),
        occupied: (0..3)
            .map(|index| {
                (
                    index,
                    if has("data-in-use") && index == 0 {
                        Err(Error::conflict("volume shop_data is in use"))
                    } else {
                        Ok(is_deployed || has("leftovers"))
                    },
                )
            })
            .collect(),
        definition: ProjectDefinition {
            name: "shop".into(),
            cluster: is_cluster,
            paths: [("./uploads".to_owned(), uploads)].into(),
            ..ProjectDefinition::default()
        },
        items: &backed_up,
        replicas: Replicas::default(),
        data: Vec::new(),
        is_local: !has("remote"),
        located,
        local_node: if is_cluster { "n1" } else { "" }.into(),
        nodes: ["n1", "n2", "n3"]
            .into_iter()
            .filter(|_| is_cluster)
            .map(|name| node(name, name == "n2" && has("n2-down")))
            .collect(),
        copies: Vec::from_iter(has("data-on-n3").then_some(copy)),
    };
    let plan = planner.plan()?;
    let steps = plan.placements.iter().map(
        |Placement {
             item,
             node,
             destination,
         }| {
            let (node, kept) = (
                Some(node).filter(|name| !name.is_empty()),
                destination.keep_as.as_ref(),
            );
            format!(
                "{} -> {}{}{}",
                backed_up[*item].title(),
                destination.source,
                node.map(|name| format!(" on {name}")).unwrap_or_default(),
                kept.map(|name| format!(", keeping {name}"))
                    .unwrap_or_default()
            )
        },
    );
    Ok(steps.chain(plan.notes).chain(plan.warnings).collect())
}

#[test]
fn plans_match_the_golden_file() {
    for case in include_str!("plans.txt").split("\n\n") {
        let mut lines = case.lines();
        let (title, facts) = (lines.next().unwrap(), lines.next().unwrap());
        let found = plan(&facts.split_whitespace().collect())
            .unwrap_or_else(|error| vec![format!("refused: {error}")]);
        assert_eq!(found, Vec::from_iter(lines), "{title}");
    }
}
