//! A user who is restricted to one namespace. The manager stores registry logins in `kube-system` on that user's behalf.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use orc_base::Result;
use orc_kube::{Objects, Target};

/// Checks that the user may perform a verb on a target.
pub type Authorize =
    Box<dyn Fn(&'static str, Target) -> BoxFuture<'static, Result<()>> + Send + Sync>;

/// A user who is restricted to one namespace.
pub struct Tenant {
    pub user: String,
    pub namespace: String,
    pub authorize: Authorize,
    /// An API client with the manager's own permissions.
    pub cluster: Arc<dyn Objects>,
}
