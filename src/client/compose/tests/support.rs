//! Test helpers that load projects from memory and run them on a fake host.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use orc_base::Result;
use orc_base::clock::FakeClock;
use orc_host::fake::FakeHost;
use orc_host::image::ImageConfig;

use crate::converge::{NoopObserver, converge};
use crate::load::files::MemoryFiles;
use crate::load::{LoadOptions, Loaded, load_from};
use crate::model::Project;
use crate::plan::{Goal, Plan, Up, plan};
use crate::state::observe::{Observed, observe};
use orc_host::ingress::replacement::final_name;

/// The project directory of all tests.
pub(super) const PROJECT_DIR: &str = "/home/demo";

/// Load options with [`PROJECT_DIR`] as the working directory.
pub(super) fn options() -> LoadOptions {
    LoadOptions {
        working_dir: PROJECT_DIR.into(),
        ..LoadOptions::default()
    }
}

/// Loads `text` as `compose.yaml`.
pub(super) fn load(text: &str) -> Loaded {
    load_with(text, &[], &options()).unwrap()
}

/// The error from loading `text` as `compose.yaml`.
pub(super) fn load_error(text: &str) -> String {
    load_with(text, &[], &options()).unwrap_err().to_string()
}

/// Loads `text` as `compose.yaml`, with other files whose names are relative to [`PROJECT_DIR`].
pub(super) fn load_with(
    text: &str,
    others: &[(&str, &str)],
    options: &LoadOptions,
) -> Result<Loaded> {
    let mut files: BTreeMap<_, _> = others
        .iter()
        .map(|(name, text)| (Path::new(PROJECT_DIR).join(name), (*text).to_owned()))
        .collect();
    files.insert(Path::new(PROJECT_DIR).join("compose.yaml"), text.to_owned());
    load_from(options, &MemoryFiles(files))
}

pub(super) fn project(text: &str) -> Project {
    load(text).project
}

/// A fake host that has the `busybox` image.
pub(super) fn fake_host() -> FakeHost {
    let host = FakeHost::new(Arc::new(FakeClock::default()));
    host.add_image("busybox", ImageConfig::default());
    host
}

pub(super) async fn observed_state(host: &FakeHost, project: &Project) -> Observed {
    observe(host, &project.name).await.unwrap()
}

/// Plans `goal` against the current state of `host`.
pub(super) async fn plan_of(host: &FakeHost, project: &Project, goal: &Goal) -> Result<Plan> {
    plan(project, &observed_state(host, project).await, goal)
}

pub(super) async fn plan_and_apply(host: &FakeHost, project: &Project, goal: &Goal) -> Result<()> {
    let plan = plan_of(host, project, goal).await?;
    converge(&plan, host, &NoopObserver).await
}

pub(super) fn up() -> Goal {
    Goal::Up(Up::default())
}

/// Runs `up` for the project in `text`, then clears the host's call log.
pub(super) async fn project_up(host: &FakeHost, text: &str) -> Project {
    let project = project(text);
    plan_and_apply(host, &project, &up()).await.unwrap();
    host.clear_calls();
    project
}

/// Compares a rendered plan with `expected`, ignoring indentation and the container IDs in temporary names.
#[track_caller]
pub(super) fn assert_plan(plan: &Plan, expected: &str) {
    let trimmed_lines = |text: &str| -> Vec<String> {
        text.lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
            .map(str::to_owned)
            .collect()
    };
    let text = plan.to_string();
    let words = text.split(' ').map(|word| match final_name(word) {
        name if name == word => word.to_owned(),
        name => format!("<id>_{name}"),
    });
    assert_eq!(
        trimmed_lines(&Vec::from_iter(words).join(" ")),
        trimmed_lines(expected),
        "\n{plan}"
    );
}
