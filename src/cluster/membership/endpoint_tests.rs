//! Checks the route tables of all listeners, and generates `docs/reference/endpoints.md` from them.

use std::fs;
use std::path::Path;

use orc_base::route::{Access, Body, Route};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
const COMMAND: &str = "BLESS=1 cargo test -p orc-membership endpoint";
const INTRODUCTION: &str = "\
Who may call each endpoint, and what it may send. [HTTP API](api.md) describes those for scripts; the others below `/orc/` are [internal](../../contributing/api.md).

- **Path:** `{}` stands for a name, and `{..}` for one that may contain slashes. Marathon's and Mesos' paths take the prefix `/orc/v1/namespaces/NAME`.
- **Permission:** it is checked before the body is read. Whoever can open the socket may call all its endpoints. A verb with a resource is what a user needs in the namespace,
  besides `list pods`, in a [session](../../contributing/api.md#namespace-sessions) or on the cluster port. For this check, one of `resourceNames` is enough, any write counts for another,
  and Jobs or DaemonSets count for Deployments. Then each object that the request touches is authorized exactly. A [signature](sources.md#webhooks) covers the body, which is hashed but not parsed.
- **Objects, values:** the most JSON objects, and the most array elements and object members, in a body. They are counted before it is parsed.
";

fn tables() -> [(&'static str, Vec<Route>); 6] {
    let (own, docker): (Vec<_>, Vec<_>) =
        orc_docker_api::server::routes::all().partition(|route| route.pattern.starts_with("/orc/"));
    [
        ("Socket: orc", own),
        ("Socket: Docker", docker),
        ("Cluster port: orc", orc_kube::routes::ROUTES.to_vec()),
        (
            "Cluster port: Marathon",
            orc_mesos::marathon::ROUTES.to_vec(),
        ),
        ("Cluster port: Mesos", orc_mesos::scheduler::ROUTES.to_vec()),
        ("Webhook port", vec![orc_docker_api::sources::WEBHOOK]),
    ]
}

fn row(route: &Route) -> String {
    let permission = match route.access {
        Access::Admin => "socket only".to_owned(),
        Access::Node => "nodes only".to_owned(),
        Access::Signed => "signature".to_owned(),
        Access::Session => "list pods".to_owned(),
        Access::Can(verb, resource) => format!("{verb} {resource}"),
    };
    let (size, (objects, values)) = (route.max_bytes() >> 20, route.max_items());
    let body = match route.body {
        Body::Empty => "none | |".to_owned(),
        Body::Stream => "a stream | |".to_owned(),
        Body::Json | Body::JsonUpTo(_) => format!("{size} MiB | {objects} | {values}"),
        Body::LineUpTo(_) => {
            format!("{size} MiB on one line, then a stream | {objects} | {values}")
        }
    };
    format!(
        "| {} | `{}` | {permission} | {body} |\n",
        route.method, route.pattern
    )
}

#[test]
fn the_reference_matches_the_tables() {
    let mut text = format!("# Endpoints\n\n{INTRODUCTION}\nWritten by `{COMMAND}`; do not edit.\n");
    for (title, mut routes) in tables() {
        routes.sort_by_key(|route| route.pattern);
        text += &format!("\n## {title}\n\n");
        text +=
            "| Method | Path | Permission | Body | Objects | Values |\n|---|---|---|---|---|---|\n";
        text.extend(routes.iter().map(row));
    }
    let file = Path::new(REPOSITORY).join("docs/reference/endpoints.md");
    if std::env::var_os("BLESS").is_some() {
        fs::write(&file, &text).unwrap();
    }
    assert!(
        fs::read_to_string(&file).unwrap_or_default() == text,
        "docs/reference/endpoints.md is out of date: run `{COMMAND}`"
    );
}

/// The permission of the earlier row would apply.
#[test]
fn no_row_hides_another() {
    for (_, routes) in tables() {
        for (index, route) in routes.iter().enumerate() {
            let path = route.path("name");
            let first = routes
                .iter()
                .position(|other| other.method == route.method && other.capture(&path).is_some());
            assert_eq!(first, Some(index), "{route:?}");
        }
    }
}

/// Finds a listener or a client that bypasses the tables.
#[test]
fn every_path_in_the_source_has_a_row() {
    let routes = Vec::from_iter(tables().into_iter().flat_map(|(_, routes)| routes));
    let mut pending = vec![Path::new(REPOSITORY).join("src")];
    while let Some(file) = pending.pop() {
        if file.is_dir() && !file.ends_with("node_modules") {
            pending.extend(
                fs::read_dir(&file)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
        } else if file.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&file).unwrap();
            for (at, _) in text.match_indices(concat!('"', "/orc", "/v")) {
                let path = text[at + 1..].split(['"', '?']).next().unwrap();
                assert!(
                    routes.iter().any(|route| route.capture(path).is_some()),
                    "{}: {path} is in no route table",
                    file.display()
                );
            }
        }
    }
}
