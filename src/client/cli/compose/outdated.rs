//! `compose outdated`: lists the image updates of a deployed project.

use clap::Args;
use orc_base::Error;
use orc_commands::exit::{OK, Outcome};
use orc_compose::outdated::{ImageStatus, Status};
use orc_deploy::images::outdated;
use orc_terminal::format::{Column, Row};
use orc_terminal::out;

use crate::format_flags::FormatFlags;
use crate::project::ProjectFlags;
use crate::session::Session;

const COLUMNS: &[Column] = &[
    ("SERVICE", "Service"),
    ("IMAGE", "Image"),
    ("STATUS", "Status"),
    ("AVAILABLE", "Available"),
];

/// List moved digests and newer tags of the images that the project runs
#[derive(Debug, Args)]
pub(crate) struct Outdated {
    #[command(flatten)]
    format: FormatFlags,
    /// Services to check (default: all)
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Outdated {
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let (format, project) = (self.format.parse()?, flags.load_or_record(session).await?);
        let context = flags.open_target(session, &project).await?;
        let images = outdated::list(&context, &self.services).await?;
        let mut errors = Vec::new();
        if images.is_empty() {
            errors.push(Error::not_found(format!(
                "project {} is not deployed: see `orc compose ls`",
                project.name
            )));
        } else {
            format.print(COLUMNS, &Vec::from_iter(images.iter().cloned().map(row)))?;
        }
        for image in images.iter().filter(|image| !image.error.is_empty()) {
            let text = format!("cannot check service {}: {}", image.service, image.error);
            if image.status == Status::Local {
                out::warning(&text);
            } else {
                errors.push(Error::unavailable(text));
            }
        }
        Error::all(errors)?;
        Ok(OK)
    }
}

fn row(image: ImageStatus) -> Row {
    let ImageStatus {
        service,
        image,
        status,
        digest,
        latest_digest,
        moved,
        newer_tags,
        error,
    } = image;
    let mut available = Vec::from_iter(moved.then(|| format!("new digest {latest_digest:.19}")));
    available.extend_from_slice(&newer_tags);
    Row::default()
        .with("Service", service)
        .with("Image", image)
        .with("Status", serde_json::json!(status))
        .with("Available", available.join(", "))
        .with("Digest", digest)
        .with("LatestDigest", latest_digest)
        .with("Moved", moved)
        .with("NewerTags", newer_tags)
        .with("Error", error)
}
