//! API resources that are not stored kinds: reviews and subresources. Used by discovery and OpenAPI.

use orc_kube::kind::{ObjectKind, Subresource};

/// A create-only resource that is evaluated immediately and never stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Review {
    pub(super) group: &'static str,
    pub(super) plural: &'static str,
    pub(super) kind: &'static str,
    pub(super) namespaced: bool,
}

const AUTHENTICATION: &str = "authentication.k8s.io";
const AUTHORIZATION: &str = "authorization.k8s.io";

const fn review(group: &'static str, plural: &'static str, kind: &'static str) -> Review {
    Review {
        group,
        plural,
        kind,
        namespaced: false,
    }
}

/// All are of version `v1`.
pub(super) const REVIEWS: &[Review] = &[
    review(AUTHENTICATION, "selfsubjectreviews", "SelfSubjectReview"),
    review(AUTHENTICATION, "tokenreviews", "TokenReview"),
    Review {
        namespaced: true,
        ..review(
            AUTHORIZATION,
            "localsubjectaccessreviews",
            "LocalSubjectAccessReview",
        )
    },
    review(
        AUTHORIZATION,
        "selfsubjectaccessreviews",
        "SelfSubjectAccessReview",
    ),
    review(
        AUTHORIZATION,
        "selfsubjectrulesreviews",
        "SelfSubjectRulesReview",
    ),
    review(AUTHORIZATION, "subjectaccessreviews", "SubjectAccessReview"),
];

/// A subresource as listed in discovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SubresourceInfo {
    pub(super) name: &'static str,
    /// `group`, `version` and `kind` describe the request and response body.
    pub(super) group: &'static str,
    pub(super) version: &'static str,
    pub(super) kind: &'static str,
    pub(super) verbs: &'static [&'static str],
}

pub(super) fn subresources(kind: &ObjectKind) -> Vec<SubresourceInfo> {
    let from_kind = kind
        .subresources
        .iter()
        .map(|subresource| stored_subresource(kind, *subresource));
    let extra = match (kind.group, kind.plural) {
        ("", "pods") => STREAMS,
        ("", "nodes") => NODE_PROXY,
        ("", "services") => SERVICE_PROXY,
        ("", "serviceaccounts") => TOKEN,
        _ => &[],
    };
    from_kind.chain(extra.iter().copied()).collect()
}

fn stored_subresource(kind: &ObjectKind, subresource: Subresource) -> SubresourceInfo {
    let base = SubresourceInfo {
        name: subresource.name(),
        group: kind.group,
        version: kind.version,
        kind: kind.kind,
        verbs: &["get", "patch", "update"],
    };
    match subresource {
        Subresource::Status
        | Subresource::EphemeralContainers
        | Subresource::Resize
        | Subresource::Approval => base,
        Subresource::Finalize => SubresourceInfo {
            verbs: &["update"],
            ..base
        },
        Subresource::Scale => SubresourceInfo {
            group: "autoscaling",
            version: "v1",
            kind: "Scale",
            ..base
        },
        Subresource::Binding => SubresourceInfo {
            kind: "Binding",
            verbs: &["create"],
            ..base
        },
        Subresource::Eviction => SubresourceInfo {
            group: "policy",
            version: "v1",
            kind: "Eviction",
            verbs: &["create"],
            ..base
        },
    }
}

const fn stream(name: &'static str, kind: &'static str) -> SubresourceInfo {
    SubresourceInfo {
        name,
        group: "",
        version: "v1",
        kind,
        verbs: &["create", "get"],
    }
}

const STREAMS: &[SubresourceInfo] = &[
    stream("attach", "PodAttachOptions"),
    stream("exec", "PodExecOptions"),
    SubresourceInfo {
        verbs: &["get"],
        ..stream("log", "Pod")
    },
    stream("portforward", "PodPortForwardOptions"),
    proxy("PodProxyOptions"),
];

const SERVICE_PROXY: &[SubresourceInfo] = &[proxy("ServiceProxyOptions")];

const NODE_PROXY: &[SubresourceInfo] = &[SubresourceInfo {
    verbs: &["get"],
    ..proxy("NodeProxyOptions")
}];

const fn proxy(kind: &'static str) -> SubresourceInfo {
    SubresourceInfo {
        verbs: &["create", "delete", "get", "patch", "update"],
        ..stream("proxy", kind)
    }
}

const TOKEN: &[SubresourceInfo] = &[SubresourceInfo {
    name: "token",
    group: AUTHENTICATION,
    version: "v1",
    kind: "TokenRequest",
    verbs: &["create"],
}];
