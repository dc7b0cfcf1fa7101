//! The watch loop: executes the actions that file changes trigger.
//!
//! `orc_compose::watch` decides the actions. A failure is printed and watching continues, because the next
//! change may fix it. A new container receives all the files that were synced to its predecessors, regardless
//! of what replaced them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::StreamExt;
use orc_base::{Error, Kind, Result};
use orc_compose::model::Project;
use orc_compose::watch::decide::{
    Action, Change, ChangeKind, Operation, Sync, initial_sync, plan_operations,
};
use orc_compose::watch::rule::Rule;
use orc_compose::watch::rules::rules;
use orc_host::Host;
use orc_host::exec::ExecSpec;
use orc_host::stream::Output;
use orc_terminal::prefix::Prefixes;
use orc_terminal::{escape, out};

use crate::context::ProjectContext;
use crate::watch::backend::{Backend, Replica};
use crate::watch::notify::{DEBOUNCE_DELAY, Listener, MAX_PENDING_BATCHES, WatchEvent, listen};
use crate::watch::patterns::warning;
use crate::watch::send::send;

/// The watch rules and their file watcher. Changes are recorded from the moment it is created.
pub struct Watch {
    rules: Vec<Rule>,
    listener: Listener,
    /// The existing files of rules with `initial_sync`. `None` until the initial scan completes.
    initial_files: Option<BTreeSet<Change>>,
    /// The accumulated syncs of each service.
    sent: BTreeMap<String, Sync>,
    /// The IDs of the containers that have received all of those syncs.
    synced_containers: BTreeSet<String>,
    /// The rules that take over once the changes so far have been handled.
    next: Option<(Vec<Rule>, Listener)>,
}

impl Watch {
    /// Also watches the project files that containers receive as copies.
    pub(crate) async fn add_uploaded_files(
        &mut self,
        context: &ProjectContext<'_>,
        up: &orc_compose::plan::Up,
    ) -> Result<()> {
        let rules = crate::watch::backend::rules_for_sent_files(context, up).await?;
        if !rules.is_empty() {
            self.rules.extend(rules);
            self.listener = listen(&self.rules)?;
        }
        Ok(())
    }

    /// Starts watching for `services` and their dependencies, or for all services. Warns about rules that
    /// match nothing.
    pub fn start(project: &Project, services: &[String]) -> Result<Self> {
        Self::with_rules(watch_rules(project, services)?)
    }

    /// Like [`Self::start`], for an edited project, which may have no rules left.
    pub(crate) fn restart(project: &Project, services: &[String]) -> Result<Self> {
        let selected = project.with_dependencies(&project.select(services)?);
        let mut sections = selected
            .iter()
            .filter_map(|name| project.service(name)?.develop.as_ref());
        if sections.any(|develop| !develop.watch.is_empty()) {
            Self::start(project, services)
        } else {
            Self::with_rules(Vec::new())
        }
    }

    fn with_rules(rules: Vec<Rule>) -> Result<Self> {
        Ok(Self {
            listener: listen(&rules)?,
            rules,
            initial_files: None,
            sent: BTreeMap::new(),
            synced_containers: BTreeSet::new(),
            next: None,
        })
    }

    /// Changes to the rules of `next`, and keeps what has been synced.
    pub(crate) fn continue_with(&mut self, next: Self) {
        self.next = Some((next.rules, next.listener));
    }
}

/// The watch rules of `services`. Warns about each rule that matches nothing.
pub fn watch_rules(project: &Project, services: &[String]) -> Result<Vec<Rule>> {
    let watched = rules(project, services)?;
    watched.warnings.iter().for_each(|note| out::warning(note));
    for rule in &watched.rules {
        if let Some(text) = warning(rule)? {
            out::warning(&text);
        }
    }
    Ok(watched.rules)
}

/// Applies file changes to a project's containers.
pub struct Runner<'w, S> {
    backend: S,
    host: Arc<dyn Host>,
    watch: &'w mut Watch,
    prefixes: Prefixes,
    as_docker: bool,
}

impl<'w, S: Backend> Runner<'w, S> {
    pub fn new(context: &ProjectContext<'_>, backend: S, watch: &'w mut Watch) -> Self {
        Self {
            backend,
            host: Arc::clone(&context.host),
            watch,
            prefixes: Prefixes::new(context.options.ansi.stdout(), false, false),
            as_docker: context.project.as_docker,
        }
    }

    fn print_status(&self, text: &str) {
        print_status(self.as_docker, text);
    }

    /// Runs until `end` completes, but finishes the action in progress. Fails if the file watcher does, or the daemon is
    /// gone.
    pub async fn run<T>(mut self, end: impl Future<Output = T>) -> Result<T> {
        let (mut starts, mut end) = (self.backend.watch_starts().await?, std::pin::pin!(end));
        if let Some((rules, listener)) = self.watch.next.take() {
            self.change_rules(rules, listener).await?;
        } else if self.watch.initial_files.is_some() {
            self.catch_up_all().await?;
        }
        loop {
            tokio::select! {
                value = &mut end => return Ok(value),
                event = self.watch.listener.events.recv() => match event {
                    Some(event) => self.handle_event(event).await?,
                    None => return Err(Error::internal("the file watcher stopped unexpectedly")),
                },
                started = starts.next(), if self.watch.initial_files.is_some() => match started {
                    Some(replica) => self.catch_up(&replica?).await,
                    None => {
                        return Err(Error::unavailable("the daemon closed the event stream"));
                    }
                },
            }
        }
    }

    /// The old listener still has what changed before the new one began, such as the rest of a Git checkout.
    async fn change_rules(&mut self, rules: Vec<Rule>, listener: Listener) -> Result<()> {
        for _ in 0..MAX_PENDING_BATCHES {
            let event = tokio::time::timeout(DEBOUNCE_DELAY, self.watch.listener.events.recv());
            let Ok(Some(event)) = event.await else { break };
            self.handle_event(event).await?;
        }
        let watch = &mut *self.watch;
        let initial = |rules: &[Rule]| {
            let initial = rules.iter().filter(|rule| rule.initial_sync);
            Vec::from_iter(
                initial.map(|it| (it.to_string(), it.ignore.clone(), it.include.clone())),
            )
        };
        if initial(&rules) != initial(&watch.rules) {
            watch.synced_containers.clear();
        }
        (watch.rules, watch.listener, watch.initial_files) = (rules, listener, None);
        Ok(())
    }

    async fn catch_up_all(&mut self) -> Result<()> {
        for container in self.backend.replicas().await? {
            self.catch_up(&container).await;
        }
        Ok(())
    }

    async fn handle_event(&mut self, event: WatchEvent) -> Result<()> {
        match event {
            WatchEvent::Initial(all) => {
                self.track_initial_files(&all);
                self.print_status("Watch enabled");
                self.catch_up_all().await?;
            }
            WatchEvent::Changes(changes) => {
                self.track_initial_files(&changes);
                for operation in plan_operations(&self.watch.rules, &changes) {
                    self.print_status(&operation.to_string());
                    self.execute(&operation).await;
                }
            }
            WatchEvent::Warning(text) => out::warning(&text),
            WatchEvent::Failed(error) => return Err(error.within("watch files")),
        }
        Ok(())
    }

    /// Updates the set of files that new containers receive.
    fn track_initial_files(&mut self, changes: &[Change]) {
        let has_initial_sync = |change: &&Change| {
            let rule = self.watch.rules.get(change.rule);
            rule.is_some_and(|rule| rule.initial_sync)
        };
        let all = self.watch.initial_files.get_or_insert_default();
        for change in changes.iter().filter(has_initial_sync) {
            let present = Change {
                kind: ChangeKind::Modified,
                ..change.clone()
            };
            match change.kind {
                ChangeKind::Modified => all.insert(present),
                ChangeKind::Removed => all.remove(&present),
            };
        }
    }

    async fn service_replicas(&self, service: &str) -> Result<Vec<Replica>> {
        let mut replicas = self.backend.replicas().await?;
        replicas.retain(|replica| replica.service == service);
        Ok(replicas)
    }

    /// Sends a new container the files that it missed.
    async fn catch_up(&mut self, container: &Replica) {
        if !self.watch.synced_containers.insert(container.id.clone()) {
            return;
        }
        let service = &container.service;
        let present: Vec<Change> = self.watch.initial_files.iter().flatten().cloned().collect();
        let sent = self.watch.sent.get(service).cloned().unwrap_or_default();
        let Some(operation) = initial_sync(&self.watch.rules, service, &present, &sent) else {
            return;
        };
        self.print_status(&operation.to_string());
        if let Action::Sync(sync) = &operation.action {
            self.sync_to(container, sync).await;
        }
    }

    async fn execute(&mut self, operation: &Operation) {
        let result = match &operation.action {
            Action::Rebuild(services) => self.rebuild(services).await,
            Action::Sync(sync) => self.sync(sync).await,
            Action::Restart(services) => self.backend.restart(services).await,
            Action::Exec { service, spec } => self.exec(service, spec).await,
        };
        if let Err(error) = result {
            self.print_status(&format!("{} failed: {error}", operation.action));
        }
    }

    async fn sync(&mut self, sync: &Sync) -> Result<()> {
        let sent = self.watch.sent.entry(sync.service.clone()).or_default();
        sent.service.clone_from(&sync.service);
        sent.merge(sync);
        let containers = self.service_replicas(&sync.service).await;
        let containers = containers.inspect_err(|_| self.watch.synced_containers.clear())?;
        if containers.is_empty() {
            self.print_status(&format!("{} has no container yet", sync.service));
        }
        for container in containers {
            self.sync_to(&container, sync).await;
        }
        Ok(())
    }

    async fn sync_to(&mut self, container: &Replica, sync: &Sync) {
        match send(&*self.host, &container.id, sync).await {
            // The container was removed, and its replacement will catch up.
            Err(error) if error.kind() == Kind::NotFound => {}
            Err(error) => {
                self.print_status(&format!("sync to {} failed: {error}", container.name));
                if matches!(error.kind(), Kind::Unavailable | Kind::Timeout) {
                    // It catches up the next time that it is seen.
                    self.watch.synced_containers.remove(&container.id);
                }
            }
            Ok(()) => {}
        }
    }

    async fn rebuild(&self, services: &BTreeSet<String>) -> Result<()> {
        if !self.backend.rebuild(services).await? {
            self.print_status("the image is unchanged");
        }
        Ok(())
    }

    /// Runs a command in each running container of a service, sequentially.
    async fn exec(&mut self, service: &str, spec: &ExecSpec) -> Result<()> {
        for container in self.service_replicas(service).await? {
            if !container.is_running {
                continue;
            }
            let name = &container.name;
            let code = self.exec_in(&container, spec).await?;
            if code != 0 {
                self.print_status(&format!("exec in {name} exited with code {code}"));
            }
        }
        Ok(())
    }

    async fn exec_in(&mut self, container: &Replica, spec: &ExecSpec) -> Result<i32> {
        let name = &container.name;
        let exec = self.host.create_exec(&container.id, spec).await?;
        let mut output = self.host.start_exec(&exec, false).await?.output;
        let mut lines: BTreeMap<bool, Vec<u8>> = BTreeMap::new();
        while let Some(chunk) = output.next().await {
            let chunk = chunk?;
            let is_error = chunk.output == Output::Stderr;
            let pending = lines.entry(is_error).or_default();
            pending.extend_from_slice(&chunk.bytes);
            while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = pending.drain(..=end).collect();
                print_output(&mut self.prefixes, name, &line, is_error);
            }
            if pending.len() > MAX_LINE_BYTES {
                print_output(&mut self.prefixes, name, &std::mem::take(pending), is_error);
            }
        }
        for (is_error, rest) in lines.into_iter().filter(|(_, rest)| !rest.is_empty()) {
            print_output(&mut self.prefixes, name, &rest, is_error);
        }
        let inspected = self.host.inspect_exec(&exec).await?;
        Ok(inspected.exit_code.unwrap_or(0))
    }
}

/// Longer lines are split.
const MAX_LINE_BYTES: usize = 16 << 10;

fn print_output(prefixes: &mut Prefixes, name: &str, line: &[u8], is_error: bool) {
    let bytes = prefixes.line(name, orc_base::Time::EPOCH, line);
    match is_error {
        true => out::error_bytes(&bytes),
        false => out::bytes(&bytes),
    }
}

/// Prints a watch status line. Programs that drive `docker compose watch` wait for it on stdout.
pub fn print_status(as_docker: bool, text: &str) {
    if as_docker {
        out::line(&escape::line(text));
    } else {
        out::note(&format!("\u{29bf} {}", escape::line(text)));
    }
}
