//! The log driver and its options: validation, and the daemon's defaults for new containers.

use orc_base::{Error, Result};
use orc_host::container::LogConfig;

use crate::config::option_strings::log_size;

/// The driver that also writes Docker's JSON lines.
pub(crate) const JSON_FILE: &str = "json-file";

/// Rejects an unknown driver, an unknown option or a bad value.
pub fn check_log_config(log: &LogConfig) -> Result<()> {
    if !matches!(log.driver.as_str(), "" | "local" | JSON_FILE | "none") {
        return Err(Error::unsupported(format!(
            "log driver `{}` is not supported: use local, json-file or none",
            log.driver.escape_default()
        )));
    }
    log_size(log).map(drop)
}

/// As in Docker, the default options apply only to containers that use the default driver.
pub(crate) fn apply_defaults(log: &mut LogConfig, defaults: &LogConfig) {
    if log.driver.is_empty() {
        log.driver.clone_from(&defaults.driver);
    }
    // The API reports an unset driver as json-file.
    if log.driver == defaults.driver || (log.driver == JSON_FILE && defaults.driver.is_empty()) {
        for (key, value) in &defaults.options {
            log.options
                .entry(key.clone())
                .or_insert_with(|| value.clone());
        }
    }
}
