//! Executes planned actions in a single transaction.

use orc_base::{Error, Result};
use orc_kube::{Objects, Write, WriteOptions};

use crate::operation::Action;
use crate::write::write;

/// The field manager of all writes by the Swarm API.
pub const FIELD_MANAGER: &str = "swarm";

/// Applies the actions atomically and returns the API server's warnings. Fails with `Conflict` if another
/// client created or changed an object since it was read.
pub async fn commit(objects: &dyn Objects, actions: &[Action]) -> Result<Vec<String>> {
    let writes: Vec<Write> = actions.iter().filter_map(write).collect();
    let written = objects
        .transact(writes, &WriteOptions::by(FIELD_MANAGER))
        .await;
    match written {
        Ok(written) => Ok(written
            .into_iter()
            .flat_map(|result| result.warnings)
            .collect()),
        Err(failure) => {
            let error = Error::from(failure.status);
            let action = failure.index.and_then(|index| actions.get(index));
            Err(match action {
                Some(action) => error.within(action.target().to_string()),
                None => error,
            })
        }
    }
}
