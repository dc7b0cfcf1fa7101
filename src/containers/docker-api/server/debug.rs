//! Handlers for `orc debug`. A session is started, resized and inspected as an exec.

use std::sync::Arc;

use orc_base::Result;
use orc_host::Host;
use orc_host::exec::DebugSpec;

use crate::convert::progress::Style;
use crate::server::call::Call;
use crate::server::reply::{self, Reply};
use crate::server::transfers::{credentials, progress_reply};

/// `POST /orc/v1/debug`
pub(crate) async fn create(mut call: Call) -> Result<Reply> {
    let mut spec: DebugSpec = call.json().await?;
    let host = call
        .resolver
        .host_of(spec.target.container().unwrap_or_default())
        .await?;
    if let Some(id) = image_to_copy(&call.host, &host, &spec.image).await? {
        spec.image = id;
    }
    let id = host.create_debug(&spec).await?;
    call.resolver.record_debug_session(host, &id);
    reply::ok(&id)
}

/// `POST /orc/v1/debug/image?container=…&name=…`
pub(crate) async fn fetch_image(call: Call) -> Result<Reply> {
    let (container, image) = (call.query.get("container"), call.query.required("name")?);
    let host = call.resolver.host_of(container.unwrap_or_default()).await?;
    let progress = match image_to_copy(&call.host, &host, image).await? {
        Some(id) => {
            host.load_images(call.host.save_images(&[id]).await?)
                .await?
        }
        None => host.pull_image(image, None, credentials(&call)).await?,
    };
    progress_reply(&call, progress, Style::Status).await
}

/// Another node gets the image that the user has on this one, which may be in no registry. It goes by its ID, so that
/// no tag moves there.
async fn image_to_copy(
    local: &Arc<dyn Host>,
    host: &Arc<dyn Host>,
    name: &str,
) -> Result<Option<String>> {
    if Arc::ptr_eq(local, host) {
        return Ok(None);
    }
    let Ok(image) = local.inspect_image(name).await else {
        return Ok(None);
    };
    let (here, there) = tokio::try_join!(local.info(), host.info())?;
    Ok((here.architecture == there.architecture).then_some(image.id))
}
