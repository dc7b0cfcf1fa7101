//! The Common Expression Language, for the validation rules of custom resources and for admission.
//!
//! Expressions are not type-checked, so a misspelled field is an error when it is evaluated.

mod compile;
mod library;
mod scope;
mod value;

pub(crate) use cel::Value as CelValue;
pub(crate) use scope::{Scope, run};
pub(crate) use value::{from_json, optional, to_json};
