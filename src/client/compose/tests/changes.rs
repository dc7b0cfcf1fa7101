//! Golden plans for each way a project can change, in `testdata/plans`.
//!
//! A case has a title, an initial project that is deployed, a line of directives, the changed project and the
//! expected plan:
//!
//! ```text
//! === title
//! services: {a: {image: busybox, command: sleep 1}}
//! --- exit=demo-a-1:1 up force
//! services: {a: {image: busybox, command: sleep 2}}
//! >>>
//! 0 stop demo-a-1  (…)
//! ! a warning
//! ```
//!
//! Directives are applied in order. Each either changes the host or selects the command to plan (`up` by
//! default) and its options. If the second project is omitted, the first is used again. `BLESS=1` regenerates
//! the files; review the diff.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::Result;
use orc_host::container::{HealthStatus, RemoveOptions};
use orc_host::fake::FakeHost;
use orc_host::image::ImageConfig;
use orc_host::{Containers as _, Images as _, Networks as _};

use super::support::{fake_host, load_with, observed_state, options, plan_and_apply, up};
use crate::model::Project;
use crate::plan::{
    self, BuildPolicy, Down, Goal, PullPolicy, Recreate, RemoveImages, Restart, Start, Stop, Up,
};
use crate::state::observe::Observed;

struct Case {
    head: String,
    title: String,
    before: String,
    directives: Vec<String>,
    after: String,
    expected: String,
}

impl Case {
    fn parse(text: &str) -> Self {
        let (head, expected) = text.split_once("\n>>>").expect("case has no >>> separator");
        let (title, rest) = head.split_once('\n').expect("case has no title line");
        let (before, then) = rest.split_once("--- ").unwrap_or((rest, ""));
        let (directives, after) = then.split_once('\n').unwrap_or((then, ""));
        Self {
            head: head.to_owned(),
            title: title.to_owned(),
            before: before.to_owned(),
            directives: directives.split_whitespace().map(str::to_owned).collect(),
            after: match after.trim() {
                "" => before.to_owned(),
                _ => after.to_owned(),
            },
            expected: expected.trim().to_owned(),
        }
    }

    async fn result(&self) -> String {
        let host = fake_host();
        host.add_image("alpine", ImageConfig::default());
        if !self.before.trim().is_empty() {
            let project = project(&self.before, "compose.yaml").unwrap();
            plan_and_apply(&host, &project, &up()).await.unwrap();
        }
        let mut goal = GoalOptions::default();
        for directive in &self.directives {
            let (verb, rest) = directive.split_once('=').unwrap_or((directive, ""));
            if !apply_host_event(&host, verb, rest).await {
                goal.apply(verb, rest);
            }
        }
        let file = goal.file.clone().unwrap_or_else(|| "compose.yaml".into());
        let project = match project(&self.after, &file) {
            Ok(project) => project,
            Err(error) => return format!("refused: {error}\n"),
        };
        let mut observed = observed_state(&host, &project).await;
        if goal.new_image {
            observed = with_new_image(observed).await;
        }
        match plan::plan(&project, &observed, &goal.goal()) {
            Ok(plan) => {
                let mut text = plan.to_string();
                for warning in &plan.warnings {
                    text += &format!("! {warning}\n");
                }
                for container in &observed.containers {
                    text = text.replace(&container.id[..12], "<id>");
                }
                match text.is_empty() {
                    true => "nothing\n".into(),
                    false => text,
                }
            }
            Err(error) => format!("refused: {error}\n"),
        }
    }
}

fn project(text: &str, file: &str) -> Result<Project> {
    let files: Vec<PathBuf> = file.split('+').map(PathBuf::from).collect();
    let others: Vec<(&str, &str)> = file.split('+').map(|name| (name, text)).collect();
    let options = crate::load::LoadOptions { files, ..options() };
    Ok(load_with(text, &others, &options)?.project)
}

/// Applies a directive that changes the host. Returns false for any other directive.
async fn apply_host_event(host: &FakeHost, verb: &str, rest: &str) -> bool {
    let (name, argument) = rest.split_once(':').unwrap_or((rest, ""));
    match verb {
        "exit" => host.exit(name, argument.parse().unwrap()).unwrap(),
        "remove" => {
            let options = RemoveOptions {
                force: true,
                volumes: false,
            };
            host.remove_container(name, options).await.unwrap();
        }
        "rename" => host.rename_container(name, argument).await.unwrap(),
        "pause" => host.pause_container(name).await.unwrap(),
        "network" => {
            let options = orc_host::network::NetworkSpec {
                name: name.into(),
                ..Default::default()
            };
            host.create_network(&options).await.map(drop).unwrap();
        }
        "disconnect" => host.disconnect_network(argument, name, true).await.unwrap(),
        "healthy" => host.set_health(name, HealthStatus::Healthy).unwrap(),
        "starting" => host.set_health(name, HealthStatus::Starting).unwrap(),
        _ => return false,
    }
    true
}

/// The same observed state after a newer `busybox` was pulled.
async fn with_new_image(observed: Observed) -> Observed {
    let other = fake_host();
    Observed::new(
        observed.containers,
        observed.networks.into_values().collect(),
        observed.volumes.into_values().collect(),
        other.list_images().await.unwrap(),
    )
}

/// The command to plan and its options.
#[derive(Default)]
struct GoalOptions {
    up: Up,
    verb: Option<String>,
    volumes: bool,
    images: bool,
    file: Option<String>,
    new_image: bool,
}

impl GoalOptions {
    fn apply(&mut self, verb: &str, rest: &str) {
        let names = || rest.split(',').map(str::to_owned).collect::<Vec<_>>();
        match verb {
            "up" => {}
            "create" => self.up.start = false,
            "down" | "stop" | "start" | "restart" => self.verb = Some(verb.to_owned()),
            "force" => self.up.recreate = Recreate::Force,
            "never" => self.up.recreate = Recreate::Never,
            "wait" => self.up.wait = true,
            "renew" => self.up.renew_anonymous_volumes = true,
            "no-deps" => self.up.no_deps = true,
            "orphans" => self.up.remove_orphans = true,
            "build" => self.up.build = BuildPolicy::Always,
            "pull" => self.up.pull = Some(PullPolicy::Always),
            "back" => self.up.rollback = true,
            "services" => self.up.services = names(),
            "scale" => {
                let (service, count) = rest.split_once(':').unwrap();
                let count = count.parse().unwrap();
                self.up.scale = BTreeMap::from([(service.to_owned(), count)]);
            }
            "volumes" => self.volumes = true,
            "images" => self.images = true,
            "file" => self.file = Some(rest.to_owned()),
            "image" => self.new_image = true,
            other => panic!("unknown directive: {other}"),
        }
    }

    fn goal(&self) -> Goal {
        let services = self.up.services.clone();
        match self.verb.as_deref() {
            Some("down") => Goal::Down(Down {
                services,
                volumes: self.volumes,
                images: self.images.then_some(RemoveImages::All),
                remove_orphans: self.up.remove_orphans,
                ..Down::default()
            }),
            Some("stop") => Goal::Stop(Stop {
                services,
                ..Stop::default()
            }),
            Some("start") => Goal::Start(Start {
                services,
                wait: self.up.wait,
                ..Start::default()
            }),
            Some("restart") => Goal::Restart(Restart {
                services,
                ..Restart::default()
            }),
            _ => Goal::Up(self.up.clone()),
        }
    }
}

#[tokio::test]
#[expect(
    clippy::disallowed_methods,
    reason = "the test reads golden files from the repository"
)]
async fn plans_match_golden_files() {
    let bless = std::env::var_os("BLESS").is_some();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/plans");
    let (mut mismatches, mut count) = (Vec::new(), 0);
    for entry in std::fs::read_dir(&directory).unwrap() {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        let mut blessed = Vec::new();
        for case in text.split("=== ").filter(|case| !case.trim().is_empty()) {
            let case = Case::parse(case);
            count += 1;
            let found = case.result().await;
            if found.trim() != case.expected {
                mismatches.push(format!(
                    "{}\n--- wanted\n{}\n--- got\n{found}",
                    case.title, case.expected
                ));
            }
            blessed.push(format!("=== {}\n>>>\n{found}", case.head));
        }
        if bless {
            std::fs::write(&path, blessed.join("\n")).unwrap();
        }
    }
    assert!(count >= 40, "only {count} cases found");
    assert!(bless || mismatches.is_empty(), "{}", mismatches.join("\n"));
}
