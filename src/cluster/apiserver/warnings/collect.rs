//! The warnings that several kinds share.

use std::fmt::Display;
use std::net::IpAddr;

use ipnet::IpNet;
use orc_kube::Quantity;
use orc_kube::field::Path;
use orc_kube::json::text;
use serde_json::Value;

/// Some comparisons are quadratic in the size of an object.
const MAX_WARNINGS: usize = 200;

#[derive(Default)]
pub(super) struct Warnings(pub(super) Vec<String>);

/// A value with its path.
#[derive(Clone)]
pub(super) struct Node<'v> {
    pub(super) value: &'v Value,
    pub(super) path: Path,
}

impl<'v> Node<'v> {
    /// The value at dotted `fields`, which is `null` if it is missing.
    pub(super) fn at(&self, fields: &str) -> Self {
        Self {
            value: fields
                .split('.')
                .fold(self.value, |value, field| &value[field]),
            path: self.path.child(fields),
        }
    }

    pub(super) fn key(&self, key: &str) -> Self {
        Self {
            value: &self.value[key],
            path: self.path.key(key),
        }
    }

    /// The items of the list at `fields`. A `[]` in them stands for the items of an enclosing list.
    pub(super) fn each(&self, fields: &str) -> Vec<Self> {
        if let Some((outer, inner)) = fields.split_once("[].") {
            return self
                .each(outer)
                .iter()
                .flat_map(|item| item.each(inner))
                .collect();
        }
        let list = self.at(fields);
        let items = list.value.as_array().into_iter().flatten().enumerate();
        items
            .map(|(index, value)| Self {
                value,
                path: list.path.index(index),
            })
            .collect()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &'v String> + use<'v> {
        self.value
            .as_object()
            .into_iter()
            .flat_map(serde_json::Map::keys)
    }

    pub(super) fn text(&self) -> &'v str {
        self.value.as_str().unwrap_or_default()
    }
}

pub(super) fn node_label_advice(key: &str) -> Option<String> {
    let (version, successor) = match key {
        "beta.kubernetes.io/arch" => (14, "kubernetes.io/arch"),
        "beta.kubernetes.io/os" => (14, "kubernetes.io/os"),
        "beta.kubernetes.io/instance-type" => (17, "node.kubernetes.io/instance-type"),
        "failure-domain.beta.kubernetes.io/region" => (17, "topology.kubernetes.io/region"),
        "failure-domain.beta.kubernetes.io/zone" => (17, "topology.kubernetes.io/zone"),
        "node-role.kubernetes.io/master" => {
            return Some("use \"node-role.kubernetes.io/control-plane\" instead".to_owned());
        }
        "app.kubernetes.io/created-by" => return Some("deprecated since v1.9".to_owned()),
        "scheduler.alpha.kubernetes.io/preferAvoidPods" => {
            return Some("deprecated since v1.22; use Taints and Tolerations instead".to_owned());
        }
        _ => return None,
    };
    Some(format!(
        "deprecated since v1.{version}; use {successor:?} instead"
    ))
}

impl Warnings {
    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= MAX_WARNINGS
    }

    pub(super) fn push(&mut self, warning: impl Into<String>) {
        if !self.is_full() {
            self.0.push(warning.into());
        }
    }

    pub(super) fn at(&mut self, node: &Node<'_>, message: impl Display) {
        self.push(format!("{}: {message}", node.path));
    }

    pub(super) fn if_set(&mut self, node: &Node<'_>, message: impl Display) {
        if !node.value.is_null() {
            self.at(node, message);
        }
    }

    /// `key` holds the name of a node label.
    pub(super) fn node_label(&mut self, key: &Node<'_>) {
        if let Some(advice) = node_label_advice(key.text()) {
            self.at(key, format!("{} is {advice}", key.text()));
        }
    }

    pub(super) fn node_selector_term(&mut self, term: &Node<'_>) {
        for expression in term.each("matchExpressions") {
            self.node_label(&expression.at("key"));
        }
    }

    pub(super) fn fractional_bytes(&mut self, amount: &Node<'_>) {
        if Quantity::from_json(amount.value).is_some_and(|bytes| bytes.nanos() % 1_000_000_000 != 0)
        {
            self.at(
                amount,
                format!(
                    "fractional byte value {} is invalid, must be an integer",
                    amount.value
                ),
            );
        }
    }

    pub(super) fn claim_spec(&mut self, spec: &Node<'_>) {
        for list in ["resources.requests", "resources.limits"] {
            self.fractional_bytes(&spec.at(list).key("storage"));
        }
    }

    /// Warns about each of `items` whose `field` is that of an earlier one.
    pub(super) fn duplicates(&mut self, items: &[Node<'_>], field: &str) {
        let mut seen = std::collections::HashSet::new();
        for item in items
            .iter()
            .filter(|item| !seen.insert(text(item.value, field)))
        {
            self.at(
                &item.at(field),
                format!("duplicate {field} {:?}", text(item.value, field)),
            );
        }
    }

    pub(super) fn ip(&mut self, address: &Node<'_>) {
        let written = address.text();
        let Ok(parsed) = written.parse::<IpAddr>() else {
            return;
        };
        let canonical = parsed.to_canonical().to_string();
        if parsed.to_canonical() != parsed {
            self.at(
                address,
                format!("non-standard IP address {written:?} is invalid: use {canonical:?}"),
            );
        } else if canonical != written {
            self.at(address, format!("IPv6 address {written:?} should be in RFC 5952 canonical format ({canonical:?})"));
        }
    }

    pub(super) fn cidr(&mut self, range: &Node<'_>) {
        let written = range.text();
        let Ok(parsed) = written.parse::<IpNet>() else {
            return;
        };
        if parsed != parsed.trunc() {
            let (subnet, host) = (parsed.trunc(), IpNet::from(parsed.addr()));
            self.at(range, format!("CIDR value {written:?} is ambiguous in this context (should be \"{subnet}\" or \"{host}\"?)"));
        } else if parsed.addr().is_ipv6() && parsed.to_string() != written {
            self.at(range, format!("IPv6 CIDR value {written:?} should be in RFC 5952 canonical format (\"{parsed}\")"));
        }
    }
}
