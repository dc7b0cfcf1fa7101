//! Whether a change that concerns data proceeds, warns or is refused.

use orc_base::{Error, Result};
use orc_compose::job::request::Origin;
use orc_compose::plan::Up;
use orc_compose::record::data::OVERRIDE_HINT;

use crate::context::ProjectContext;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hazard {
    /// The file asks for the same data, but a service would get other data or none.
    OutOfReach,
    /// The file plainly asks for other data, or the data is gone.
    LeftBehind,
    /// A file that no service has written to gets a new version.
    Replaced,
    /// One service goes with its data, and another starts empty.
    Renamed,
    /// The retention would delete backups that it keeps now.
    FewerBackups,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) hazard: Hazard,
    pub(crate) text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Gate {
    Proceed,
    Warn,
    Refuse,
}

impl Finding {
    pub(crate) fn new(hazard: Hazard, text: String) -> Self {
        Self { hazard, text }
    }
}

/// Nobody reads the warnings of a source in time, so it needs consent where a person gets one.
fn gate(hazard: Hazard, origin: Origin, has_consent: bool) -> Gate {
    use Gate::{Proceed, Refuse, Warn};
    let (person, source) = match hazard {
        Hazard::OutOfReach => (Refuse, Refuse),
        Hazard::LeftBehind | Hazard::FewerBackups => (Warn, Refuse),
        Hazard::Replaced => (Warn, Proceed),
        // A person is told about the orphan.
        Hazard::Renamed => (Proceed, Refuse),
    };
    match if origin == Origin::Source {
        source
    } else {
        person
    } {
        Refuse if has_consent => Warn,
        gate => gate,
    }
}

/// Returns the warnings. What a source has deployed before needs no consent again.
pub(crate) fn apply(
    context: &ProjectContext<'_>,
    up: &Up,
    findings: &[Finding],
) -> Result<Vec<String>> {
    let origin = if context.revision.is_some() {
        Origin::Person
    } else {
        context.options.origin
    };
    let with = |wanted| {
        findings
            .iter()
            .filter(move |finding| gate(finding.hazard, origin, up.allow_empty_volumes) == wanted)
    };
    Error::all(with(Gate::Refuse).map(|Finding { hazard, text }| {
        Error::conflict(if *hazard == Hazard::OutOfReach {
            format!("{text}, {OVERRIDE_HINT}")
        } else {
            text.clone()
        })
    }))?;
    Ok(with(Gate::Warn)
        .map(|finding| finding.text.clone())
        .collect())
}

#[test]
fn nothing_leaves_data_behind_unseen() {
    for hazard in [
        Hazard::OutOfReach,
        Hazard::LeftBehind,
        Hazard::FewerBackups,
        Hazard::Renamed,
    ] {
        assert_eq!(gate(hazard, Origin::Source, false), Gate::Refuse);
        assert_eq!(gate(hazard, Origin::Source, true), Gate::Warn);
    }
    assert_eq!(
        gate(Hazard::OutOfReach, Origin::Person, false),
        Gate::Refuse
    );
    assert_eq!(gate(Hazard::LeftBehind, Origin::Person, false), Gate::Warn);
    assert_eq!(gate(Hazard::Replaced, Origin::Source, false), Gate::Proceed);
}
