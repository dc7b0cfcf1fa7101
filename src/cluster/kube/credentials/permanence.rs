//! The rules by which the API server keeps a revocation for as long as its files are valid.

use orc_base::Time;

use crate::annotation::or_warn;
use crate::credentials::record::{CREDENTIAL, MAX_LIFETIME, NAME_PREFIX, REVOKED};
use crate::kind::ObjectKind;
use crate::kinds::CLUSTER_ROLE;
use crate::object::{Object, format_time};
use crate::status::{Result, Status};

fn is_record(kind: &ObjectKind, object: &Object) -> bool {
    kind == &CLUSTER_ROLE && object.name().starts_with(NAME_PREFIX)
}

/// Lets an update of a revoked record only advance the time of revocation, or correct an unreadable value.
pub fn keep_revocation(kind: &ObjectKind, old: &Object, new: &mut Object) {
    if !is_record(kind, old) || !REVOKED.is_set(old) {
        return;
    }
    let time = |record: &Object| or_warn(REVOKED.get(record));
    if time(new) <= time(old) {
        let path = ["metadata", "annotations", REVOKED.name];
        new.set(&path, old.text(&path));
    }
    // Its expiry decides when the record may be removed.
    if or_warn(CREDENTIAL.get(old)).is_some() {
        let path = ["metadata", "annotations", CREDENTIAL.name];
        new.set(&path, old.text(&path));
    }
}

/// Fails with 403 for a record whose files may not have expired yet. Without it they would look revoked, and
/// work again once someone restored it.
pub fn check_removal(kind: &ObjectKind, object: &Object, now: Time) -> Result<()> {
    if !is_record(kind, object) {
        return Ok(());
    }
    let issued_before = or_warn(REVOKED.get(object)).or(object.creation_time());
    let expires = or_warn(CREDENTIAL.get(object)).and_then(|credential| credential.expires);
    let end = expires.unwrap_or(issued_before.unwrap_or(now).plus(MAX_LIFETIME));
    if now < end {
        let message = format!(
            "it records a credential, and must stay until that expires at {}: use `orc kube credential revoke`",
            format_time(end)
        );
        return Err(Status::forbidden(kind, object.name(), &message));
    }
    Ok(())
}
