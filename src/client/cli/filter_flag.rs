//! The value of `--filter`.

use orc_base::Result;
use orc_notation::flags::filter::split_filter;

/// Normalizes `KEY=VALUE` as Docker does: the key ignores case, and both ignore surrounding spaces.
pub(crate) fn parse(text: &str) -> Result<String> {
    let (key, value) = split_filter(text, "label=tier=web")?;
    Ok(format!("{}={}", key.trim().to_lowercase(), value.trim()))
}
