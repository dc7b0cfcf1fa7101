//! The rules of `rules.txt`.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::sync::{LazyLock, OnceLock};

use regex_lite::Regex;
use serde_json::Value;

use crate::field::{Causes, Path};
use crate::{Quantity, names};

pub struct Rule {
    /// The fields between the type and `field`. A list stands for each of its items.
    pub parents: Vec<&'static str>,
    pub field: &'static str,
    pub name: &'static str,
    pub arguments: Vec<&'static str>,
    /// Whether the rule is marked with `!`. The others apply only to what clients submit.
    pub binds_controllers: bool,
    pattern: OnceLock<Regex>,
}

/// The rules by the name of their type.
pub static RULES: LazyLock<HashMap<&'static str, Vec<Rule>>> = LazyLock::new(|| {
    let (mut all, mut types) = (HashMap::<_, Vec<_>>::new(), "");
    for line in include_str!("rules.txt").lines() {
        let Some((fields, rules)) = line
            .strip_prefix("  ")
            .and_then(|line| line.split_once(' '))
        else {
            types = line;
            continue;
        };
        for name in types.split(' ') {
            all.entry(name).or_default().extend(
                fields
                    .split(',')
                    .flat_map(|field| rules.split("; ").map(move |rule| Rule::parse(field, rule))),
            );
        }
    }
    all
});

/// The rules of a message such as `core.v1.Probe`.
pub fn rules_of(message: &str) -> impl Iterator<Item = &'static Rule> {
    [message, short_name(message)]
        .into_iter()
        .filter_map(|name| RULES.get(name))
        .flatten()
}

pub fn short_name(message: &str) -> &str {
    message.rsplit('.').next().unwrap_or(message)
}

fn to_text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

impl Rule {
    fn parse(field: &'static str, rule: &'static str) -> Self {
        let (mut parents, mut arguments) = (
            Vec::from_iter(field.split('.')),
            Vec::from_iter(rule.trim_start_matches('!').split(' ')),
        );
        Self {
            field: parents.pop().unwrap_or(field),
            name: arguments.remove(0),
            parents,
            arguments,
            binds_controllers: rule.starts_with('!'),
            pattern: OnceLock::new(),
        }
    }

    pub fn is_unsupported(&self, parent: &Value) -> bool {
        self.name == "unsupported" && parent.get(self.field).is_some()
    }

    /// Whether the sibling in the first argument is set, and has one of the further arguments as its value.
    fn condition(&self, parent: &Value) -> (bool, String) {
        let (sibling, values) = (self.arguments[0], &self.arguments[1..]);
        let holds = parent
            .get(sibling)
            .is_some_and(|value| values.is_empty() || values.contains(&to_text(value).as_str()));
        (
            holds,
            format!(
                "when `{sibling}` is {}",
                if values.is_empty() {
                    "set".to_owned()
                } else {
                    values.join(" or ")
                }
            ),
        )
    }

    pub fn check(&self, parent: &Value, path: &Path, causes: &mut Causes) {
        let (value, path) = (&parent[self.field], &path.child(self.field));
        let (is_set, items) = (
            !value.is_null(),
            value.as_array().map_or(&[][..], Vec::as_slice),
        );
        match self.name {
            "required" if !is_set => causes.required(path, ""),
            "forbidden" if is_set => causes.forbidden(path, ""),
            "only" | "iff" | "unless" | "or" | "xor" => {
                match (self.name, is_set, self.condition(parent)) {
                    ("only" | "iff", true, (false, when)) => {
                        causes.forbidden(path, &format!("may only be set {when}"));
                    }
                    ("unless" | "xor", true, (true, when)) => {
                        causes.forbidden(path, &format!("may not be set {when}"));
                    }
                    ("iff", false, (true, when)) => {
                        causes.required(path, &format!("must be set {when}"));
                    }
                    ("or" | "xor", false, (false, when)) => {
                        causes.required(path, &format!("must be set except {when}"));
                    }
                    _ => {}
                }
            }
            "max-items" if items.len() > self.number(0) as usize => {
                causes.too_many(path, items.len(), self.number(0) as usize);
            }
            "unique" => {
                let mut seen = HashSet::new();
                for (index, item) in items.iter().enumerate() {
                    let key = match self.arguments[..] {
                        [] => item.clone(),
                        [key] => item[key].clone(),
                        _ => self.arguments.iter().map(|key| item[key].clone()).collect(),
                    };
                    if let Some(key) = seen.replace(key) {
                        causes.duplicate(&path.index(index), key);
                    }
                }
            }
            "keys" | "values" => {
                for (key, value) in value.as_object().into_iter().flatten() {
                    let text = if self.name == "keys" {
                        key.clone()
                    } else {
                        to_text(value)
                    };
                    causes.check(&path.key(key), &text, self.errors(self.arguments[0], &text));
                }
            }
            "required" | "forbidden" | "max-items" | "default" | "immutable" | "unsupported" => {}
            _ if value.is_array() => items
                .iter()
                .enumerate()
                .for_each(|(index, item)| self.check_scalar(item, &path.index(index), causes)),
            _ if is_set => self.check_scalar(value, path, causes),
            _ => {}
        }
    }

    /// Checks `immutable`, which only kinds have. With arguments, it applies while their condition holds.
    pub fn check_update(&self, objects: [&Value; 2], causes: &mut Causes) {
        let [new, old] =
            objects.map(|object| self.parents.iter().fold(object, |value, key| &value[key]));
        if self.name == "immutable"
            && new[self.field] != old[self.field]
            && (self.arguments.is_empty() || self.condition(new).0 && self.condition(old).0)
        {
            causes.invalid(
                &Path::new(&self.parents.join(".")).child(self.field),
                new[self.field].clone(),
                "field is immutable",
            );
        }
    }

    fn check_scalar(&self, value: &Value, path: &Path, causes: &mut Causes) {
        let text = to_text(value);
        if self.name != "enum" {
            let format = match (self.name, value.is_string()) {
                ("port-or-name", true) => "port-name",
                ("port-or-name", false) => "port",
                ("count-or-percent", true) => "percent",
                ("count-or-percent", false) => "non-negative",
                (name, _) => name,
            };
            for error in self.errors(format, &text) {
                causes.invalid(path, value.clone(), &error);
            }
            return;
        }
        let supported = Vec::from_iter(self.arguments.iter().map(|value| value.trim_matches('"')));
        if !supported.contains(&text.as_str()) {
            causes.unsupported(path, &text, &supported);
        }
    }

    fn number(&self, index: usize) -> i64 {
        self.arguments[index]
            .parse()
            .expect("the argument of this rule is a number")
    }

    fn errors(&self, format: &str, text: &str) -> Vec<String> {
        let unless =
            |is_valid: bool, error: &str| Vec::from_iter((!is_valid).then(|| error.to_owned()));
        let amount = || text.parse::<Quantity>().map_or(1, Quantity::nanos);
        match format {
            "config-key" => names::config_key(text),
            "env-name" => names::env_name(text),
            "port-name" => names::port_name(text),
            "port" => unless(
                text.parse::<NonZeroU16>().is_ok(),
                "must be between 1 and 65535, inclusive",
            ),
            "percent" => match text
                .strip_suffix('%')
                .and_then(|number| number.parse::<i64>().ok())
            {
                Some(percent @ 0..) => unless(
                    percent <= self.number(0),
                    &format!("must not be greater than {}%", self.number(0)),
                ),
                _ => unless(false, "must be a number or a percentage, such as 25%"),
            },
            "relative" => unless(!text.starts_with('/'), "must be a relative path"),
            "label-value" => names::label_value(text),
            "path-segment" => names::path_segment(text),
            "qualified" => names::qualified(text),
            "qualified-anycase" => names::qualified(&text.to_lowercase()),
            "label-or-empty" | "subdomain-or-empty" if text.is_empty() => Vec::new(),
            "label" | "label-or-empty" => names::label(text),
            "subdomain" | "subdomain-or-empty" => names::subdomain(text),
            "subdomain-anycase" => names::subdomain(&text.to_lowercase()),
            "wildcard" => names::subdomain(text.strip_prefix("*.").unwrap_or(text)),
            "host" => unless(
                text.parse::<IpAddr>().is_err(),
                "must be a DNS name, not an IP address",
            ),
            "ip" => unless(text.parse::<IpAddr>().is_ok(), "must be a valid IP address"),
            "cidr" => {
                let is_valid = |(address, bits): (&str, &str)| {
                    Some(
                        bits.parse::<u8>().ok()?
                            <= if address.parse::<IpAddr>().ok()?.is_ipv4() {
                                32
                            } else {
                                128
                            },
                    )
                };
                unless(
                    text.trim().split_once('/').and_then(is_valid) == Some(true),
                    "must be a valid CIDR value",
                )
            }
            "domain-prefixed" => unless(
                text.split_once('/').is_some_and(|(domain, path)| {
                    names::subdomain(domain).is_empty()
                        && !path.is_empty()
                        && path
                            .chars()
                            .all(|c| c.is_ascii_alphanumeric() || "-/._~%!$&'()*+,=:".contains(c))
                }),
                "must be a domain-prefixed path, such as example.com/name",
            ),
            "resource" if self.arguments.iter().skip(1).any(|extra| *extra == text) => Vec::new(),
            "resource" if text.contains('/') || text.starts_with("hugepages-") => {
                names::qualified(text)
            }
            "resource" => unless(
                matches!(text, "cpu" | "memory" | "ephemeral-storage"),
                "must be a standard resource type or fully qualified",
            ),
            "no-parent" => unless(
                text.split('/').all(|part| part != ".."),
                "must not contain '..'",
            ),
            "positive" => unless(amount() > 0, "must be greater than 0"),
            "non-negative" => unless(amount() >= 0, "must be greater than or equal to 0"),
            "range" => {
                let (low, high) = (self.number(0), self.number(1));
                unless(
                    text.parse()
                        .is_ok_and(|number| (low..=high).contains(&number)),
                    &format!("must be between {low} and {high}, inclusive"),
                )
            }
            "match" => {
                let pattern = self.pattern.get_or_init(|| {
                    Regex::new(&format!("^(?:{})$", self.arguments[0]))
                        .expect("the rule has a valid pattern")
                });
                unless(
                    pattern.is_match(text),
                    &format!("must match the regex '{}'", self.arguments[0]),
                )
            }
            _ => unreachable!("rules.txt has the unknown rule {format}"),
        }
    }
}
