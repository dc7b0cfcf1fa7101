//! The functions that Kubernetes adds to CEL, and the cost budget of an evaluation.

use std::cell::Cell;
use std::cmp::Ordering;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use cel::extractors::{Arguments, This};
use cel::objects::Opaque;
use cel::{Context, DeclarationError, Env, ExecutionError, ResolveResult, Value, extensions};
use ipnet::IpNet;
use orc_kube::Quantity;
use reqwest::Url;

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
        declare_quantities,
        declare_network,
    ] {
        declare(&mut context).expect("functions have distinct names");
    }
    context
});

type DeclareResult = Result<(), DeclarationError>;
type Text = Arc<String>;

fn function_error(function: &str, message: &str) -> ExecutionError {
    ExecutionError::function_error(function, message)
}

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
        move |This(text): This<Text>, pattern: Text| -> ResolveResult {
            Ok(regex(&pattern)?
                .find_iter(&text)
                .map(|found| found.as_str())
                .collect::<Vec<_>>()
                .into())
        },
    )?;
    context.add_function("jsonpatch.escapeKey", |key: Text| {
        key.replace('~', "~0").replace('/', "~1")
    })
}

/// A value that was parsed from a string.
#[derive(Debug, PartialEq, Eq)]
enum Parsed {
    Quantity(Quantity),
    Address(IpAddr),
    Subnet(IpNet),
    Url(Url),
}

impl Opaque for Parsed {
    fn runtime_type_name(&self) -> &str {
        match self {
            Self::Quantity(_) => "kubernetes.Quantity",
            Self::Address(_) => "net.IP",
            Self::Subnet(_) => "net.CIDR",
            Self::Url(_) => "kubernetes.URL",
        }
    }
}

impl From<Parsed> for Value {
    fn from(parsed: Parsed) -> Self {
        Self::Opaque(Arc::new(parsed))
    }
}

fn parsed(value: &Value) -> Option<&Parsed> {
    match value {
        Value::Opaque(opaque) => opaque.downcast_ref(),
        _ => None,
    }
}

/// Declares a parsing function and its predicate, such as `ip(string)` and `isIP(string)`.
fn declare_constructor(
    context: &mut Context<'_, '_>,
    [name, predicate]: [&'static str; 2],
    parse: fn(&str) -> Option<Parsed>,
) -> DeclareResult {
    context.add_function(predicate, move |text: Text| parse(&text).is_some())?;
    context.add_function(name, move |text: Text| -> ResolveResult {
        parse(&text)
            .map(Value::from)
            .ok_or_else(|| function_error(name, &format!("cannot parse {text:?}")))
    })
}

/// A method on parsed values, with at most one argument. Returns `None` if the types do not match.
type Method = fn(&Parsed, &Value) -> Option<Value>;

fn declare_methods(
    context: &mut Context<'_, '_>,
    methods: &[(&'static str, Method)],
) -> DeclareResult {
    methods.iter().copied().try_for_each(|(name, method)| {
        context.add_function(
            name,
            move |This(this): This<Value>, Arguments(arguments): Arguments| -> ResolveResult {
                let result = parsed(&this)
                    .and_then(|this| method(this, arguments.first().unwrap_or(&Value::Null)));
                result.ok_or_else(|| function_error(name, "no such overload"))
            },
        )
    })
}

fn declare_quantities(context: &mut Context<'_, '_>) -> DeclareResult {
    fn as_quantity(this: &Parsed) -> Option<Quantity> {
        if let Parsed::Quantity(quantity) = this {
            Some(*quantity)
        } else {
            None
        }
    }
    fn quantity_argument(value: &Value) -> Option<Quantity> {
        if let Value::Int(count) = value {
            Some(Quantity::from_int(*count))
        } else {
            as_quantity(parsed(value)?)
        }
    }
    declare_constructor(context, ["quantity", "isQuantity"], |text| {
        text.parse().ok().map(Parsed::Quantity)
    })?;
    declare_methods(
        context,
        &[
            ("isGreaterThan", |this, argument| {
                Some((as_quantity(this)? > quantity_argument(argument)?).into())
            }),
            ("isLessThan", |this, argument| {
                Some((as_quantity(this)? < quantity_argument(argument)?).into())
            }),
            ("compareTo", |this, argument| {
                Some((as_quantity(this)?.cmp(&quantity_argument(argument)?) as i64).into())
            }),
            ("add", |this, argument| {
                Some(Parsed::Quantity(as_quantity(this)? + quantity_argument(argument)?).into())
            }),
            ("sub", |this, argument| {
                Some(Parsed::Quantity(as_quantity(this)? - quantity_argument(argument)?).into())
            }),
            ("isInteger", |this, _| {
                Some((Quantity::from_int(as_quantity(this)?.value()) == as_quantity(this)?).into())
            }),
            ("asInteger", |this, _| {
                Some(as_quantity(this)?.value().into())
            }),
            ("asApproximateFloat", |this, _| {
                Some((as_quantity(this)?.nanos() as f64 / 1e9).into())
            }),
        ],
    )
}

fn declare_network(context: &mut Context<'_, '_>) -> DeclareResult {
    fn address(this: &Parsed) -> Option<IpAddr> {
        if let Parsed::Address(address) = this {
            Some(*address)
        } else {
            None
        }
    }
    fn subnet(this: &Parsed) -> Option<IpNet> {
        if let Parsed::Subnet(subnet) = this {
            Some(*subnet)
        } else {
            None
        }
    }
    fn url(this: &Parsed) -> Option<&Url> {
        if let Parsed::Url(url) = this {
            Some(url)
        } else {
            None
        }
    }
    fn parse_or_downcast<T: std::str::FromStr>(
        value: &Value,
        extract: fn(&Parsed) -> Option<T>,
    ) -> Option<T> {
        if let Value::String(text) = value {
            text.parse().ok()
        } else {
            extract(parsed(value)?)
        }
    }
    declare_constructor(context, ["ip", "isIP"], |text| {
        text.parse().ok().map(Parsed::Address)
    })?;
    declare_constructor(context, ["cidr", "isCIDR"], |text| {
        text.parse().ok().map(Parsed::Subnet)
    })?;
    declare_constructor(context, ["url", "isURL"], |text| {
        text.parse().ok().map(Parsed::Url)
    })?;
    declare_methods(
        context,
        &[
            ("family", |this, _| {
                Some(Value::Int(if address(this)?.is_ipv4() { 4 } else { 6 }))
            }),
            ("isLoopback", |this, _| {
                Some(address(this)?.is_loopback().into())
            }),
            ("isUnspecified", |this, _| {
                Some(address(this)?.is_unspecified().into())
            }),
            ("prefixLength", |this, _| {
                Some(i64::from(subnet(this)?.prefix_len()).into())
            }),
            ("masked", |this, _| {
                Some(Parsed::Subnet(subnet(this)?.trunc()).into())
            }),
            ("containsIP", |this, argument| {
                Some(
                    subnet(this)?
                        .contains(&parse_or_downcast(argument, address)?)
                        .into(),
                )
            }),
            ("containsCIDR", |this, argument| {
                Some(
                    subnet(this)?
                        .contains(&parse_or_downcast(argument, subnet)?)
                        .into(),
                )
            }),
            ("getScheme", |this, _| Some(url(this)?.scheme().into())),
            ("getHostname", |this, _| {
                Some(
                    url(this)?
                        .host_str()
                        .unwrap_or_default()
                        .trim_matches(['[', ']'])
                        .into(),
                )
            }),
            ("getHost", |this, _| {
                url(this)?.authority().rsplit('@').next().map(Value::from)
            }),
            ("getPort", |this, _| {
                Some(
                    url(this)?
                        .port()
                        .map(|port| port.to_string())
                        .unwrap_or_default()
                        .into(),
                )
            }),
            ("getEscapedPath", |this, _| Some(url(this)?.path().into())),
        ],
    )
}
