//! RBAC: Role, ClusterRole and their bindings.

use k8s_openapi::api::rbac::v1 as api;

use crate::field::{Causes, Path};
use crate::json::{self, is_non_empty, set_default};
use crate::kind::{Column, ObjectKind};
use crate::kinds::columns::{AGE, NAME, text, text_column, wide};
use crate::names::NameRule;
use crate::object::Object;

const GROUP: &str = "rbac.authorization.k8s.io";

const ROLE_BASE: ObjectKind = ObjectKind {
    group: GROUP,
    name_rule: NameRule::PathSegment,
    create_on_update: true,
    columns: &[
        NAME,
        text_column!(text, "Created At", ["metadata", "creationTimestamp"]),
    ],
    validate: validate_rules,
    ..ObjectKind::BASE
};

const BINDING_COLUMNS: &[Column] = &[
    NAME,
    text("Role", |binding, _| {
        format!(
            "{}/{}",
            binding.text(&["roleRef", "kind"]),
            binding.text(&["roleRef", "name"])
        )
        .into()
    }),
    AGE,
    wide("Users", |binding, _| subjects(binding, "User").into()),
    wide("Groups", |binding, _| subjects(binding, "Group").into()),
    wide("ServiceAccounts", |binding, _| {
        subjects(binding, "ServiceAccount").into()
    }),
];

const BINDING_BASE: ObjectKind = ObjectKind {
    columns: BINDING_COLUMNS,
    set_defaults: default_binding,
    validate: validate_binding,
    validate_update: |new, old, causes| {
        if new.at(&["roleRef"]) != old.at(&["roleRef"]) {
            let role = new.at(&["roleRef"]).cloned().unwrap_or_default();
            causes.invalid(&Path::new("roleRef"), role, "cannot change roleRef");
        }
    },
    ..ROLE_BASE
};

/// `roles.rbac.authorization.k8s.io`.
pub static ROLE: ObjectKind = ObjectKind {
    kind: "Role",
    plural: "roles",
    singular: "role",
    storage_prefix: "rbac.authorization.k8s.io/roles",
    schema: |generator| generator.subschema_for::<api::Role>(),
    ..ROLE_BASE
};

/// `clusterroles.rbac.authorization.k8s.io`.
pub static CLUSTER_ROLE: ObjectKind = ObjectKind {
    kind: "ClusterRole",
    plural: "clusterroles",
    singular: "clusterrole",
    namespaced: false,
    storage_prefix: "rbac.authorization.k8s.io/clusterroles",
    schema: |generator| generator.subschema_for::<api::ClusterRole>(),
    // A missing `cluster-admin` marks a cluster that has not yet been upgraded to RBAC.
    undeletable_names: &["cluster-admin"],
    ..ROLE_BASE
};

/// `rolebindings.rbac.authorization.k8s.io`.
pub static ROLE_BINDING: ObjectKind = ObjectKind {
    kind: "RoleBinding",
    plural: "rolebindings",
    singular: "rolebinding",
    storage_prefix: "rbac.authorization.k8s.io/rolebindings",
    schema: |generator| generator.subschema_for::<api::RoleBinding>(),
    ..BINDING_BASE
};

/// `clusterrolebindings.rbac.authorization.k8s.io`.
pub static CLUSTER_ROLE_BINDING: ObjectKind = ObjectKind {
    kind: "ClusterRoleBinding",
    plural: "clusterrolebindings",
    singular: "clusterrolebinding",
    namespaced: false,
    storage_prefix: "rbac.authorization.k8s.io/clusterrolebindings",
    schema: |generator| generator.subschema_for::<api::ClusterRoleBinding>(),
    ..BINDING_BASE
};

fn subjects(binding: &Object, kind: &str) -> String {
    let subjects = binding
        .list(&["subjects"])
        .iter()
        .filter(|subject| subject["kind"] == kind);
    let names = subjects.map(|subject| match json::text(subject, "name") {
        name if kind == "ServiceAccount" => format!("{}/{name}", json::text(subject, "namespace")),
        name => name.to_owned(),
    });
    names.collect::<Vec<_>>().join(", ")
}

fn validate_rules(role: &Object, causes: &mut Causes) {
    for (index, rule) in role.list(&["rules"]).iter().enumerate() {
        let path = Path::new("rules").index(index);
        if is_non_empty(rule, "nonResourceURLs") {
            let mut invalid = |message| {
                causes.invalid(
                    &path.child("nonResourceURLs"),
                    rule["nonResourceURLs"].clone(),
                    message,
                );
            };
            if role.kind() == "Role" {
                invalid("namespaced rules cannot apply to non-resource URLs");
            }
            if ["apiGroups", "resources", "resourceNames"]
                .iter()
                .any(|field| is_non_empty(rule, field))
            {
                invalid("rules cannot apply to both regular resources and non-resource URLs");
            }
            continue;
        }
        for (field, noun) in [("apiGroups", "api group"), ("resources", "resource")] {
            if !is_non_empty(rule, field) {
                causes.required(
                    &path.child(field),
                    &format!("resource rules must supply at least one {noun}"),
                );
            }
        }
    }
}

fn default_binding(binding: &mut Object) {
    let members = binding.as_map_mut();
    if let Some(role) = members.get_mut("roleRef") {
        set_default(role, "apiGroup", GROUP);
    }
    let subjects = members
        .get_mut("subjects")
        .and_then(|list| list.as_array_mut());
    for subject in subjects
        .into_iter()
        .flatten()
        .filter(|subject| subject["kind"] != "ServiceAccount")
    {
        set_default(subject, "apiGroup", GROUP);
    }
}

fn validate_binding(binding: &Object, causes: &mut Causes) {
    let namespaced = binding.kind() == "RoleBinding";
    for (index, subject) in binding.list(&["subjects"]).iter().enumerate() {
        let path = Path::new("subjects").index(index);
        let is_account = subject["kind"] == "ServiceAccount";
        let (group, expected) = (
            json::text(subject, "apiGroup"),
            if is_account { "" } else { GROUP },
        );
        if group != expected {
            causes.unsupported(&path.child("apiGroup"), group, &[expected]);
        }
        if is_account && !namespaced && !is_non_empty(subject, "namespace") {
            causes.required(&path.child("namespace"), "");
        }
    }
}
