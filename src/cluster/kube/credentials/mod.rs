//! The credentials that `orc kube config` issues.
//!
//! Each certificate has its own subject, `USER#ID`, so RBAC keeps the files of one user apart, also on a manager of
//! an earlier release. Its record is a ClusterRole without rules: no role in a namespace can write that, and no
//! backup or clone of a namespace holds it. Without a record, the certificate is refused.
//!
//! Releases before 0.4.0 issued certificates for `USER`, and kept nothing but the binding. All those of one user
//! count as one *legacy* credential, which gets a record when it is revoked or suspended.

mod binding;
mod issuer;
mod lifecycle;
mod permanence;
mod record;

pub use binding::is_bound_by_hand;
pub use issuer::issuer_of;
pub use lifecycle::{issued, list, prune, register, resume, revoke, revoke_own, suspend_all};
pub use permanence::{check_removal, keep_revocation};
pub use record::{
    ADMIN_USER, Credential, FIELD_MANAGER, MAX_LIFETIME, Role, SOCKET_SUBJECT, State, check, id_of,
};
