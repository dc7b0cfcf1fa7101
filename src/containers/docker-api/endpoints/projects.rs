//! The routes of a Compose project's files and HTTP routes, and of uploaded directories.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use futures_util::{StreamExt as _, stream};
use orc_base::os::daemon_path;
use orc_base::{Name, Result};
use orc_host::ingress::{
    CertificateHandover, Ingress, RouteChanges, RouteReport, RoutedService, ServiceNames,
    SyncReply, SyncRequest,
};
use orc_host::stream::{Bytes, Stream};
use orc_host::volume::project_files::{AttachRequest, PathState, ProjectFiles, SentDirectory};
use orc_host::volume::writers::{PlaceUse, WriterQuery};

use crate::client::Client;
use crate::client::project_files::NodeFiles;
use crate::storage::{Blobs, MirrorUpdate, SessionEvent, StagingDirectory, Storage};

endpoints! {
    STORAGE = |call| call.storage()?, {
        impl Storage for Client;

        async fn directory_identity(&self, path: &Path) -> Result<Option<(u64, u64)>> {
            let identity = self.connections.directory_identity(path).await?;
            // Hosts made from one disk image have the same device and inode numbers.
            Ok(identity.filter(|_| !self.is_remote()))
        }

        async fn update_mirror(&self, name: &Name, update: MirrorUpdate, tar: Stream<Bytes>) -> Result<()> {
            let line = Bytes::from(serde_json::to_string(&update)? + "\n");
            let body: Stream<Bytes> = Box::pin(stream::iter([Ok(line)]).chain(tar));
            self.connections.update_mirror(name, body).await
        }
    }

    POST "/orc/v1/staging" (Admin, Stream)
    fn upload([stream] tar: Stream<Bytes>) -> Stream<StagingDirectory> as lines;

    GET "/orc/v1/staging/{}" (Admin, Empty)
    fn download([checked_name] name: &Name) -> Stream<Bytes> as tar;

    POST "/orc/v1/build-sessions" (Admin, Empty)
    fn open_build_session() -> Stream<SessionEvent> as lines;

    GET "/orc/v1/images/blobs" (Admin, Empty)
    fn image_blobs() -> Blobs as json;

    POST "/orc/v1/images/save" (Admin, Json)
    fn save_image_without([required text "reference"] name: &str, [json] present: Blobs) -> Stream<Bytes> as tar;
}

endpoints! {
    STAGING = |call| call.storage()?, {}

    POST "/orc/v1/staging/probe" (Admin, Json) audit(false)
    fn directory_identity([json daemon_path] path: &Path) -> Option<(u64, u64)> as json by storage::probe;

    PUT "/orc/v1/mirrors/{}" (Admin, LineUpTo(128 << 20))
    fn update_mirror([checked_name] name: &Name, [stream] body: Stream<Bytes>) -> () as empty by storage::update_mirror;
}

endpoints! {
    INGRESS = |call| call.ingress()?, { impl Ingress for Client; }

    GET "/orc/v1/compose/{}/routes" (Admin, Empty)
    fn project_routes([name] project: &str) -> BTreeMap<String, RoutedService> as json;

    POST "/orc/v1/compose/{}/routes" (Admin, Json)
    fn set_routes([name] project: &str, [&json] services: &RouteChanges) -> () as empty;

    POST "/orc/v1/compose/{}/certificates" (Admin, Json)
    fn copy_certificates([name] project: &str, [&json] request: &CertificateHandover) -> Vec<String> as json;

    GET "/orc/v1/routes" (Can("list", "services"), Empty)
    fn routes([flag "local"] local: bool) -> RouteReport as json by ingress::list;

    GET "/orc/v1/routes/names" (Can("list", "services"), Empty)
    fn service_names() -> ServiceNames as json;

    // A cluster's route table includes all its certificates.
    POST "/orc/v1/routes/sync" (Admin, JsonUpTo(64 << 20)) audit(false)
    fn sync([&json] request: &SyncRequest) -> SyncReply as json;
}

endpoints! {
    FILES = |call| call.membership.project_files(call.node()).await?, { impl ProjectFiles for NodeFiles; }

    POST "/orc/v1/project-files/inspect" (Admin, Json) audit(false)
    fn inspect_path([json daemon_path] path: PathBuf, [flag "fingerprint"] fingerprint: bool) -> PathState as json;

    POST "/orc/v1/project-files/writers" (Admin, Json) audit(false)
    fn find_writers([&json] query: &WriterQuery) -> Vec<PlaceUse> as json;

    PUT "/orc/v1/project-files/volumes/{}" (Admin, Stream)
    fn seed_volume([name] name: &str, [text "version"] version: &str, [stream] tar: Stream<Bytes>) -> () as empty;

    GET "/orc/v1/project-files/volumes/{}" (Admin, Empty)
    fn sent_directory([name] name: &str, [flag "compare"] compare: bool) -> Option<SentDirectory> as json;

    POST "/orc/v1/project-files/volumes/{}" (Admin, Json)
    fn attach_volume([name] name: &str, [&json with_daemon_path] request: &AttachRequest) -> () as empty;

    DELETE "/orc/v1/project-files/volumes/{}" (Admin, Empty)
    fn release_volume([name] name: &str) -> Option<PathBuf> as json;

    GET "/orc/v1/project-files/versions/{}" (Admin, Empty)
    fn moved_version([name] name: &str) -> Option<String> as json;
}

fn with_daemon_path(request: &AttachRequest) -> AttachRequest {
    AttachRequest {
        path: request.path.as_ref().map(daemon_path),
        ..request.clone()
    }
}
