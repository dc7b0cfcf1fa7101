//! How plans are executed and displayed.

use orc_terminal::color::Ansi;
use orc_terminal::progress::Mode;

/// The settings that all operations on a project share.
#[derive(Debug, Clone, Copy)]
pub struct RunOptions {
    /// The type of progress output.
    pub progress: Mode,
    /// When output is colored.
    pub ansi: Ansi,
    /// Print plans instead of executing them.
    pub dry_run: bool,
    /// The maximum number of concurrent operations.
    pub parallel: usize,
}

/// The environment variables that are valid Unicode. Others cannot be used in a Compose file.
pub fn environment() -> std::collections::BTreeMap<String, String> {
    orc_base::os::env_vars().collect()
}
