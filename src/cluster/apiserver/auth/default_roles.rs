//! Kubernetes' user-facing default roles, and a legacy role that preserves the permissions of clusters
//! created before RBAC.

use orc_kube::Object;
use orc_kube::kinds::{CLUSTER_ROLE, CLUSTER_ROLE_BINDING, ROLE};
use orc_kube::pki::identity::ADMIN_GROUP;
use orc_kube::user::SERVICE_ACCOUNTS;
use serde_json::json;

use crate::auth::policy_rule::Rule;

pub(crate) const CLUSTER_ADMIN: &str = "cluster-admin";
/// With this annotation, a ClusterRoleBinding applies to service accounts only in their own namespaces.
pub(crate) const OWN_NAMESPACE: &str = "orc.dev/own-namespace";
const LEGACY: &str = "orc:service-accounts-read-own-namespace";
const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
const AGGREGATE_TO: &str = "rbac.authorization.k8s.io/aggregate-to-";

const READ: &str = "get list watch";
const WRITE: &str = "create delete deletecollection patch update";
const STREAMS: &str = "pods/attach pods/exec pods/portforward pods/proxy services/proxy";

/// Verbs, the API group, and resources.
type Row = (&'static str, &'static str, &'static str);

const VIEW: &[Row] = &[
    (
        READ,
        "",
        "bindings configmaps endpoints events limitranges namespaces namespaces/status persistentvolumeclaims persistentvolumeclaims/status pods pods/log pods/status replicationcontrollers replicationcontrollers/scale replicationcontrollers/status resourcequotas resourcequotas/status serviceaccounts services services/status",
    ),
    (
        READ,
        "apps",
        "controllerrevisions daemonsets daemonsets/status deployments deployments/scale deployments/status replicasets replicasets/scale replicasets/status statefulsets statefulsets/scale statefulsets/status",
    ),
    (
        READ,
        "autoscaling",
        "horizontalpodautoscalers horizontalpodautoscalers/status",
    ),
    (READ, "batch", "cronjobs cronjobs/status jobs jobs/status"),
    (READ, "discovery.k8s.io", "endpointslices"),
    (
        READ,
        "networking.k8s.io",
        "ingresses ingresses/status networkpolicies",
    ),
    (
        READ,
        "policy",
        "poddisruptionbudgets poddisruptionbudgets/status",
    ),
];

const EDIT: &[Row] = &[
    (READ, "", "secrets"),
    (READ, "", STREAMS),
    (READ, "coordination.k8s.io", "leases"),
    ("impersonate", "", "serviceaccounts"),
    ("create", "", "pods/eviction serviceaccounts/token"),
    (WRITE, "", STREAMS),
    (
        WRITE,
        "",
        "configmaps events persistentvolumeclaims pods replicationcontrollers replicationcontrollers/scale secrets serviceaccounts services",
    ),
    (
        WRITE,
        "apps",
        "daemonsets deployments deployments/rollback deployments/scale replicasets replicasets/scale statefulsets statefulsets/scale",
    ),
    (WRITE, "autoscaling", "horizontalpodautoscalers"),
    (WRITE, "batch", "cronjobs jobs"),
    (WRITE, "coordination.k8s.io", "leases"),
    (WRITE, "networking.k8s.io", "ingresses networkpolicies"),
    (WRITE, "policy", "poddisruptionbudgets"),
];

const ADMIN: &[Row] = &[
    (
        "create",
        "authorization.k8s.io",
        "localsubjectaccessreviews",
    ),
    (READ, "rbac.authorization.k8s.io", "rolebindings roles"),
    (WRITE, "rbac.authorization.k8s.io", "rolebindings roles"),
];

const AUTH_DELEGATOR: &[Row] = &[
    ("create", "authentication.k8s.io", "tokenreviews"),
    ("create", "authorization.k8s.io", "subjectaccessreviews"),
];

fn words(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_owned).collect()
}

fn rules(rows: &[Row]) -> Vec<Rule> {
    let rule = |(verbs, group, resources): &Row| Rule {
        verbs: words(verbs),
        api_groups: words(group),
        resources: words(resources),
        ..Rule::default()
    };
    rows.iter().map(rule).collect()
}

fn non_resource_rule(verbs: &str, urls: &str) -> Rule {
    Rule {
        verbs: words(verbs),
        urls: words(urls),
        ..Rule::default()
    }
}

/// The read access that every service account had in its own namespace before RBAC.
fn legacy_rules() -> Vec<Rule> {
    rules(&[
        (
            READ,
            "",
            "configmaps endpoints events namespaces persistentvolumeclaims pods replicationcontrollers serviceaccounts services",
        ),
        (
            READ,
            "apps",
            "controllerrevisions daemonsets deployments replicasets",
        ),
        (READ, "batch", "jobs"),
        (READ, "coordination.k8s.io", "leases"),
        (READ, "discovery.k8s.io", "endpointslices"),
        (READ, "events.k8s.io", "events"),
    ])
}

fn cluster_role(name: &str, rules: &[Rule]) -> Object {
    let mut role = Object::new(&CLUSTER_ROLE.api_version(), CLUSTER_ROLE.kind, "", name);
    role.set(
        &["metadata", "labels", "kubernetes.io/bootstrapping"],
        "rbac-defaults",
    );
    role.set(&["rules"], json!(rules));
    role
}

fn binding(role: &str, group: &str) -> Object {
    let kind = &CLUSTER_ROLE_BINDING;
    let mut binding = Object::new(&kind.api_version(), kind.kind, "", role);
    binding.set(&["roleRef"], json!({ "kind": "ClusterRole", "name": role }));
    binding.set(
        &["subjects"],
        json!([{ "apiGroup": kind.group, "kind": "Group", "name": group }]),
    );
    binding
}

/// The role and binding that are created once, when a cluster is upgraded.
pub(crate) fn legacy_role_and_binding() -> [Object; 2] {
    let mut binding = binding(LEGACY, SERVICE_ACCOUNTS);
    binding.set(&["metadata", "annotations", OWN_NAMESPACE], "true");
    [cluster_role(LEGACY, &legacy_rules()), binding]
}

pub(crate) fn cluster_admin() -> Object {
    let everything = [rules(&[("*", "*", "*")]), vec![non_resource_rule("*", "*")]];
    cluster_role(CLUSTER_ADMIN, &everything.concat())
}

/// All default roles and bindings except `cluster-admin` and the legacy pair.
pub(crate) fn defaults() -> Vec<Object> {
    let monitoring = [
        rules(&[("get", "", "nodes/metrics")]),
        vec![non_resource_rule("get", "/metrics")],
    ];
    let mut reader = Object::new(
        &ROLE.api_version(),
        ROLE.kind,
        "kube-system",
        "extension-apiserver-authentication-reader",
    );
    let mut rule = rules(&[(READ, "", "configmaps")]);
    rule[0].resource_names = words("extension-apiserver-authentication");
    reader.set(&["rules"], json!(rule));
    let mut metrics_reader = cluster_role(
        "system:aggregated-metrics-viewer",
        &rules(&[("get list", "metrics.k8s.io", "nodes pods")]),
    );
    metrics_reader.set(
        &["metadata", "labels", &format!("{AGGREGATE_TO}view")],
        "true",
    );
    let mut all = vec![
        binding(CLUSTER_ADMIN, ADMIN_GROUP),
        cluster_role("system:auth-delegator", &rules(AUTH_DELEGATOR)),
        metrics_reader,
        cluster_role("system:monitoring", &monitoring.concat()),
        binding("system:monitoring", "system:monitoring"),
        reader,
    ];
    for (name, rows, aggregates_to) in [
        ("view", VIEW, Some("edit")),
        ("edit", EDIT, Some("admin")),
        ("admin", ADMIN, None),
    ] {
        let label = format!("{AGGREGATE_TO}{name}");
        let mut part = cluster_role(&format!("system:aggregate-to-{name}"), &rules(rows));
        part.set(&["metadata", "labels", &label], "true");
        let mut role = cluster_role(name, &[]);
        role.set(
            &["aggregationRule", "clusterRoleSelectors"],
            json!([{ "matchLabels": { label: "true" } }]),
        );
        if let Some(aggregates_to) = aggregates_to {
            role.set(
                &[
                    "metadata",
                    "labels",
                    &format!("{AGGREGATE_TO}{aggregates_to}"),
                ],
                "true",
            );
        }
        all.extend([part, role]);
    }
    all
}

/// Adds the labels, rules, selectors and subjects of `default` that `stored` lacks. Nothing is removed.
pub(crate) fn merge(mut stored: Object, default: &Object) -> Object {
    let role = ["roleRef", "name"];
    if stored.annotation(AUTOUPDATE) == Some("false") || stored.text(&role) != default.text(&role) {
        return stored;
    }
    for (key, value) in default.labels() {
        stored.set_default(&["metadata", "labels", key], value);
    }
    for path in [
        &["rules"][..],
        &["subjects"],
        &["aggregationRule", "clusterRoleSelectors"],
    ] {
        for item in default.list(path) {
            if !stored.list(path).contains(item) {
                let all = [stored.list(path), std::slice::from_ref(item)].concat();
                stored.set(path, all);
            }
        }
    }
    stored
}
