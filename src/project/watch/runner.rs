//! Carries out what changes of files lead to, for as long as somebody watches.
//!
//! Decides nothing: `orc_compose::watch` does. What fails is said, and watching goes on: the next change
//! may be the one that mends it. A container that is new is sent what the ones before it were, whoever
//! replaced them.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use futures_util::StreamExt;
use orc_base::{Error, Kind, Result};
use orc_compose::model::Project;
use orc_compose::watch::decide::{Action, Change, Now, Operation, Sync, decide, renew};
use orc_compose::watch::rule::Rule;
use orc_compose::watch::rules::rules;
use orc_host::Host;
use orc_host::exec::ExecSpec;
use orc_host::stream::Output;
use orc_ui::prefix::Prefixes;
use orc_ui::{escape, out};

use crate::execute::Work;
use crate::watch::notify::{Heard, Listener, listen};
use crate::watch::patterns::remark;
use crate::watch::send::send;
use crate::watch::stage::{Replica, Stage};

/// What is watched. Changes are heard from the moment this is made.
pub struct Watch {
    rules: Vec<Rule>,
    listener: Listener,
}

impl Watch {
    /// Also watches the project files of which containers see only copies.
    pub(crate) async fn add_sent_files(
        &mut self,
        work: &Work<'_>,
        wanted: &orc_compose::plan::Up,
    ) -> Result<()> {
        let rules = crate::files::watch_rules(work, wanted).await?;
        if !rules.is_empty() {
            self.rules.extend(rules);
            self.listener = listen(&self.rules)?;
        }
        Ok(())
    }

    /// Begins to watch for `services` and what they need, or for all; says which rules do nothing.
    pub fn begin(project: &Project, services: &[String]) -> Result<Self> {
        let rules = rules_of(project, services)?;
        Ok(Self {
            listener: listen(&rules)?,
            rules,
        })
    }
}

/// The rules; says about each that does nothing why.
pub fn rules_of(project: &Project, services: &[String]) -> Result<Vec<Rule>> {
    let watched = rules(project, services)?;
    watched.notes.iter().for_each(|note| out::warning(note));
    for rule in &watched.rules {
        if let Some(text) = remark(rule)? {
            out::warning(&text);
        }
    }
    Ok(watched.rules)
}

/// Somebody watches.
pub struct Runner<S> {
    stage: S,
    host: Arc<dyn Host>,
    watch: Watch,
    /// What is there for rules with an initial sync; nothing until all files were seen.
    there: Option<BTreeSet<Change>>,
    /// What each service was sent.
    sent: BTreeMap<String, Sync>,
    /// The ids of containers that were sent all of that.
    known: BTreeSet<String>,
    prefixes: Prefixes,
}

impl<S: Stage> Runner<S> {
    /// Nothing is done yet.
    pub fn new(work: &Work<'_>, stage: S, watch: Watch) -> Self {
        Self {
            stage,
            host: Arc::clone(&work.host),
            watch,
            there: None,
            sent: BTreeMap::new(),
            known: BTreeSet::new(),
            prefixes: Prefixes::new(work.options.ansi.stdout(), false, false),
        }
    }

    /// Goes on until files cannot be watched any more or the daemon is gone, which is the error.
    pub async fn run(mut self) -> Result<Infallible> {
        let mut starts = self.stage.starts().await?;
        loop {
            tokio::select! {
                heard = self.watch.listener.heard.recv() => match heard {
                    Some(heard) => self.hear(heard).await?,
                    None => return Err(Error::internal("the file watcher stopped unexpectedly")),
                },
                started = starts.next(), if self.there.is_some() => match started {
                    Some(replica) => self.welcome(&replica?).await,
                    None => {
                        return Err(Error::unavailable("the daemon closed the event stream"));
                    }
                },
            }
        }
    }

    async fn hear(&mut self, heard: Heard) -> Result<()> {
        match heard {
            Heard::Beginning(all) => {
                self.remember(&all);
                say("Watch enabled");
                for container in self.stage.replicas().await? {
                    self.welcome(&container).await;
                }
            }
            Heard::Changes(changes) => {
                self.remember(&changes);
                for operation in decide(&self.watch.rules, &changes) {
                    say(&operation.to_string());
                    self.carry_out(&operation).await;
                }
            }
            Heard::Note(text) => out::warning(&text),
            Heard::Broken(error) => return Err(error.within("watch files")),
        }
        Ok(())
    }

    /// Keeps what new containers will be sent.
    fn remember(&mut self, changes: &[Change]) {
        let asked = |change: &&Change| {
            let rule = self.watch.rules.get(change.rule);
            rule.is_some_and(|rule| rule.initial_sync)
        };
        let all = self.there.get_or_insert_default();
        for change in changes.iter().filter(asked) {
            let there = Change {
                now: Now::There,
                ..change.clone()
            };
            match change.now {
                Now::There => all.insert(there),
                Now::Gone => all.remove(&there),
            };
        }
    }

    async fn of_service(&self, service: &str) -> Result<Vec<Replica>> {
        let mut replicas = self.stage.replicas().await?;
        replicas.retain(|replica| replica.service == service);
        Ok(replicas)
    }

    /// Sends a container what it missed.
    async fn welcome(&mut self, container: &Replica) {
        if !self.known.insert(container.id.clone()) {
            return;
        }
        let service = &container.service;
        let there: Vec<Change> = self.there.iter().flatten().cloned().collect();
        let sent = self.sent.get(service).cloned().unwrap_or_default();
        let Some(operation) = renew(&self.watch.rules, service, &there, &sent) else {
            return;
        };
        say(&operation.to_string());
        if let Action::Sync(sync) = &operation.action {
            self.deliver(container, sync).await;
        }
    }

    async fn carry_out(&mut self, operation: &Operation) {
        let done = match &operation.action {
            Action::Rebuild(services) => self.rebuild(services).await,
            Action::Sync(sync) => self.sync(sync).await,
            Action::Restart(services) => self.stage.restart(services).await,
            Action::Exec { service, spec } => self.exec(service, spec).await,
        };
        if let Err(error) = done {
            say(&format!("{} failed: {error}", operation.action));
        }
    }

    async fn sync(&mut self, sync: &Sync) -> Result<()> {
        let sent = self.sent.entry(sync.service.clone()).or_default();
        sent.service.clone_from(&sync.service);
        sent.then(sync);
        let containers = self.of_service(&sync.service).await;
        let containers = containers.inspect_err(|_| self.known.clear())?;
        if containers.is_empty() {
            say(&format!("{} has no container yet", sync.service));
        }
        for container in containers {
            self.deliver(&container, sync).await;
        }
        Ok(())
    }

    async fn deliver(&mut self, container: &Replica, sync: &Sync) {
        match send(&*self.host, &container.id, sync).await {
            // Another one will come.
            Err(error) if error.kind() == Kind::NotFound => {}
            Err(error) => {
                say(&format!("sync to {} failed: {error}", container.name));
                if matches!(error.kind(), Kind::Unavailable | Kind::Timeout) {
                    // It is sent what it missed when it is heard of next.
                    self.known.remove(&container.id);
                }
            }
            Ok(()) => {}
        }
    }

    async fn rebuild(&self, services: &BTreeSet<String>) -> Result<()> {
        if !self.stage.rebuild(services).await? {
            say("the image is unchanged");
        }
        Ok(())
    }

    /// Runs a command in all running containers of a service, one after the other.
    async fn exec(&mut self, service: &str, spec: &ExecSpec) -> Result<()> {
        for container in self.of_service(service).await? {
            if !container.runs {
                continue;
            }
            let name = &container.name;
            let code = self.exec_in(&container, spec).await?;
            if code != 0 {
                say(&format!("exec in {name} exited with code {code}"));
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
                show(&mut self.prefixes, name, &line, is_error);
            }
            if pending.len() > MAX_LINE {
                show(&mut self.prefixes, name, &std::mem::take(pending), is_error);
            }
        }
        for (is_error, rest) in lines.into_iter().filter(|(_, rest)| !rest.is_empty()) {
            show(&mut self.prefixes, name, &rest, is_error);
        }
        let ended = self.host.inspect_exec(&exec).await?;
        Ok(ended.exit_code.unwrap_or(0))
    }
}

/// Longer lines are shown in pieces.
const MAX_LINE: usize = 16 << 10;

fn show(prefixes: &mut Prefixes, name: &str, line: &[u8], is_error: bool) {
    let bytes = prefixes.line(name, orc_base::Time::EPOCH, line);
    match is_error {
        true => out::error_bytes(&bytes),
        false => out::bytes(&bytes),
    }
}

/// One line about watching.
pub fn say(text: &str) {
    out::note(&format!("\u{29bf} {}", escape::line(text)));
}
