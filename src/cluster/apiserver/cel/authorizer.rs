//! The variable `authorizer` of admission policies and match conditions.
//!
//! Evaluation cannot wait for the store or a webhook. So a check without an answer fails and is recorded; the
//! caller answers it and evaluates again.

use std::collections::BTreeMap;
use std::sync::Arc;

use cel::extractors::{Arguments, This};
use cel::objects::Opaque;
use cel::{Context, ResolveResult, Value};
use parking_lot::Mutex;

use crate::cel::value::{DeclareResult, function_error};

/// The variable that `authorizer.requestResource` is rewritten to.
pub(crate) const REQUEST_RESOURCE: &str = "authorizer__request";
/// The number of distinct checks for one policy or webhook.
const MAX_CHECKS: usize = 28;

/// The attributes of a check, named after the methods that set them. `check` is the verb, and
/// `serviceAccount` is `NAMESPACE:NAME`.
pub(crate) type Question = BTreeMap<&'static str, String>;
/// The reason if the request is allowed, `None` if it is not, or why there is no decision.
pub(crate) type Answer = Result<Option<&'static str>, String>;

/// The checks of one evaluation. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Checks(Arc<Mutex<BTreeMap<Question, Option<Answer>>>>);

impl Checks {
    /// A CEL value that starts with these attributes.
    pub(crate) fn builder(&self, question: Question) -> Value {
        Value::Opaque(Arc::new(Builder {
            question,
            checks: self.clone(),
        }))
    }

    pub(crate) fn unanswered(&self) -> Vec<Question> {
        let checks = self.0.lock();
        let open = checks.iter().filter(|(_, answer)| answer.is_none());
        open.map(|(question, _)| question.clone()).collect()
    }

    pub(crate) fn answer(&self, question: Question, answer: Answer) {
        self.0.lock().insert(question, Some(answer));
    }

    fn ask(&self, question: Question) -> Option<Answer> {
        let mut checks = self.0.lock();
        if checks.len() >= MAX_CHECKS && !checks.contains_key(&question) {
            return None;
        }
        checks.entry(question).or_default().clone()
    }
}

impl PartialEq for Checks {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Checks {}

#[derive(Debug, PartialEq, Eq)]
struct Builder {
    question: Question,
    checks: Checks,
}

impl Opaque for Builder {
    fn runtime_type_name(&self) -> &str {
        "kubernetes.authorization.Authorizer"
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Decision(Answer);

impl Opaque for Decision {
    fn runtime_type_name(&self) -> &str {
        "kubernetes.authorization.Decision"
    }
}

pub(super) fn declare(context: &mut Context<'_, '_>) -> DeclareResult {
    for name in [
        "check",
        "fieldSelector",
        "group",
        "labelSelector",
        "name",
        "namespace",
        "path",
        "resource",
        "serviceAccount",
        "subresource",
    ] {
        context.add_function(
            name,
            move |This(this): This<Value>, Arguments(arguments): Arguments| -> ResolveResult {
                let argument = match (name, &arguments[..]) {
                    ("serviceAccount", [Value::String(namespace), Value::String(account)]) => {
                        format!("{namespace}:{account}")
                    }
                    (_, [Value::String(text)]) => text.to_string(),
                    _ => return Err(function_error(name, "no such overload")),
                };
                let builder: &Builder = downcast(&this, name)?;
                let mut question = builder.question.clone();
                question.insert(name, argument);
                if name != "check" {
                    return Ok(builder.checks.builder(question));
                }
                let too_many = || {
                    function_error(
                        name,
                        &format!("more than {MAX_CHECKS} authorization checks"),
                    )
                };
                let answer = builder.checks.ask(question).ok_or_else(too_many)?;
                Ok(Value::Opaque(Arc::new(Decision(answer))))
            },
        )?;
    }
    type Method = fn(&Answer) -> Value;
    let methods: [(&str, Method); 4] = [
        ("allowed", |answer| matches!(answer, Ok(Some(_))).into()),
        ("reason", |answer| {
            answer.clone().ok().flatten().unwrap_or_default().into()
        }),
        ("errored", |answer| answer.is_err().into()),
        ("error", |answer| {
            answer.clone().err().unwrap_or_default().into()
        }),
    ];
    methods.into_iter().try_for_each(|(name, method)| {
        context.add_function(name, move |This(this): This<Value>| -> ResolveResult {
            Ok(method(&downcast::<Decision>(&this, name)?.0))
        })
    })
}

fn downcast<'v, T: Opaque>(value: &'v Value, function: &str) -> Result<&'v T, cel::ExecutionError> {
    let found = match value {
        Value::Opaque(opaque) => opaque.downcast_ref(),
        _ => None,
    };
    found.ok_or_else(|| function_error(function, "no such overload"))
}
