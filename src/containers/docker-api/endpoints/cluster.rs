//! The routes of cluster administration, and of the projects on a cluster.

use std::net::SocketAddr;

use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::{
    AddressSpec, InitSpec, JoinTokenSpec, LocalState, ProjectState, QuorumReport,
};

use crate::client::request::ApiRequest;

endpoints! {
    MEMBERSHIP = |call| call.membership.clone(), {}

    GET "/orc/cluster" (Session, Empty)
    fn state() -> LocalState as json;

    GET "/orc/cluster/kubeconfig" (Admin, Empty) audit(true)
    fn kubeconfig() -> String as text by clusters::kubeconfig;

    POST "/orc/v1/cluster/kubeconfig" (Admin, Empty)
    fn expiring_kubeconfig([value "seconds"] seconds: u64) -> String as text by clusters::expiring_kubeconfig;

    POST "/orc/cluster/invite" (Admin, Json)
    fn create_join_token([&json] invitation: &JoinTokenSpec) -> String as json;

    GET "/orc/v1/cluster/firewall" (Admin, Empty)
    fn firewall_command() -> Option<String> as json;

    POST "/orc/v1/cluster/address" (Admin, Json)
    fn set_address([&json] spec: &AddressSpec) -> SocketAddr as json;

    POST "/orc/v1/cluster/takeover" (Admin, Json)
    fn take_over([member "volumes"] volumes: &[String]) -> Option<InitSpec> as json by clusters::take_over;

    POST "/orc/cluster/backup" (Admin, Json)
    fn back_up([member "key"] key: &str) -> Stream<Bytes> as binary by clusters::back_up;

    POST "/orc/cluster/recover" (Admin, Empty)
    fn recover([flag "meant"] confirmed: bool) -> QuorumReport as json;

    POST "/orc/cluster/restore" (Admin, Stream)
    fn restore([stream] backup: Stream<Bytes>) -> ApiRequest as unsent by clusters::restore;

    POST "/orc/v1/cluster/images/adopt" (Admin, Empty)
    fn adopt_image([required text "name"] name: &str) -> () as empty;

    GET "/orc/v1/cluster/images/platform" (Admin, Empty)
    fn image_platform([required text "name"] name: &str) -> Option<String> as json;

    POST "/orc/v1/cluster/images/prefetch" (Admin, Empty)
    fn prefetch_image([required text "name"] name: &str, [text "node"] node: &str) -> () as empty;

    POST "/orc/v1/cluster/images/sync" (Admin, Empty)
    fn sync_images([optional "project"] project: Option<&str>) -> () as empty;
}

endpoints! {
    PROJECTS = |call| call.membership.services().await?, {}

    GET "/orc/v1/cluster/projects/{}/state" (Session, Empty)
    fn project_state([name] project: &str) -> ProjectState as json;

    GET "/orc/v1/cluster/projects/{}/changes" (Can("watch", "pods"), Empty)
    fn watch_project([name] project: &str) -> Stream<()> as lines;
}
