//! Selects the daemon that a command talks to.
//!
//! The first that is set wins: `--context`; `--kubeconfig`; `--host` or `ORC_HOST`; `DOCKER_HOST` and `DOCKER_CONTEXT`
//! when called as `docker`, and otherwise `ORC_CONTEXT`; `--data-root` or `--run-root`; the context of
//! `context use`; the local daemon.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_apply::kubeconfig::{self, Access};
use orc_base::{Error, Result};
use orc_commands::remote::address::{Address, DOCKER_SOCKET};
use orc_commands::remote::context::{DEFAULT, Store};
use orc_commands::remote::endpoint::Endpoint;
use orc_commands::settings::warn_once;
use parking_lot::Mutex;

use crate::client_flags::variable;
use crate::endpoint::DaemonEndpoint;

impl DaemonEndpoint {
    pub(crate) fn contexts(&self) -> Result<Store> {
        let directory = self.client.directory();
        directory
            .map(Store::new)
            .ok_or_else(|| Error::invalid("cannot locate the contexts: set HOME"))
    }

    /// The context in use, which need not exist.
    pub(crate) fn context_name(&self) -> String {
        let stored = || {
            // Like Docker, continue if the configuration file cannot be read.
            let current = self.contexts().ok()?.current();
            let warn = |error: &Error| warn_once(&format!("using the default context: {error}"));
            current.inspect_err(warn).ok()?
        };
        let has_roots = self.data_root.is_some() || self.run_root.is_some();
        let name = self.explicit_context();
        name.or_else(|| if has_roots { None } else { stored() })
            .unwrap_or_else(|| DEFAULT.into())
    }

    /// The members of the context in use, if it is a group.
    pub(crate) fn group_members(&self) -> Option<Vec<String>> {
        let name = Some(self.context_name())
            .filter(|name| name != DEFAULT && self.client.kubeconfig().is_none())?;
        Some(self.contexts().ok()?.get(&name).ok()?.members()).filter(|members| !members.is_empty())
    }

    /// The selected context, if it is a member of a group.
    pub(crate) fn member_name(&self) -> Option<String> {
        self.member_and_peers().map(|(name, _)| name)
    }

    /// Like [`Self::member_name`], with all members of its groups.
    pub(crate) fn member_and_peers(&self) -> Option<(String, Vec<String>)> {
        // The default context also stands for whichever daemon a variable names.
        let name = Some(self.context_name()).filter(|name| {
            self.client.kubeconfig().is_none() && (name != DEFAULT || self.client.context.is_some())
        })?;
        let contexts = self.contexts().ok()?.list().ok()?;
        let groups = contexts.iter().map(|group| group.members());
        let peers = Vec::from_iter(groups.filter(|members| members.contains(&name)).flatten());
        (!peers.is_empty()).then_some((name, peers))
    }

    /// The context that a flag or a variable selects.
    pub(crate) fn explicit_context(&self) -> Option<String> {
        let flag = self.client.context.clone().filter(|name| !name.is_empty());
        let name = if self.client.as_docker {
            "DOCKER_CONTEXT"
        } else {
            "ORC_CONTEXT"
        };
        flag.or_else(|| self.explicit_host().map(|_| DEFAULT.into()))
            .or_else(|| variable(name))
    }

    pub(crate) fn explicit_host(&self) -> Option<String> {
        let from_flag = self.host.clone().filter(|host| !host.is_empty());
        from_flag.or_else(|| self.client.docker_variable("DOCKER_HOST"))
    }

    pub(crate) fn context_endpoint(&self, context: &str) -> Result<Endpoint> {
        if context != DEFAULT {
            let store = self.contexts()?;
            let stored = store.get(context)?;
            if let Some(member) = stored.members().first() {
                return Err(Error::invalid(format!(
                    "context `{context}` is a group, which supports only up, plan, ps, logs, apply, delete and down: select a member, as in `--context {member}`"
                )));
            }
            if store.kubeconfig(&stored).is_some() {
                return Err(Error::invalid(format!(
                    "context `{context}` holds a kubeconfig, not the address of a daemon"
                )));
            }
            return Ok(store.endpoint(&stored));
        }
        let host = match self.explicit_host() {
            Some(host) => host,
            None => format!("unix://{}", orc_base::os::to_slash(self.socket()?)),
        };
        Ok(Endpoint::new(host, self.client.tls_settings()))
    }

    /// The file of `--kubeconfig`, or else that of the context in use.
    pub(crate) fn kubeconfig(&self) -> Option<PathBuf> {
        self.client.kubeconfig().cloned().or_else(|| {
            let name = Some(self.context_name()).filter(|name| name != DEFAULT)?;
            let store = self.contexts().ok()?;
            store.kubeconfig(&store.get(&name).ok()?)
        })
    }

    /// The cluster address and credentials from [`Self::kubeconfig`].
    pub(crate) fn kubeconfig_access(&self) -> Result<Option<Access>> {
        let Some(file) = self.kubeconfig() else {
            return Ok(None);
        };
        if self.client.kubeconfig().is_some() && self.explicit_host().is_some() {
            return Err(Error::invalid(
                "`--kubeconfig` (ORC_KUBECONFIG) conflicts with `--host` (ORC_HOST): remove one of them",
            ));
        }
        // The file may be a pipe, which can be read only once.
        static LOADED: Mutex<BTreeMap<PathBuf, Result<Access>>> = Mutex::new(BTreeMap::new());
        let mut loaded = LOADED.lock();
        let access = loaded.entry(file).or_insert_with_key(|file| {
            kubeconfig::access(&kubeconfig::load(std::slice::from_ref(file))?, None)
        });
        access.clone().map(Some)
    }

    /// The selected daemon, or `None` if it is the local one, which a command may start.
    pub fn remote(&self) -> Result<Option<Endpoint>> {
        if let Some(access) = self.kubeconfig_access()? {
            return Ok(Some(Endpoint::new(access.server, None)));
        }
        if self.client.context.is_some()
            && !self.client.is_context_implied
            && self.host.is_some()
            && self.host.as_deref() != std::env::var("ORC_HOST").ok().as_deref()
        {
            return Err(Error::invalid(
                "`--context` conflicts with `--host`: remove one of them",
            ));
        }
        let endpoint = self.context_endpoint(&self.context_name())?;
        let is_local = match (endpoint.host.parse::<Address>()?, self.socket()) {
            (Address::Unix(socket), Ok(local_socket)) => is_same_socket(&socket, &local_socket),
            _ => false,
        };
        Ok((!is_local || !endpoint.other_hosts.is_empty()).then_some(endpoint))
    }

    /// Rejects a command that would act on this host while another daemon is selected.
    pub fn require_local(&self, command: &str) -> Result<()> {
        match self.remote()? {
            None => Ok(()),
            Some(endpoint) => Err(Error::invalid(format!(
                "`orc {command}` acts on this host, but the selected daemon is {}: run it on that host, or select the local daemon",
                endpoint.host
            ))),
        }
    }

    /// `alias docker=orc` must not silently send a command for another host to this one.
    pub(crate) fn warn_ignored_docker_host(&self, remote: Option<&Endpoint>) {
        if let Some(host) = variable("DOCKER_HOST")
            && matches!(
                host.parse::<Address>(),
                Ok(Address::Ssh(_) | Address::Tcp { .. })
            )
            && self.explicit_context().is_none()
            && remote.is_none_or(|endpoint| endpoint.host != host)
        {
            let used = remote.map_or("the local daemon", |endpoint| endpoint.host.as_str());
            warn_once(&format!(
                "DOCKER_HOST={host} is ignored, and this command uses {used}: set ORC_HOST to use that address, or ORC_CONTEXT to silence this warning"
            ));
        }
    }
}

/// Docker's default socket path counts as orc's as long as no other engine has created it.
fn is_same_socket(socket: &Path, local_socket: &Path) -> bool {
    let is_default = socket == Path::new(DOCKER_SOCKET) || socket == Path::new("/run/docker.sock");
    socket == local_socket
        || match socket.canonicalize() {
            Ok(real) => local_socket
                .canonicalize()
                .is_ok_and(|local_socket| local_socket == real),
            Err(_) => is_default,
        }
}
