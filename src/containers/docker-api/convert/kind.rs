//! Maps error kinds to and from HTTP status codes.
//!
//! Docker clients act on the status. Several kinds share a status, and a failed container start is always
//! 400, so every error response also names its kind in the [`HEADER`] header.

use orc_base::Kind;

/// The response header that carries the kind's [`name`].
pub(crate) const HEADER: &str = "orc-kind";

/// Every kind with its HTTP status and its wire name.
const KINDS: [(Kind, u16, &str); 11] = [
    (Kind::NotFound, 404, "not-found"),
    (Kind::Conflict, 409, "conflict"),
    (Kind::Invalid, 400, "invalid"),
    (Kind::Denied, 403, "denied"),
    (Kind::Unchanged, 304, "unchanged"),
    (Kind::Expired, 410, "expired"),
    (Kind::Unavailable, 503, "unavailable"),
    (Kind::Unsupported, 501, "unsupported"),
    (Kind::Internal, 500, "internal"),
    (Kind::Timeout, 500, "timeout"),
    (Kind::Exhausted, 500, "exhausted"),
];

/// The status that dockerd would respond with.
pub(crate) fn status(kind: Kind) -> u16 {
    KINDS
        .iter()
        .find_map(|(other, status, _)| (*other == kind).then_some(*status))
        .unwrap_or(500)
}

pub(crate) fn name(kind: Kind) -> &'static str {
    KINDS
        .iter()
        .find_map(|(other, _, name)| (*other == kind).then_some(*name))
        .unwrap_or("internal")
}

/// The kind of an error response: by name if that is known, otherwise by status.
pub(crate) fn from_wire(name: Option<&str>, status: u16) -> Kind {
    let by_name = KINDS.iter().find(|(_, _, other)| Some(*other) == name);
    let by_status = KINDS.iter().find(|(_, other, _)| *other == status);
    match (by_name.or(by_status), status) {
        (Some((kind, ..)), _) => *kind,
        (None, 401) => Kind::Denied,
        (None, 408 | 504) => Kind::Timeout,
        (None, 400..500) => Kind::Invalid,
        (None, _) => Kind::Internal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_round_trip() {
        for (kind, ..) in KINDS {
            assert_eq!(from_wire(Some(name(kind)), status(kind)), kind);
        }
        // Other servers send only a status.
        assert_eq!(from_wire(None, 404), Kind::NotFound);
        assert_eq!(from_wire(None, 500), Kind::Internal);
        assert_eq!(from_wire(Some("nonsense"), 401), Kind::Denied);
        assert_eq!(from_wire(None, 418), Kind::Invalid);
    }
}
