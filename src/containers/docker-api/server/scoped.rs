//! Authorizes the requests of a user who is restricted to one namespace.

use futures_util::future::BoxFuture;
use orc_base::route::Access;
use orc_base::{Error, Result};

/// Fails unless the user has this access.
pub type Authorize = Box<dyn Fn(Access) -> BoxFuture<'static, Result<()>> + Send + Sync>;

pub(crate) async fn check(authorize: &Authorize, access: Access) -> Result<()> {
    if access == Access::Admin {
        return Err(denied());
    }
    authorize(access).await
}

/// The error for what only an administrator may do.
pub fn denied() -> Error {
    Error::denied(
        "permission denied: a kubeconfig can only deploy and view the project of its namespace; this needs the daemon's socket",
    )
}
