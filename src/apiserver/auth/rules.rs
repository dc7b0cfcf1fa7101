//! The fixed rights, which need no role.
//!
//! Pure, and asked with the very request that is then carried out. What a machine may do can depend on the
//! objects; then the answer is a question to `node`. What no row allows is left to `rbac`.

use crate::auth::decision::{Attributes, Decision};
use crate::auth::node;
use orc_kube::pki::identity::{ADMINISTRATORS, NODE_PREFIX, NODES};
use orc_kube::user::{AUTHENTICATED, SERVICE_ACCOUNTS, User};

/// Verbs that change nothing.
const READ: &[&str] = &["get", "list", "watch"];
/// Paths that everybody may read, known or not.
const OPEN: &[&str] = &["/livez", "/readyz", "/healthz", "/version"];
/// Paths below which everybody who is known may read.
const DISCOVERY: &[&str] = &["/api", "/apis", "/openapi", "/livez", "/readyz", "/healthz"];
/// What everybody may read, known or not: how a machine finds the cluster that it is to join.
const PUBLIC: (&str, &str, &str) = ("configmaps", "kube-public", "cluster-info");
/// What everybody who is known may ask about themselves.
const SELF: &[(&str, &str)] = &[
    ("authorization.k8s.io", "selfsubjectaccessreviews"),
    ("authorization.k8s.io", "selfsubjectrulesreviews"),
    ("authentication.k8s.io", "selfsubjectreviews"),
];

/// Whether `user` may do it.
pub(crate) fn decide(user: &User, wanted: &Attributes) -> Decision {
    if user.is_in(ADMINISTRATORS) {
        return Decision::Allow("administrators have full access");
    }
    let reads = READ.contains(&wanted.verb.as_str());
    if wanted.resource.is_empty() {
        return of_path(user, wanted, reads);
    }
    let place = (&*wanted.resource, &*wanted.namespace, &*wanted.name);
    if wanted.verb == "get" && wanted.group.is_empty() && place == PUBLIC {
        return Decision::Allow("all users may read the cluster info");
    }
    if !user.is_in(AUTHENTICATED) {
        return Decision::Deny;
    }
    let asks_about_self = SELF.contains(&(wanted.group.as_str(), wanted.resource.as_str()));
    if wanted.verb == "create" && asks_about_self {
        return Decision::Allow("all users may review their own access");
    }
    if user.is_in(NODES)
        && let Some(node) = user.name.strip_prefix(NODE_PREFIX)
    {
        return node::decide(node, wanted);
    }
    Decision::Deny
}

fn of_path(user: &User, wanted: &Attributes, reads: bool) -> Decision {
    let path = wanted.path.trim_end_matches('/');
    let below = |root: &&str| {
        path.strip_prefix(*root)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    if reads && OPEN.contains(&path) {
        return Decision::Allow("all users may read the health endpoints");
    }
    if reads
        && user.is_in(SERVICE_ACCOUNTS)
        && matches!(
            path,
            "/.well-known/openid-configuration" | "/openid/v1/jwks"
        )
    {
        return Decision::Allow("service accounts may read the keys of their issuer");
    }
    if reads && user.is_in(AUTHENTICATED) && DISCOVERY.iter().any(below) {
        return Decision::Allow("authenticated users may use API discovery");
    }
    Decision::Deny
}

/// What the one who was refused is told, in Kubernetes' words.
pub(crate) fn refusal(user: &User, wanted: &Attributes) -> String {
    let name = &user.name;
    let verb = &wanted.verb;
    if wanted.resource.is_empty() {
        return format!("User \"{name}\" cannot {verb} path \"{}\"", wanted.path);
    }
    let resource = match wanted.subresource.as_str() {
        "" => wanted.resource.clone(),
        below => format!("{}/{below}", wanted.resource),
    };
    let group = &wanted.group;
    let place = match wanted.namespace.as_str() {
        "" => "at the cluster scope".to_owned(),
        namespace => format!("in the namespace \"{namespace}\""),
    };
    format!(
        "User \"{name}\" cannot {verb} resource \"{resource}\" in API group \"{group}\" {place}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(text: &str) -> Attributes {
        let mut words = text.split(' ');
        let mut word = || match words.next().unwrap_or_default() {
            "-" => String::new(),
            word => word.to_owned(),
        };
        let verb = word();
        let resource = word();
        if resource.starts_with('/') {
            return Attributes {
                verb,
                path: resource,
                ..Attributes::default()
            };
        }
        let (resource, subresource) = resource.split_once('/').unwrap_or((&resource, ""));
        let (resource, group) = resource.split_once('.').unwrap_or((resource, ""));
        Attributes {
            verb,
            group: group.to_owned(),
            resource: resource.to_owned(),
            subresource: subresource.to_owned(),
            namespace: word(),
            name: word(),
            ..Attributes::default()
        }
    }

    fn answer(user: &User, text: &str) -> &'static str {
        match decide(user, &wanted(text)) {
            Decision::Allow(_) => "yes",
            Decision::Ask(_) => "ask",
            Decision::Deny => "no",
        }
    }

    fn check(user: &User, expected: &str) {
        for line in expected
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
        {
            let (answered, text) = line.split_once(' ').unwrap();
            assert_eq!(answer(user, text), answered, "{} {text}", user.name);
        }
    }

    #[test]
    fn administrators_may_do_everything() {
        let user = User::new("admin", &["system:masters".to_owned()]);
        check(
            &user,
            "yes delete nodes - n1\nyes get secrets kube-system x\nyes get /metrics",
        );
    }

    #[test]
    fn nobody_in_particular_may_ask_whether_it_lives() {
        check(
            &User::anonymous(),
            "yes get /livez
             yes get /version
             no get /api
             no get /openapi/v3
             no create /livez
             no list pods default
             yes get configmaps kube-public cluster-info
             no get configmaps kube-public other
             no list configmaps kube-public
             no create selfsubjectreviews.authentication.k8s.io -",
        );
    }

    #[test]
    fn somebody_may_look_and_ask_about_themselves() {
        check(
            &User::new("jane", &["system:node-like".to_owned()]),
            "yes get /api
             yes get /apis/apps/v1
             yes get /openapi/v3/apis/apps/v1
             no get /apix
             no get /metrics
             no list pods default
             yes create selfsubjectaccessreviews.authorization.k8s.io -
             no create tokenreviews.authentication.k8s.io -",
        );
    }

    #[test]
    fn a_node_is_one_by_its_group_only() {
        let user = User::new("system:node:n1", &[]);
        check(&user, "no get nodes - n1\nno patch nodes/status - n1");
        let user = User::new("mallory", &["system:nodes".to_owned()]);
        check(&user, "no get nodes - n1");
    }

    #[test]
    fn says_who_cannot_do_what() {
        let user = User::new("jane", &[]);
        assert_eq!(
            refusal(&user, &wanted("list deployments.apps default")),
            r#"User "jane" cannot list resource "deployments" in API group "apps" in the namespace "default""#
        );
        assert_eq!(
            refusal(&user, &wanted("get nodes - n1")),
            r#"User "jane" cannot get resource "nodes" in API group "" at the cluster scope"#
        );
        assert_eq!(
            refusal(&user, &wanted("get /metrics")),
            r#"User "jane" cannot get path "/metrics""#
        );
    }
}
