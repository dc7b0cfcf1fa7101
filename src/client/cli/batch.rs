//! Runs one action on several objects concurrently, and reports the results in argument order.

use std::future::Future;

use futures_util::future::join_all;
use orc_base::Result;
use orc_commands::exit::{Failure, OK, Outcome};
use orc_terminal::{error, out};

/// Runs `action` for each name and prints its output or error. Fails if any action failed.
pub(crate) async fn for_each<F>(names: &[String], action: impl Fn(String) -> F) -> Outcome
where
    F: Future<Output = Result<String>>,
{
    report(join_all(names.iter().cloned().map(action)).await)
}

/// Prints each output or error. Fails if there is an error.
pub(crate) fn report(results: Vec<Result<String>>) -> Outcome {
    let mut failed = false;
    for result in results {
        match result {
            Ok(text) if text.is_empty() => {}
            Ok(text) => out::line(&text),
            Err(failure) => {
                failed = true;
                error::print(&failure);
            }
        }
    }
    match failed {
        true => Err(Failure::silent(1)),
        false => Ok(OK),
    }
}
