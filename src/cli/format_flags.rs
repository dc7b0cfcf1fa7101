//! How the rows of a list are printed: the flags that all lists share.

use clap::Args;
use orc_base::Result;

use orc_ui::format::Format;

/// How the rows are printed.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct FormatFlags {
    /// Output format: table, json, or a Go template such as '{{.ID}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Shorthand for --format json
    #[arg(long)]
    json: bool,
}

impl FormatFlags {
    /// What they mean. `Invalid` for a template that cannot be read.
    pub(crate) fn read(&self) -> Result<Format> {
        Format::parse(self.format.as_deref(), self.json)
    }
}
