//! The routes of Git sources.

use std::collections::BTreeMap;
use std::sync::Arc;

use orc_base::Name;

use crate::client::Client;
use crate::client::connection::ConnectionPool;
use crate::client::request::Peer;
use crate::sources::{Definition, Log, Report, Request, Source, Sources};

struct SourceClient(Client);

impl Client {
    pub fn sources(&self) -> Arc<dyn Sources> {
        Arc::new(SourceClient(self.clone()))
    }
}

impl Peer for SourceClient {
    fn peer(&self) -> (&ConnectionPool, Option<&str>) {
        self.0.peer()
    }
}

endpoints! {
    SOURCES = |call| call.sources()?, { impl Sources for SourceClient; }

    GET "/orc/v1/sources" (Admin, Empty)
    fn list() -> Vec<Source> as json;

    POST "/orc/v1/sources" (Admin, Json)
    fn add([json] definition: Definition, [flag "replace"] replace: bool) -> u64 as json;

    POST "/orc/v1/sources/probe" (Admin, Json)
    fn probe([json] definition: Definition) -> Report as json;

    GET "/orc/v1/sources/{}" (Admin, Empty)
    fn inspect([checked_name] project: &Name) -> Source as json;

    PUT "/orc/v1/sources/{}/files" (Admin, Json)
    fn update_files([checked_name] project: &Name, [json] files: BTreeMap<String, String>) -> Vec<String> as json;

    DELETE "/orc/v1/sources/{}" (Admin, Empty)
    fn remove([checked_name] project: &Name) -> () as empty;

    POST "/orc/v1/sources/{}/pause" (Admin, Empty)
    fn pause([checked_name] project: &Name, [required text "command"] command: &str) -> () as empty;

    POST "/orc/v1/sources/{}/resume" (Admin, Empty)
    fn resume([checked_name] project: &Name) -> bool as json;

    POST "/orc/v1/sources/{}/cancel" (Admin, Empty)
    fn cancel([checked_name] project: &Name, [required text "command"] command: &str) -> () as empty;

    POST "/orc/v1/sources/{}/poll" (Admin, Empty)
    fn poll([checked_name] project: &Name) -> () as empty;

    POST "/orc/v1/sources/{}/runs" (Admin, Json)
    fn request([checked_name] project: &Name, [json] request: Request) -> u64 as json;

    GET "/orc/v1/sources/{}/log" (Admin, Empty)
    fn log([checked_name] project: &Name, [required value "run"] run: u64) -> Log as json;
}
