//! Decides whether a webhook or policy applies to a request, and builds the `AdmissionRequest` for it.

use orc_kube::json::{is_non_empty, items, strings, text};
use orc_kube::kinds::{KINDS, NAMESPACE};
use orc_kube::user::User;
use orc_kube::{LabelSelector, Object, ObjectKind, Reason, Result, Status, Target, meta};
use serde_json::{Value, json};

use crate::cel::Scope;
use crate::local::admission::request::{Operation, Request};
use crate::scale;

/// A request, with the version of its resource that the matching rule names.
pub(super) struct MatchedRequest<'m> {
    request: &'m Request<'m>,
    target: &'m Target,
    kind: &'static ObjectKind,
}

/// Matches a request against a webhook or a `MatchResources`. `rules` is the name of the field that holds the
/// rules.
pub(super) async fn find<'m>(
    (request, target): (&'m Request<'m>, &'m Target),
    object: Option<&Object>,
    config: &Value,
    rules: &str,
) -> Result<Option<MatchedRequest<'m>>> {
    let mut versions = vec![request.kind];
    if config["matchPolicy"] != "Exact" {
        match &request.strategy.custom {
            Some((definition, _)) => {
                versions.extend(definition.served_versions().map(|version| version.kind));
            }
            None => versions.extend(
                KINDS
                    .iter()
                    .filter(|kind| kind.plural == request.kind.plural),
            ),
        }
    }
    let any_rule_matches = |field, kind: &ObjectKind| {
        items(config, field)
            .iter()
            .any(|rule| rule_matches(rule, request, target, kind))
    };
    // A binding without rules matches everything that its policy matches.
    let matches_all = rules == "resourceRules" && !is_non_empty(config, rules);
    let Some(kind) = versions
        .iter()
        .copied()
        .find(|kind| matches_all || any_rule_matches(rules, kind))
    else {
        return Ok(None);
    };
    let selects = |field: &str, object: &Object| {
        let selector = LabelSelector::from_json(config.get(field)).ok().flatten();
        selector.unwrap_or_default().matches(&object.labels())
    };
    if versions
        .iter()
        .any(|kind| any_rule_matches("excludeResourceRules", kind))
        || !object
            .into_iter()
            .chain(request.old)
            .any(|object| selects("objectSelector", object))
    {
        return Ok(None);
    }
    let namespace = match object.or(request.old) {
        Some(namespace_object) if request.kind == &NAMESPACE => Some(namespace_object.clone()),
        _ => namespace_of(request, target).await?,
    };
    let is_selected = namespace.is_none_or(|namespace| selects("namespaceSelector", &namespace));
    Ok(is_selected.then_some(MatchedRequest {
        request,
        target,
        kind,
    }))
}

pub(super) async fn namespace_of(request: &Request<'_>, target: &Target) -> Result<Option<Object>> {
    if target.namespace.is_empty() {
        return Ok(None);
    }
    request
        .objects
        .get(&Target::new(&NAMESPACE, "", &target.namespace), "")
        .await
        .map(Some)
}

fn rule_matches(rule: &Value, request: &Request<'_>, target: &Target, kind: &ObjectKind) -> bool {
    let matches = |pattern: &str, value: &str| pattern == "*" || pattern == value;
    let includes = |field, value| strings(rule, field).any(|pattern| matches(pattern, value));
    includes("operations", request.operation.name())
        && includes("apiGroups", kind.group)
        && includes("apiVersions", kind.version)
        && strings(rule, "resources").any(|pattern| {
            let (resource, subresource) = pattern.split_once('/').unwrap_or((pattern, ""));
            matches(resource, kind.plural) && matches(subresource, request.subresource)
        })
        && rule["scope"]
            != if kind.namespaced {
                "Cluster"
            } else {
                "Namespaced"
            }
        && (!is_non_empty(rule, "resourceNames")
            || strings(rule, "resourceNames").any(|name| name == target.name))
}

impl MatchedRequest<'_> {
    /// Converts an object to the version that the webhook or policy expects. Connect options and evictions
    /// have another kind and are left as they are.
    async fn convert_for_review(&self, object: Option<&Object>) -> Result<Option<Object>> {
        let Request {
            cluster, strategy, ..
        } = self.request;
        Ok(match object {
            Some(object) if self.request.subresource == "scale" => Some(strategy.scale(object)?),
            Some(object) if object.kind() == strategy.kind.kind => {
                Some(cluster.convert(strategy, object, self.kind).await?)
            }
            other => other.cloned(),
        })
    }

    /// Converts the mutated review object back and stores it in `object`.
    pub(super) async fn apply_mutation(&self, object: &mut Object, changed: Value) -> Result<()> {
        let (
            Request {
                cluster, strategy, ..
            },
            changed,
        ) = (self.request, Object::from_value(changed)?);
        if self.request.subresource == "scale" {
            return scale::apply(&strategy.scale_paths(object)?, object, &changed);
        }
        if changed.kind() != object.kind() {
            return Err(Status::new(
                Reason::InternalError,
                "a mutation may not change the kind of an object",
            ));
        }
        *object = cluster
            .convert(&cluster.strategy(self.kind).await?, &changed, strategy.kind)
            .await?;
        Ok(())
    }

    /// Builds the `AdmissionRequest`.
    pub(super) async fn review(&self, object: Option<&Object>) -> Result<Value> {
        let request = self.request;
        let (new, old) = (
            self.convert_for_review(object).await?,
            self.convert_for_review(request.old).await?,
        );
        let subject = new.as_ref().or(old.as_ref()).cloned().unwrap_or_default();
        let (group, version) = subject
            .api_version()
            .rsplit_once('/')
            .unwrap_or(("", subject.api_version()));
        let kind = json!({ "group": group, "version": version, "kind": subject.kind() });
        let request_kind = request.kind;
        let resource = |kind: &ObjectKind| json!({ "group": kind.group, "version": kind.version, "resource": kind.plural });
        let options = match request.operation {
            Operation::Create => Some("CreateOptions"),
            Operation::Update => Some("UpdateOptions"),
            Operation::Delete => Some("DeleteOptions"),
            Operation::Connect => None,
        };
        let mut review = json!({
            "uid": meta::uid(),
            "kind": kind,
            "resource": resource(self.kind),
            "requestKind": if subject.kind() == request_kind.kind { json!({ "group": request_kind.group, "version": request_kind.version, "kind": request_kind.kind }) } else { kind.clone() },
            "requestResource": resource(request_kind),
            "name": self.target.name,
            "namespace": self.target.namespace,
            "operation": request.operation.name(),
            "userInfo": request.user.cloned().unwrap_or_else(|| controller_user(&request.options.manager)).to_json(),
            "object": new,
            "oldObject": old,
            "dryRun": request.options.dry_run,
            "options": options.map(|kind| json!({ "apiVersion": "meta.k8s.io/v1", "kind": kind })),
        });
        if !request.subresource.is_empty() {
            review["subResource"] = request.subresource.into();
            review["requestSubResource"] = request.subresource.into();
        }
        Ok(review)
    }
}

/// The user under which a controller appears to webhooks: the service account that it has in Kubernetes.
fn controller_user(manager: &str) -> User {
    if manager.ends_with("-controller") || manager.ends_with("-collector") {
        return User::service_account("kube-system", manager, "");
    }
    User::new(
        "system:apiserver",
        &[orc_kube::pki::identity::ADMIN_GROUP.to_owned()],
    )
}

/// Whether all `matchConditions` are true. A false condition takes precedence over an error in another.
pub(super) fn conditions_hold(scope: &Scope, config: &Value) -> std::result::Result<bool, String> {
    let mut outcome = Ok(true);
    for condition in items(config, "matchConditions") {
        let source = text(condition, "expression");
        match scope.eval_bool(source) {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(error) => {
                outcome = Err(format!("expression '{source}' resulted in error: {error}"));
            }
        }
    }
    outcome
}
