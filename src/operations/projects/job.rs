//! The inputs, needs and events of one job.
//!
//! Once a job has a need, its result is replaced by that. It then sends no event, and [`Job::check_inputs`] keeps it from
//! changing anything, because it may have planned with a stand-in.

use std::collections::BTreeSet;

use orc_base::{Error, Result};
use orc_compose::converge::{Observer, OperationEvent};
use orc_compose::job::need::{Consent, Inputs, Need};
use orc_compose::job::reply::Event;
use orc_compose::model::paths::Paths;
use orc_host::image::Credentials;
use orc_notation::digest::Digest;
use parking_lot::Mutex;
use tokio::sync::mpsc;

pub(crate) struct Job {
    pub(crate) inputs: Inputs,
    pub(crate) paths: Paths,
    /// See [`Request::outlives_client`](orc_compose::job::request::Request::outlives_client).
    pub(crate) outlives_client: bool,
    needs: Mutex<Vec<Need>>,
    /// See [`Self::warn_once`]. Each has its digest.
    lasting: Mutex<Vec<(String, String)>>,
    events: mpsc::Sender<Event>,
}

impl Job {
    pub(crate) fn new(
        mut inputs: Inputs,
        outlives_client: bool,
        events: mpsc::Sender<Event>,
    ) -> Self {
        Self {
            paths: Paths::new(std::mem::take(&mut inputs.paths)),
            inputs,
            outlives_client,
            needs: Mutex::default(),
            lasting: Mutex::default(),
            events,
        }
    }

    /// For a request that only reads.
    pub(crate) fn silent() -> Self {
        Self::new(Inputs::default(), false, mpsc::channel(1).0)
    }

    pub(crate) fn needs(&self) -> Vec<Need> {
        let paths = Some(self.paths.missing()).filter(|missing| !missing.is_empty());
        paths
            .map(Need::Paths)
            .into_iter()
            .chain(self.needs.lock().clone())
            .collect()
    }

    pub(crate) fn check_inputs(&self) -> Result<()> {
        if self.needs.lock().is_empty() && self.paths.missing().is_empty() {
            return Ok(());
        }
        Err(Error::unavailable("the job needs more inputs"))
    }

    pub(crate) fn send(&self, event: Event) {
        if self.check_inputs().is_ok() {
            let _ = self.events.try_send(event);
        }
    }

    /// For what stays true: only the first release shows it, and the first with another `version`.
    pub(crate) fn warn_once(&self, text: String, version: &str) {
        let entry = (
            Digest::of(format!("{text}{version}").as_bytes())
                .short()
                .to_owned(),
            text,
        );
        let mut lasting = self.lasting.lock();
        if !lasting.contains(&entry) {
            lasting.push(entry);
        }
    }

    /// Returns the lasting warnings that are not `shown` yet, and adds them. If the job covers the whole project, those
    /// that no longer apply are removed.
    pub(crate) fn new_warnings(&self, shown: &mut BTreeSet<String>, is_whole: bool) -> Vec<String> {
        let mut lasting = self.lasting.lock().clone();
        shown.retain(|known| !is_whole || lasting.iter().any(|(digest, _)| digest == known));
        lasting.retain(|(digest, _)| shown.insert(digest.clone()));
        lasting.into_iter().map(|(_, text)| text).collect()
    }

    pub(crate) fn result(&self, key: &str) -> Option<Result<()>> {
        self.inputs.results.get(key).cloned()
    }

    /// Returns what came of `needs` on the client, and fails if it has yet to handle some. They have effects there, so
    /// they must not rest on a stand-in.
    pub(crate) fn need_all(&self, needs: impl IntoIterator<Item = Need>) -> Result<()> {
        self.check_inputs()?;
        let mut open = Vec::new();
        for need in needs {
            match need
                .keys()
                .iter()
                .map(|key| self.result(key))
                .collect::<Option<Result<()>>>()
            {
                Some(result) => result?,
                None => open.push(need),
            }
        }
        self.needs.lock().extend(open);
        self.check_inputs()
    }

    pub(crate) fn need(&self, need: Need) -> Result<()> {
        self.need_all([need])
    }

    /// Whether the user agrees.
    pub(crate) fn consent(&self, consent: &Consent) -> Result<bool> {
        self.need(Need::Consent(consent.clone()))?;
        Ok(!self.inputs.declined.contains(consent))
    }

    /// `None` also stands in until the client has been asked.
    pub(crate) fn login(&self, image: &str) -> Option<Credentials> {
        let (need, mut needs) = (Need::Login(image.to_owned()), self.needs.lock());
        let keys = need.keys();
        if self.result(&keys[0]).is_none() && needs.iter().all(|other| other.keys() != keys) {
            needs.push(need);
        }
        self.inputs.logins.get(image).cloned()
    }
}

impl Observer for Job {
    fn event(&self, event: OperationEvent) {
        self.send(Event::Step(event));
    }
}
