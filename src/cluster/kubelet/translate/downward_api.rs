//! The downward API: resolves `fieldRef` and `resourceFieldRef`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use k8s_openapi::api::core::v1::{Container, ResourceFieldSelector, ResourceRequirements};
use orc_base::{Context, Error, Result};
use orc_kube::Quantity;
use orc_reconcile::object::ResourceExt;
use regex::{Captures, Regex};

use crate::desired::DesiredPod;
use crate::translate::inputs::PodInputs;

/// The value of a `fieldRef` path.
pub(crate) fn field(desired: &DesiredPod, inputs: &PodInputs, path: &str) -> Result<String> {
    let pod = &desired.pod;
    if let Some((map, key)) = path
        .strip_suffix("']")
        .and_then(|path| path.split_once("['"))
    {
        let labels = match map {
            "metadata.labels" => pod.labels(),
            "metadata.annotations" => pod.annotations(),
            _ => return Err(unsupported_field(path)),
        };
        return Ok(labels.get(key).cloned().unwrap_or_default());
    }
    let address = inputs.address.to_string();
    Ok(match path {
        "metadata.name" => pod.name().to_owned(),
        "metadata.namespace" => pod.namespace().to_owned(),
        "metadata.uid" => pod.uid().to_owned(),
        "metadata.labels" => format_map(pod.labels()),
        "metadata.annotations" => format_map(pod.annotations()),
        "spec.nodeName" | "spec.host" => inputs.node.clone(),
        "spec.serviceAccountName" => {
            let account = desired.spec().service_account_name.as_deref();
            account.unwrap_or_default().to_owned()
        }
        "status.hostIP" | "status.hostIPs" => address,
        "status.podIP" => inputs.addresses.first().cloned().unwrap_or_default(),
        "status.podIPs" => inputs.addresses.join(","),
        _ => return Err(unsupported_field(path)),
    })
}

fn unsupported_field(path: &str) -> Error {
    Error::invalid(format!("unsupported fieldPath: {path}"))
}

/// Formats a map as `key="value"` lines, sorted by key and quoted as in Go.
fn format_map(map: &BTreeMap<String, String>) -> String {
    let lines = map
        .iter()
        .map(|(key, value)| format!("{key}={}", quote(value)));
    lines.collect::<Vec<_>>().join("\n")
}

/// Quotes as Go's `strconv.Quote` does, whose counterpart programs parse these files with.
fn quote(text: &str) -> String {
    static ESCAPED: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#"[^\pL\pM\pN\pP\pS ]|["\\]"#).expect("the pattern is valid"));
    let escaped = ESCAPED.replace_all(text, |found: &Captures<'_>| {
        String::from_iter(found[0].chars().map(escape))
    });
    format!("\"{escaped}\"")
}

fn escape(c: char) -> String {
    match ("\"\\\x07\x08\x0c\n\r\t\x0b".find(c), u32::from(c)) {
        (Some(index), _) => format!("\\{}", char::from(b"\"\\abfnrtv"[index])),
        (None, code @ ..0x80) => format!("\\x{code:02x}"),
        (None, code @ ..0x1_0000) => format!("\\u{code:04x}"),
        (None, code) => format!("\\U{code:08x}"),
    }
}

/// The value of a `resourceFieldRef`, in units of its divisor and rounded up. A limit that is missing or zero
/// defaults to that of `pod`, and then to what the node can allocate.
pub(crate) fn resource(
    container: &Container,
    pod: Option<&ResourceRequirements>,
    selector: &ResourceFieldSelector,
    inputs: &PodInputs,
) -> Result<String> {
    let path = selector.resource.as_str();
    let (list, name) = path
        .split_once('.')
        .ok_or_else(|| Error::invalid(format!("unsupported container resource: {path}")))?;
    let resources = container.resources.as_ref();
    let amounts = match list {
        "limits" => resources.and_then(|resources| resources.limits.as_ref()),
        "requests" => resources.and_then(|resources| resources.requests.as_ref()),
        _ => {
            return Err(Error::invalid(format!(
                "unsupported container resource: {path}"
            )));
        }
    };
    let read = |text: &str| {
        let amount: Result<Quantity> = text.parse();
        amount.context(|| format!("parse {path}"))
    };
    let mut nanos = 0;
    let pod_limits = pod
        .and_then(|pod| pod.limits.as_ref())
        .filter(|_| list == "limits");
    for amounts in amounts.into_iter().chain(pod_limits) {
        if let (0, Some(amount)) = (nanos, amounts.get(name)) {
            nanos = read(&amount.0)?.nanos();
        }
    }
    let node = inputs.allocatable;
    let nanos = match (nanos, path) {
        (0, "limits.cpu") => i128::from(node.cpu_milli) * 1_000_000,
        (0, "limits.memory") => i128::from(node.memory_bytes) * 1_000_000_000,
        (0, "limits.ephemeral-storage") => i128::from(node.disk_bytes) * 1_000_000_000,
        _ => nanos,
    };
    let divisor = match selector.divisor.as_ref().map_or("", |divisor| &divisor.0) {
        "" | "0" => 1_000_000_000,
        text => read(text)?.nanos().max(1),
    };
    Ok((nanos / divisor + i128::from(nanos % divisor > 0)).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_are_formatted_as_sorted_lines() {
        let map = BTreeMap::from([
            ("b".to_owned(), "say \"x\"".to_owned()),
            ("a".to_owned(), "1".to_owned()),
        ]);
        assert_eq!(format_map(&map), "a=\"1\"\nb=\"say \\\"x\\\"\"");
    }

    #[test]
    fn values_are_quoted_as_in_go() {
        for (text, expected) in [
            ("it's\n\t\\", r#""it's\n\t\\""#),
            ("\0\x07\x1b\x7f", r#""\x00\a\x1b\x7f""#),
            ("e\u{301}\u{4e16}", "\"e\u{301}\u{4e16}\""),
            ("\u{a0}\u{200b}\u{e0001}", r#""\u00a0\u200b\U000e0001""#),
        ] {
            assert_eq!(quote(text), expected);
        }
    }
}
