//! Ingress and IngressClass. An ingress controller in the cluster acts on them.

use k8s_openapi::api::networking::v1 as api;
use serde_json::{Value, json};

use crate::field::{Causes, Path};
use crate::json::{has, is_non_empty, items, text as text_of};
use crate::kind::{Column, ObjectKind};
use crate::kinds::checks::immutable;
use crate::kinds::columns::{
    AGE, NAME, load_balancer_addresses, or_none, text, text_column, truncated_list,
};
use crate::kinds::plain::{cluster_scoped, plain, with_status};
use crate::object::Object;

/// `ingresses.networking.k8s.io`.
pub static INGRESS: ObjectKind = ObjectKind {
    short_names: &["ing"],
    columns: &[
        NAME,
        text("Class", |ingress, _| {
            or_none(ingress.text(&["spec", "ingressClassName"])).into()
        }),
        text("Hosts", |ingress, _| {
            let rules = ingress.list(&["spec", "rules"]).iter();
            let hosts = rules.map(|rule| text_of(rule, "host").to_owned());
            match &Vec::from_iter(hosts.filter(|host| !host.is_empty()))[..] {
                [] => "*".into(),
                hosts => truncated_list(hosts).into(),
            }
        }),
        text("Address", |ingress, _| {
            load_balancer_addresses(ingress).join(",").into()
        }),
        text("Ports", |ingress, _| {
            if ingress.list(&["spec", "tls"]).is_empty() {
                "80"
            } else {
                "80, 443"
            }
            .into()
        }),
        AGE,
    ],
    prepare_create: |ingress| ingress.set(&["status"], json!({ "loadBalancer": {} })),
    validate,
    ..with_status::<api::Ingress>("ingress")
};

/// `ingressclasses.networking.k8s.io`.
pub static INGRESS_CLASS: ObjectKind = ObjectKind {
    has_generation: true,
    columns: &[
        Column {
            cell: |class, _| match class.annotation("ingressclass.kubernetes.io/is-default-class") {
                Some("true") => format!("{} (default)", class.name()).into(),
                _ => class.name().into(),
            },
            ..NAME
        },
        text_column!(text, "Controller", ["spec", "controller"]),
        text("Parameters", |class, _| {
            let part = |field| class.text(&["spec", "parameters", field]);
            let kind = format!("{}.{}", part("kind"), part("apiGroup"));
            let reference = format!("{}/{}", kind.trim_end_matches('.'), part("name"));
            or_none(reference.trim_matches('/')).into()
        }),
        AGE,
    ],
    validate_update: |new, old, causes| immutable(new, old, &["spec", "controller"], causes),
    ..cluster_scoped(plain::<api::IngressClass>("ingressclass"))
};

fn validate(ingress: &Object, causes: &mut Causes) {
    let spec = ingress.get(&["spec"]);
    if has(spec, "defaultBackend") {
        validate_backend(
            &spec["defaultBackend"],
            &Path::new("spec.defaultBackend"),
            causes,
        );
    } else if !is_non_empty(spec, "rules") {
        causes.invalid(
            &Path::new("spec"),
            spec.clone(),
            "either `defaultBackend` or `rules` must be specified",
        );
    }
    for (index, rule) in items(spec, "rules").iter().enumerate() {
        let path = Path::new("spec.rules").index(index);
        for (index, route) in items(&rule["http"], "paths").iter().enumerate() {
            let path = path.child("http.paths").index(index);
            let prefix = text_of(route, "path");
            if matches!(text_of(route, "pathType"), "Exact" | "Prefix") && !prefix.starts_with('/')
            {
                causes.invalid(&path.child("path"), prefix, "must be an absolute path");
            }
            validate_backend(&route["backend"], &path.child("backend"), causes);
        }
    }
}

fn validate_backend(backend: &Value, path: &Path, causes: &mut Causes) {
    let port = &backend["service"]["port"];
    match (has(backend, "service"), has(backend, "resource")) {
        (true, true) => causes.invalid(path, "", "cannot set both resource and service backends"),
        (false, false) => causes.invalid(path, "", "resource or service backend is required"),
        (true, false) if !is_non_empty(port, "name") && !has(port, "number") => {
            causes.required(path, "port name or number is required");
        }
        _ => {}
    }
}
