//! Reports mutating requests to the audit log. Only the object's name is taken from a body, and only
//! allowlisted parameters from a query.

use std::cell::RefCell;
use std::sync::Arc;

use orc_base::error::excerpt;
use orc_base::redact::{image, logins};
use orc_base::{Result, Time, url};
use serde::Deserialize;
use tokio::net::unix::UCred;

use crate::convert::kind;
use crate::server::query::Query;
use crate::server::reply::Reply;

/// Other parameters, such as `buildargs` and `fromSrc`, may hold secrets.
const LOGGED_PARAMETERS: [&str; 12] = [
    "container",
    "force",
    "fromImage",
    "name",
    "node",
    "path",
    "repo",
    "rollback",
    "signal",
    "t",
    "tag",
    "v",
];

/// Receives each request with the status code of its response.
pub type Sink = Arc<dyn Fn(&Request, u16) + Send + Sync>;

/// The metadata of a request.
#[derive(Debug)]
pub struct Request {
    /// The process at the other end of the socket.
    pub peer: Option<UCred>,
    pub method: &'static str,
    /// The route, such as `/containers/{}/stop`.
    pub pattern: &'static str,
    /// The name or ID of the object, if the request has one.
    pub name: String,
    /// The path and the allowlisted parameters.
    pub uri: String,
    /// The `User-Agent` header.
    pub user_agent: Option<String>,
    pub received: Time,
}

tokio::task_local! {
    static NAME: RefCell<String>;
}

/// An image's name may hold a login, which is not recognized once it is encoded.
pub(crate) fn redacted_path(path: &str) -> String {
    let plain = url::decode(path).unwrap_or_else(|_| path.to_owned());
    let routes = ["/images/", "/distribution/"].into_iter();
    let start = routes.filter_map(|route| Some(plain.find(route)? + route.len()));
    let (route, name) = plain.split_at(start.min().unwrap_or(plain.len()));
    // The last segment is an action such as `json`, unless the request is a `DELETE`.
    let (name, action) = match name.rsplit_once('/') {
        Some((name, "json" | "history" | "get" | "push" | "tag")) => {
            (name, &plain[route.len() + name.len()..])
        }
        _ => (name, ""),
    };
    let shown = logins(format!("{route}{}{action}", image(name)));
    if shown == plain {
        path.to_owned()
    } else {
        shown
    }
}

pub(crate) fn uri(path: &str, query: &Query) -> String {
    let mut uri = redacted_path(path);
    for name in LOGGED_PARAMETERS {
        for value in query.all(name) {
            let is_image = matches!(name, "fromImage" | "repo" | "t");
            let shown = if is_image {
                image(value)
            } else {
                logins(value)
            };
            url::append_parameter(&mut uri, name, &shown);
        }
    }
    uri
}

/// Takes the name of a new object from the JSON body of the current request.
pub(crate) fn capture_name(body: &[u8]) {
    #[derive(Deserialize)]
    struct Named {
        #[serde(alias = "Name")]
        name: String,
    }
    // The task-local is unset for requests that are not audited.
    let _ = NAME.try_with(|name| {
        if name.borrow().is_empty()
            && body.trim_ascii_start().starts_with(b"{")
            && let Ok(named) = serde_json::from_slice::<Named>(body)
        {
            name.replace(excerpt(&named.name));
        }
    });
}

/// Runs a handler and reports its result.
pub(crate) async fn record(
    sink: Sink,
    mut request: Request,
    handler: impl Future<Output = Result<Reply>>,
) -> Result<Reply> {
    let with_name = async { (handler.await, NAME.with(RefCell::take)) };
    let (result, name) = NAME
        .scope(RefCell::new(request.name.clone()), with_name)
        .await;
    request.name = name;
    let code = match &result {
        Ok(reply) => reply.status().as_u16(),
        Err(error) => kind::status(error.kind()),
    };
    sink(&request, code);
    result
}
