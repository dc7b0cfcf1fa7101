//! Gives a job the daemon as its user sees it.
//!
//! The job reaches containers through the handlers that Docker's clients use, over a pipe in memory. So it gets their
//! draining of routes, their access to other nodes and their audit entries, and no more than its user may do.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use orc_base::{Error, Result};
use orc_compose::job::request::{ClientSettings, Request};
use orc_compose::record::Location;
use orc_host::container::sandbox::Connection;
use orc_host::image::Credentials;
use orc_host::system::proxy::Proxies;

use crate::client::{Client, Dial, Settings};
use crate::projects::{Caller, Projects};
use crate::server::call::{Call, Loopback, supported};
use crate::server::reply::{self, Reply};

impl Call {
    pub(crate) fn projects(&self, request: Option<&Request>) -> Result<Arc<dyn Projects>> {
        let mut client = Client::with_dialer(Pipe(self.loopback.clone()));
        if let Some(request) = request {
            client = client.with_settings(Arc::new(User(
                request.settings.clone(),
                request.inputs.logins.clone(),
            )));
        }
        let (client, is_admin) = (Arc::new(client), self.tenant.is_none());
        Ok(
            supported(self.jobs.clone(), "Compose projects")?.for_caller(Caller {
                host: client.clone(),
                membership: self.membership.clone(),
                backups: self.backups.clone(),
                sources: self.sources.clone(),
                snapshots: is_admin.then_some(client),
                tenant: self.tenant.clone(),
            }),
        )
    }
}

/// `POST /orc/v1/projects/{name}/jobs`
pub(crate) async fn submit(mut call: Call) -> Result<Reply> {
    let request: Request = call.json().await?;
    if request.project.name != call.name {
        return Err(Error::invalid(
            "the request is for another project than its path",
        ));
    }
    Ok(reply::lines(
        call.projects(Some(&request))?
            .submit(&call.name, request)
            .await?,
    ))
}

/// `GET /orc/v1/projects/{name}/record`
pub(crate) async fn record(call: Call) -> Result<Reply> {
    let location = if call.query.flag("cluster") {
        Location::Cluster
    } else {
        Location::Host
    };
    reply::ok(&call.projects(None)?.record(&call.name, location).await?)
}

struct Pipe(Loopback);

#[async_trait]
impl Dial for Pipe {
    async fn dial(&self) -> Result<Box<dyn Connection>> {
        Ok(Box::new((self.0)()))
    }
}

impl fmt::Display for Pipe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("this daemon")
    }
}

/// With the user's logins, by image.
struct User(ClientSettings, BTreeMap<String, Credentials>);

#[async_trait]
impl Settings for User {
    async fn credentials(&self, image: &str) -> Option<Credentials> {
        self.1.get(image).cloned()
    }

    fn proxies(&self) -> Proxies {
        self.0.proxies.clone()
    }

    fn proxy_variables(&self) -> Vec<(String, String)> {
        self.0.proxy_variables.clone()
    }

    fn user_ids(&self) -> (u32, u32) {
        self.0.user_ids
    }
}
