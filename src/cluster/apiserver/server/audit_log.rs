//! The audit log file: one `audit.k8s.io/v1` Event per line, at the Metadata level.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use orc_base::Time;
use orc_kube::user::User;
use orc_kube::{format_micro_time, meta};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::auth::authenticator::CREDENTIAL_ID;
use crate::auth::decision::Attributes;

/// A larger file is rotated to `PATH.1`.
const MAX_BYTES: u64 = 100 << 20;

/// The audit log, shared by the Kubernetes and Docker APIs.
pub struct AuditLog {
    path: PathBuf,
    file: Mutex<Option<File>>,
}

/// A completed request.
pub struct AuditEntry<'e> {
    /// The authenticated user.
    pub sender: &'e User,
    /// The effective user, after impersonation.
    pub user: &'e User,
    /// The request's verb and object.
    pub attributes: &'e Attributes,
    /// The request's path and query.
    pub uri: Option<&'e str>,
    /// The `User-Agent` header.
    pub user_agent: Option<&'e str>,
    /// When the request arrived.
    pub received: Time,
    /// The HTTP status code.
    pub code: u16,
}

impl AuditLog {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self {
            path,
            file: Mutex::default(),
        }
    }

    /// Appends an event. Errors are logged, not returned.
    pub fn record(&self, entry: &AuditEntry<'_>, now: Time) {
        if let Err(error) = self.append(&format!("{}\n", event(entry, now))) {
            tracing::error!(%error, path = %self.path.display(), "cannot write the audit log");
        }
    }

    fn append(&self, line: &str) -> std::io::Result<()> {
        let mut open = self.file.lock();
        let mut file = open.take().map_or_else(
            || {
                OpenOptions::new()
                    .create(true)
                    .append(true)
                    .mode(0o600)
                    .open(&self.path)
            },
            Ok,
        )?;
        file.write_all(line.as_bytes())?;
        if file.metadata()?.len() > MAX_BYTES {
            return std::fs::rename(&self.path, self.path.with_added_extension("1"));
        }
        *open = Some(file);
        Ok(())
    }
}

fn event(entry: &AuditEntry<'_>, now: Time) -> Value {
    let attributes = entry.attributes;
    let mut event = json!({
        "kind": "Event",
        "apiVersion": "audit.k8s.io/v1",
        "level": "Metadata",
        "auditID": meta::uid(),
        "stage": "ResponseComplete",
        "requestURI": entry.uri,
        "verb": attributes.verb,
        "user": entry.sender.to_json(),
        "userAgent": entry.user_agent,
        "objectRef": {
            "apiGroup": attributes.group, "resource": attributes.resource, "subresource": attributes.subresource,
            "namespace": attributes.namespace, "name": attributes.name,
        },
        "responseStatus": { "metadata": {}, "code": entry.code },
        "requestReceivedTimestamp": format_micro_time(entry.received),
        "stageTimestamp": format_micro_time(now),
    });
    if let Some((user, id)) = User::split_credential(&entry.sender.name) {
        event["user"]["username"] = user.into();
        event["user"]["extra"][CREDENTIAL_ID] = json!([id]);
    }
    if entry.user != entry.sender {
        event["impersonatedUser"] = entry.user.to_json();
    }
    event
}
