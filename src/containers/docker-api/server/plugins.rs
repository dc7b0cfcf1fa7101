//! Handlers for managed plugins, which orc does not support. As in Docker, legacy plugins that run on the
//! host are not listed.

use orc_base::{Error, Result};

use crate::server::call::Call;
use crate::server::reply::{self, Reply};

/// `GET /plugins`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    let mut filters = call.query.filters()?;
    filters.take("capability");
    filters.take_flag("enabled")?;
    filters.finish()?;
    reply::ok(&[(); 0])
}

/// Handles the requests that install a plugin.
pub(crate) async fn install(_call: Call) -> Result<Reply> {
    Err(Error::unsupported(
        "managed plugins are not supported: run a volume plugin on the host or in a container, with its socket in /run/docker/plugins",
    ))
}

/// Handles the requests that refer to an installed plugin.
pub(crate) async fn not_found(call: Call) -> Result<Reply> {
    Err(Error::not_found(format!(
        "plugin \"{}\" not found",
        call.printable_name()
    )))
}

/// `POST /plugins/NAME/ACTION`: `enable`, `disable`, `upgrade`, `push` or `set`.
pub(crate) async fn action(mut call: Call) -> Result<Reply> {
    call.skip_body().await?;
    call.name
        .truncate(call.name.rfind('/').unwrap_or(call.name.len()));
    not_found(call).await
}
