//! Warns about the routes of other projects that lose their authentication service when a project moves.

use orc_compose::job::notice::Report;
use orc_compose::record::Location;
use orc_host::ingress::RouteStatus;
use orc_swarm::names::label;

use crate::context::ProjectContext;

pub(super) async fn warn(from: &ProjectContext<'_>) {
    let Some(ingress) = from.world.host.ingress() else {
        return;
    };
    let (project, source) = (from.project.name.as_str(), from.location());
    // A daemon that cannot list its routes must not prevent the move.
    for route in ingress.routes(true).await.unwrap_or_default().routes {
        if route.cluster == (source == Location::Cluster) && depends_on(&route, project) {
            from.warn(&format!(
                "route {} authenticates with project {project}, and will respond with 503 until its own project moves too: run `orc up {}` there",
                route.name,
                source.other().flag()
            ));
        }
    }
}

/// An upstream is `PROJECT/SERVICE:PORT` on a host, and `SERVICE.NAMESPACE:PORT` on a cluster.
fn depends_on(route: &RouteStatus, project: &str) -> bool {
    let (owner, mut upstreams) = (route.name.rsplit('/').nth(1), route.auth_upstreams.iter());
    if route.cluster {
        let namespace = label(project);
        owner != Some(namespace.as_str())
            && upstreams.any(|name| name.contains(&format!(".{namespace}:")))
    } else {
        owner != Some(project) && upstreams.any(|name| name.starts_with(&format!("{project}/")))
    }
}

#[test]
fn finds_the_routes_of_other_projects() {
    for (name, upstream, expected) in [
        ("shop/web", "my_sso/login:80", true),
        ("shop/web", "my_sso2/login:80", false),
        ("my_sso/web", "my_sso/login:80", false),
        ("ingress/shop/web", "login.my-sso:80", true),
        ("ingress/shop/web", "my-sso.shop:80", false),
        ("ingress/my-sso/web", "login.my-sso:80", false),
    ] {
        let route = RouteStatus {
            name: name.into(),
            cluster: name.starts_with("ingress/"),
            auth_upstreams: [upstream.to_owned()].into(),
            ..RouteStatus::default()
        };
        assert_eq!(depends_on(&route, "my_sso"), expected, "{name} {upstream}");
    }
}
