//! Evaluates the CEL expressions of a policy or webhook for a request, and answers their authorization checks.

use orc_kube::Reason;
use orc_kube::json::{strings, text};
use orc_kube::selector::FieldSelector;
use orc_kube::user::User;
use serde_json::Value;

use crate::auth::chain;
use crate::auth::decision::Attributes;
use crate::cel::authorizer::{Answer, Checks, Question, REQUEST_RESOURCE};
use crate::cel::{self, Scope};
use crate::local::admission::request::Request;

/// Runs `work` with the variables `object`, `oldObject`, `request` and `authorizer`, and again whenever it
/// makes a new authorization check. `review` is the `AdmissionRequest`.
pub(super) async fn with_request<T: Send>(
    request: &Request<'_>,
    review: &Value,
    work: impl Fn(&mut Scope) -> T + Sync,
) -> orc_base::Result<T> {
    let checks = Checks::default();
    loop {
        let result = cel::run(|scope| {
            set_variables(scope, review, &checks);
            work(scope)
        })?;
        let questions = checks.unanswered();
        if questions.is_empty() {
            return Ok(result);
        }
        for question in questions {
            let answer = answer(request, &review["userInfo"], &question).await;
            checks.answer(question, answer);
        }
    }
}

fn set_variables(scope: &mut Scope, review: &Value, checks: &Checks) {
    let mut request = review.clone();
    for name in ["object", "oldObject"] {
        scope.set(name, cel::from_json(&request[name].take(), &Value::Null));
    }
    scope.set("request", cel::from_json(&request, &Value::Null));
    scope.set("authorizer", checks.builder(Question::new()));
    let resource = [
        ("group", text(&review["resource"], "group")),
        ("resource", text(&review["resource"], "resource")),
        ("subresource", text(review, "subResource")),
        ("namespace", text(review, "namespace")),
        ("name", text(review, "name")),
    ];
    let resource = resource.map(|(name, value)| (name, value.to_owned()));
    scope.set(REQUEST_RESOURCE, checks.builder(resource.into()));
}

async fn answer(request: &Request<'_>, user_info: &Value, question: &Question) -> Answer {
    let part = |name: &str| question.get(name).cloned().unwrap_or_default();
    let user = match (part("serviceAccount").split_once(':'), request.user) {
        (Some((namespace, name)), _) => User::service_account(namespace, name, ""),
        (None, Some(user)) => user.clone(),
        (None, None) => {
            let groups = Vec::from_iter(strings(user_info, "groups").map(str::to_owned));
            User::new(text(user_info, "username"), &groups)
        }
    };
    let fields = FieldSelector::parse(&part("fieldSelector")).map_err(|error| error.to_string())?;
    let attributes = Attributes {
        verb: part("check"),
        group: part("group"),
        resource: part("resource"),
        subresource: part("subresource"),
        namespace: part("namespace"),
        name: part("name"),
        path: part("path"),
        fields: fields.equalities(),
        labels: part("labelSelector"),
    };
    let config = &request.cluster.settings.config;
    match chain::check(request.objects, config, &user, &attributes).await {
        Ok(reason) => Ok(Some(reason)),
        Err(status) if status.reason() == Reason::Forbidden => Ok(None),
        Err(status) => Err(status.message().to_owned()),
    }
}
