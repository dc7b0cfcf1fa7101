//! Lists the containers of pods.

use orc_base::Result;
use orc_host::Host;
use orc_host::container::{Container, ContainerFilter};
use orc_host::network::cluster::POD_UID;

pub(crate) async fn pod_containers(host: &dyn Host) -> Result<Vec<Container>> {
    let filter = ContainerFilter {
        all: true,
        labels: vec![(POD_UID.to_owned(), None)],
        ..ContainerFilter::default()
    };
    host.list_containers(&filter).await
}
