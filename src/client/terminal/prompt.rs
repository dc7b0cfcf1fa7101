//! Prompts for confirmation before destructive operations.

use std::io::{BufRead, Write};

use orc_base::{Context, Error, Result};

/// Runs [`confirm`] on a blocking thread, so that signals are still handled while it waits.
pub async fn confirm_async(warning: String) -> Result<bool> {
    let answer = tokio::task::spawn_blocking(move || confirm(&warning));
    answer
        .await
        .map_err(|error| Error::internal(format!("prompt for confirmation: {error}")))?
}

/// Prompts on stderr, and returns whether the user answered yes.
pub fn confirm(warning: &str) -> Result<bool> {
    let warning = crate::hints::complete(warning);
    let mut err = std::io::stderr().lock();
    let _ = write!(
        err,
        "WARNING! {warning}\nAre you sure you want to continue? [y/N] "
    )
    .and_then(|()| err.flush());
    drop(err);
    let mut answer = String::new();
    std::io::stdin()
        .lock()
        .read_line(&mut answer)
        .context(|| "read the confirmation")?;
    Ok(matches!(
        answer.trim().to_ascii_lowercase().as_str(),
        "y" | "yes"
    ))
}
