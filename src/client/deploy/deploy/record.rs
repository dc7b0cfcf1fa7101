//! Reads and writes a project's record, which the daemon stores for all users.
//!
//! For a project on a cluster, the managers share a second copy. The newer copy wins, so the record follows
//! the project from the host to the cluster and back.

use std::time::Duration;

use orc_base::{Context, Error, Id, Kind, Result};
use orc_compose::record::{Location, Record, Running};
use orc_terminal::out;
use serde_json::Value;

use crate::connection::Connection;
use crate::deploy::execute::ProjectContext;
use crate::target::location;

const MAX_BYTES: usize = 16 << 20;
/// The cluster keeps its copy in a Secret.
const MAX_SHARED_BYTES: usize = 700 << 10;
/// A project on the host must not depend on the cluster's quorum.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The record of a project; empty if it has none. Fails with `Invalid` if it is damaged.
pub async fn read(context: &ProjectContext<'_>) -> Result<Record> {
    read_at(
        context.connection,
        &context.project.name,
        context.target.location(),
    )
    .await
}

/// Like [`read`], for a project that has not been opened.
pub async fn read_at(
    connection: &dyn Connection,
    project: &str,
    location: Location,
) -> Result<Record> {
    read_newer(connection, project, location)
        .await
        .context(|| format!("read the history of project {project}"))
}

async fn read_newer(
    connection: &dyn Connection,
    project: &str,
    location: Location,
) -> Result<Record> {
    let shared = async {
        Record::from_json(
            connection
                .membership()
                .await?
                .services()
                .await?
                .shared_history(project)
                .await?,
        )
    };
    if connection.is_scoped() {
        let mut record = shared.await?;
        record
            .data
            .rename_node(&location::active_node(connection).await?.name, "");
        return Ok(record);
    }
    let mut local = connection
        .storage()
        .await?
        .history(&project.parse()?)
        .await
        .and_then(Record::from_json);
    if let Ok(record) = &mut local {
        record.data.rename_node(&record.node, "");
        if location == Location::Host && record.location == Some(Location::Host) {
            return local;
        }
    }
    let Some(node) = location::local_node(connection)
        .await?
        .filter(|node| node.is_manager)
    else {
        return local;
    };
    let shared = match location {
        Location::Cluster => shared.await,
        Location::Host => Ok(optional(shared).await.unwrap_or_default()),
    };
    let shared = shared.map(|mut record| {
        record.data.rename_node(&node.name, "");
        record
    });
    match (local, shared) {
        (Ok(local), Ok(shared)) => Ok(std::cmp::max_by_key(shared, local, Record::time)),
        (Ok(intact), Err(error)) | (Err(error), Ok(intact))
            if error.kind() == Kind::Invalid && intact.time().is_some() =>
        {
            Ok(intact)
        }
        (Err(error), _) | (_, Err(error)) => Err(error),
    }
}

/// Like [`read`], but a damaged record is empty.
pub(crate) async fn read_or_empty(context: &ProjectContext<'_>) -> Result<Record> {
    match read(context).await {
        Err(error) if error.kind() == Kind::Invalid => {
            out::warning(&format!("{error}: rebuilding it from what runs"));
            Ok(Record::default())
        }
        result => result,
    }
}

/// Deletes all revisions of a project, but not its identity or the inventory of its data.
pub async fn clear(context: &ProjectContext<'_>) -> Result<()> {
    let _lock = context.lock_unchecked().await?;
    let mut record = read_or_empty(context).await?;
    record.revisions.clear();
    write(context, &mut record, &Running::default(), false).await
}

/// Updates the managers' copy of a project on the host.
pub(crate) async fn share(context: &ProjectContext<'_>) -> Result<()> {
    let running = context
        .target
        .running(context, &context.observe().await?)
        .await?;
    write(context, &mut read(context).await?, &running, true).await
}

/// `was_on_cluster` also updates the managers' copy of a project on the host.
pub(crate) async fn write(
    context: &ProjectContext<'_>,
    record: &mut Record,
    running: &Running,
    was_on_cluster: bool,
) -> Result<()> {
    if context.options.dry_run {
        return Ok(());
    }
    let (connection, project) = (context.connection, &context.project.name);
    if record.id.is_empty() {
        record.id = Id::random().short().to_owned();
    }
    // The clocks of clients need not agree.
    record.updated = Some(connection.now()).max(
        record
            .time()
            .map(|time| time.plus(Duration::from_millis(1))),
    );
    record.trim(running);
    let node = location::local_node(connection).await?.unwrap_or_default();
    let mut stored = Record {
        node: node.name,
        ..record.clone()
    };
    stored.data.rename_node("", &stored.node);
    if !connection.is_scoped() {
        let json = encode(&mut stored, running, MAX_BYTES)?;
        connection
            .storage()
            .await?
            .set_history(&project.parse()?, json)
            .await?;
    }
    let shared = async {
        let json = encode(&mut stored, running, MAX_SHARED_BYTES)?;
        let cluster = context.services().await?;
        cluster.set_shared_history(project, &json).await
    };
    match context.target.location() {
        Location::Cluster if node.is_manager => shared.await,
        Location::Host if node.is_manager && was_on_cluster => optional(shared).await,
        _ => Ok(()),
    }
}

/// Drops revisions until the record fits: first those that nothing needs, and then the oldest.
fn encode(record: &mut Record, running: &Running, max_bytes: usize) -> Result<Value> {
    loop {
        let json = record.to_json()?;
        if record.revisions.is_empty() || json.to_string().len() <= max_bytes {
            return Ok(json);
        }
        if !record.drop_oldest(running, |_| true) {
            record.revisions.remove(0);
        }
    }
}

/// Bounds a request to the cluster that a project on the host can do without.
pub(crate) async fn optional<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    let result = tokio::time::timeout(OPTIONAL_TIMEOUT, request).await;
    result.map_err(|_| {
        Error::timeout(format!(
            "the cluster did not respond within {}s",
            OPTIONAL_TIMEOUT.as_secs()
        ))
    })?
}
