//! Volume driver names, as used by both volumes and mounts.

/// The built-in volume driver.
pub const LOCAL: &str = "local";

/// The plugin that a driver name refers to; empty for the built-in driver.
pub fn plugin_name(driver: &str) -> &str {
    if driver == LOCAL { "" } else { driver }
}
