//! The downward API: resolves `fieldRef` and `resourceFieldRef`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, ResourceFieldSelector};
use orc_base::{Context, Error, Result};
use orc_kube::Quantity;
use orc_reconcile::object::ResourceExt;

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
        "spec.nodeName" => inputs.node.clone(),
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
    let lines = map.iter().map(|(key, value)| format!("{key}={value:?}"));
    lines.collect::<Vec<_>>().join("\n")
}

/// The value of a `resourceFieldRef`, in units of its divisor and rounded up. A missing limit defaults to the
/// node's capacity.
pub(crate) fn resource(
    container: &Container,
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
    let nanos = match (amounts.and_then(|amounts| amounts.get(name)), list, name) {
        (Some(amount), ..) => read(&amount.0)?.nanos(),
        (None, "limits", "cpu") => i128::from(inputs.cpu_milli) * 1_000_000,
        (None, "limits", "memory") => i128::from(inputs.memory_bytes) * 1_000_000_000,
        (None, ..) => 0,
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
}
