//! The containers that the names of a command stand for, and running an action on each.
//!
//! A cluster restarts a container that it has not stopped itself. So what starts, stops or removes one of its
//! services is a change to the project, as in the Compose command of the same name.

use futures_util::future::join_all;
use orc_base::{Error, Kind, Result};
use orc_commands::exit::Outcome;
use orc_compose::job::request::Change;
use orc_host::Host;
use orc_host::container::Container;
use orc_terminal::out;
use orc_terminal::progress::Mode;

use crate::batch::report;
use crate::project::ProjectFlags;
use crate::session::Session;

/// A container that a name stands for.
pub(crate) struct Found {
    /// The name as it was given, or that of a replica.
    pub(super) name: String,
    /// A name or ID that the daemon knows. Empty for a replica that has no container.
    pub(super) handle: String,
    pub(super) container: Container,
    /// The service, if it runs on a cluster.
    pub(super) cluster_service: Option<String>,
}

impl Found {
    pub(super) fn new(container: &Container, name: &str, handle: &str) -> Self {
        Self {
            name: name.to_owned(),
            handle: handle.to_owned(),
            container: container.clone(),
            cluster_service: None,
        }
    }

    /// What to call the container in a request.
    pub(crate) fn id(&self) -> Result<&str> {
        match &self.cluster_service {
            Some(service) if self.handle.is_empty() => Err(Error::conflict(format!(
                "{} has no container, because it is stopped or pending on the cluster: see `orc why {service}`",
                self.name
            ))),
            _ => Ok(&self.handle),
        }
    }
}

/// How a command works through several containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Concurrent,
    /// In the order of the arguments, because a container may need the links or namespaces of an earlier one.
    Sequential,
}

pub(crate) struct Selection<'a> {
    session: &'a Session,
    flags: ProjectFlags,
    /// In the order of the arguments.
    pub(super) found: Vec<Result<Found>>,
    /// The replicas on the cluster need no further action.
    is_cluster_changed: bool,
    /// Confirms the questions of a change on the cluster.
    pub(super) yes: bool,
}

impl<'a> Selection<'a> {
    pub(super) fn new(
        session: &'a Session,
        flags: ProjectFlags,
        found: Vec<Result<Found>>,
    ) -> Self {
        Self {
            session,
            flags,
            found,
            is_cluster_changed: false,
            yes: false,
        }
    }

    /// Fails if any name was not found.
    pub(crate) fn ids(&self) -> Result<Vec<String>> {
        let id = |found: &Result<Found>| Ok(found.as_ref().map_err(Error::clone)?.id()?.to_owned());
        self.found.iter().map(id).collect()
    }

    /// Fails unless there is exactly one container. `verb` is what cannot be done to several.
    pub(crate) fn only(&self, verb: &str) -> Result<&str> {
        if let [found] = &self.found[..] {
            return found.as_ref().map_err(Error::clone)?.id();
        }
        let first = self.found.iter().flatten().next();
        let example = first.map(|found| format!(", such as {}", found.name));
        Err(Error::invalid(format!(
            "cannot {verb} multiple containers at once: name one{}",
            example.unwrap_or_default()
        )))
    }

    fn cluster_services(&self) -> Vec<String> {
        let all = self.found.iter().flatten();
        let mut services = Vec::from_iter(all.filter_map(|found| found.cluster_service.clone()));
        services.dedup();
        services
    }

    /// Fails if a service runs on a cluster, where `what` is not possible.
    pub(crate) fn reject_cluster(&self, what: &str, advice: &str) -> Result<()> {
        match self.cluster_services().first() {
            Some(service) => Err(Error::unsupported(format!(
                "{what} is not supported for service `{service}`, which runs on the cluster: {advice}"
            ))),
            None => Ok(()),
        }
    }

    /// Submits `change` for the services that run on a cluster. Later actions skip their replicas.
    pub(super) async fn change_cluster(
        &mut self,
        change: impl FnOnce(Vec<String>) -> Change,
    ) -> Result<()> {
        let services = self.cluster_services();
        if services.is_empty() {
            return Ok(());
        }
        (self.flags.cluster, self.flags.progress) = (true, Mode::Quiet);
        // The search for the names has printed the warnings about the files.
        let (project, _) = out::collect_notes(async { self.flags.load_existing(&services) }).await;
        let project = self.flags.or_running(self.session, project).await?;
        let context = self.flags.open_for_change(self.session, &project).await?;
        context.with_yes(self.yes).submit(change(services)).await?;
        self.is_cluster_changed = true;
        Ok(())
    }

    /// Runs `action` on each container and prints its name. A container already in the target state is not an
    /// error.
    pub(super) async fn for_each(
        &self,
        order: Order,
        action: impl AsyncFn(&dyn Host, &str) -> Result<()>,
    ) -> Outcome {
        self.print_each(order, async |host, found| {
            match action(host, found.id()?).await {
                Err(error) if error.kind() != Kind::Unchanged => Err(error),
                _ => Ok(found.name.clone()),
            }
        })
        .await
    }

    /// Runs `action` on each container and prints its output or error.
    pub(super) async fn print_each(
        &self,
        order: Order,
        action: impl AsyncFn(&dyn Host, &Found) -> Result<String>,
    ) -> Outcome {
        let host = self.session.host().await?;
        let run = async |found: &Result<Found>| match found {
            Ok(found) if self.is_cluster_changed && found.cluster_service.is_some() => {
                Ok(found.name.clone())
            }
            Ok(found) => action(&*host, found).await,
            Err(error) => Err(error.clone()),
        };
        if order == Order::Concurrent {
            return report(join_all(self.found.iter().map(run)).await);
        }
        let mut results = Vec::new();
        for found in &self.found {
            results.push(run(found).await);
        }
        report(results)
    }
}
