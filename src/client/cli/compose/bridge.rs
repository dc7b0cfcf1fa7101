//! `compose bridge`: converts a project to other formats.
//!
//! Kubernetes manifests are generated natively by `orc_deploy::kubernetes`. Other formats use Docker Compose
//! transformation images (`transform.rs`).

use std::path::PathBuf;

use clap::{Args, Subcommand};
use orc_base::Error;
use orc_commands::exit::{OK, Outcome};
use orc_compose::output::render::document;
use orc_compose::stack::contents::read_sources;
use orc_deploy::kubernetes::{bundle, directory, transform};
use orc_terminal::format::{Column, Format, Row};
use orc_terminal::views::describe;
use orc_terminal::{escape, out};

use crate::project::ProjectFlags;
use crate::session::Session;

/// Convert the project to other formats
#[derive(Debug, Subcommand)]
pub(crate) enum Bridge {
    /// Convert the project to Kubernetes manifests
    Convert(Convert),
    /// Manage transformation images
    #[command(subcommand)]
    Transformations(Transformations),
}

/// Convert the project to Kubernetes manifests
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc compose bridge convert && kubectl apply -k out\n  \
    orc compose bridge convert -t example/to-helm -o chart   use a transformation image\n\n\
    Each key that has no Kubernetes equivalent is named in a warning.")]
pub(crate) struct Convert {
    /// Output directory; previously generated files in it are removed
    #[arg(short, long, value_name = "DIR", default_value = "out")]
    output: PathBuf,
    /// Directory of custom templates for the -t image
    #[arg(long, value_name = "DIR")]
    templates: Option<PathBuf>,
    /// Transformation image to use instead of the built-in converter; may be repeated
    #[arg(short, long, value_name = "IMAGE")]
    transformation: Vec<String>,
}

/// Manage transformation images
#[derive(Debug, Subcommand)]
pub(crate) enum Transformations {
    /// Create a custom transformation
    Create(Create),
    /// List transformation images
    #[command(visible_alias = "ls")]
    List(List),
}

/// Create a custom transformation from the templates of an image
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Transformation image to copy the templates from
    #[arg(short, long, value_name = "IMAGE")]
    from: Option<String>,
    /// Directory to create the transformation in
    path: PathBuf,
}

/// List transformation images
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Output format: table, json or a template
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Only show names
    #[arg(short, long)]
    quiet: bool,
}

impl Bridge {
    /// Connects to the daemon only for transformation images.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        match self {
            Self::Convert(convert) => convert.run(session, flags).await,
            Self::Transformations(Transformations::Create(create)) => {
                transform::create(session, create.from.as_deref(), &create.path).await
            }
            Self::Transformations(Transformations::List(list)) => list.run(session).await,
        }
    }
}

impl Convert {
    async fn run(&self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.load(&[])?;
        project.check_publishable("bridge convert")?;
        let contents = orc_deploy::submit::gather::with_files(&project, read_sources)?;
        if flags.dry_run && !self.transformation.is_empty() {
            for image in &self.transformation {
                out::line(&escape::line(&format!("run {image}")));
            }
            return Ok(OK);
        }
        if !self.transformation.is_empty() {
            let paths = transform::Directories {
                output: &self.output,
                templates: self.templates.as_deref(),
            };
            return transform::run_all(session, &project, &contents, &self.transformation, &paths)
                .await;
        }
        if self.templates.is_some() {
            return Err(Error::invalid(
                "`--templates` requires a transformation image: specify one with `-t`",
            )
            .into());
        }
        let bundle = bundle::lower(&project, &contents)?;
        for warning in &bundle.warnings {
            out::warning(warning);
        }
        if flags.dry_run {
            for (_, object) in &bundle.objects {
                out::bytes(document(object)?.as_bytes());
                out::line("---");
            }
            return Ok(OK);
        }
        let count = directory::write(&bundle, &self.output)?;
        out::note(&format!(
            "Wrote {count} objects to {0}; apply them with `kubectl apply -k {0}`",
            self.output.display()
        ));
        Ok(OK)
    }
}

impl List {
    async fn run(&self, session: &Session) -> Outcome {
        let images = transform::list(session).await?;
        if self.quiet {
            for image in &images {
                out::line(image.tags.first().unwrap_or(&image.id));
            }
            return Ok(OK);
        }
        let now = session.now();
        let rows: Vec<Row> = images
            .iter()
            .flat_map(|image| describe::image(image, now, false))
            .collect();
        Format::parse(self.format.as_deref(), false)?.print(COLUMNS, &rows)?;
        Ok(OK)
    }
}

const COLUMNS: &[Column] = &[
    ("IMAGE ID", "ID"),
    ("REPO", "Repository"),
    ("TAGS", "Tag"),
    ("SIZE", "Size"),
];
