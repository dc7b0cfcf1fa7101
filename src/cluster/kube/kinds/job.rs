//! Job: runs pods to completion.

use k8s_openapi::api::batch::v1 as api;
use serde_json::{Value, json};

use crate::field::{Causes, Path};
use crate::json::{has, is_non_empty, items, items_mut, set_default};
use crate::kind::{ObjectKind, Subresource};
use crate::kinds::checks::{immutable, validate_template_labels};
use crate::kinds::columns::{AGE, CONTAINERS, IMAGES, NAME, SELECTOR, human_duration, text};
use crate::kinds::workload;
use crate::object::Object;
use crate::selector::LabelSelector;

/// A label key, and the function that gets its value from the job.
type Label = (&'static str, fn(&Object) -> &str);

/// The labels that link pods to their job.
const LABELS: [Label; 4] = [
    ("batch.kubernetes.io/controller-uid", Object::uid),
    ("batch.kubernetes.io/job-name", Object::name),
    ("controller-uid", Object::uid),
    ("job-name", Object::name),
];
const MAX_INDEXED_PARALLELISM: i64 = 100_000;

/// `jobs.batch`.
pub static JOB: ObjectKind = ObjectKind {
    group: "batch",
    kind: "Job",
    plural: "jobs",
    singular: "job",
    categories: &["all"],
    subresources: &[Subresource::Status],
    has_generation: true,
    storage_prefix: "batch/jobs",
    selectable_fields: &[("status.successful", |object| {
        object
            .number(&["status", "succeeded"])
            .unwrap_or_default()
            .to_string()
    })],
    columns: &[
        NAME,
        text("Status", |object, _| status(object).into()),
        text("Completions", |object, _| completions(object).into()),
        text("Duration", |object, now| {
            let end = object.time(&["status", "completionTime"]).unwrap_or(now);
            match object.time(&["status", "startTime"]) {
                Some(start) => human_duration(end.since(start).as_secs()).into(),
                None => "".into(),
            }
        }),
        AGE,
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    schema: |generator| generator.subschema_for::<api::Job>(),
    set_defaults,
    prepare_create: |object| object.set(&["status"], json!({})),
    prepare_update: |new, old| {
        if new.at(&["spec", "selector"]).is_none()
            && let Some(selector) = old.at(&["spec", "selector"])
        {
            new.set(&["spec", "selector"], selector.clone());
        }
    },
    validate,
    validate_update: |new, old, causes| {
        for field in [
            "selector",
            "completionMode",
            "podFailurePolicy",
            "backoffLimitPerIndex",
        ] {
            immutable(new, old, &["spec", field], causes);
        }
        let indexed = new.text(&["spec", "completionMode"]) == "Indexed";
        if !indexed {
            immutable(new, old, &["spec", "completions"], causes);
        }
        // The template of a suspended job may change until the job has started.
        let has_started = !old.text(&["status", "startTime"]).is_empty();
        if has_started || !old.flag(&["spec", "suspend"]) {
            immutable(new, old, &["spec", "template"], causes);
        }
    },
    ..ObjectKind::BASE
};

fn set_defaults(object: &mut Object) {
    if object.at(&["spec"]).is_none() {
        return;
    }
    workload::default_template(object);
    let number = |field| object.number(&["spec", field]);
    if number("completions").is_none() && number("parallelism").is_none() {
        object.set(&["spec", "completions"], 1);
    }
    object.set_default(&["spec", "parallelism"], 1);
    let per_index = object.at(&["spec", "backoffLimitPerIndex"]).is_some();
    object.set_default(
        &["spec", "backoffLimit"],
        if per_index { i64::from(i32::MAX) } else { 6 },
    );
    object.set_default(&["spec", "completionMode"], "NonIndexed");
    object.set_default(&["spec", "suspend"], false);
    let rules = object
        .field_mut("spec")
        .and_then(|spec| spec.get_mut("podFailurePolicy"));
    let replacement = if rules.is_some() {
        "Failed"
    } else {
        "TerminatingOrFailed"
    };
    for rule in rules
        .into_iter()
        .flat_map(|policy| items_mut(policy, "rules"))
    {
        for pattern in items_mut(rule, "onPodConditions") {
            set_default(pattern, "status", "True");
        }
    }
    object.set_default(&["spec", "podReplacementPolicy"], replacement);
    generate_selector(object);
}

/// Generates the selector and the matching labels, once the job has a name and a UID.
fn generate_selector(object: &mut Object) {
    if object.flag(&["spec", "manualSelector"])
        || object.uid().is_empty()
        || object.name().is_empty()
    {
        return;
    }
    for (label, value) in LABELS {
        let value = value(object).to_owned();
        object.set_default(&["spec", "template", "metadata", "labels", label], value);
    }
    let labels = object
        .get(&["spec", "template", "metadata", "labels"])
        .clone();
    object.set_default(&["metadata", "labels"], labels);
    let uid = object.uid().to_owned();
    object.set_default(
        &["spec", "selector"],
        json!({ "matchLabels": { "batch.kubernetes.io/controller-uid": uid } }),
    );
}

fn validate(object: &Object, causes: &mut Causes) {
    let spec = Path::new("spec");
    let mode = object
        .at(&["spec", "completionMode"])
        .unwrap_or(&Value::Null);
    if mode == "Indexed" {
        match object.number(&["spec", "completions"]) {
            None => {
                let message = "when completion mode is Indexed";
                causes.required(&spec.child("completions"), message);
            }
            Some(_) => {
                let parallelism = object.number(&["spec", "parallelism"]).unwrap_or_default();
                if parallelism > MAX_INDEXED_PARALLELISM {
                    let message =
                        "must be less than or equal to 100000 when completion mode is Indexed";
                    causes.invalid(&spec.child("parallelism"), parallelism, message);
                }
            }
        }
    }
    validate_policies(object.get(&["spec"]), &spec, causes);
    if let Ok(Some(selector)) = LabelSelector::from_spec(object) {
        validate_template_labels(object, &selector, causes);
    }
    let policy = object.text(&["spec", "template", "spec", "restartPolicy"]);
    if policy == "Always" {
        let path = spec.child("template").child("spec").child("restartPolicy");
        causes.unsupported(&path, policy, &["OnFailure", "Never"]);
    }
    workload::validate_template(object, &["Always", "OnFailure", "Never"], causes);
}

fn validate_policies(spec: &Value, path: &Path, causes: &mut Causes) {
    for field in ["backoffLimitPerIndex", "maxFailedIndexes", "successPolicy"] {
        if has(spec, field) && spec["completionMode"] != "Indexed" {
            causes.invalid(
                &path.child(field),
                spec[field].clone(),
                "requires indexed completion mode",
            );
        }
    }
    let per_index = has(spec, "backoffLimitPerIndex");
    if has(spec, "maxFailedIndexes") && !per_index {
        causes.required(
            &path.child("backoffLimitPerIndex"),
            "when maxFailedIndexes is specified",
        );
    }
    let restart_policy = &spec["template"]["spec"]["restartPolicy"];
    if has(spec, "podFailurePolicy") && restart_policy != "Never" {
        let message = "only \"Never\" is supported when podFailurePolicy is specified";
        causes.invalid(
            &path.child("template.spec.restartPolicy"),
            restart_policy.clone(),
            message,
        );
    }
    for (index, rule) in items(&spec["podFailurePolicy"], "rules").iter().enumerate() {
        let rule_path = path.child("podFailurePolicy.rules").index(index);
        if rule["action"] == "FailIndex" && !per_index {
            causes.invalid(
                &rule_path.child("action"),
                "FailIndex",
                "requires the backoffLimitPerIndex to be set",
            );
        }
        if has(rule, "onExitCodes") == is_non_empty(rule, "onPodConditions") {
            causes.invalid(
                &rule_path,
                rule.clone(),
                "specifying one of OnExitCodes and OnPodConditions is required",
            );
        }
    }
    for (index, rule) in items(&spec["successPolicy"], "rules").iter().enumerate() {
        if !has(rule, "succeededCount") && !has(rule, "succeededIndexes") {
            let message = "at least one of succeededCount or succeededIndexes must be specified";
            causes.required(&path.child("successPolicy.rules").index(index), message);
        }
    }
}

fn status(object: &Object) -> &'static str {
    let has_condition = |kind: &str| {
        object
            .list(&["status", "conditions"])
            .iter()
            .any(|condition| condition["type"] == kind && condition["status"] == "True")
    };
    if has_condition("Complete") {
        "Complete"
    } else if has_condition("Failed") {
        "Failed"
    } else if object.is_being_deleted() {
        "Terminating"
    } else if has_condition("Suspended") {
        "Suspended"
    } else if has_condition("FailureTarget") {
        "FailureTarget"
    } else if has_condition("SuccessCriteriaMet") {
        "SuccessCriteriaMet"
    } else {
        "Running"
    }
}

fn completions(object: &Object) -> String {
    let succeeded = object.number(&["status", "succeeded"]).unwrap_or_default();
    let parallelism = object.number(&["spec", "parallelism"]).unwrap_or_default();
    match object.number(&["spec", "completions"]) {
        Some(desired) => format!("{succeeded}/{desired}"),
        None if parallelism > 1 => format!("{succeeded}/1 of {parallelism}"),
        None => format!("{succeeded}/1"),
    }
}
