//! The Common Expression Language, for the validation rules of custom resources and for admission.

pub(crate) mod authorizer;
mod check;
mod compile;
mod library;
mod parsed;
mod scope;
mod value;

pub(crate) use cel::Value as CelValue;
pub(crate) use check::{check_admission, check_rule};
pub(crate) use scope::{Scope, run};
pub(crate) use value::{from_json, optional, to_json};
