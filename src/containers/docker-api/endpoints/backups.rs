//! The routes of backups. Repositories are in request bodies, because they include passwords.

use std::sync::Arc;

#[cfg(feature = "server")]
use orc_host::backup::MAX_DOCUMENT_BYTES;
use orc_host::backup::{
    Backup, Backups, Deployment, Event, Item, Manifest, Origin, Policy, PolicyStatus, Removal,
    Repository, Scope,
};
use orc_host::stream::{Bytes, Stream};
use orc_host::volume::snapshot::Destination;

use crate::client::Client;
use crate::client::connection::ConnectionPool;
use crate::client::request::Peer;

struct BackupClient(Client);

impl Client {
    pub fn backups(&self) -> Arc<dyn Backups> {
        Arc::new(BackupClient(self.clone()))
    }
}

impl Peer for BackupClient {
    fn peer(&self) -> (&ConnectionPool, Option<&str>) {
        self.0.peer()
    }
}

endpoints! {
    BACKUPS = |call| call.backups()?, { impl Backups for BackupClient; }

    GET "/orc/v1/backups/policies" (Admin, Empty)
    fn policies() -> Vec<PolicyStatus> as json;

    GET "/orc/v1/backups/policies/{..}" (Can("create", "deployments.apps"), Empty) audit(true)
    fn policy([name] subject: &str) -> Option<Policy> as json;

    POST "/orc/v1/backups/policies" (Admin, JsonUpTo(MAX_DOCUMENT_BYTES))
    fn set_policy([json] policy: Policy) -> () as empty;

    DELETE "/orc/v1/backups/policies/{..}" (Admin, Empty)
    fn remove_policy([name] subject: &str) -> () as empty;

    POST "/orc/v1/backups/probe" (Admin, JsonUpTo(MAX_DOCUMENT_BYTES)) audit(false)
    fn probe([json] policy: Policy) -> Vec<String> as json;

    GET "/orc/v1/backups/deployments/{..}" (Can("create", "deployments.apps"), Empty)
    fn deployment([name] subject: &str) -> Deployment as json;

    POST "/orc/v1/backups/deployments" (Admin, Json)
    fn set_deployment([json] deployment: Deployment) -> () as empty;

    POST "/orc/v1/backups/prune" (Admin, Json)
    fn prune([member "repository"] repository: Repository, [member "removal"] removal: Removal)
        -> Stream<Event> as lines by backups::prune;

    POST "/orc/v1/backups/create" (Admin, JsonUpTo(MAX_DOCUMENT_BYTES))
    fn create([json] policy: Policy) -> Stream<Event> as lines;

    POST "/orc/v1/backups/list" (Admin, Json) audit(false)
    fn list([json] repository: Repository) -> Vec<Backup> as json;

    POST "/orc/v1/backups/check" (Admin, Json)
    fn check([json] repository: Repository, [flag "read-data"] read_data: bool) -> Stream<Event> as lines;

    POST "/orc/v1/backups/locate" (Admin, JsonUpTo(MAX_DOCUMENT_BYTES)) audit(false)
    fn locate([json] scope: Scope) -> Vec<Item> as json;

    POST "/orc/v1/backups/sessions" (Admin, JsonUpTo(MAX_DOCUMENT_BYTES))
    fn open([json] origin: Origin) -> Stream<Event> as lines;

    GET "/orc/v1/backups/sessions/{}" (Admin, Empty)
    fn manifest([name] session: &str) -> Manifest as json;

    GET "/orc/v1/backups/sessions/{}/data" (Admin, Empty)
    fn read([name] session: &str, [required value "item"] item: usize) -> Stream<Bytes> as binary;

    POST "/orc/v1/backups/sessions/{}/stage" (Admin, Empty)
    fn stage([name] session: &str, [required value "item"] item: usize, [text "node"] node: &str)
        -> Stream<Event> as lines;

    POST "/orc/v1/backups/replicas" (Admin, Stream)
    fn stage_archive([stream] tar: Stream<Bytes>, [text "node"] node: &str) -> Stream<Event> as lines;

    POST "/orc/v1/backups/replicas/{}/install" (Admin, Json)
    fn install([text "node"] node: &str, [name] replica: &str, [json] destination: Destination) -> () as empty;
}
