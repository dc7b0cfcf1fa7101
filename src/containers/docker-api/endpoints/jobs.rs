//! The routes that change a Compose project, and read its record.

use orc_compose::job::reply::{Event, Located};
use orc_compose::job::request::{Locate, Request};
use orc_compose::record::{Location, Record};
use orc_host::stream::Stream;

use crate::client::Client;
use crate::projects::Projects;

endpoints! {
    JOBS = |call| call.projects(None)?, {
        impl Projects for Client;
    }

    POST "/orc/v1/projects/{}/locate" (Admin, Json) audit(false)
    fn locate([name] project: &str, [json] question: Locate) -> Located as json;

    POST "/orc/v1/projects/{}/jobs" (Can("create", "leases.coordination.k8s.io"), JsonUpTo(crate::projects::MAX_REQUEST_BYTES))
    fn submit([name] project: &str, [json] request: Request) -> Stream<Event> as lines by jobs::submit;

    GET "/orc/v1/projects/{}/record" (Can("get", "secrets"), Empty)
    fn record([name] project: &str, [query location_parameter] location: Location) -> Record as json by jobs::record;
}

fn location_parameter(
    uri: crate::client::uri::RequestUri,
    location: Location,
) -> crate::client::uri::RequestUri {
    uri.flag("cluster", location == Location::Cluster)
}
