//! Object references: kind, namespace and name.

use std::fmt;

use k8s_openapi::Resource;

/// A group, version and kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Kind {
    /// For example, `apps`. Empty for the core group.
    pub group: &'static str,
    /// For example, `v1`.
    pub version: &'static str,
    /// For example, `Deployment`.
    pub name: &'static str,
    /// The descriptor of a custom kind. `None` for built-in kinds.
    pub custom: Option<&'static orc_kube::ObjectKind>,
}

impl Kind {
    /// The kind of a typed resource.
    pub const fn of<T: Resource>() -> Self {
        Self {
            group: T::GROUP,
            version: T::VERSION,
            name: T::KIND,
            custom: None,
        }
    }

    /// For example, `apps/v1`.
    pub fn api_version(&self) -> String {
        match self.group {
            "" => self.version.to_owned(),
            group => format!("{group}/{}", self.version),
        }
    }
}

/// A reference to one object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ref {
    pub kind: Kind,
    /// Empty for cluster-scoped kinds.
    pub namespace: String,
    pub name: String,
}

impl Ref {
    /// A reference to the object of type `T` with this name.
    pub fn new<T: Resource>(namespace: &str, name: &str) -> Self {
        Self {
            kind: Kind::of::<T>(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }
}

/// Formats as `Pod default/web-1` or `Node n1`.
impl fmt::Display for Ref {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespace.as_str() {
            "" => write!(f, "{} {}", self.kind.name, self.name),
            namespace => write!(f, "{} {namespace}/{}", self.kind.name, self.name),
        }
    }
}
