//! Field ownership in `metadata.managedFields`, and server-side apply.
//!
//! Every write records the fields that its field manager set. An apply states the manager's full intent: a
//! field that it omits is removed unless another manager owns it, and changing another manager's field is a
//! conflict. The rules follow `sigs.k8s.io/structured-merge-diff/merge` and
//! `k8s.io/apimachinery/pkg/util/managedfields`.

mod manager;
mod scale;
mod view;

pub(super) use manager::FieldManager;
