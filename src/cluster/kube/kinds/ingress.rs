//! Ingress and IngressClass. An ingress controller in the cluster acts on them.

use k8s_openapi::api::networking::v1 as api;
use serde_json::{Value, json};

use crate::field::{Causes, Path};
use crate::json::{has, is_non_empty, items, text as text_of};
use crate::kind::ObjectKind;
use crate::kinds::checks::{immutable, one_of, required};
use crate::kinds::columns::{AGE, NAME, or_none, text, text_column};
use crate::kinds::plain::{cluster_scoped, plain, with_status};
use crate::names;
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
            match join_fields(ingress.list(&["spec", "rules"]), &["host"]) {
                hosts if hosts.is_empty() => "*".into(),
                hosts => hosts.into(),
            }
        }),
        text("Address", |ingress, _| {
            join_fields(
                ingress.list(&["status", "loadBalancer", "ingress"]),
                &["ip", "hostname"],
            )
            .into()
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
        NAME,
        text_column!(text, "Controller", ["spec", "controller"]),
        text("Parameters", |class, _| {
            let part = |field| class.text(&["spec", "parameters", field]);
            or_none(format!("{}/{}", part("kind"), part("name")).trim_matches('/')).into()
        }),
        AGE,
    ],
    validate: |class, causes| {
        required(
            class.get(&["spec"]),
            &["controller"],
            &Path::new("spec"),
            causes,
        );
    },
    validate_update: |new, old, causes| immutable(new, old, &["spec", "controller"], causes),
    ..cluster_scoped(plain::<api::IngressClass>("ingressclass"))
};

fn join_fields(list: &[Value], fields: &[&str]) -> String {
    let texts = list
        .iter()
        .filter_map(|item| fields.iter().find_map(|field| item[field].as_str()));
    texts.collect::<Vec<_>>().join(",")
}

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
        let (host, path) = (text_of(rule, "host"), Path::new("spec.rules").index(index));
        if !host.is_empty() {
            causes.check(
                &path.child("host"),
                host,
                names::subdomain(host.strip_prefix("*.").unwrap_or(host)),
            );
        }
        for (index, route) in items(&rule["http"], "paths").iter().enumerate() {
            let path = path.child("http.paths").index(index);
            match text_of(route, "pathType") {
                "" => causes.required(&path.child("pathType"), "pathType must be specified"),
                "Exact" | "Prefix" if !text_of(route, "path").starts_with('/') => {
                    causes.invalid(
                        &path.child("path"),
                        text_of(route, "path"),
                        "must be an absolute path",
                    );
                }
                _ => one_of(
                    &route["pathType"],
                    &["Exact", "ImplementationSpecific", "Prefix"],
                    &path.child("pathType"),
                    causes,
                ),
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
