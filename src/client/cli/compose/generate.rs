//! `compose alpha generate`: generates a Compose file from existing containers.

use clap::{Args, ValueEnum};
use orc_base::Result;
use orc_commands::exit::{OK, Outcome};
use orc_compose::output::generate::generate;
use orc_compose::output::render::document;
use orc_terminal::out;

use crate::session::Session;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
enum Format {
    #[default]
    Yaml,
    Json,
}

/// Generate a Compose file from existing containers
#[derive(Debug, Args)]
pub(crate) struct Generate {
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    /// Project name to set in the Compose file
    #[arg(long)]
    name: Option<String>,
    /// Project directory; the generated file uses only absolute paths
    #[arg(long, value_name = "DIR", hide = true)]
    project_dir: Option<String>,
    /// Container names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    containers: Vec<String>,
}

impl Generate {
    /// Prints the file, and warns about settings that Compose cannot express.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let host = session.host().await?;
        let mut inspected = Vec::new();
        for name in &self.containers {
            let container = host.inspect_container(name).await?;
            let image = host.inspect_image(&container.image_id).await?.config;
            inspected.push((container, image));
        }
        let generated = generate(self.name.as_deref(), &inspected);
        out::warnings(&generated.warnings);
        let text: Result<String> = match self.format {
            Format::Yaml => document(&generated.file),
            Format::Json => Ok(format!("{:#}\n", generated.file)),
        };
        out::bytes(text?.as_bytes());
        Ok(OK)
    }
}
