//! Events that explain why a controller writes nothing.

use orc_reconcile::operation::{EventSpec, Operation};

/// An operation that only records an Event.
pub(super) fn notice(event: EventSpec) -> Operation {
    Operation {
        actions: Vec::new(),
        cause: event.reason.clone(),
        event: Some(event),
    }
}
