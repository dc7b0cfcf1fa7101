//! Built-in authorization rules, which apply without any role.
//!
//! The functions are pure, and are called with the attributes of the request that is then executed. For a
//! node, the decision may be a condition on stored objects. Requests that no rule allows fall through to
//! `rbac`.

use crate::auth::decision::{Attributes, Decision};
use crate::auth::node;
use orc_kube::pki::identity::{ADMIN_GROUP, NODE_PREFIX, NODES_GROUP};
use orc_kube::user::{AUTHENTICATED, SERVICE_ACCOUNTS, User};

const READ_VERBS: &[&str] = &["get", "list", "watch"];
/// Paths that are readable without authentication.
const PUBLIC_PATHS: &[&str] = &["/livez", "/readyz", "/healthz", "/version"];
/// Path prefixes that any authenticated user may read.
const DISCOVERY_PATHS: &[&str] = &["/api", "/apis", "/openapi", "/livez", "/readyz", "/healthz"];
/// The (resource, namespace, name) that is readable without authentication, so that a joining node can
/// discover the cluster.
const CLUSTER_INFO: (&str, &str, &str) = ("configmaps", "kube-public", "cluster-info");
/// Reviews that any authenticated user may create about themselves.
const SELF_REVIEWS: &[(&str, &str)] = &[
    ("authorization.k8s.io", "selfsubjectaccessreviews"),
    ("authorization.k8s.io", "selfsubjectrulesreviews"),
    ("authentication.k8s.io", "selfsubjectreviews"),
];

pub(crate) fn decide(user: &User, attributes: &Attributes) -> Decision {
    if user.is_in_group(ADMIN_GROUP) {
        return Decision::Allow("administrators have full access");
    }
    let is_read = READ_VERBS.contains(&attributes.verb.as_str());
    if attributes.resource.is_empty() {
        return decide_non_resource(user, attributes, is_read);
    }
    let object = (
        &*attributes.resource,
        &*attributes.namespace,
        &*attributes.name,
    );
    if attributes.verb == "get" && attributes.group.is_empty() && object == CLUSTER_INFO {
        return Decision::Allow("all users may read the cluster info");
    }
    if !user.is_in_group(AUTHENTICATED) {
        return Decision::Deny;
    }
    let is_self_review =
        SELF_REVIEWS.contains(&(attributes.group.as_str(), attributes.resource.as_str()));
    if attributes.verb == "create" && is_self_review {
        return Decision::Allow("all users may review their own access");
    }
    if user.is_in_group(NODES_GROUP)
        && let Some(node) = user.name.strip_prefix(NODE_PREFIX)
    {
        return node::decide(node, attributes);
    }
    Decision::Deny
}

fn decide_non_resource(user: &User, attributes: &Attributes, is_read: bool) -> Decision {
    let path = attributes.path.trim_end_matches('/');
    let is_under = |root: &&str| {
        path.strip_prefix(*root)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    if is_read && PUBLIC_PATHS.contains(&path) {
        return Decision::Allow("all users may read the health endpoints");
    }
    if is_read
        && user.is_in_group(SERVICE_ACCOUNTS)
        && matches!(
            path,
            "/.well-known/openid-configuration" | "/openid/v1/jwks"
        )
    {
        return Decision::Allow("service accounts may read the keys of their issuer");
    }
    if is_read && user.is_in_group(AUTHENTICATED) && DISCOVERY_PATHS.iter().any(is_under) {
        return Decision::Allow("authenticated users may use API discovery");
    }
    Decision::Deny
}

/// The message of a Forbidden response, worded as in Kubernetes.
pub(crate) fn forbidden_message(user: &User, attributes: &Attributes) -> String {
    let name = user.display_name();
    let verb = &attributes.verb;
    if attributes.resource.is_empty() {
        return format!("User \"{name}\" cannot {verb} path \"{}\"", attributes.path);
    }
    let resource = match attributes.subresource.as_str() {
        "" => attributes.resource.clone(),
        subresource => format!("{}/{subresource}", attributes.resource),
    };
    let group = &attributes.group;
    let scope = match attributes.namespace.as_str() {
        "" => "at the cluster scope".to_owned(),
        namespace => format!("in the namespace \"{namespace}\""),
    };
    format!(
        "User \"{name}\" cannot {verb} resource \"{resource}\" in API group \"{group}\" {scope}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_attributes(text: &str) -> Attributes {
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

    fn outcome(user: &User, text: &str) -> &'static str {
        match decide(user, &parse_attributes(text)) {
            Decision::Allow(_) => "yes",
            Decision::AllowIf(_) => "ask",
            Decision::Deny => "no",
        }
    }

    fn check(user: &User, expected: &str) {
        for line in expected
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
        {
            let (expected_outcome, text) = line.split_once(' ').unwrap();
            assert_eq!(
                outcome(user, text),
                expected_outcome,
                "{} {text}",
                user.name
            );
        }
    }

    #[test]
    fn administrators_have_full_access() {
        let user = User::new("admin", &["system:masters".to_owned()]);
        check(
            &user,
            "yes delete nodes - n1\nyes get secrets kube-system x\nyes get /metrics",
        );
    }

    #[test]
    fn anonymous_users_may_read_health_endpoints() {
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
    fn authenticated_users_get_discovery_and_self_reviews() {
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
    fn node_rules_need_both_name_and_group() {
        let user = User::new("system:node:n1", &[]);
        check(&user, "no get nodes - n1\nno patch nodes/status - n1");
        let user = User::new("mallory", &["system:nodes".to_owned()]);
        check(&user, "no get nodes - n1");
    }

    #[test]
    fn forbidden_message_matches_kubernetes() {
        let user = User::new("jane", &[]);
        assert_eq!(
            forbidden_message(&user, &parse_attributes("list deployments.apps default")),
            r#"User "jane" cannot list resource "deployments" in API group "apps" in the namespace "default""#
        );
        assert_eq!(
            forbidden_message(&user, &parse_attributes("get nodes - n1")),
            r#"User "jane" cannot get resource "nodes" in API group "" at the cluster scope"#
        );
        assert_eq!(
            forbidden_message(&user, &parse_attributes("get /metrics")),
            r#"User "jane" cannot get path "/metrics""#
        );
    }
}
