//! Warnings about objects that are valid but deprecated or probably wrong, worded as in kube-apiserver.

mod collect;
mod kinds;
mod pod;

pub(crate) use kinds::for_write;
