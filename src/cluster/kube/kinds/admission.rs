//! Dynamic admission configuration: webhooks, and CEL policies with their bindings.

use std::collections::BTreeSet;

use k8s_openapi::api::admissionregistration::v1 as api;
use serde_json::{Value, json};

use crate::field::{Causes, Path};
use crate::json::{has, items_mut, set_default, strings, text as text_of};
use crate::kind::{Column, ObjectKind};
use crate::kinds::checks::{required, validate_label_selector};
use crate::kinds::columns::{AGE, NAME, format_selector, number, or_unset, text, text_column};
use crate::kinds::plain::{cluster_scoped, plain, with_status};
use crate::object::Object;

/// `mutatingwebhookconfigurations.admissionregistration.k8s.io`.
pub static MUTATING_WEBHOOKS: ObjectKind = webhooks(plain::<api::MutatingWebhookConfiguration>(
    "mutatingwebhookconfiguration",
));
/// `validatingwebhookconfigurations.admissionregistration.k8s.io`.
pub static VALIDATING_WEBHOOKS: ObjectKind = webhooks(
    plain::<api::ValidatingWebhookConfiguration>("validatingwebhookconfiguration"),
);
/// `mutatingadmissionpolicies.admissionregistration.k8s.io`.
pub static MUTATING_POLICY: ObjectKind = ObjectKind {
    columns: &[
        NAME,
        number("Mutations", |policy, _| {
            policy.list(&["spec", "mutations"]).len().into()
        }),
        PARAM_KIND,
        AGE,
    ],
    ..policy(plain::<api::MutatingAdmissionPolicy>(
        "mutatingadmissionpolicy",
    ))
};
/// `validatingadmissionpolicies.admissionregistration.k8s.io`.
pub static VALIDATING_POLICY: ObjectKind = ObjectKind {
    columns: &[
        NAME,
        number("Validations", |policy, _| {
            policy.list(&["spec", "validations"]).len().into()
        }),
        PARAM_KIND,
        AGE,
    ],
    ..policy(with_status::<api::ValidatingAdmissionPolicy>(
        "validatingadmissionpolicy",
    ))
};
/// `mutatingadmissionpolicybindings.admissionregistration.k8s.io`.
pub static MUTATING_BINDING: ObjectKind = binding(plain::<api::MutatingAdmissionPolicyBinding>(
    "mutatingadmissionpolicybinding",
));
/// `validatingadmissionpolicybindings.admissionregistration.k8s.io`.
pub static VALIDATING_BINDING: ObjectKind = binding(
    plain::<api::ValidatingAdmissionPolicyBinding>("validatingadmissionpolicybinding"),
);

const CATEGORIES: &[&str] = &["api-extensions"];
const WEBHOOK_COLUMNS: &[Column] = &[
    NAME,
    number("Webhooks", |object, _| {
        object.list(&["webhooks"]).len().into()
    }),
    AGE,
];
const BINDING_COLUMNS: &[Column] = &[
    NAME,
    text_column!(text, "PolicyName", ["spec", "policyName"]),
    text("ParamRef", |binding, _| {
        let reference = binding.get(&["spec", "paramRef"]);
        match (text_of(reference, "namespace"), text_of(reference, "name")) {
            (_, "") if has(reference, "selector") => {
                format_selector(reference.get("selector")).into()
            }
            (_, "") => "<unset>".into(),
            ("", name) => format!("*/{name}").into(),
            (namespace, name) => format!("{namespace}/{name}").into(),
        }
    }),
    AGE,
];
const PARAM_KIND: Column = text("ParamKind", |policy, _| {
    let part = |field| policy.text(&["spec", "paramKind", field]);
    or_unset(format!("{}/{}", part("apiVersion"), part("kind")).trim_matches('/'))
});

const fn common(kind: ObjectKind) -> ObjectKind {
    ObjectKind {
        categories: CATEGORIES,
        has_generation: true,
        ..cluster_scoped(kind)
    }
}

const fn webhooks(kind: ObjectKind) -> ObjectKind {
    ObjectKind {
        columns: WEBHOOK_COLUMNS,
        set_defaults: default_webhooks,
        validate: validate_webhooks,
        ..common(kind)
    }
}

const fn policy(kind: ObjectKind) -> ObjectKind {
    ObjectKind {
        set_defaults: |policy| {
            policy.set_default(&["spec", "failurePolicy"], "Fail");
            default_spec(policy, "matchConstraints");
        },
        validate: |policy, causes| {
            let (spec, path) = (policy.get(&["spec"]), Path::new("spec"));
            validate_selectors(
                &spec["matchConstraints"],
                &path.child("matchConstraints"),
                causes,
            );
        },
        ..common(kind)
    }
}

const fn binding(kind: ObjectKind) -> ObjectKind {
    ObjectKind {
        columns: BINDING_COLUMNS,
        set_defaults: |binding| default_spec(binding, "matchResources"),
        validate: |binding, causes| {
            let (spec, path) = (binding.get(&["spec"]), Path::new("spec"));
            validate_selectors(
                &spec["matchResources"],
                &path.child("matchResources"),
                causes,
            );
        },
        ..common(kind)
    }
}

fn default_spec(object: &mut Object, field: &str) {
    if let Some(matching) = object
        .field_mut("spec")
        .and_then(|spec| spec.get_mut(field))
    {
        default_match(matching, "resourceRules");
    }
}

fn default_match(matching: &mut Value, rules: &str) {
    set_default(matching, "matchPolicy", "Equivalent");
    set_default(matching, "namespaceSelector", json!({}));
    set_default(matching, "objectSelector", json!({}));
    for rule in items_mut(matching, rules) {
        set_default(rule, "scope", "*");
    }
}

fn default_webhooks(configuration: &mut Object) {
    let mutates = configuration.kind().starts_with("Mutating");
    let webhooks = configuration
        .field_mut("webhooks")
        .and_then(Value::as_array_mut);
    for webhook in webhooks.into_iter().flatten() {
        default_match(webhook, "rules");
        set_default(webhook, "failurePolicy", "Fail");
        set_default(webhook, "timeoutSeconds", 10);
        if mutates {
            set_default(webhook, "reinvocationPolicy", "Never");
        }
        if let Some(service) = webhook.pointer_mut("/clientConfig/service") {
            set_default(service, "port", 443);
        }
    }
}

fn validate_selectors(matching: &Value, path: &Path, causes: &mut Causes) {
    for field in ["namespaceSelector", "objectSelector"] {
        validate_label_selector(&matching[field], &path.child(field), causes);
    }
}

fn validate_webhooks(configuration: &Object, causes: &mut Causes) {
    let mut names = BTreeSet::new();
    for (index, webhook) in configuration.list(&["webhooks"]).iter().enumerate() {
        let (name, path) = (text_of(webhook, "name"), Path::new("webhooks").index(index));
        if name.split('.').count() < 3 {
            let message = "should be a domain with at least three segments separated by dots";
            causes.invalid(&path.child("name"), name, message);
        } else if !names.insert(name) {
            causes.duplicate(&path.child("name"), name);
        }
        validate_selectors(webhook, &path, causes);
        if !strings(webhook, "admissionReviewVersions")
            .any(|version| matches!(version, "v1" | "v1beta1"))
        {
            causes.required(
                &path.child("admissionReviewVersions"),
                "must specify one of v1, v1beta1",
            );
        }
        validate_client_config(
            &webhook["clientConfig"],
            &path.child("clientConfig"),
            causes,
        );
    }
}

/// Validates a webhook's `clientConfig`.
pub(super) fn validate_client_config(client: &Value, path: &Path, causes: &mut Causes) {
    match (client["url"].as_str(), has(client, "service")) {
        (None, true) => required(
            &client["service"],
            &["name", "namespace"],
            &path.child("service"),
            causes,
        ),
        (Some(url), false) if url.starts_with("https://") => {}
        (Some(url), false) => causes.invalid(
            &path.child("url"),
            url,
            "'https' is the only allowed URL scheme",
        ),
        _ => causes.required(path, "exactly one of url or service is required"),
    }
}
