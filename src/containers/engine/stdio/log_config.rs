//! The log driver and its options: validation, the daemon's defaults, and the runtime's [`LogSpec`].
//!
//! Every driver but `none` also writes the binary log, which `logs` reads, unless its cache is disabled.

use std::path::PathBuf;

use orc_base::{Error, Result};
use orc_host::container::{Container, LogConfig};
use orc_notation::log_options::{DRIVERS, attributes};
use orc_runtime::log::MAX_FILES;
use orc_runtime::spec::{JsonLogSpec, LogSpec};

use crate::stdio::log_collector::{self, DriverOptions};

/// The driver that also writes Docker's JSON lines, and the default.
const JSON_FILE: &str = "json-file";
const MIN_FILE_BYTES: u64 = 4096;

const COMMON_OPTIONS: &str = "env env-regex labels labels-regex max-buffer-size mode tag";
const FILE_OPTIONS: &str = "compress max-file max-size";
const CACHE_OPTIONS: &str = "cache-compress cache-disabled cache-max-file cache-max-size";

/// The name of the driver; an empty one means `json-file`.
pub(crate) fn driver(log: &LogConfig) -> &str {
    if log.driver.is_empty() {
        JSON_FILE
    } else {
        &log.driver
    }
}

/// Whether the container has a `LogPath`.
pub(crate) fn writes_json(log: &LogConfig) -> bool {
    driver(log) == JSON_FILE
}

/// Rejects an unknown driver, an unknown option or a bad value.
pub fn check_log_config(log: &LogConfig) -> Result<()> {
    let (name, options) = (driver(log), DriverOptions(log));
    let driver_options = match name {
        "none" => return Ok(()),
        JSON_FILE | "local" => FILE_OPTIONS,
        "journald" => "",
        "syslog" => log_collector::SYSLOG_OPTIONS,
        "fluentd" => log_collector::FLUENTD_OPTIONS,
        _ => {
            return Err(Error::unsupported(format!(
                "log driver `{}` is not supported: use one of {}",
                name.escape_default(),
                DRIVERS.join(", ")
            )));
        }
    };
    let known = [driver_options, COMMON_OPTIONS, CACHE_OPTIONS].map(str::split_whitespace);
    let known: Vec<&str> = known.into_iter().flatten().collect();
    if let Some(key) = log
        .options
        .keys()
        .find(|key| !known.contains(&key.as_str()))
    {
        return Err(Error::invalid(format!(
            "unknown log option `{}` for the {name} driver: use {}",
            key.escape_default(),
            known.join(", ")
        )));
    }
    options.parse("mode", |mode| match mode {
        "blocking" | "non-blocking" => Ok(()),
        _ => Err(Error::invalid("use blocking or non-blocking")),
    })?;
    options.bytes("max-buffer-size")?;
    for key in ["compress", "cache-compress", "cache-disabled"] {
        options.flag(key)?;
    }
    rotation_limits(log)?;
    log_collector::check(log)
}

/// Returns a warning about an option that is accepted but has no effect.
pub(crate) fn warning(log: &LogConfig) -> Option<String> {
    let key = match driver(log) {
        JSON_FILE | "none" => return None,
        "local" => "compress",
        _ => "cache-compress",
    };
    let is_set = DriverOptions(log).flag(key).unwrap_or(false);
    is_set.then(|| format!("log option {key} is ignored: orc compresses only json-file logs"))
}

/// As in Docker, the default options apply only to containers that use the default driver. The `cache-*`
/// options apply to all.
pub(crate) fn apply_defaults(log: &mut LogConfig, defaults: &LogConfig) {
    if log.driver.is_empty() {
        log.driver.clone_from(&defaults.driver);
    }
    let is_default = driver(log) == driver(defaults);
    for (key, value) in &defaults.options {
        if is_default || key.starts_with("cache-") {
            log.options
                .entry(key.clone())
                .or_insert_with(|| value.clone());
        }
    }
}

/// Fails if the options forbid `logs`.
pub(crate) fn check_readable(log: &LogConfig) -> Result<()> {
    let reason = match driver(log) {
        "none" => "the container's log driver is `none`",
        _ if is_cache_disabled(log)? => "the container has the log option cache-disabled",
        _ => return Ok(()),
    };
    Err(Error::unsupported(format!("cannot read logs: {reason}")))
}

/// Builds the log spec for one run, if it has a log. `hostname` is the host's.
pub(crate) fn spec(
    container: &Container,
    hostname: &str,
    path: PathBuf,
    json_path: Option<PathBuf>,
) -> Result<Option<LogSpec>> {
    let log = &container.spec.log;
    let Some((max_bytes, max_files)) = rotation_limits(log)? else {
        return Ok(None);
    };
    let json = json_path.map(|path| {
        attributes(container, hostname).map(|attributes| JsonLogSpec {
            path,
            attributes,
            // Records from release 0.1.0 may contain any value.
            compress: DriverOptions(log).flag("compress").unwrap_or(false),
        })
    });
    Ok(Some(LogSpec {
        path,
        max_bytes,
        max_files,
        json: json.transpose()?,
    }))
}

fn is_cache_disabled(log: &LogConfig) -> Result<bool> {
    let has_cache = !matches!(driver(log), JSON_FILE | "local" | "none");
    Ok(has_cache && DriverOptions(log).flag("cache-disabled")?)
}

/// The size at which a log file is rotated, and the number of files to keep. `None` means no log.
fn rotation_limits(log: &LogConfig) -> Result<Option<(u64, u32)>> {
    if log.driver == "none" || is_cache_disabled(log)? {
        return Ok(None);
    }
    let (prefix, bytes, files) = match driver(log) {
        JSON_FILE => ("", 10 << 20, 3),
        "local" => ("", 20 << 20, 5),
        _ => ("cache-", 20 << 20, 5),
    };
    let options = DriverOptions(log);
    let count = options.parse(&format!("{prefix}max-file"), |text| {
        let count = text.parse::<u32>().ok().filter(|count| *count > 0);
        count.ok_or_else(|| Error::invalid("use a number of at least 1"))
    })?;
    let size = options.bytes(&format!("{prefix}max-size"))?;
    Ok(Some((
        size.unwrap_or(bytes).max(MIN_FILE_BYTES),
        count.unwrap_or(files).min(MAX_FILES),
    )))
}
