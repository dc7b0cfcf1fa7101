//! Custom resources: the schemas, validation, conversion and printer columns that a CustomResourceDefinition
//! specifies.

mod columns;
mod convert;
mod definition;
mod embedded;
mod extensions;
mod json_path;
mod registry;
mod rules;
mod schema;
mod structural;
mod validate;

pub(crate) use convert::convert;
pub(crate) use definition::{Definition, Version, version_priority};
pub(crate) use registry::Registry;
pub(crate) use schema::visit as visit_schema;
pub(crate) use structural::{check_schemas, unknown_formats};
