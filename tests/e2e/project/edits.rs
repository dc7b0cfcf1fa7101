//! Runs the generated edits of `tests/edits` on the manager of a real cluster.

pub(super) mod data;

use std::collections::BTreeMap;

use orc_edits::{Command, ROWS, Seen, System};

use crate::support::cluster::Cluster;
use crate::support::lab::Lab;

/// The node of an `orc lab` on which the user works.
#[derive(Clone, Copy)]
struct Node<'l> {
    host: &'l Lab,
    name: &'static str,
    workers: &'static [&'static str],
}

impl<'l> Node<'l> {
    fn manager(cluster: &'l Cluster) -> Self {
        Self {
            host: cluster.host(),
            name: "n1",
            workers: &["n2", "n3"],
        }
    }

    fn sh(&self, script: &str) -> (bool, String) {
        let script = format!("exec 2>&1 </dev/null; {script}");
        let mut command = self.host.command([
            "timeout", "300", "orc", "lab", "exec", self.name, "--", "bash", "-ec",
        ]);
        let output = command.arg(script).output().expect("run the script");
        (
            output.status.success(),
            String::from_utf8_lossy(&output.stdout).into_owned(),
        )
    }

    fn ok(&self, script: &str) -> String {
        let (has_succeeded, output) = self.sh(script);
        assert!(has_succeeded, "{script}: {output}");
        output
    }

    /// The first commit after a command of the user replaces the source, with the grants of the user's file.
    fn push(&self, directory: &str, file: &str) -> (bool, String) {
        let own = self.ok(&format!("cat {directory}/compose.yaml"));
        let grants = orc_edits::grants(&own).map(|grant| format!(" --allow {grant}"));
        let flags = String::from_iter(
            grants.chain(orc_edits::environment(file).map(|name| format!(" --env-name {name}"))),
        );
        self.sh(&format!(
            r#"cd /orc/git/shop; cat >compose.yaml <<'EOF'
{file}EOF
            is_new() {{ ! cmp -s {directory}/compose.yaml ../granted; }}
            ! is_new || orc source pause shop || true
            git add .; git -c user.name=a -c user.email=a@example.com commit -qm edit --allow-empty
            if is_new; then
                cp {directory}/compose.yaml ../granted
                exec orc source add --replace --interval 1s{flags} git://127.0.0.1/shop
            fi
            holds() {{ orc source inspect shop | jq -e "$1" >/dev/null; }}
            for _ in $(seq 600); do holds ".head == \"$(git rev-parse HEAD)\"" && break; sleep 0.3; done
            orc source logs shop
            holds '.head == .deployed.commit'"#
        ))
    }

    /// See [`System::observe`].
    fn observe_project(&self, project: &str, row: u32) -> BTreeMap<String, Seen> {
        let mut all: BTreeMap<String, Seen> = BTreeMap::new();
        for line in self
            .ok(&format!(
                "cd /; orc compose -p {project} --progress quiet ps --format json"
            ))
            .lines()
        {
            let container: serde_json::Value = serde_json::from_str(line).expect(line);
            let text = |key: &str| container[key].as_str().expect(line);
            let seen = all.entry(text("Service").to_owned()).or_default();
            let append = if seen.replicas == 0 {
                format!("append {row}")
            } else {
                "true".into()
            };
            let output = self.ok(&format!(
                "orc exec {} sh -c 'echo $V; {ROWS}; rows | grep -vx {row}; {append}'",
                text("ID")
            ));
            let mut numbers = output.lines().map(|line| line.parse().expect(&output));
            let found = Seen {
                version: numbers.next().expect("a version"),
                replicas: seen.replicas,
                port: serde_json::from_value(container["Publishers"][0]["PublishedPort"].clone())
                    .expect(line),
                rows: numbers.collect(),
            };
            assert!(
                seen.replicas == 0 || *seen == found,
                "the replicas differ: {seen:?}, {found:?}"
            );
            *seen = Seen {
                replicas: found.replicas + 1,
                ..found
            };
        }
        all
    }
}

const COMPOSE: &str = "orc compose -p shop --progress quiet";

impl System for Node<'_> {
    const IS_LAB: bool = true;

    fn root(&self) -> String {
        "/orc/projects".into()
    }

    fn rename(&mut self, from: &str, to: &str) {
        self.ok(&format!("mv {from} {to}"));
    }

    fn execute(&mut self, directory: &str, file: &str, command: &Command) -> (bool, String) {
        let compose = match orc_edits::environment(file) {
            Some(name)
                if !matches!(
                    command,
                    Command::Rollback {
                        has_checkout: false
                    }
                ) =>
            {
                format!("orc compose --env-name {name} --progress quiet")
            }
            _ => COMPOSE.to_owned(),
        };
        let up = format!("{compose} up --wait");
        let until =
            |test: &str| format!("for _ in $(seq 200); do {test} && break; sleep 0.3; done");
        let line = match command {
            Command::Up {
                service,
                remove_orphans,
                scale,
            } => format!(
                "{up} {} {} {}",
                if *remove_orphans {
                    "--remove-orphans"
                } else {
                    ""
                },
                scale
                    .as_ref()
                    .map(|(name, count)| format!("--scale {name}={count}"))
                    .unwrap_or_default(),
                service.as_deref().unwrap_or_default()
            ),
            Command::KilledUp { service, version } => {
                let runs = format!(
                    "[ \"$({compose} exec -T {service} sh -c 'echo $V' 2>&1)\" = {version} ]"
                );
                format!(
                    "{up} {service} & {}; kill -9 $! || true; wait $!",
                    until(&runs)
                )
            }
            Command::HandOver { to_cluster } => format!(
                "{up} --remove-orphans --{}cluster",
                if *to_cluster { "" } else { "no-" }
            ),
            Command::Rollback { has_checkout } => format!(
                "cd {}; {compose} rollback --wait",
                if *has_checkout { "." } else { "/" }
            ),
            Command::Run { service, row } => format!(
                "{compose} run --rm -T {service} sh -c '[ ! -d /data ] || echo {row} >>/data/rows'"
            ),
            Command::Push => return self.push(directory, file),
            Command::RestartedUp { .. } => unreachable!("only in-process"),
            Command::UpCopy => "orc up -d".into(),
            Command::Plan => format!("{compose} plan"),
            Command::Down => format!("{compose} down --remove-orphans"),
            Command::UnconfirmedDown => return self.sh(&format!("cd /; {COMPOSE} down -v")),
            Command::Prune => {
                for worker in self.workers {
                    self.host
                        .script(&format!("orc lab exec {worker} -- orc volume prune -af"));
                }
                "orc system prune -af; orc volume prune -af".into()
            }
            Command::LoseNode => {
                self.host.script("orc lab kill n2; orc lab start n2");
                let responds = until(&format!("{compose} exec -T $s true"));
                format!("for s in $({compose} config --services); do {responds}; done; {up}")
            }
        };
        self.sh(&format!(
            "mkdir -p {directory}; cd {directory}; cat >compose.yaml <<'EOF'\n{file}EOF\n{line}"
        ))
    }

    fn observe(&mut self, row: u32) -> BTreeMap<String, Seen> {
        self.observe_project("shop", row)
    }
}

#[test]
fn edits_match_the_model() {
    for seed in orc_edits::seeds(1) {
        orc_edits::run(&mut Node::manager(&Cluster::new("edits", 1, 2)), seed, 20);
    }
}

#[test]
#[ignore = "slow: run `make guides`"]
fn delivery_by_pushes_matches_the_model() {
    for seed in orc_edits::seeds(1) {
        let cluster = Cluster::new("pushes", 1, 2);
        let mut node = Node::manager(&cluster);
        node.ok("git init -q /orc/git/shop; git daemon --detach --export-all --listen=127.0.0.1 --base-path=/orc/git");
        orc_edits::run_with_pushes(&mut node, seed, 3);
    }
}
