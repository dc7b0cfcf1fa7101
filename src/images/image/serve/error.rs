//! Error responses of the OCI distribution specification 1.1 ("Error codes"): a status, a code and a message.

use hyper::StatusCode;
use orc_base::{Error, Kind};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RegistryError {
    pub(super) status: StatusCode,
    pub(super) code: &'static str,
    pub(super) message: String,
    /// Additional response headers, such as an upload's current range.
    pub(super) headers: Vec<(&'static str, String)>,
}

impl RegistryError {
    pub(super) fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        Self {
            status,
            code,
            message: message.into(),
            headers: Vec::new(),
        }
    }

    pub(super) fn with_header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    /// The path or repository does not exist.
    pub(super) fn name_unknown(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "NAME_UNKNOWN", message)
    }

    pub(super) fn name_invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "NAME_INVALID", message)
    }

    pub(super) fn manifest_unknown(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "MANIFEST_UNKNOWN", message)
    }

    pub(super) fn manifest_invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "MANIFEST_INVALID", message)
    }

    pub(super) fn blob_unknown(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "BLOB_UNKNOWN", message)
    }

    pub(super) fn upload_unknown() -> Self {
        Self::new(
            StatusCode::NOT_FOUND,
            "BLOB_UPLOAD_UNKNOWN",
            "upload not found: it has ended or expired",
        )
    }

    pub(super) fn upload_invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "BLOB_UPLOAD_INVALID", message)
    }

    pub(super) fn digest_invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "DIGEST_INVALID", message)
    }

    pub(super) fn unsupported(message: impl Into<String>) -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED", message)
    }

    pub(super) fn denied(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "DENIED", message)
    }

    /// The JSON response body.
    pub(super) fn json(&self) -> String {
        let error = serde_json::json!({"code": self.code, "message": self.message});
        serde_json::json!({"errors": [error]}).to_string()
    }
}

/// Passes internal error messages on unchanged. They are meant for the host's operators, who are also the
/// only permitted clients.
impl From<Error> for RegistryError {
    fn from(error: Error) -> Self {
        let message = error.to_string();
        let (status, code) = match error.kind() {
            Kind::NotFound => (StatusCode::NOT_FOUND, "MANIFEST_UNKNOWN"),
            Kind::Invalid => (StatusCode::BAD_REQUEST, "MANIFEST_INVALID"),
            Kind::Unsupported => (StatusCode::BAD_REQUEST, "UNSUPPORTED"),
            Kind::Conflict => (StatusCode::CONFLICT, "DENIED"),
            Kind::Denied => (StatusCode::FORBIDDEN, "DENIED"),
            Kind::Exhausted => (StatusCode::INSUFFICIENT_STORAGE, "UNKNOWN"),
            _ => (StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN"),
        };
        Self::new(status, code, message)
    }
}
