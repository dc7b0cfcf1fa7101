//! The output flags shared by list commands, and their default formats from Docker's `config.json`.

use clap::Args;
use orc_base::Result;
use orc_commands::settings;
use orc_terminal::format::Format;
use orc_terminal::terminal;

/// Output format flags.
#[derive(Debug, Clone, Default, Args)]
pub struct FormatFlags {
    /// Output format: table, json, or a Go template such as '{{.ID}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Shorthand for --format json
    #[arg(long)]
    json: bool,
}

impl FormatFlags {
    /// Returns `Invalid` for a malformed template.
    pub fn parse(&self) -> Result<Format> {
        Format::parse(self.format.as_deref(), self.json)
    }

    /// The format for `list`, falling back to its configured default.
    pub(crate) fn parse_for(&self, list: Listing) -> Result<Format> {
        list.format(self.format_string(list).as_deref())
    }

    /// The width to which `ps` fits its table. `None` if a script may read the output, or the user has chosen a format.
    pub(crate) fn ps_width(&self, no_trunc: bool, as_docker: bool) -> Option<usize> {
        let is_for_reading = terminal::stdout_is_terminal()
            && !no_trunc
            && !as_docker
            && self.format_string(Listing::Containers).is_none();
        is_for_reading.then(|| terminal::size().map_or(usize::MAX, |size| size.columns.into()))
    }

    /// The format string from the flags or from `config.json`.
    pub(crate) fn format_string(&self, list: Listing) -> Option<String> {
        list.format_string(self.format.as_deref().or(self.json.then_some("json")))
    }
}

/// The lists whose default format is configurable.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Listing {
    Configs,
    Containers,
    Images,
    Networks,
    Nodes,
    Secrets,
    Services,
    Stats,
    Tasks,
    Volumes,
}

impl Listing {
    /// Returns `explicit`, or else the format in `config.json`.
    pub(crate) fn format_string(self, explicit: Option<&str>) -> Option<String> {
        let key = match self {
            Self::Configs => "configFormat",
            Self::Containers => "psFormat",
            Self::Images => "imagesFormat",
            Self::Networks => "networksFormat",
            Self::Nodes => "nodesFormat",
            Self::Secrets => "secretFormat",
            Self::Services => "servicesFormat",
            Self::Stats => "statsFormat",
            Self::Tasks => "tasksFormat",
            Self::Volumes => "volumesFormat",
        };
        settings::flag_or_config(explicit, key)
    }

    /// Any other string is treated as a template, as in Docker.
    pub(crate) fn format(self, text: Option<&str>) -> Result<Format> {
        let text = text.unwrap_or("table");
        Format::parse_lenient(
            self.raw_template()
                .filter(|_| text == "raw")
                .unwrap_or(text),
        )
    }

    /// The template of `--format raw`.
    fn raw_template(self) -> Option<&'static str> {
        Some(match self {
            Self::Containers => {
                "container_id: {{.ID}}\nimage: {{.Image}}\ncommand: {{.Command}}\n\
                 created_at: {{.CreatedAt}}\nstate: {{.State}}\nstatus: {{.Status}}\n\
                 names: {{.Names}}\nlabels:{{pad .Labels 1 0}}\nports:{{pad .Ports 1 0}}\n"
            }
            Self::Images => {
                "repository: {{.Repository}}\ntag: {{.Tag}}\nimage_id: {{.ID}}\n\
                 created_at: {{.CreatedAt}}\nvirtual_size: {{.Size}}\n"
            }
            Self::Networks => {
                "network_id: {{.ID}}\nname: {{.Name}}\ndriver: {{.Driver}}\nscope: {{.Scope}}\n"
            }
            Self::Nodes => {
                "node_id: {{.ID}}\nhostname: {{.Hostname}}\nstatus: {{.Status}}\n\
                 availability: {{.Availability}}\nmanager_status: {{.ManagerStatus}}\n"
            }
            Self::Services => {
                "id: {{.ID}}\nname: {{.Name}}\nmode: {{.Mode}}\nreplicas: {{.Replicas}}\n\
                 image: {{.Image}}\nports: {{.Ports}}\n"
            }
            Self::Tasks => {
                "id: {{.ID}}\nname: {{.Name}}\nimage: {{.Image}}\nnode: {{.Node}}\n\
                 desired_state: {{.DesiredState}}\ncurrent_state: {{.CurrentState}}\n\
                 error: {{.Error}}\nports: {{.Ports}}\n"
            }
            Self::Volumes => "name: {{.Name}}\ndriver: {{.Driver}}\n",
            Self::Configs | Self::Secrets | Self::Stats => return None,
        })
    }
}
