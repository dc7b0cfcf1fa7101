//! The functions that Kubernetes adds to CEL, and the cost budget of an evaluation.

use std::cell::Cell;
use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use cel::extractors::{Arguments, This};
use cel::objects::{Map, OptionalValue};
use cel::{Context, Env, ExecutionError, ResolveResult, Value, extensions};

use crate::cel::value::{DeclareResult, Text, function_error, optional};
use crate::cel::{authorizer, parsed};

/// `@charge(value, n)` returns the value, and costs `n` for each of its items.
pub(super) const CHARGE: &str = "@charge";
/// The maximum total cost of the expressions evaluated for one object or one policy.
const BUDGET: u64 = 5_000_000;

thread_local! {
    /// Each evaluation runs on its own thread.
    static SPENT: Cell<u64> = const { Cell::new(0) };
}

pub(super) static ENVIRONMENT: LazyLock<Arc<Env>> = LazyLock::new(|| {
    let mut environment = Env::stdlib();
    for extension in [extensions::strings, extensions::lists, extensions::math] {
        environment
            .add_extension(extension)
            .expect("extensions declare distinct functions");
    }
    Arc::new(environment)
});

pub(super) static ROOT_CONTEXT: LazyLock<Context<'static, 'static>> = LazyLock::new(|| {
    let mut context = Context::with_env(ENVIRONMENT.clone());
    for declare in [
        declare_metered,
        declare_lists,
        declare_regex,
        declare_pairs,
        parsed::declare,
        authorizer::declare,
    ] {
        declare(&mut context).expect("functions have distinct names");
    }
    context
});

fn spend(cost: usize) -> Result<(), ExecutionError> {
    SPENT.set(SPENT.get().saturating_add(cost as u64));
    if SPENT.get() > BUDGET {
        return Err(function_error(
            "cost",
            &format!("the cost limit of {BUDGET} is exceeded"),
        ));
    }
    Ok(())
}

fn size(value: &Value) -> usize {
    1 + match value {
        Value::List(items) => items.iter().map(size).sum(),
        Value::Map(map) => map.map.values().map(size).sum(),
        Value::String(text) => text.len() / 10,
        Value::Bytes(bytes) => bytes.len() / 10,
        _ => 0,
    }
}

fn items(value: &Value) -> Result<&[Value], ExecutionError> {
    match value {
        Value::List(items) => Ok(items),
        _ => Err(function_error("list", "the value is not a list")),
    }
}

fn declare_metered(context: &mut Context<'_, '_>) -> DeclareResult {
    context.add_function(CHARGE, |value: Value, per_item: i64| -> ResolveResult {
        let count = match &value {
            Value::List(items) => items.len(),
            Value::Map(map) => map.map.len(),
            _ => 1,
        };
        spend(size(&value) + count * per_item as usize).map(|()| value)
    })?;
    // The result size of `replace` and `join` can be the product of their argument sizes, so they are charged
    // up front.
    context.add_function(
        "@replace",
        |This(text): This<Text>, Arguments(arguments): Arguments| -> ResolveResult {
            let [Value::String(from), Value::String(to), rest @ ..] = &arguments[..] else {
                return Err(function_error("replace", "expected two strings"));
            };
            spend((text.len() + text.matches(from.as_str()).count() * to.len()) / 10)?;
            let limit = match rest {
                [Value::Int(limit)] => usize::try_from(*limit).unwrap_or(usize::MAX),
                _ => usize::MAX,
            };
            Ok(text.replacen(from.as_str(), to, limit).into())
        },
    )?;
    context.add_function(
        "@join",
        |This(list): This<Value>, Arguments(arguments): Arguments| -> ResolveResult {
            let text = |value: &Value| match value {
                Value::String(text) => Ok(text.to_string()),
                _ => Err(function_error("join", "expected strings")),
            };
            let separator = arguments.first().map(text).transpose()?.unwrap_or_default();
            let parts = items(&list)?
                .iter()
                .map(text)
                .collect::<Result<Vec<_>, _>>()?;
            spend(size(&list) + parts.len() * separator.len() / 10)?;
            Ok(parts.join(&separator).into())
        },
    )
}

fn declare_lists(context: &mut Context<'_, '_>) -> DeclareResult {
    context.add_function("isSorted", |This(list): This<Value>| -> ResolveResult {
        Ok(items(&list)?.is_sorted().into())
    })?;
    context.add_function("sum", |This(list): This<Value>| -> ResolveResult {
        let (first, rest) = items(&list)?.split_first().unwrap_or((&Value::Int(0), &[]));
        rest.iter()
            .try_fold(first.clone(), |sum, item| sum + item.clone())
    })?;
    for (name, order) in [("min", Ordering::Less), ("max", Ordering::Greater)] {
        context.add_function(name, move |This(list): This<Value>| -> ResolveResult {
            let pick = |best, item| {
                if Value::partial_cmp(item, best) == Some(order) {
                    item
                } else {
                    best
                }
            };
            items(&list)?
                .iter()
                .reduce(pick)
                .cloned()
                .ok_or_else(|| function_error(name, "the list is empty"))
        })?;
    }
    for (name, is_last) in [("first", false), ("last", true)] {
        context.add_function(name, move |This(list): This<Value>| -> ResolveResult {
            let items = items(&list)?;
            Ok(optional(
                if is_last { items.last() } else { items.first() }.cloned(),
            ))
        })?;
    }
    for name in ["unwrapOpt", "optional.unwrap"] {
        context.add_function(name, |This(list): This<Value>| -> ResolveResult {
            let values = items(&list)?.iter().filter_map(|item| match item {
                Value::Opaque(opaque) => opaque.downcast_ref::<OptionalValue>()?.value().cloned(),
                _ => None,
            });
            Ok(Vec::from_iter(values).into())
        })?;
    }
    for (name, is_last) in [("@indexOf", false), ("@lastIndexOf", true)] {
        context.add_function(
            name,
            move |This(all): This<Value>, wanted: Value| -> ResolveResult {
                spend(size(&all))?;
                let index = match (&all, &wanted) {
                    (Value::String(text), Value::String(part)) => {
                        let offset = if is_last {
                            text.rfind(part.as_str())
                        } else {
                            text.find(part.as_str())
                        };
                        offset.map(|offset| text[..offset].chars().count())
                    }
                    _ if is_last => items(&all)?.iter().rposition(|item| *item == wanted),
                    _ => items(&all)?.iter().position(|item| *item == wanted),
                };
                Ok(Value::Int(index.map_or(-1, |index| index as i64)))
            },
        )?;
    }
    type Relation = fn(&[Value], &[Value]) -> bool;
    let relations: [(&str, Relation); 3] = [
        ("sets.contains", |all, some| {
            some.iter().all(|item| all.contains(item))
        }),
        ("sets.intersects", |left, right| {
            left.iter().any(|item| right.contains(item))
        }),
        ("sets.equivalent", |left, right| {
            left.iter().all(|item| right.contains(item))
                && right.iter().all(|item| left.contains(item))
        }),
    ];
    for (name, holds) in relations {
        context.add_function(name, move |left: Value, right: Value| -> ResolveResult {
            spend(size(&left).saturating_mul(size(&right)))?;
            Ok(holds(items(&left)?, items(&right)?).into())
        })?;
    }
    Ok(())
}

/// What the macros with two variables expand to.
fn declare_pairs(context: &mut Context<'_, '_>) -> DeclareResult {
    context.add_function("pairs__", |range: Value| -> ResolveResult {
        spend(size(&range))?;
        let pair = |key: Value, value: &Value| Value::from(vec![key, value.clone()]);
        let pairs: Vec<Value> = match &range {
            Value::Map(map) => map
                .map
                .iter()
                .map(|(key, value)| pair(key.into(), value))
                .collect(),
            list => (0..)
                .zip(items(list)?)
                .map(|(index, value)| pair(Value::Int(index), value))
                .collect(),
        };
        Ok(pairs.into())
    })?;
    context.add_function("merge__", |maps: Value| -> ResolveResult {
        let mut merged = HashMap::new();
        for item in items(&maps)? {
            let Value::Map(map) = item else {
                return Err(function_error(
                    "transformMapEntry",
                    "the value is not a map",
                ));
            };
            for (key, value) in map.map.iter() {
                if merged.insert(key.clone(), value.clone()).is_some() {
                    return Err(function_error(
                        "transformMapEntry",
                        &format!("key {key} already exists"),
                    ));
                }
            }
        }
        Ok(Value::Map(Map {
            map: Arc::new(merged),
        }))
    })
}

fn declare_regex(context: &mut Context<'_, '_>) -> DeclareResult {
    let regex = |pattern: &str| {
        crate::go_regex::compile_stored(pattern).map_err(|error| function_error("matches", &error))
    };
    context.add_function(
        "@matches",
        move |This(text): This<Text>, pattern: Text| -> ResolveResult {
            Ok(regex(&pattern)?.is_match(&text).into())
        },
    )?;
    context.add_function(
        "find",
        move |This(text): This<Text>, pattern: Text| -> ResolveResult {
            Ok(regex(&pattern)?
                .find(&text)
                .map_or("", |found| found.as_str())
                .into())
        },
    )?;
    context.add_function(
        "findAll",
        move |This(text): This<Text>, Arguments(arguments): Arguments| -> ResolveResult {
            let (pattern, limit) = match &arguments[..] {
                [Value::String(pattern)] => (pattern, -1),
                [Value::String(pattern), Value::Int(limit)] => (pattern, *limit),
                _ => return Err(function_error("findAll", "no such overload")),
            };
            Ok(regex(pattern)?
                .find_iter(&text)
                .take(usize::try_from(limit).unwrap_or(usize::MAX))
                .map(|found| found.as_str())
                .collect::<Vec<_>>()
                .into())
        },
    )?;
    context.add_function("jsonpatch.escapeKey", |key: Text| {
        key.replace('~', "~0").replace('/', "~1")
    })
}
