//! One pod: takes in what happens to it, decides, has it done, and tells the cluster.
//!
//! ```text
//! mail, ends of operations, time ──▶ Known ──▶ decide ──▶ operations (each a task of its own)
//!                                       └────▶ status ──▶ one patch at a time
//! ```
//!
//! Operations on the machine go on to their end even when this is dropped.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use orc_base::metrics::Held;
use orc_base::{Error, Result, Time};
use orc_kube::kinds::POD;
use orc_kube::pod_rules::is_static;
use orc_kube::{Object, Patch, Subresource, Target, WriteOptions};
use serde_json::{Value, json};

use crate::agent::attempt::Attempt;
use crate::agent::execute::outcome::Outcome;
use crate::agent::execute::run::{Job, carry};
use crate::agent::execute::see::see;
use crate::agent::known::{Known, Wanted};
use crate::agent::life::decide::decide;
use crate::agent::life::operation::{Operation, Step};
use crate::agent::mailbox::Mailbox;
use crate::agent::restart::Next;
use crate::agent::shared::Shared;
use crate::agent::status::{patch, phase};
use crate::agent::tell;
use crate::agent::unit::DesiredPod;
use crate::informer::plain;
use crate::metrics;
use crate::object::Facts;

/// How long to wait when nothing has a time.
const CALM: Duration = Duration::from_secs(3600);
/// Timers stand still while the host is suspended, but tokens expire.
const MAX_SLEEP: Duration = Duration::from_secs(60);
/// How long to wait with the next try after the cluster did not take a status.
const UNTOLD: Duration = Duration::from_secs(1);
/// How long a write may take.
const WRITE: Duration = Duration::from_secs(10);

/// The end of something.
enum Done {
    /// An operation.
    Did(Box<(Operation, Option<Outcome>)>),
    /// A write of the status.
    Told(Result<Object>),
}

/// Who cares for one pod.
pub(crate) struct Worker {
    shared: Arc<Shared>,
    uid: String,
    mail: Arc<Mailbox>,
    known: Known,
    work: FuturesUnordered<BoxFuture<'static, Done>>,
    /// A write of the status is under way.
    telling: bool,
    /// Since when there is something to tell.
    untold: Option<Time>,
    /// No write before this time.
    silent: Time,
    /// Since when this pod is cared for.
    since: Time,
    /// Counts it as long as it runs.
    runs: Option<Held>,
}

impl Worker {
    /// For the pod with this uid.
    pub(crate) fn new(shared: Arc<Shared>, uid: String, mail: Arc<Mailbox>) -> Self {
        Self {
            since: shared.now(),
            runs: None,
            shared,
            uid,
            mail,
            known: Known::default(),
            work: FuturesUnordered::new(),
            telling: false,
            untold: None,
            silent: Time::EPOCH,
        }
    }

    /// Works until nothing of the pod is left.
    pub(crate) async fn run(mut self) {
        loop {
            self.read_mail().await;
            let now = self.shared.now();
            // First: some deeds wait until the cluster knows of those before them.
            let tells = self.tell(now);
            let decision = decide(&self.known, now);
            if decision.over {
                return;
            }
            for step in decision.steps {
                self.begin(step);
            }
            let next = [decision.again, tells].into_iter().flatten().min();
            let wait = next.map_or(CALM, |next| next.since(now).min(MAX_SLEEP));
            tokio::select! {
                () = self.mail.arrived() => {}
                Some(done) = self.work.next() => self.settle(done),
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    async fn read_mail(&mut self) {
        let mail = self.mail.take();
        let now = self.shared.now();
        if let Some(observed) = mail.observed {
            self.known.sandbox = observed.sandbox;
            self.known.volumes = observed.volumes;
            for attempt in observed.attempts {
                self.known.see(attempt, now);
            }
        }
        match mail.wanted {
            Some(Wanted::Pod(wish)) => self.want(&wish, now),
            Some(gone @ Wanted::Gone { .. }) => self.known.wanted = gone,
            Some(Wanted::Unknown) | None => {}
        }
        let mut changed = mail.changed;
        if mail.unsure {
            let there = self.known.attempts.values().filter(|one| !one.is_lost());
            changed.extend(there.map(|attempt| attempt.id.clone()));
        }
        for id in changed {
            self.look_at(&id).await;
        }
    }

    fn want(&mut self, wish: &Arc<DesiredPod>, now: Time) {
        let before = self.known.wish();
        let old = before.is_some_and(|before| before.version >= wish.version);
        if old || matches!(self.known.wanted, Wanted::Gone { .. }) {
            return;
        }
        let first = before.is_none();
        self.known.want(wish, now);
        self.known.wanted = Wanted::Pod(wish.clone());
        if first {
            self.known.miss(wish, now);
            let unheard = self.known.recall(wish);
            self.mail.put(|mail| mail.changed.extend(unheard));
            // Their probes need to know what is wanted.
            for attempt in self.known.attempts.clone().into_values() {
                self.known.see(attempt, now);
            }
        }
    }

    /// Something happened to a container.
    async fn look_at(&mut self, id: &str) {
        let now = self.shared.now();
        let wish = self.known.wish().cloned();
        let host = &*self.shared.parts.host;
        match see(host, &self.uid, id, wish.as_deref()).await {
            Ok(Some(attempt)) => {
                self.remark(&attempt, now);
                self.known.see(attempt, now);
            }
            Ok(None) => self.known.lose(id),
            Err(error) => tracing::warn!(%error, container = id, "failed to inspect the container"),
        }
    }

    /// Tells when a container that ended has to wait for its next start.
    fn remark(&self, attempt: &Attempt, now: Time) {
        let before = self.known.attempts.get(&attempt.id);
        if attempt.exit().is_none() || before.is_some_and(|before| before.exit().is_some()) {
            return;
        }
        let Some(wish) = self.known.wish() else {
            return;
        };
        let mut units = wish.units.iter();
        let Some(unit) = units.find(|unit| unit.name() == attempt.mark.unit) else {
            return;
        };
        let next = crate::agent::restart::next(unit, wish.policy(), Some(attempt), false);
        if matches!(next, Next::Start { at, .. } if at > now) && wish.leaves_within().is_none() {
            let (name, pod) = (unit.name(), &wish.pod);
            let text = format!(
                "Back-off restarting failed container {name} in pod {}_{}({})",
                pod.name(),
                pod.namespace(),
                pod.uid()
            );
            self.shared.note(pod, true, "BackOff", text);
        }
    }

    fn begin(&mut self, step: Step) {
        tracing::debug!(pod = %self.uid, %step, "agent");
        let operation = step.operation;
        if let (Operation::Stop { unit, again, .. }, Some(wish)) = (&operation, self.known.wish()) {
            let text = match again {
                true => format!("Container {unit} will be restarted: {}", step.cause),
                false => format!("Stopping container {unit}"),
            };
            self.shared.note(&wish.pod, false, "Killing", text);
        }
        let job = Job {
            shared: self.shared.clone(),
            uid: self.uid.clone(),
            known: self.known.clone(),
        };
        self.known.begin(&operation);
        let own = operation.clone();
        let work = async move { carry(job, &own).await };
        let work = tokio::spawn(tracing::Instrument::in_current_span(work));
        // A panic is a bug, and tried again later as any other failure.
        let work = work.map(|ended| ended.unwrap_or(Some(Outcome::Broken)));
        let work = work.map(|outcome| Done::Did(Box::new((operation, outcome))));
        self.work.push(work.boxed());
    }

    fn settle(&mut self, done: Done) {
        let now = self.shared.now();
        match done {
            Done::Did(did) => {
                let (operation, outcome) = *did;
                if let (
                    Operation::Probe { unit, id, purpose },
                    Some(Outcome::Probed { well, asked }),
                ) = (&operation, &outcome)
                {
                    self.probed(unit, id, *purpose, well, *asked, now);
                }
                // What ends at once has ended before anybody tells of it.
                if let Some(Outcome::Started {
                    attempt: Some(attempt),
                    ..
                }) = &outcome
                {
                    self.remark(attempt, now);
                    // The container may have exited since the operation inspected it, and that
                    // event may be handled already. Inspect it again before deciding anything.
                    self.mail.put(|mail| mail.change(&attempt.id));
                }
                self.known.learn(&operation, outcome, now);
            }
            Done::Told(result) => self.told(result, now),
        }
    }

    fn probed(
        &mut self,
        unit: &str,
        id: &str,
        purpose: crate::agent::probe::track::Purpose,
        well: &Result<()>,
        asked: Time,
        now: Time,
    ) {
        let Some(wish) = self.known.wish().cloned() else {
            return;
        };
        let mut units = wish.units.iter();
        let Some(unit) = units.find(|one| one.name() == unit) else {
            return;
        };
        let Some(probes) = self.known.memory.probes.get_mut(id) else {
            return;
        };
        let counted = probes.learn(purpose, &unit.container, well.is_ok(), asked, now);
        if let (true, Err(error)) = (counted, well) {
            let text = format!("{} probe failed: {error}", purpose.name());
            self.shared.note(&wish.pod, true, "Unhealthy", text);
        }
    }

    /// Tells the cluster what is new, when it is time; when it is not, returns when it will be.
    fn tell(&mut self, now: Time) -> Option<Time> {
        let wish = self.known.wish()?.clone();
        let leaves = wish.leaves_within().is_some();
        if leaves && self.known.is_clear() {
            self.known.memory.told = true;
            if is_static(&self.uid) {
                self.known.wanted = Wanted::Gone {
                    since: now,
                    is_deleted: true,
                };
            }
            return None;
        }
        let status = phase::status(
            &self.known,
            &wish,
            self.shared.parts.address,
            self.since,
            now,
        );
        let old = &wish.object["status"];
        self.count(old, &status, now);
        let changed = patch::patch(old, &status);
        self.known.memory.told = changed.is_none();
        let Some(changed) = changed else {
            self.untold = None;
            return None;
        };
        if self.telling {
            return None;
        }
        let since = *self.untold.get_or_insert(now);
        let due = since
            .plus(tell::patience(&wish, old, &status))
            .max(self.silent);
        if due > now {
            return Some(due);
        }
        self.telling = true;
        self.untold = None;
        let write = if is_static(&self.uid) {
            let pod = self.shared.statics.set_status(&self.uid, status);
            std::future::ready(pod.ok_or_else(|| Error::not_found("the static pod is gone")))
                .boxed()
        } else {
            write(self.shared.clone(), wish, changed).boxed()
        };
        self.work.push(write.map(Done::Told).boxed());
        None
    }

    /// Counts pods that run, and how long they took to.
    fn count(&mut self, old: &Value, new: &Value, now: Time) {
        let runs = new["phase"] == "Running";
        if runs && self.runs.is_none() {
            self.runs = Some(metrics::RUNNING.hold(&[]));
            // After a restart of the agent it runs since long ago.
            if old["phase"] != "Running" {
                metrics::STARTS.observe(&[], now.since(self.since));
            }
        }
        if !runs {
            self.runs = None;
        }
    }

    fn told(&mut self, result: Result<Object>, now: Time) {
        self.telling = false;
        let read = result.and_then(|object| DesiredPod::read(plain(object)));
        match read {
            Ok(wish) => self.want(&Arc::new(wish), now),
            Err(error) => {
                tracing::debug!(%error, pod = %self.uid, "failed to update pod status");
                self.silent = now.plus(UNTOLD);
            }
        }
    }
}

/// Writes what is new in the status of this very pod.
async fn write(shared: Arc<Shared>, wish: Arc<DesiredPod>, status: Value) -> Result<Object> {
    let pod = &wish.pod;
    let target = Target::new(&POD, pod.namespace(), pod.name()).below(Subresource::Status);
    let patch = Patch::Strategic(json!({ "metadata": { "uid": pod.uid() }, "status": status }));
    let options = WriteOptions::by("kubelet");
    let write = shared.parts.objects.patch(&target, &patch, &options);
    match tokio::time::timeout(WRITE, write).await {
        Ok(written) => Ok(written?.object),
        Err(_) => Err(Error::timeout("the API server did not respond")),
    }
}
