//! The CEL types that are parsed from strings: quantities, addresses, URLs, versions and formats.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use cel::extractors::{Arguments, This};
use cel::objects::Opaque;
use cel::{Context, ResolveResult, Value};
use ipnet::IpNet;
use orc_kube::{Quantity, names};
use reqwest::Url;

use crate::cel::value::{DeclareResult, Text, function_error, optional};
use crate::formats::has_format;

const FORMATS: [&str; 13] = [
    "byte",
    "date",
    "datetime",
    "dns1035Label",
    "dns1035LabelPrefix",
    "dns1123Label",
    "dns1123LabelPrefix",
    "dns1123Subdomain",
    "dns1123SubdomainPrefix",
    "labelValue",
    "qualifiedName",
    "uri",
    "uuid",
];
/// The base of a URL that is only a path.
const NO_HOST: &str = "none:/";

pub(super) fn declare(context: &mut Context<'_, '_>) -> DeclareResult {
    declare_quantities(context)?;
    declare_network(context)?;
    declare_versions(context)?;
    declare_formats(context)
}

/// A value that was parsed from a string.
#[derive(Debug, PartialEq, Eq)]
enum Parsed {
    Quantity(Quantity),
    Address(IpAddr),
    Subnet(IpNet),
    /// With the port as it was written, because `Url` drops a default port.
    Url(Url, String),
    Version(Version),
    Format(&'static str),
}

impl Opaque for Parsed {
    fn runtime_type_name(&self) -> &str {
        match self {
            Self::Quantity(_) => "kubernetes.Quantity",
            Self::Address(_) => "net.IP",
            Self::Subnet(_) => "net.CIDR",
            Self::Url(..) => "kubernetes.URL",
            Self::Version(_) => "kubernetes.Semver",
            Self::Format(_) => "kubernetes.NamedFormat",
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
    fn compare(this: &Parsed, other: &Value) -> Option<Ordering> {
        match (this, parsed(other)) {
            (Parsed::Version(this), Some(Parsed::Version(other))) => Some(this.cmp(other)),
            _ => Some(as_quantity(this)?.cmp(&quantity_argument(other)?)),
        }
    }
    declare_constructor(context, ["quantity", "isQuantity"], |text| {
        text.parse().ok().map(Parsed::Quantity)
    })?;
    declare_methods(
        context,
        &[
            ("isGreaterThan", |this, argument| {
                Some(compare(this, argument)?.is_gt().into())
            }),
            ("isLessThan", |this, argument| {
                Some(compare(this, argument)?.is_lt().into())
            }),
            ("compareTo", |this, argument| {
                Some((compare(this, argument)? as i64).into())
            }),
            ("sign", |this, _| {
                Some((as_quantity(this)?.nanos().signum() as i64).into())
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
        if let Parsed::Url(url, _) = this {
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
        if text.starts_with('/') {
            let url = format!("{NO_HOST}{}", text.trim_start_matches('/'))
                .parse()
                .ok()?;
            return Some(Parsed::Url(url, String::new()));
        }
        let authority = text.split(['/', '?', '#']).nth(2).unwrap_or_default();
        let port = authority
            .rsplit_once(':')
            .map(|(_, port)| port)
            .filter(|port| port.parse::<u16>().is_ok());
        Some(Parsed::Url(
            text.parse().ok()?,
            port.unwrap_or_default().to_owned(),
        ))
    })?;
    context.add_function("ip.isCanonical", |text: Text| -> ResolveResult {
        let address: IpAddr = text
            .parse()
            .map_err(|_| function_error("ip.isCanonical", &format!("cannot parse {text:?}")))?;
        Ok((address.to_string() == *text).into())
    })?;
    // The argument of `string`.
    context.add_function("@printable", |value: Value| -> ResolveResult {
        Ok(match parsed(&value) {
            Some(Parsed::Address(address)) => address.to_string().into(),
            Some(Parsed::Subnet(subnet)) => subnet.to_string().into(),
            _ => value,
        })
    })?;
    fn is_link_local(address: IpAddr) -> bool {
        match address {
            IpAddr::V4(address) => address.is_link_local(),
            IpAddr::V6(address) => address.is_unicast_link_local(),
        }
    }
    fn port(this: &Parsed) -> Option<&str> {
        if let Parsed::Url(_, port) = this {
            Some(port)
        } else {
            None
        }
    }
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
            ("isLinkLocalUnicast", |this, _| {
                Some(is_link_local(address(this)?).into())
            }),
            ("isLinkLocalMulticast", |this, _| {
                Some(Value::Bool(match address(this)? {
                    IpAddr::V4(address) => address.octets()[..3] == [224, 0, 0],
                    IpAddr::V6(address) => address.segments()[0] & 0xff0f == 0xff02,
                }))
            }),
            ("isGlobalUnicast", |this, _| {
                let address = address(this)?;
                let is_special = address.is_unspecified()
                    || address.is_loopback()
                    || address.is_multicast()
                    || is_link_local(address)
                    || address == IpAddr::from([255; 4]);
                Some((!is_special).into())
            }),
            ("@ip", |this, _| {
                Some(Parsed::Address(subnet(this)?.addr()).into())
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
            ("getScheme", |this, _| {
                let url = url(this)?;
                Some(
                    if url.as_str().starts_with(NO_HOST) {
                        ""
                    } else {
                        url.scheme()
                    }
                    .into(),
                )
            }),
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
                let host = format!(
                    "{}:{}",
                    url(this)?.host_str().unwrap_or_default(),
                    port(this)?
                );
                Some(host.trim_end_matches(':').into())
            }),
            ("getPort", |this, _| port(this).map(Value::from)),
            ("getQuery", |this, _| {
                let mut query: HashMap<String, Vec<String>> = HashMap::new();
                for (key, value) in url(this)?.query_pairs() {
                    query
                        .entry(key.into_owned())
                        .or_default()
                        .push(value.into_owned());
                }
                Some(query.into())
            }),
            ("getEscapedPath", |this, _| Some(url(this)?.path().into())),
        ],
    )
}

/// A semantic version, without its build metadata.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    numbers: [u32; 3],
    is_release: bool,
    /// A number sorts before a word.
    pre_release: Vec<Result<u64, String>>,
}

impl Version {
    /// `normalize` allows a leading `v`, leading zeros and missing numbers.
    fn parse(text: &str, normalize: bool) -> Option<Self> {
        let text = text.strip_prefix('v').filter(|_| normalize).unwrap_or(text);
        let text = text.split('+').next()?;
        let (core, suffix) = text
            .split_once('-')
            .map_or((text, None), |(core, suffix)| (core, Some(suffix)));
        let number = |part: &str| {
            part.parse()
                .ok()
                .filter(|number: &u32| normalize || number.to_string() == part)
        };
        let mut numbers = core.split('.').map(number).collect::<Option<Vec<_>>>()?;
        if normalize && numbers.len() < 3 {
            numbers.resize(3, 0);
        }
        let identifier = |part: &str| {
            let is_valid = !part.is_empty()
                && part
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
            is_valid.then(|| part.parse().map_err(|_| part.to_owned()))
        };
        Some(Self {
            numbers: numbers.try_into().ok()?,
            is_release: suffix.is_none(),
            pre_release: suffix
                .iter()
                .flat_map(|suffix| suffix.split('.'))
                .map(identifier)
                .collect::<Option<_>>()?,
        })
    }
}

fn declare_versions(context: &mut Context<'_, '_>) -> DeclareResult {
    fn parse(arguments: &[Value]) -> Option<Version> {
        match arguments {
            [Value::String(text)] => Version::parse(text, false),
            [Value::String(text), Value::Bool(normalize)] => Version::parse(text, *normalize),
            _ => None,
        }
    }
    fn number(this: &Parsed, index: usize) -> Option<Value> {
        match this {
            Parsed::Version(version) => Some(Value::Int(version.numbers[index].into())),
            _ => None,
        }
    }
    context.add_function("isSemver", |Arguments(arguments): Arguments| {
        parse(&arguments).is_some()
    })?;
    context.add_function(
        "semver",
        |Arguments(arguments): Arguments| -> ResolveResult {
            let version = parse(&arguments)
                .ok_or_else(|| function_error("semver", "not a semantic version"))?;
            Ok(Parsed::Version(version).into())
        },
    )?;
    declare_methods(
        context,
        &[
            ("major", |this, _| number(this, 0)),
            ("minor", |this, _| number(this, 1)),
            ("patch", |this, _| number(this, 2)),
        ],
    )
}

fn declare_formats(context: &mut Context<'_, '_>) -> DeclareResult {
    for name in FORMATS {
        context.add_function(&format!("format.{name}"), move || -> ResolveResult {
            Ok(Parsed::Format(name).into())
        })?;
    }
    context.add_function("format.named", |name: Text| -> ResolveResult {
        let found = FORMATS.into_iter().find(|known| *known == name.as_str());
        Ok(optional(found.map(|name| Parsed::Format(name).into())))
    })?;
    declare_methods(
        context,
        &[("validate", |this, argument| {
            let (Parsed::Format(name), Value::String(text)) = (this, argument) else {
                return None;
            };
            let errors = format_errors(name, text);
            Some(optional((!errors.is_empty()).then(|| errors.into())))
        })],
    )
}

fn format_errors(format: &str, text: &str) -> Vec<String> {
    if let Some(whole) = format.strip_suffix("Prefix") {
        let completed = text.strip_suffix('-').map(|start| format!("{start}a"));
        return format_errors(whole, completed.as_deref().unwrap_or(text));
    }
    match format {
        "dns1035Label" => names::label_1035(text),
        "dns1123Label" => names::label(text),
        "dns1123Subdomain" => names::subdomain(text),
        "labelValue" => names::label_value(text),
        "qualifiedName" => names::qualified(text),
        _ if has_format(format, text) == Some(true) => Vec::new(),
        _ => vec![format!("invalid {format}")],
    }
}
