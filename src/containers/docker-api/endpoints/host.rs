//! The routes for what a host can do beyond Docker's API.

use orc_host::exec::DebugSpec;
use orc_host::image::registry::{Artifact, KnownImage, ServeEvent, ServeSpec};
use orc_host::storage::in_use::References;
use orc_host::stream::{Bytes, Stream};
use orc_host::system::doctor::{BlockedPort, Check};

use crate::client::request::ApiRequest;
use crate::forward::{Destination, Ports};

endpoints! {
    HOST = |call| call.host.clone(), {}

    GET "/orc/v1/references" (Admin, Empty)
    fn references([flag "containers"] containers: bool) -> References as json by disk::references;

    POST "/orc/system/check" (Admin, Empty)
    fn check_storage([flag "quick"] quick: bool, [flag "repair"] repair: bool) -> ApiRequest as unsent by disk::check;

    POST "/orc/v1/doctor" (Admin, Empty) audit(false)
    fn diagnose() -> Vec<Check> as json;

    GET "/orc/v1/blocked-ports" (Admin, Empty)
    fn blocked_ports() -> Vec<BlockedPort> as json by system::blocked_ports;

    POST "/orc/containers/{}/remove-paths" (Admin, Json)
    fn remove_paths([name] name: &str, [member "Paths"] paths: &[String]) -> () as empty by archive::remove;

    // The audit log takes the target from the query.
    POST "/orc/v1/debug" (Admin, Json)
    fn create_debug([text "name"] name: &str, [&json] spec: &DebugSpec) -> String as json by debug::create;

    POST "/orc/v1/debug/image" (Admin, Empty)
    fn fetch_debug_image([text "container"] container: &str, [text "name"] image: &str)
        -> ApiRequest as unsent by debug::fetch_image;

    // The line includes the build's secrets.
    POST "/orc/build" (Admin, LineUpTo(16 << 20))
    fn build() -> ApiRequest as unsent by builds::native;

    GET "/orc/tags" (Admin, Empty)
    fn list_tags([text "repository"] repository: &str) -> ApiRequest as unsent by registries::tags;

    POST "/orc/v1/tags/compare" (Admin, Json) audit(false)
    fn compare_tag([text "reference"] reference: &str, [&json] known: &KnownImage)
        -> ApiRequest as unsent by registries::compare_tag;

    GET "/orc/artifact" (Admin, Empty)
    fn pull_artifact([text "reference"] reference: &str, [text "type"] media_type: &str)
        -> ApiRequest as unsent by registries::pull_artifact;

    POST "/orc/artifact" (Admin, Json)
    fn push_artifact([text "reference"] reference: &str, [&json] artifact: &Artifact)
        -> ApiRequest as unsent by registries::push_artifact;

    POST "/orc/registry" (Admin, Json)
    fn serve_registry([&json] spec: &ServeSpec) -> Stream<ServeEvent> as lines;

    GET "/orc/v1/compose/{}/forward" (Admin, Empty)
    fn project_ports([name] project: &str) -> Ports as json by forward::list;

    POST "/orc/v1/compose/{}/forward" (Admin, Json)
    fn connect_to_project([name] project: &str, [&json] destination: &Destination)
        -> ApiRequest as unsent by forward::connect;

    POST "/orc/v1/containers/{}/forward" (Admin, Json)
    fn connect_to_container([name] name: &str, [&json] port: &u16)
        -> ApiRequest as unsent by forward::connect_to_container;

    POST "/orc/v1/volumes/{}/snapshot" (Admin, Empty)
    fn export_volume_snapshot([text "node"] node: &str, [name] name: &str)
        -> Stream<Bytes> as tar by snapshots::export_volume;
}
