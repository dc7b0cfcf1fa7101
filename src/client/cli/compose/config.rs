//! `compose config`: prints the resolved project, or a list of its services, networks, volumes and so on.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use orc_base::{Context, Result};
use orc_commands::exit::{OK, Outcome};
use orc_compose::load::{self, LoadOptions};
use orc_compose::model::Project;
use orc_compose::output::config::{self, Selection};
use orc_compose::output::explain::explain;
use orc_compose::output::pins;
use orc_compose::output::render::{self, render};
use orc_compose::output::variables::{self, variables};
use orc_deploy::images::pin::resolve_digests;
use orc_terminal::out;
use orc_terminal::table::Table;

use crate::project::ProjectFlags;
use crate::session::Session;

/// Output formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// YAML
    Yaml,
    /// JSON
    Json,
}

/// Validate and print the resolved Compose file
#[derive(Debug, Args)]
pub(crate) struct Config {
    /// Output format; --variables prints a table by default
    #[arg(long, value_enum)]
    format: Option<OutputFormat>,
    /// Only validate the configuration
    #[arg(short, long)]
    quiet: bool,
    /// Write to a file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Print the service names
    #[arg(long = "services")]
    only_services: bool,
    /// Print the network names
    #[arg(long)]
    networks: bool,
    /// Print the volume names
    #[arg(long)]
    volumes: bool,
    /// Print the image names
    #[arg(long)]
    images: bool,
    /// Print the model names
    #[arg(long)]
    models: bool,
    /// Print the profile names
    #[arg(long)]
    profiles: bool,
    /// Print the environment variables used for interpolation
    #[arg(long)]
    environment: bool,
    /// Print the variables that the files reference, with their default values
    #[arg(long)]
    variables: bool,
    /// Print the config hash of a service, or * for all
    #[arg(long, value_name = "SERVICE")]
    hash: Option<String>,
    /// Do not interpolate variables
    #[arg(long)]
    no_interpolate: bool,
    /// Do not fill in defaults
    #[arg(long)]
    no_normalize: bool,
    /// Do not check that references are consistent
    #[arg(long)]
    no_consistency: bool,
    /// Do not resolve paths
    #[arg(long)]
    no_path_resolution: bool,
    /// Do not resolve `env_file`
    #[arg(long)]
    no_env_resolution: bool,
    /// Show the source of each value: file, line and interpolated variables
    #[arg(long, conflicts_with_all = ["format", "no_interpolate", "hash"])]
    explain: bool,
    /// Pin image tags to their current registry digests
    #[arg(long)]
    resolve_image_digests: bool,
    /// Print only an override file that pins images to digests
    #[arg(long)]
    lock_image_digests: bool,
    /// Limit to these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Config {
    /// Connects to the daemon only to resolve image digests.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let only_names = self.only_services || self.networks || self.volumes || self.models;
        // In Compose, the flag turns normalization off here, but the variable does not.
        let compatibility =
            flags.compatibility && flags.settings.get_bool("COMPOSE_COMPATIBILITY") != Some(true);
        let options = LoadOptions {
            no_interpolate: self.no_interpolate || self.variables,
            no_normalize: self.no_normalize || self.variables || compatibility,
            no_consistency: self.no_consistency || self.variables,
            no_path_resolution: self.no_path_resolution,
            no_env_resolution: self.no_env_resolution || self.variables || only_names,
            ..flags.load_options(&self.services)?
        };
        let (mut loaded, options) = flags.with_keys(options, |options| {
            Ok((load::load(options)?, options.clone()))
        })?;
        out::warnings(&loaded.warnings);
        if self.resolve_image_digests || self.lock_image_digests {
            let host = session.host().await?;
            let pinned = resolve_digests(&*host, &loaded.project, flags.parallelism()).await?;
            pins::set_images(&mut loaded.project, &pinned);
        }
        if self.lock_image_digests {
            for name in pins::services_with_pre_start_images(&loaded.project) {
                out::warning(&format!(
                    "service {name}: an override file cannot pin pre_start images: use the output of `--resolve-image-digests`"
                ));
            }
            pins::retain_only_images(&mut loaded.project);
        }
        let text = match self.explain {
            true => self.explain_values(&options, &loaded.project)?,
            false => self.render_output(&loaded.project, flags)?,
        };
        match (&self.output, self.quiet) {
            (_, true) => {}
            (Some(path), false) => {
                std::fs::write(path, text).context(|| format!("write {}", path.display()))?;
            }
            (None, false) => out::bytes(text.as_bytes()),
        }
        Ok(OK)
    }

    /// Loads the files again without interpolation, to show the source of each value.
    fn explain_values(&self, options: &LoadOptions, project: &Project) -> Result<String> {
        let raw = load::load(&LoadOptions {
            no_interpolate: true,
            no_consistency: true,
            ..options.clone()
        })?;
        Ok(explain(project, &raw.project))
    }

    fn render_output(&self, project: &Project, flags: &ProjectFlags) -> Result<String> {
        if let Some(service) = &self.hash {
            return hashes(project, service);
        }
        // Compose ignores service arguments for its lists of names.
        let all = Selection::new(project, &[], flags.all_resources)?;
        let selected = Selection::new(project, &self.services, flags.all_resources)?;
        Ok(match () {
            () if self.only_services && flags.as_docker() && !self.no_interpolate => {
                let names = all.dependency_order()?.into_iter();
                names.map(|name| name + "\n").collect()
            }
            () if self.only_services => lines(all.keys("services").cloned()),
            () if self.networks => lines(all.keys("networks").cloned()),
            () if self.volumes => lines(all.keys("volumes").cloned()),
            () if self.images => selected
                .images()
                .into_iter()
                .map(|image| image + "\n")
                .collect(),
            () if self.models => {
                let models = all.keys("models").filter_map(|key| project.models.get(key));
                lines(models.map(|model| model.model.clone()))
            }
            () if self.variables => self.variables(project)?,
            () if self.profiles => {
                let services = project.services.values().chain(project.disabled.values());
                lines(services.flat_map(|service| service.profiles.clone()))
            }
            () if self.environment => lines(
                project
                    .environment
                    .iter()
                    .map(|(name, value)| format!("{name}={value}")),
            ),
            () => {
                let format = match self.format {
                    None | Some(OutputFormat::Yaml) => render::Format::Yaml,
                    Some(OutputFormat::Json) => render::Format::Json,
                };
                // An override file must not contain the normalized `command: null`, which would reset the
                // command.
                if self.no_interpolate || self.lock_image_digests {
                    return render(project, format, &self.services, true);
                }
                if !self.no_consistency {
                    selected.check()?;
                }
                selected.document(format)?
            }
        })
    }

    fn variables(&self, project: &Project) -> Result<String> {
        let found = variables(project);
        if let Some(OutputFormat::Json) = self.format {
            return Ok(serde_json::to_string_pretty(&found)? + "\n");
        }
        if let Some(OutputFormat::Yaml) = self.format {
            return variables::to_yaml(&found);
        }
        let mut table = Table::new(&["NAME", "REQUIRED", "DEFAULT VALUE", "ALTERNATE VALUE"]);
        for variable in found.into_values() {
            table.row([
                variable.name,
                variable.required.to_string(),
                variable.default_value,
                variable.presence_value,
            ]);
        }
        Ok(table.render())
    }
}

/// Sorts and deduplicates `names`, one per line.
fn lines(names: impl Iterator<Item = String>) -> String {
    let mut names: Vec<String> = names.collect();
    names.sort();
    names.dedup();
    names.into_iter().map(|name| name + "\n").collect()
}

fn hashes(project: &Project, selector: &str) -> Result<String> {
    let names: Vec<&str> = if selector == "*" {
        project.services.keys().map(String::as_str).collect()
    } else {
        selector.split(',').collect()
    };
    let line = |name: &str| Ok(format!("{name} {}", config::hash(project, name)?));
    let found: Vec<String> = names.into_iter().map(line).collect::<Result<_>>()?;
    Ok(lines(found.into_iter()))
}
