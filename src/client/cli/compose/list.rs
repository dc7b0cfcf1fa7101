//! `compose ps`, `ls`, `volumes` and `images`.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use orc_base::Result;
use orc_commands::exit::{OK, Outcome};
use orc_compose::model::Project;
use orc_compose::state::{labels, names};
use orc_deploy::stack::services;
use orc_deploy::{containers, select};
use orc_host::container::{Container, ContainerFilter};
use orc_host::swarm::{Service, Task, TaskState};
use orc_notation::flags::filter;
use orc_terminal::format::{Format, Row};
use orc_terminal::out;
use orc_terminal::views::{self, describe};

use crate::format_flags::{FormatFlags, Listing};
use crate::project::ProjectFlags;
use crate::service::tasks::TaskFlags;
use crate::session::Session;

/// List the project's containers
#[derive(Debug, Args)]
pub(crate) struct Ps {
    /// Include containers that are not running
    #[arg(short, long)]
    all: bool,
    /// Filter containers: status=…
    #[arg(long, value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    format: FormatFlags,
    /// Do not truncate IDs and commands, or fit the table to the terminal
    #[arg(long)]
    no_trunc: bool,
    /// Include containers of services that are not defined in the Compose file
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    orphans: bool,
    /// Only show IDs
    #[arg(short, long)]
    quiet: bool,
    /// Only show service names
    #[arg(long = "services")]
    only_services: bool,
    /// Filter by status: running, exited, paused, …
    #[arg(long, value_name = "STATE")]
    status: Vec<String>,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Ps {
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.or_running(session, flags.load_existing(&[])).await?;
        check_services(&project, &self.services)?;
        // Scripts rely on the task IDs and columns that `--cluster` prints.
        if flags.cluster && self.filter.is_empty() {
            return self.list_tasks(session, &project.name).await;
        }
        let statuses = self.status.iter().map(|status| format!("status={status}"));
        // In Compose, an unknown status matches nothing.
        let is_known = |text: &String| filter::containers(std::slice::from_ref(text)).is_ok();
        let statuses = statuses.filter(|text| !flags.as_docker() || is_known(text));
        let filters: Vec<String> = self.filter.iter().cloned().chain(statuses).collect();
        let matches_nothing = filters.is_empty() && !self.status.is_empty();
        let mut filter = filter::containers(&filters)?;
        filter.all = self.all;
        let one_offs = self.all || !filter.statuses.is_empty();
        let format = self.format.parse_for(Listing::Containers)?;
        let context = flags.open_target(session, &project).await?;
        let mut containers = containers::list(&context, &self.services, filter).await?;
        containers.retain(|container| {
            let has_service_args = !self.services.is_empty();
            !matches_nothing
                && (one_offs || !names::is_one_off(container))
                && (self.orphans || has_service_args || containers::is_active(&project, container))
        });
        if self.only_services {
            let mut services: Vec<&str> = containers.iter().map(names::service).collect();
            services.sort_unstable();
            services.dedup();
            out::line(&services.join("\n"));
            return Ok(OK);
        }
        if self.quiet {
            containers
                .iter()
                .filter(|container| !container.id.is_empty())
                .for_each(|container| out::line(&container.id));
            return Ok(OK);
        }
        let now = session.now();
        let rows: Vec<Row> = containers
            .iter()
            .map(|container| views::project::row(container, &project.name, now, self.no_trunc))
            .collect();
        let columns = views::project::COLUMNS;
        match self.format.ps_width(self.no_trunc, flags.as_docker()) {
            Some(width) => out::bytes(views::ps::fit(columns, rows, &containers, width).as_bytes()),
            None => format.print(columns, &rows)?,
        }
        Ok(OK)
    }

    /// Lists tasks like `orc stack ps`.
    async fn list_tasks(&self, session: &Session, project: &str) -> Outcome {
        let membership = session.membership().await?;
        let mut stack_services = services::list(&*membership, project).await?;
        let short_name =
            |service: &Service| services::short_name(&service.spec.name, project).to_owned();
        stack_services.retain(|service| {
            self.services.is_empty() || self.services.contains(&short_name(service))
        });
        let matches_status = |task: &Task| match self.status.as_slice() {
            [] => self.all || task.desired == TaskState::Running,
            states => states.iter().any(|state| state == task.state.as_str()),
        };
        if self.only_services {
            let tasks = membership.services().await?.list_tasks().await?;
            stack_services.retain(|service| {
                tasks
                    .iter()
                    .any(|task| task.service == service.id && matches_status(task))
            });
            stack_services
                .iter()
                .for_each(|service| out::line(&short_name(service)));
            return Ok(OK);
        }
        let is_shown = |task: &Task| {
            stack_services
                .iter()
                .any(|service| service.id == task.service)
                && matches_status(task)
        };
        let flags = TaskFlags::new(self.format.clone(), self.no_trunc, self.quiet);
        flags.show(&*membership, session, is_shown).await
    }
}

/// List projects
#[derive(Debug, Args)]
pub(crate) struct Ls {
    /// Include projects that are not running
    #[arg(short, long)]
    all: bool,
    /// Filter projects: name=…
    #[arg(long, value_name = "FILTER")]
    filter: Vec<String>,
    /// Output format: table, json, or a template such as '{{.Name}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Only show names
    #[arg(short, long)]
    quiet: bool,
}

impl Ls {
    /// Discovers projects from container labels.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let name_filter = filter::list_filter(&self.filter, &["name"])?.names()?;
        let mut containers = select::all_containers(session, flags.location()).await?;
        containers.retain(|container| self.all || container.state.is_active());
        let mut projects: BTreeMap<&str, Vec<&Container>> = BTreeMap::new();
        for container in &containers {
            projects
                .entry(&container.labels[labels::PROJECT])
                .or_default()
                .push(container);
        }
        projects.retain(|name, _| name_filter.matches(name));
        if self.quiet {
            projects
                .keys()
                .for_each(|name| out::line(&orc_terminal::escape::line(name)));
            return Ok(OK);
        }
        let rows: Vec<Row> = projects
            .iter()
            .map(|(name, containers)| views::project::project(name, containers))
            .collect();
        Format::parse(self.format.as_deref(), false)?
            .print_array(views::project::PROJECT_COLUMNS, &rows)?;
        Ok(OK)
    }
}

/// List the project's volumes
#[derive(Debug, Args)]
pub(crate) struct Volumes {
    /// Output format: table, json, or a template such as '{{.Name}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Only show names
    #[arg(short, long)]
    quiet: bool,
    /// Limit to volumes used by these services' running containers
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Volumes {
    /// Finds volumes by label, and narrows them to services by their containers' mounts.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.or_running(session, flags.load_existing(&[])).await?;
        check_services(&project, &self.services)?;
        let format = Format::parse(self.format.as_deref(), false)?;
        let context = flags.open_target(session, &project).await?;
        let mut volumes = context.volumes().await?;
        if !self.services.is_empty() {
            let running = ContainerFilter::default();
            let containers = containers::list(&context, &self.services, running).await?;
            let mounts = containers.iter().flat_map(|container| &container.mounts);
            let mounted: Vec<_> = mounts.filter_map(|mount| mount.name.as_ref()).collect();
            volumes.retain(|volume| mounted.contains(&&volume.name));
        }
        if self.quiet {
            volumes.iter().for_each(|volume| out::line(&volume.name));
            return Ok(OK);
        }
        let rows: Vec<Row> = volumes.iter().map(describe::volume).collect();
        format.print(describe::VOLUME_COLUMNS, &rows)?;
        Ok(OK)
    }
}

/// Rejects services that the Compose files do not define. Without files, any name is accepted.
fn check_services(project: &Project, services: &[String]) -> Result<()> {
    if project.files.is_empty() {
        return Ok(());
    }
    project.select(services).map(drop)
}

/// List the images used by the project's containers
#[derive(Debug, Args)]
pub(crate) struct Images {
    /// Output format: table, json or a template
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Only show IDs
    #[arg(short, long)]
    quiet: bool,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Images {
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.or_running(session, flags.load_for_name()).await?;
        let format = Format::parse(self.format.as_deref(), false)?;
        let context = flags.open_target(session, &project).await?;
        let all = ContainerFilter::everything();
        let containers = containers::list(&context, &self.services, all).await?;
        let images = context.host.list_images().await?;
        let as_json = format == Format::Json;
        let now = session.now();
        let (mut rows, mut printed) = (Vec::new(), BTreeSet::new());
        for container in containers
            .iter()
            .filter(|container| !container.image_id.is_empty())
        {
            let Some(image) = images.iter().find(|image| image.id == container.image_id) else {
                out::warning(&format!(
                    "image {} of container {} is not on this host",
                    container.image_id, container.name
                ));
                continue;
            };
            if self.quiet {
                if printed.insert(&container.image_id) {
                    out::line(image.id.trim_start_matches("sha256:"));
                }
                continue;
            }
            rows.push(views::project::image_row(container, image, now, as_json));
        }
        if !self.quiet {
            format.print_array(views::project::IMAGE_COLUMNS, &rows)?;
        }
        Ok(OK)
    }
}
