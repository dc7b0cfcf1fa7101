//! The files of a repository, in a directory or a bucket.

mod api;
mod directory;
mod s3;

pub(crate) use api::Store;
pub(crate) use directory::Directory;
pub(crate) use s3::Bucket;
