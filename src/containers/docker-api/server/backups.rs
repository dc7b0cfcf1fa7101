//! The handler that prunes backups.

use orc_base::Result;
use orc_host::backup::{Removal, Repository};

use crate::server::call::Call;
use crate::server::reply::{self, Reply};

/// `POST /orc/v1/backups/prune`
pub(crate) async fn prune(mut call: Call) -> Result<Reply> {
    #[derive(serde::Deserialize)]
    struct Request {
        repository: Repository,
        removal: Removal,
    }
    let Request {
        repository,
        removal,
    } = call.json().await?;
    Ok(reply::lines(
        call.backups()?.prune(repository, removal).await?,
    ))
}
