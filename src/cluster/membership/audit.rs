//! Writes the Docker API's requests to the audit log of the Kubernetes API.

use std::sync::Arc;

use orc_apiserver::auth::decision::Attributes;
use orc_apiserver::config::Config;
use orc_apiserver::server::audit_log::AuditEntry;
use orc_base::Clock as _;
use orc_base::clock::SystemClock;
use orc_docker_api::server::audit::{Request, Sink};
use orc_kube::user::User;

/// `None` if no audit log is configured.
pub fn sink(config: &Config) -> Option<Sink> {
    let log = config.audit_log.clone()?;
    Some(Arc::new(move |request: &Request, code: u16| {
        let user = user(request);
        let entry = AuditEntry {
            sender: &user,
            user: &user,
            attributes: &attributes(request),
            uri: Some(&request.uri),
            user_agent: request.user_agent.as_deref(),
            received: request.received,
            code,
        };
        log.record(&entry, SystemClock.now());
    }))
}

fn user(request: &Request) -> User {
    let Some(peer) = request.peer else {
        return User::anonymous();
    };
    // The daemon connects to itself to relay requests that a manager sends to the cluster port.
    if peer.pid() == Some(std::process::id().cast_signed()) {
        return User::new("system:manager", &[]);
    }
    let mut user = User::new(&format!("uid:{}", peer.uid()), &[]);
    user.extra.extend(
        peer.pid()
            .map(|pid| ("pid".to_owned(), vec![pid.to_string()])),
    );
    user
}

fn attributes(request: &Request) -> Attributes {
    let mut segments = request
        .pattern
        .split('/')
        .filter(|segment| !matches!(*segment, "" | "orc" | "v1" | "{}" | "{..}"));
    let resource = segments.next().unwrap_or_default().to_owned();
    let action = Vec::from_iter(segments).join("/");
    let (verb, subresource) = match (request.method, action.as_str()) {
        ("POST", verb @ ("create" | "update")) => (verb, ""),
        ("POST", action) => ("create", action),
        ("PUT", action) => ("update", action),
        ("DELETE", action) => ("delete", action),
        (_, action) => ("get", action),
    };
    Attributes {
        verb: verb.to_owned(),
        group: "docker".to_owned(),
        resource,
        subresource: subresource.to_owned(),
        name: request.name.clone(),
        ..Attributes::default()
    }
}
