//! The [`Objects`] trait, through which controllers, the scheduler and node agents access the cluster's
//! objects.
//!
//! `orc-apiserver` implements it on the local store and serves any implementation over HTTP;
//! [`crate::remote`] implements it as an HTTP client. The semantics are those of
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/>.

use std::pin::Pin;
use std::task::{Context, Poll};

use async_trait::async_trait;
use futures_util::Stream;
use serde_json::Value;

use crate::kind::{ObjectKind, Subresource};
use crate::object::Object;
use crate::selector::{FieldSelector, LabelSelector};
use crate::status::{Result, Status};

/// Identifies one object, or one of its subresources.
#[derive(Debug, Clone, PartialEq)]
pub struct Target {
    pub kind: &'static ObjectKind,
    /// Empty for cluster-scoped kinds.
    pub namespace: String,
    pub name: String,
    pub subresource: Option<Subresource>,
}

impl Target {
    pub fn new(kind: &'static ObjectKind, namespace: &str, name: &str) -> Self {
        Self {
            kind,
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            subresource: None,
        }
    }

    /// The target that identifies `object`.
    pub fn for_object(kind: &'static ObjectKind, object: &Object) -> Self {
        Self::new(kind, object.namespace(), object.name())
    }

    #[must_use]
    pub fn with_subresource(mut self, subresource: Subresource) -> Self {
        self.subresource = Some(subresource);
        self
    }
}

/// All objects of a kind, either cluster-wide or in one namespace.
#[derive(Debug, Clone, PartialEq)]
pub struct Scope {
    pub kind: &'static ObjectKind,
    /// Empty for all namespaces.
    pub namespace: String,
}

impl Scope {
    /// The objects of one namespace.
    pub fn namespaced(kind: &'static ObjectKind, namespace: &str) -> Self {
        Self {
            kind,
            namespace: namespace.to_owned(),
        }
    }

    /// The objects of all namespaces.
    pub fn all(kind: &'static ObjectKind) -> Self {
        Self::namespaced(kind, "")
    }
}

/// How `resourceVersion` is interpreted in a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum VersionMatch {
    /// The default semantics of the request.
    #[default]
    Unset,
    /// Exactly that version.
    Exact,
    /// That version or a newer one.
    NotOlderThan,
}

/// The options of a list request.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ListOptions {
    pub labels: LabelSelector,
    pub fields: FieldSelector,
    /// `resourceVersion`; empty when it was not given.
    pub version: String,
    /// `resourceVersionMatch`.
    pub version_match: VersionMatch,
    /// The maximum number of items; 0 means no limit.
    pub limit: usize,
    /// The `continue` token from the previous page.
    pub continue_token: String,
    /// Returns custom objects in the version they are stored in, so that no conversion webhook is called.
    pub unconverted: bool,
}

/// A list, or one page of it.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct List {
    /// Sorted by namespace and name.
    pub items: Vec<Object>,
    /// The resource version of the list, from which a watch can start.
    pub version: String,
    /// The token for the next page; empty on the last page.
    pub continue_token: String,
    /// The number of objects after this page, if known.
    pub remaining: Option<usize>,
}

/// The options of a watch request.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct WatchOptions {
    pub labels: LabelSelector,
    pub fields: FieldSelector,
    /// `resourceVersion`: only later changes are sent. If it is empty or `0`, the watch starts with all
    /// existing objects.
    pub version: String,
    /// `resourceVersionMatch`; only valid with `send_initial_events`.
    pub version_match: VersionMatch,
    /// `allowWatchBookmarks`.
    pub bookmarks: bool,
    /// `sendInitialEvents`.
    pub send_initial_events: Option<bool>,
    /// As in [`ListOptions`].
    pub unconverted: bool,
}

/// An event of a watch.
#[derive(Debug, Clone, PartialEq)]
pub enum WatchEvent {
    /// The object was created, or now matches the selectors.
    Added(Object),
    Modified(Object),
    /// The object was deleted, or no longer matches the selectors. Carries its last state.
    Deleted(Object),
    /// All changes up to this object's resource version have been sent.
    Bookmark(Object),
}

impl WatchEvent {
    /// `ADDED`, `MODIFIED`, `DELETED` or `BOOKMARK`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Added(_) => "ADDED",
            Self::Modified(_) => "MODIFIED",
            Self::Deleted(_) => "DELETED",
            Self::Bookmark(_) => "BOOKMARK",
        }
    }

    pub fn object(&self) -> &Object {
        match self {
            Self::Added(object)
            | Self::Modified(object)
            | Self::Deleted(object)
            | Self::Bookmark(object) => object,
        }
    }
}

/// An ordered stream of events without gaps. It runs until it is dropped or yields an error, which is its
/// last item.
pub struct Watch(Pin<Box<dyn Stream<Item = Result<WatchEvent>> + Send>>);

impl Watch {
    pub fn new(stream: impl Stream<Item = Result<WatchEvent>> + Send + 'static) -> Self {
        Self(Box::pin(stream))
    }
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}

impl Stream for Watch {
    type Item = Result<WatchEvent>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(cx)
    }
}

/// How fields that are not in the schema are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum FieldValidation {
    /// Drop them silently.
    Ignore,
    /// Drop them with a warning.
    #[default]
    Warn,
    /// Reject the request.
    Strict,
}

/// The options of a create, update or patch request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WriteOptions {
    /// Run every step except persisting (`dryRun=All`).
    pub dry_run: bool,
    /// `fieldManager`. If it is empty, the server uses the client's name.
    pub manager: String,
    /// Take over conflicting fields from other managers (server-side apply only).
    pub force: bool,
    /// `fieldValidation`.
    pub validation: FieldValidation,
    /// The authenticated user, for admission. Set by the server; `None` is the control plane itself.
    pub user: Option<crate::user::User>,
}

impl WriteOptions {
    /// The field manager of `orc apply`. Its objects are decoded as leniently as those of a client-side apply.
    pub const APPLY_MANAGER: &str = "orc";
    /// With this field manager, an administrator can create an object that only earlier releases accepted.
    pub const RESTORE_MANAGER: &str = "orc-restore";

    /// Default options with this field manager.
    pub fn by(manager: &str) -> Self {
        Self {
            manager: manager.to_owned(),
            ..Self::default()
        }
    }
}

/// The result of a write.
#[derive(Debug, Clone, PartialEq)]
pub struct Written {
    /// The object after the write.
    pub object: Object,
    /// Whether it was created (201) rather than updated (200).
    pub created: bool,
    /// Sent as `Warning` headers.
    pub warnings: Vec<String>,
}

/// A patch in one of the formats that the API accepts.
#[derive(Debug, Clone, PartialEq)]
pub enum Patch {
    /// RFC 6902.
    Json(Value),
    /// RFC 7396.
    Merge(Value),
    /// A strategic merge patch, which merges lists by key.
    Strategic(Value),
    /// Server-side apply: the manager's full intent.
    Apply(Value),
}

/// What happens to the dependents of a deleted object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Propagation {
    /// They are deleted after it.
    Background,
    /// They are deleted before it.
    Foreground,
    /// They are kept.
    Orphan,
}

/// The options of a delete request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeleteOptions {
    /// The grace period in seconds; `None` uses the kind's default.
    pub grace_period_seconds: Option<i64>,
    pub propagation: Option<Propagation>,
    /// Precondition: the object must have this UID.
    pub uid: Option<String>,
    /// Precondition: the object must have this resource version.
    pub version: Option<String>,
    /// Run every step except persisting.
    pub dry_run: bool,
    /// Evicts a pod: fails with 429 if a disruption budget does not allow it.
    pub evict: bool,
    /// Gives a pod the condition `DisruptionTarget` with this reason. Only for controllers: it is not sent over the network.
    pub disruption_reason: Option<&'static str>,
    /// The authenticated user, as in [`WriteOptions`].
    pub user: Option<crate::user::User>,
}

/// The result of a deletion.
#[derive(Debug, Clone, PartialEq)]
pub enum Deleted {
    /// The object was removed; this is its last state.
    Gone(Object),
    /// The object is marked for deletion, and waits for its node or its finalizers.
    Marked(Object),
}

/// One write of a transaction.
#[derive(Debug, Clone, PartialEq)]
pub enum Write {
    /// Creates an object.
    Create {
        scope: Scope,
        /// Its name may be empty if it has `generateName`.
        object: Object,
    },
    /// Replaces an object, or one of its subresources; `metadata.resourceVersion` is a precondition.
    Update { target: Target, object: Object },
    /// Patches an object or one of its subresources.
    Patch { target: Target, patch: Patch },
    /// Binds a pod to a node. Fails with `Conflict` if the pod is already bound or its UID differs.
    Bind {
        namespace: String,
        name: String,
        /// The pod's UID; empty matches any.
        uid: String,
        node: String,
    },
    /// Deletes an object.
    Delete {
        target: Target,
        options: DeleteOptions,
    },
}

/// The reason why a transaction was not committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionError {
    /// The index of the write that failed; `None` if the transaction failed as a whole.
    pub index: Option<usize>,
    pub status: Status,
}

/// Read and write access to the cluster's objects.
#[async_trait]
pub trait Objects: Send + Sync {
    /// Reads an object or its `scale`. `version` is empty for the latest state, `0` for any locally known
    /// state, or else the minimum resource version.
    async fn get(&self, target: &Target, version: &str) -> Result<Object>;

    /// Lists objects.
    async fn list(&self, scope: &Scope, options: &ListOptions) -> Result<List>;

    /// Watches for changes. Fails with `Expired` if the version has been compacted; the caller must then list
    /// again.
    async fn watch(&self, scope: &Scope, options: &WatchOptions) -> Result<Watch>;

    /// Creates an object.
    async fn create(
        &self,
        scope: &Scope,
        object: Object,
        options: &WriteOptions,
    ) -> Result<Written>;

    /// Replaces an object, or one of its subresources.
    async fn update(
        &self,
        target: &Target,
        object: Object,
        options: &WriteOptions,
    ) -> Result<Written>;

    /// Patches an object or one of its subresources.
    async fn patch(
        &self,
        target: &Target,
        patch: &Patch,
        options: &WriteOptions,
    ) -> Result<Written>;

    /// Deletes an object.
    async fn delete(&self, target: &Target, options: &DeleteOptions) -> Result<Deleted>;

    /// Deletes the matching objects one by one and returns those that were deleted. Stops at the first error
    /// other than `NotFound`.
    async fn delete_collection(
        &self,
        scope: &Scope,
        list_options: &ListOptions,
        options: &DeleteOptions,
    ) -> Result<List>;

    /// Applies all writes atomically. Each must affect a different object. The results are in the order of
    /// the writes.
    async fn transact(
        &self,
        writes: Vec<Write>,
        options: &WriteOptions,
    ) -> std::result::Result<Vec<Written>, TransactionError>;
}
