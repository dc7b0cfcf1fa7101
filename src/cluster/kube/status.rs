//! Kubernetes' `Status`: the error of a failed API request.
//!
//! Messages, reasons and codes are those of kube-apiserver (`k8s.io/apimachinery/pkg/api/errors`), because
//! clients match on reasons and users search for messages. It converts to and from [`orc_base::Error`].

use std::fmt;

use orc_base::{Error, Kind};
use serde_json::{Value, json};

use crate::field::{Cause, Causes};
use crate::kind::ObjectKind;

/// `Result` with a [`Status`].
pub type Result<T, E = Status> = std::result::Result<T, E>;

/// The machine-readable reason for a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// 400: the request is malformed.
    BadRequest,
    /// 401: the caller is not authenticated.
    Unauthorized,
    /// 403: the request is not permitted.
    Forbidden,
    /// 404: the object does not exist.
    NotFound,
    /// 405: the resource does not support the verb.
    MethodNotAllowed,
    /// 406: no requested media type can be produced.
    NotAcceptable,
    /// 409: an object with this name exists.
    AlreadyExists,
    /// 409: the object was modified concurrently, or its state forbids the request.
    Conflict,
    /// 410: the requested resource version has been compacted.
    Expired,
    /// 413: the request body is too large.
    RequestEntityTooLarge,
    /// 415: the body's media type is not supported.
    UnsupportedMediaType,
    /// 422: validation failed; the causes name the fields.
    Invalid,
    /// 429: the client should retry later.
    TooManyRequests,
    /// 500: a server error.
    InternalError,
    /// 503: the request cannot be served at the moment.
    ServiceUnavailable,
    /// 504: the request timed out.
    Timeout,
}

impl Reason {
    const ALL: [Self; 16] = [
        Self::BadRequest,
        Self::Unauthorized,
        Self::Forbidden,
        Self::NotFound,
        Self::MethodNotAllowed,
        Self::NotAcceptable,
        Self::Conflict,
        Self::AlreadyExists,
        Self::Expired,
        Self::RequestEntityTooLarge,
        Self::UnsupportedMediaType,
        Self::Invalid,
        Self::TooManyRequests,
        Self::InternalError,
        Self::ServiceUnavailable,
        Self::Timeout,
    ];

    /// The HTTP status code.
    pub fn code(self) -> u16 {
        match self {
            Self::BadRequest => 400,
            Self::Unauthorized => 401,
            Self::Forbidden => 403,
            Self::NotFound => 404,
            Self::MethodNotAllowed => 405,
            Self::NotAcceptable => 406,
            Self::AlreadyExists | Self::Conflict => 409,
            Self::Expired => 410,
            Self::RequestEntityTooLarge => 413,
            Self::UnsupportedMediaType => 415,
            Self::Invalid => 422,
            Self::TooManyRequests => 429,
            Self::InternalError => 500,
            Self::ServiceUnavailable => 503,
            Self::Timeout => 504,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The error of a failed API request.
#[derive(Clone, PartialEq, Eq)]
pub struct Status(Box<Inner>);

#[derive(Clone, PartialEq, Eq)]
struct Inner {
    reason: Reason,
    message: String,
    name: String,
    group: String,
    kind: String,
    uid: String,
    causes: Vec<Cause>,
    retry_after_s: u32,
    continue_token: String,
}

impl Status {
    /// A failure without object details.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self(Box::new(Inner {
            reason,
            message: message.into(),
            name: String::new(),
            group: String::new(),
            kind: String::new(),
            uid: String::new(),
            causes: Vec::new(),
            retry_after_s: 0,
            continue_token: String::new(),
        }))
    }

    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(Reason::BadRequest, message)
    }

    /// 404, as in `pods "web" not found`.
    pub fn not_found(kind: &ObjectKind, name: &str) -> Self {
        let message = format!("{} \"{name}\" not found", kind.group_resource());
        Self::new(Reason::NotFound, message).with_object(kind, name)
    }

    /// 409 for a name that is in use.
    pub fn already_exists(kind: &ObjectKind, name: &str) -> Self {
        let message = format!("{} \"{name}\" already exists", kind.group_resource());
        Self::new(Reason::AlreadyExists, message).with_object(kind, name)
    }

    /// 409 for a write that conflicts with the object's current state.
    pub fn conflict(kind: &ObjectKind, name: &str, detail: &str) -> Self {
        let resource = kind.group_resource();
        let message = format!("Operation cannot be fulfilled on {resource} \"{name}\": {detail}");
        Self::new(Reason::Conflict, message).with_object(kind, name)
    }

    /// 409 for a write with an outdated resource version.
    pub fn stale(kind: &ObjectKind, name: &str) -> Self {
        let detail = "the object has been modified; please apply your changes to the latest version and try again";
        Self::conflict(kind, name, detail)
    }

    /// 403 for an operation on the object that is not permitted.
    pub fn forbidden(kind: &ObjectKind, name: &str, detail: &str) -> Self {
        let resource = kind.group_resource();
        let message = match name {
            "" => format!("{resource} is forbidden: {detail}"),
            _ => format!("{resource} \"{name}\" is forbidden: {detail}"),
        };
        Self::new(Reason::Forbidden, message).with_object(kind, name)
    }

    /// 405 for a verb that the kind does not support.
    pub fn not_allowed(kind: &ObjectKind, verb: &str) -> Self {
        let resource = kind.group_resource();
        let message = format!("{verb} is not supported on resources of kind \"{resource}\"");
        Self::new(Reason::MethodNotAllowed, message).with_object(kind, "")
    }

    /// 422 with the field errors.
    pub fn invalid(kind: &ObjectKind, name: &str, causes: Causes) -> Self {
        let causes = causes.into_list();
        let mut texts: Vec<String> = causes.iter().map(ToString::to_string).collect();
        texts.dedup();
        let text = match texts.as_slice() {
            [single] => single.clone(),
            many => format!("[{}]", many.join(", ")),
        };
        let mut status = Self::new(
            Reason::Invalid,
            format!("{} \"{name}\" is invalid: {text}", kind.group_kind()),
        );
        status.0.causes = causes;
        status.0.name = name.to_owned();
        status.0.group = kind.group.to_owned();
        status.0.kind = kind.kind.to_owned();
        status
    }

    /// Fails with 422 unless `causes` is empty.
    pub fn check(kind: &ObjectKind, name: &str, causes: Causes) -> Result<()> {
        if causes.is_empty() {
            return Ok(());
        }
        Err(Self::invalid(kind, name, causes))
    }

    /// 410: the client must list again.
    pub fn expired(message: impl Into<String>) -> Self {
        Self::new(Reason::Expired, message)
    }

    /// 504 for a resource version that has not been reached yet. The client may retry after a second.
    pub fn too_large_version(requested: u64, current: u64) -> Self {
        let mut status = Self::new(
            Reason::Timeout,
            format!("Too large resource version: {requested}, current: {current}"),
        );
        status.0.causes.push(Cause {
            reason: "ResourceVersionTooLarge",
            field: String::new(),
            message: "Too large resource version".to_owned(),
        });
        status.0.retry_after_s = 1;
        status
    }

    /// Sets the object in `details`.
    #[must_use]
    pub fn with_object(mut self, kind: &ObjectKind, name: &str) -> Self {
        self.0.name = name.to_owned();
        self.0.group = kind.group.to_owned();
        self.0.kind = kind.plural.to_owned();
        self
    }

    /// Sets `details.causes`.
    #[must_use]
    pub fn with_causes(mut self, causes: Vec<Cause>) -> Self {
        self.0.causes = causes;
        self
    }

    /// Sets the `continue` token with which a list can resume.
    #[must_use]
    pub fn with_continue(mut self, token: String) -> Self {
        self.0.continue_token = token;
        self
    }

    /// Sets `details.retryAfterSeconds`.
    #[must_use]
    pub fn retry_after(mut self, seconds: u32) -> Self {
        self.0.retry_after_s = seconds;
        self
    }

    pub fn reason(&self) -> Reason {
        self.0.reason
    }

    /// The HTTP status code.
    pub fn code(&self) -> u16 {
        self.0.reason.code()
    }

    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// The field errors.
    pub fn causes(&self) -> &[Cause] {
        &self.0.causes
    }

    /// Seconds to wait before retrying; 0 if a retry is not suggested.
    pub fn retry_after_seconds(&self) -> u32 {
        self.0.retry_after_s
    }

    /// Parses an error response. If the body is not a `Status`, the reason is derived from the HTTP `code`.
    pub fn from_json(body: &Value, code: u16) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let details = &body["details"];
        let named = Reason::ALL
            .into_iter()
            .find(|reason| body["reason"] == reason.to_string());
        let by_code = || Reason::ALL.into_iter().find(|reason| reason.code() == code);
        let message = match &body["message"] {
            Value::String(message) => message.clone(),
            _ => format!("the server responded with status {code}"),
        };
        let causes = details["causes"].as_array().into_iter().flatten();
        Self(Box::new(Inner {
            reason: named.or_else(by_code).unwrap_or(Reason::InternalError),
            message,
            name: text(&details["name"]),
            group: text(&details["group"]),
            kind: text(&details["kind"]),
            uid: text(&details["uid"]),
            causes: causes.map(Cause::from_json).collect(),
            retry_after_s: details["retryAfterSeconds"]
                .as_u64()
                .and_then(|seconds| u32::try_from(seconds).ok())
                .unwrap_or_default(),
            continue_token: text(&body["metadata"]["continue"]),
        }))
    }

    /// The response body.
    pub fn to_json(&self) -> Value {
        let inner = &self.0;
        let mut details = serde_json::Map::new();
        for (key, value) in [
            ("name", &inner.name),
            ("group", &inner.group),
            ("kind", &inner.kind),
            ("uid", &inner.uid),
        ] {
            if !value.is_empty() {
                details.insert(key.to_owned(), value.as_str().into());
            }
        }
        if !inner.causes.is_empty() {
            let causes = inner.causes.iter().map(Cause::to_json);
            details.insert("causes".to_owned(), causes.collect());
        }
        if inner.retry_after_s > 0 {
            details.insert("retryAfterSeconds".to_owned(), inner.retry_after_s.into());
        }
        let mut metadata = json!({});
        if !inner.continue_token.is_empty() {
            metadata["continue"] = inner.continue_token.as_str().into();
        }
        let mut body = json!({
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": metadata,
            "status": "Failure",
            "message": inner.message,
            "reason": inner.reason.to_string(),
            "code": self.code(),
        });
        if !details.is_empty() {
            body["details"] = details.into();
        }
        body
    }
}

/// The success `Status` returned when a deletion has removed the object.
pub fn success(kind: &ObjectKind, name: &str, uid: &str) -> Value {
    let mut details = json!({ "name": name, "kind": kind.plural, "uid": uid });
    if !kind.group.is_empty() {
        details["group"] = kind.group.into();
    }
    json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": details,
    })
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

impl fmt::Debug for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {self}", self.code(), self.reason())
    }
}

impl std::error::Error for Status {}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let reason = match error.kind() {
            Kind::NotFound => Reason::NotFound,
            Kind::Conflict | Kind::Unchanged => Reason::Conflict,
            Kind::Invalid => Reason::BadRequest,
            Kind::Denied => Reason::Forbidden,
            Kind::Unavailable => Reason::ServiceUnavailable,
            Kind::Timeout => Reason::Timeout,
            Kind::Exhausted => Reason::TooManyRequests,
            Kind::Unsupported => Reason::MethodNotAllowed,
            Kind::Expired => Reason::Expired,
            Kind::Internal => Reason::InternalError,
        };
        Self::new(reason, error.to_string())
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        let kind = match status.reason() {
            Reason::NotFound => Kind::NotFound,
            Reason::AlreadyExists | Reason::Conflict => Kind::Conflict,
            Reason::BadRequest
            | Reason::Invalid
            | Reason::NotAcceptable
            | Reason::UnsupportedMediaType => Kind::Invalid,
            Reason::Unauthorized | Reason::Forbidden => Kind::Denied,
            Reason::Expired => Kind::Expired,
            Reason::RequestEntityTooLarge | Reason::TooManyRequests => Kind::Exhausted,
            Reason::MethodNotAllowed => Kind::Unsupported,
            Reason::ServiceUnavailable => Kind::Unavailable,
            Reason::Timeout => Kind::Timeout,
            Reason::InternalError => Kind::Internal,
        };
        Self::new(kind, status.0.message)
    }
}
