//! Evaluates validating and mutating admission policies.

use std::collections::HashMap;

use async_trait::async_trait;
use orc_kube::field::{Cause, Causes, Path};
use orc_kube::json::{has, items, strings, text};
use orc_kube::kinds::{MUTATING_BINDING, MUTATING_POLICY, VALIDATING_BINDING, VALIDATING_POLICY};
use orc_kube::{
    FieldSelector, LabelSelector, ListOptions, Object, ObjectKind, Patch, Result, Status, Target,
};
use orc_store::Consistency;
use serde_json::{Value, json};

use crate::cel::{self, CelValue, Scope};
use crate::local::admission::evaluate;
use crate::local::admission::matching::{self, MatchedRequest};
use crate::local::admission::request::{Plugin, Request};
use crate::patch::{self, typed};

/// The error describes why a policy could not be evaluated.
type EvalResult<T> = std::result::Result<T, String>;

/// A policy and one of its bindings, both of which match a request.
struct BoundPolicy<'b> {
    policy: Object,
    binding: Object,
    matched: MatchedRequest<'b>,
    namespace: Option<Object>,
    /// The policy is evaluated once per params object.
    params: EvalResult<Vec<Value>>,
}

async fn matching_policies<'b>(
    subject: (&'b Request<'b>, &'b Target),
    object: Option<&Object>,
    [policies, bindings]: [&ObjectKind; 2],
) -> Result<Vec<BoundPolicy<'b>>> {
    let (request, target) = subject;
    let mut found = Vec::new();
    for policy in request
        .cluster
        .list_stored(policies, "", Consistency::Local)
        .await?
    {
        for binding in request
            .cluster
            .list_stored(bindings, "", Consistency::Local)
            .await?
        {
            if binding.text(&["spec", "policyName"]) == policy.name()
                && let Some(matched) = matching::find(
                    subject,
                    object,
                    policy.get(&["spec", "matchConstraints"]),
                    "resourceRules",
                )
                .await?
                && matching::find(
                    subject,
                    object,
                    binding.get(&["spec", "matchResources"]),
                    "resourceRules",
                )
                .await?
                .is_some()
            {
                let params = resolve_params(
                    request,
                    target,
                    policy.get(&["spec", "paramKind"]),
                    binding.get(&["spec", "paramRef"]),
                )
                .await?;
                let namespace = matching::namespace_of(request, target).await?;
                found.push(BoundPolicy {
                    policy: policy.clone(),
                    binding,
                    matched,
                    namespace,
                    params,
                });
            }
        }
    }
    Ok(found)
}

async fn resolve_params(
    request: &Request<'_>,
    target: &Target,
    kind: &Value,
    reference: &Value,
) -> Result<EvalResult<Vec<Value>>> {
    if kind.is_null() || reference.is_null() {
        return Ok(Ok(vec![Value::Null]));
    }
    let kinds = request.cluster.kinds().await?;
    let Some(found) = kinds.into_iter().find(|candidate| {
        kind["kind"] == candidate.kind && kind["apiVersion"] == candidate.api_version()
    }) else {
        return Ok(Err(format!(
            "failed to configure policy: failed to find resource referenced by paramKind: {}",
            kind["kind"]
        )));
    };
    let options = ListOptions {
        labels: LabelSelector::from_json(reference.get("selector"))?.unwrap_or_default(),
        fields: reference["name"]
            .as_str()
            .map(|name| FieldSelector::equal("metadata.name", name))
            .unwrap_or_default(),
        ..ListOptions::default()
    };
    let scope = orc_kube::Scope::namespaced(
        found,
        reference["namespace"].as_str().unwrap_or(&target.namespace),
    );
    let params = request.objects.list(&scope, &options).await?.items;
    if params.is_empty() && reference["parameterNotFoundAction"] != "Allow" {
        return Ok(Err("failed to configure binding: no params found for policy binding with `Deny` parameterNotFoundAction".to_owned()));
    }
    Ok(Ok(params.into_iter().map(Object::into_value).collect()))
}

impl BoundPolicy<'_> {
    /// Runs `work` with the policy's variables, unless its match conditions are false.
    async fn evaluate<T: Default + Send>(
        &self,
        request: &Request<'_>,
        review: &Value,
        params: &Value,
        work: impl Fn(&Scope) -> EvalResult<T> + Sync,
    ) -> EvalResult<T> {
        let spec = self.policy.get(&["spec"]);
        let evaluated = evaluate::with_request(request, review, |scope| {
            scope.set("params", cel::from_json(params, &Value::Null));
            scope.set(
                "namespaceObject",
                cel::from_json(&json!(self.namespace), &Value::Null),
            );
            if !matching::conditions_hold(scope, spec)? {
                return Ok(T::default());
            }
            // A variable that fails to evaluate is omitted, so it causes an error only where it is used.
            let mut variables: HashMap<String, CelValue> = HashMap::new();
            scope.set("variables", variables.clone().into());
            for variable in items(spec, "variables") {
                variables.extend(
                    scope
                        .eval(text(variable, "expression"))
                        .map(|value| (text(variable, "name").to_owned(), value)),
                );
                scope.set("variables", variables.clone().into());
            }
            work(scope)
        });
        evaluated.await.map_err(|error| error.to_string())?
    }

    fn fails_closed(&self) -> bool {
        self.policy.text(&["spec", "failurePolicy"]) != "Ignore"
    }

    fn denied_status(&self, target: &Target, reason: &str, detail: &str) -> Status {
        let (kind, policy, binding) = (self.policy.kind(), self.policy.name(), self.binding.name());
        let message =
            format!("{kind} '{policy}' with binding '{binding}' denied request: {detail}");
        let forbidden = Status::forbidden(target.kind, &target.name, &message);
        let status = Status::from_json(
            &json!({ "message": forbidden.message(), "reason": reason }),
            422,
        );
        let cause = Cause {
            reason: "FieldValueInvalid",
            field: String::new(),
            message,
        };
        status
            .with_object(target.kind, &target.name)
            .with_causes(vec![cause])
    }
}

pub(super) async fn validate(
    request: &Request<'_>,
    target: &Target,
    object: Option<&Object>,
) -> Result<()> {
    for bound in matching_policies(
        (request, target),
        object,
        [&VALIDATING_POLICY, &VALIDATING_BINDING],
    )
    .await?
    {
        let review = bound.matched.review(object).await?;
        let error = |detail: String| {
            bound
                .fails_closed()
                .then_some(("Invalid".to_owned(), detail))
        };
        let failure_of = |scope: &Scope, rule: &Value| {
            let source = text(rule, "expression").trim();
            match scope.eval_bool(source) {
                Ok(true) => None,
                Ok(false) => Some((
                    text(rule, "reason").to_owned(),
                    scope
                        .message(rule)
                        .unwrap_or_else(|| format!("failed expression: {source}")),
                )),
                Err(detail) => error(format!("expression '{source}' resulted in error: {detail}")),
            }
        };
        let rules = bound.policy.list(&["spec", "validations"]);
        let mut failures: Vec<(String, String)> = bound
            .params
            .clone()
            .err()
            .and_then(error)
            .into_iter()
            .collect();
        for params in bound.params.iter().flatten() {
            let found = bound.evaluate(request, &review, params, |scope| {
                Ok(rules
                    .iter()
                    .filter_map(|rule| failure_of(scope, rule))
                    .collect())
            });
            failures.extend(
                found
                    .await
                    .unwrap_or_else(|detail| Vec::from_iter(error(detail))),
            );
        }
        for (reason, detail) in &failures {
            let (policy, binding) = (bound.policy.name(), bound.binding.name());
            let message = format!(
                "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding '{binding}': {detail}"
            );
            for action in strings(bound.binding.get(&["spec"]), "validationActions") {
                match action {
                    "Deny" => return Err(bound.denied_status(target, reason, detail)),
                    "Warn" => request.warn(message.clone()),
                    _ => tracing::info!(target: "audit", "{message:?}"),
                }
            }
        }
    }
    Ok(())
}

pub(super) async fn mutate(
    request: &Request<'_>,
    target: &Target,
    object: &mut Option<Object>,
) -> Result<()> {
    let Some(object) = object else {
        return Ok(());
    };
    for bound in matching_policies(
        (request, target),
        Some(object),
        [&MUTATING_POLICY, &MUTATING_BINDING],
    )
    .await?
    {
        let mut review = bound.matched.review(Some(object)).await?;
        let mutated: EvalResult<()> = async {
            for params in &bound.params.clone()? {
                for mutation in bound.policy.list(&["spec", "mutations"]) {
                    let work = |scope: &Scope| {
                        apply(request, scope, mutation, &review["object"]).map(Some)
                    };
                    let changed = bound.evaluate(request, &review, params, work).await?;
                    if let Some(changed) = changed {
                        review["object"] = changed;
                    }
                }
            }
            Ok(())
        }
        .await;
        match mutated {
            Ok(()) => {
                bound
                    .matched
                    .apply_mutation(object, review["object"].take())
                    .await?;
            }
            Err(detail) if bound.fails_closed() => {
                return Err(bound.denied_status(target, "Invalid", &detail));
            }
            Err(_) => {}
        }
    }
    Ok(())
}

fn apply(
    request: &Request<'_>,
    scope: &Scope,
    mutation: &Value,
    object: &Value,
) -> EvalResult<Value> {
    let result = |field: &str| cel::to_json(&scope.eval(text(&mutation[field], "expression"))?);
    if has(mutation, "applyConfiguration") {
        return Ok(typed::merge(
            &request.strategy.shape(),
            object,
            &result("applyConfiguration")?,
        ));
    }
    let object = Object::from_value(object.clone()).map_err(|error| error.to_string())?;
    let patched = patch::apply(request.kind, &object, &Patch::Json(result("jsonPatch")?));
    patched
        .map(Object::into_value)
        .map_err(|status| status.message().to_owned())
}

/// Rejects policies and webhooks whose CEL expressions do not compile.
pub(super) struct CelValidation;

#[async_trait]
impl Plugin for CelValidation {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.kind.group == VALIDATING_POLICY.group
    }

    async fn validate(&self, request: &Request<'_>, object: &Object) -> Result<()> {
        let errors = |object: &Object| {
            let mut causes = Causes::default();
            cel::run(|scope| {
                for field in ["spec", "webhooks"] {
                    compile_all(scope, object.get(&[field]), &Path::new(field), &mut causes);
                }
            })
            .map(|()| causes)
        };
        let mut causes = errors(object)?;
        if let Some(old) = request.old.filter(|_| !causes.is_empty()) {
            causes.remove_known(&errors(old)?);
        }
        Status::check(request.kind, object.name(), causes)
    }
}

fn compile_all(scope: &Scope, value: &Value, path: &Path, causes: &mut Causes) {
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        compile_all(scope, item, &path.index(index), causes);
    }
    for (name, value) in value.as_object().into_iter().flatten() {
        let is_expression = matches!(
            name.as_str(),
            "expression" | "messageExpression" | "valueExpression"
        );
        match value.as_str().filter(|_| is_expression).map(|source| {
            scope.uses(source, "object")?;
            cel::check_admission(source, &Value::Null)
        }) {
            Some(Err(detail)) => causes.invalid(
                &path.child(name),
                value.clone(),
                &format!("compilation failed: {detail}"),
            ),
            _ => compile_all(scope, value, &path.child(name), causes),
        }
    }
}
