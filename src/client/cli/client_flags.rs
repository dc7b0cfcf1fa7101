//! The global flags that concern only the client: its configuration directory, context and TLS.

use std::path::PathBuf;

use clap::Args;
use orc_commands::remote::tcp::Tls;
use orc_registry::credentials::config_file;

#[derive(Debug, Clone, Default, Args)]
pub struct ClientFlags {
    /// Context to use; see `orc context` [ORC_CONTEXT]
    #[arg(short, long, value_name = "NAME")]
    pub context: Option<String>,
    /// Environment to use, from the Compose file's x-orc-environments
    #[arg(long, global = true, value_name = "NAME", display_order = 900)]
    pub(crate) env_name: Option<String>,
    /// The name of that environment's project.
    #[arg(skip)]
    pub(crate) environment_project: Option<String>,
    /// That environment has `protected: true` in its file.
    #[arg(skip)]
    pub(crate) is_protected: bool,
    /// `context` was set for that environment, not by the flag.
    #[arg(skip)]
    pub(crate) is_context_implied: bool,
    /// Deploy and view the project of this kubeconfig's namespace over the cluster port, without a daemon
    #[arg(
        long,
        env = "ORC_KUBECONFIG",
        value_name = "FILE",
        hide_env_values = true
    )]
    kubeconfig: Option<PathBuf>,
    /// Directory of Docker's config.json [DOCKER_CONFIG]
    #[arg(long, value_name = "DIR")]
    pub(crate) config: Option<PathBuf>,
    /// Use TLS for a tcp:// address and verify the server
    #[arg(long)]
    pub(crate) tlsverify: bool,
    /// Same as --tlsverify, with a warning
    #[arg(long)]
    pub(crate) tls: bool,
    /// Trust only this certificate authority
    #[arg(long, value_name = "FILE")]
    pub(crate) tlscacert: Option<PathBuf>,
    /// TLS client certificate
    #[arg(long, value_name = "FILE")]
    pub(crate) tlscert: Option<PathBuf>,
    /// TLS client key
    #[arg(long, value_name = "FILE")]
    pub(crate) tlskey: Option<PathBuf>,
    /// The program was called as `docker`, so Docker's variables and contexts select the daemon.
    #[arg(skip)]
    pub(crate) as_docker: bool,
}

impl ClientFlags {
    /// The kubeconfig to use instead of a daemon. `--context` overrides it.
    pub(crate) fn kubeconfig(&self) -> Option<&PathBuf> {
        self.kubeconfig.as_ref().filter(|_| self.context.is_none())
    }

    /// Where contexts are stored. `None` if the environment names no home directory.
    pub(crate) fn directory(&self) -> Option<PathBuf> {
        if self.as_docker {
            return Some(config_file::default_file()?.parent()?.to_owned());
        }
        let home = || Some(orc_base::os::home()?.join(".config"));
        let base = variable("XDG_CONFIG_HOME").map(PathBuf::from).or_else(home);
        Some(base?.join("orc"))
    }

    /// Reads a `DOCKER_*` variable, only if orc was invoked as `docker`.
    pub(crate) fn docker_variable(&self, name: &str) -> Option<String> {
        variable(name).filter(|_| self.as_docker)
    }

    /// The TLS settings of the default context; `None` for no TLS.
    pub(crate) fn tls_settings(&self) -> Option<Tls> {
        let verify = self.tlsverify || self.docker_variable("DOCKER_TLS_VERIFY").is_some();
        if !verify && !self.tls && self.docker_variable("DOCKER_TLS").is_none() {
            return None;
        }
        let directory = self.docker_variable("DOCKER_CERT_PATH").map(PathBuf::from);
        let directory = directory.or_else(|| self.directory());
        let found = directory
            .as_deref()
            .map(Tls::in_directory)
            .unwrap_or_default();
        Some(Tls {
            ca: self.tlscacert.clone().or(found.ca),
            cert: self.tlscert.clone().or(found.cert),
            key: self.tlskey.clone().or(found.key),
            skip_verify: !verify,
        })
    }
}

/// An environment variable, unless it is unset or empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
