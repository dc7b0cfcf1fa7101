//! The way to a cluster's objects: kubeconfig files, and who is meant when nobody says it.

pub(crate) mod reach;
