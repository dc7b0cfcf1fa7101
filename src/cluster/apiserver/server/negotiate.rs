//! Content negotiation: the subset of `Accept` (RFC 9110, section 12.5.1) that Kubernetes clients use.

use orc_kube::{Reason, Result, Status};

pub(super) const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
pub(super) const YAML: &str = "application/yaml";

/// In the server's order of preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Encoding {
    Json,
    Yaml,
    Protobuf,
}

/// The representation of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResponseFormat {
    /// Full objects.
    Plain,
    /// A `meta.k8s.io` `Table`, as printed by `kubectl get`.
    Table {
        /// `v1` or `v1beta1`.
        version: &'static str,
    },
    /// `PartialObjectMetadata`.
    Metadata,
    /// Aggregated discovery (`apidiscovery.k8s.io`).
    Discovery {
        /// `v2` or `v2beta1`.
        version: &'static str,
    },
}

/// The first supported format of the best encoding in an `Accept` header. Fails with 406.
pub(super) fn select(accept: &str) -> Result<(Encoding, ResponseFormat)> {
    if accept.trim().is_empty() {
        return Ok((Encoding::Json, ResponseFormat::Plain));
    }
    let supported = accept.split(',').take(32).filter_map(parse_media_range);
    supported
        .min_by_key(|(encoding, _)| *encoding)
        .ok_or_else(not_acceptable)
}

pub(super) fn not_acceptable() -> Status {
    Status::new(
        Reason::NotAcceptable,
        "only the following media types are accepted: application/json, application/yaml, and application/vnd.kubernetes.protobuf for built-in kinds",
    )
}

fn parse_media_range(range: &str) -> Option<(Encoding, ResponseFormat)> {
    let mut parts = range.split(';').map(str::trim);
    let encoding = match parts.next()? {
        "application/json" | "*/*" | "application/*" => Encoding::Json,
        PROTOBUF => Encoding::Protobuf,
        YAML => Encoding::Yaml,
        _ => return None,
    };
    let (mut group, mut version, mut kind) = ("", "", "");
    for part in parts {
        match part.split_once('=') {
            Some(("g", value)) => group = value,
            Some(("v", value)) => version = value,
            Some(("as", value)) => kind = value,
            _ => {}
        }
    }
    let format = match (kind, group, version) {
        ("", _, _) => Some(ResponseFormat::Plain),
        ("Table", "meta.k8s.io", "v1") => Some(ResponseFormat::Table { version: "v1" }),
        ("Table", "meta.k8s.io", "v1beta1") => Some(ResponseFormat::Table { version: "v1beta1" }),
        ("PartialObjectMetadata" | "PartialObjectMetadataList", "meta.k8s.io", "v1") => {
            Some(ResponseFormat::Metadata)
        }
        ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2") => {
            Some(ResponseFormat::Discovery { version: "v2" })
        }
        ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2beta1") => {
            Some(ResponseFormat::Discovery { version: "v2beta1" })
        }
        _ => None,
    }?;
    let has_message = matches!(format, ResponseFormat::Plain | ResponseFormat::Metadata);
    (has_message || encoding != Encoding::Protobuf).then_some((encoding, format))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn preferred_format(accept: &str) -> Option<ResponseFormat> {
        Some(select(accept).ok()?.1)
    }

    #[test]
    fn parses_kubectl_accept_headers() {
        let table = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
        assert_eq!(
            preferred_format(table),
            Some(ResponseFormat::Table { version: "v1" })
        );
        let protobuf = "application/vnd.kubernetes.protobuf,application/json";
        assert_eq!(preferred_format(protobuf), Some(ResponseFormat::Plain));
        let discovery =
            "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";
        assert_eq!(
            preferred_format(discovery),
            Some(ResponseFormat::Discovery { version: "v2" })
        );
        assert_eq!(
            preferred_format("application/json;as=Table;v=v9;g=meta.k8s.io"),
            None
        );
        assert_eq!(preferred_format("text/html"), None);
        assert_eq!(preferred_format("*/*"), Some(ResponseFormat::Plain));
        assert_eq!(preferred_format(""), Some(ResponseFormat::Plain));
    }
}
