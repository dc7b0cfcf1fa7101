//! The inputs and results of authorization, as plain data.

/// The key in `User::extra` that marks writes made by a namespace's session.
pub(crate) const SESSION: &str = "session.orc.dev";
/// The same for writes made through an adapter, such as Marathon's API.
pub(crate) const ADAPTER: &str = "adapter.orc.dev";

/// The attributes of a request, as in Kubernetes' `authorizer.Attributes`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Attributes {
    /// For example `list`.
    pub verb: String,
    /// The API group, for example `apps`.
    pub group: String,
    /// For example `pods`. Empty for non-resource requests.
    pub resource: String,
    /// For example `log`.
    pub subresource: String,
    /// Empty for all namespaces and for cluster-scoped resources.
    pub namespace: String,
    /// Empty for collection requests.
    pub name: String,
    /// The URL path of a non-resource request.
    pub path: String,
    /// The field selector's equality terms, for example (`spec.nodeName`, `n1`).
    pub fields: Vec<(String, String)>,
    /// The label selector, unparsed.
    pub labels: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Allowed, with the reason.
    Allow(&'static str),
    /// Allowed if the condition holds.
    AllowIf(NodeCondition),
    Deny,
}

/// A relationship between a node and an object that the node authorizer must verify.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NodeCondition {
    /// The pod runs on the node.
    RunsPod {
        namespace: String,
        pod: String,
        node: String,
    },
    /// The node holds the data of a local PersistentVolume.
    HoldsVolume { volume: String, node: String },
    /// The VolumeAttachment is not for another node.
    OwnsAttachment { name: String, node: String },
    /// A pod on the node uses the object.
    UsesObject {
        /// `secrets`, `configmaps`, `persistentvolumeclaims` or `serviceaccounts`.
        resource: String,
        namespace: String,
        name: String,
        node: String,
    },
}
