//! Chooses edits and commands from a seed.

use std::collections::BTreeSet;

use crate::model::{Data, Fault, Model, Service};
use crate::{Command, ROWS, STARTS_FIRST, System};

const MAX_SERVICES: usize = 3;

/// Small, and without `fsync`, because only processes are killed. As PID 1, the server cannot mistake another
/// process for the owner of a restored `postmaster.pid`.
const POSTGRES: &str = "command: [sh, -ec, 'cd $$PGDATA; [ -e PG_VERSION ] || { initdb -N --wal-segsize 1; \
    echo \"create table rows (id serial, n int)\" | postgres --single -F; rm -r base/1 base/4; }; \
    exec postgres -F -k /tmp -c autovacuum=off']";

/// Appends the row 0, which the model never has, if another version starts on the data before this one has stopped.
const GUARDED: &str = r#"command: [sh, -c, "echo $$V >/data/owner; trap \"grep -qx $$V /data/owner || echo 0 >>/data/rows; exit\" TERM; sleep 9999 & wait"], init: true"#;

pub(crate) struct Sequence<'s, S> {
    pub(crate) system: &'s mut S,
    pub(crate) model: Model,
    random: u64,
    /// Names, versions and rows are never used twice.
    counter: u32,
    pub(crate) directory: String,
    /// Whether the user moves the project's directory, or else makes new checkouts.
    renames: bool,
    has_internal_network: bool,
    pub(crate) has_cluster: bool,
    /// No service mounts a path, as an editor may not.
    pub(crate) has_only_volumes: bool,
    /// The top-level `x-orc-backup`.
    pub(crate) backup_settings: Option<String>,
    /// The `protected` of the file's environment, once it has one.
    pub(crate) protects: Option<bool>,
    /// Whether a release has certainly stored that protection.
    is_protected: bool,
    commands: u32,
    pub(crate) log: String,
}

/// Runs at least `steps` commands. Panics with all of them at the first difference from the model.
pub fn run<S: System>(system: &mut S, seed: u64, steps: u32) {
    let mut sequence = Sequence::new(system, seed);
    sequence.add_service();
    sequence.add_service();
    sequence.release(None);
    if !seed.is_multiple_of(3) {
        sequence.hand_over();
    }
    while sequence.commands < steps {
        sequence.step();
        sequence.environment_step();
        if sequence.counter.is_multiple_of(4) {
            sequence.deploy_copy();
        }
        if !S::IS_LAB && sequence.counter.is_multiple_of(7) {
            sequence.restart_during_release();
        }
    }
    sequence.check(&Command::Down);
}

impl<'s, S: System> Sequence<'s, S> {
    pub(crate) fn new(system: &'s mut S, seed: u64) -> Self {
        Self {
            directory: format!("{}/checkout0", system.root()),
            system,
            model: Model::default(),
            random: seed,
            counter: 0,
            renames: seed.is_multiple_of(2),
            has_internal_network: false,
            has_cluster: true,
            has_only_volumes: false,
            backup_settings: None,
            protects: None,
            is_protected: false,
            commands: 0,
            log: format!("FIRST_SEED={seed} SEEDS=1\n"),
        }
    }

    /// SplitMix64.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        ((mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb) >> 33) as usize % bound
    }

    pub(crate) fn number(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }

    pub(crate) fn pick(&mut self) -> String {
        let index = self.below(self.model.file.len());
        self.model
            .file
            .keys()
            .nth(index)
            .expect("the file has a service")
            .clone()
    }

    pub(crate) fn service(&mut self, name: &str) -> &mut Service {
        self.model.file.entry(name.to_owned()).or_default()
    }

    fn new_data(&mut self) -> Option<Data> {
        let key = self.number();
        [
            Data::Volume(key),
            Data::Relative(key),
            Data::Relative(key),
            Data::Absolute(key),
        ]
        .get(self.below(6))
        .map(|data| {
            if self.has_only_volumes {
                Data::Volume(key)
            } else {
                *data
            }
        })
    }

    pub(crate) fn add_service(&mut self) {
        let name = format!("s{}", self.number());
        self.service(&name).data = self.new_data();
    }

    fn edit(&mut self) {
        let (name, other, number) = (self.pick(), self.pick(), self.number());
        let (old, others) = (self.service(&name).clone(), self.service(&other).clone());
        // The database changes its name and its service, but stays in the project, and never alone.
        let is_database = |service: &Service| service.data == Some(Data::Database);
        let plain = self
            .model
            .file
            .values()
            .filter(|service| !is_database(service))
            .count();
        match self.below(9) {
            0 if plain < MAX_SERVICES => self.add_service(),
            1 if plain > 1 && !is_database(&old) => drop(self.model.file.remove(&name)),
            2 => {
                self.model.file.remove(&name);
                *self.service(&format!("s{number}")) = old;
            }
            3 => self.service(&name).port = old.port.xor(Some(8000 + number as u16)),
            4 => (self.service(&name).port, self.service(&other).port) = (others.port, old.port),
            5 => (self.service(&name).data, self.service(&other).data) = (others.data, old.data),
            6 if !is_database(&old) => self.service(&name).data = self.new_data(),
            7 => self.service(&name).network ^= 1,
            _ => self.service(&name).version = number,
        }
    }

    pub(crate) fn step(&mut self) {
        let name = self.pick();
        match self.below(if S::IS_LAB { 20 } else { 18 }) {
            16 | 17 | 19 if !self.has_cluster => self.step(),
            0..=5 => {
                self.edit();
                self.edit();
                let only = (self.below(3) == 0).then(|| self.pick());
                self.release(only);
            }
            6..=9 if self.model.is_rollback_pruned() => self.release(None),
            6..=9 => {
                let has_checkout = self.below(2) == 0;
                self.check(&Command::Rollback { has_checkout });
            }
            10 | 11 => self.break_service(name),
            12 => {
                let next = format!("{}/checkout{}", self.system.root(), self.number());
                if self.renames {
                    self.system.rename(&self.directory, &next);
                } else {
                    self.model.checkout += 1;
                }
                self.directory = next;
                self.deploy_copy();
                self.release_all();
                self.plan_hazard(&name);
            }
            13 => self.check(&Command::Down),
            14 => {
                self.release_all();
                self.check(&Command::Prune);
                self.plan_hazard(&name);
            }
            15 => {
                self.has_internal_network ^= true;
                self.release_all();
                self.check(&Command::Up {
                    service: None,
                    remove_orphans: false,
                    scale: None,
                });
            }
            16 | 17 => self.hand_over(),
            18 => {
                self.release_all();
                let row = self.number();
                self.check(&Command::Run { service: name, row });
            }
            _ => {
                self.release_all();
                self.check(&Command::LoseNode);
            }
        }
    }

    /// Moves the project into an environment, changes its protection, or tries to get around that.
    pub(crate) fn environment_step(&mut self) {
        match self.counter % 8 {
            0 => (self.protects, self.is_protected) = (Some(false), false),
            1..=3 => self.protects = Some(true),
            _ => {}
        }
        self.check_protection();
    }

    pub(crate) fn check_protection(&mut self) {
        if self.is_protected {
            let (has_succeeded, output) =
                self.system
                    .execute(&self.directory, &self.file(), &Command::UnconfirmedDown);
            assert!(
                !has_succeeded && output.contains("protected environment live"),
                "{}{output}\nthe protection was lost",
                self.log
            );
        }
    }

    /// A running service must not start on its directory under another project name, even if that was just renamed.
    fn deploy_copy(&mut self) {
        let root = self.system.root();
        let found = self.model.running.iter().find_map(|(name, service)| {
            let path = match service.data? {
                data @ Data::Absolute(_) => data.source(&root),
                data @ Data::Relative(_) if self.renames => {
                    format!("{}/{}", self.directory, data.name())
                }
                _ => return None,
            };
            (service.fault == Fault::None).then_some((name, path))
        });
        let Some((name, path)) = found else {
            return;
        };
        let file = format!(
            "name: copy\nservices: {{{name}: {{image: 'example/busybox:1', command: sleep 9999, volumes: ['{path}:/data']}}}}\n"
        );
        let (has_succeeded, output) =
            self.system
                .execute(&format!("{root}/copy"), &file, &Command::UpCopy);
        assert!(
            !has_succeeded && output.contains("of project shop"),
            "{}\n{file}{output}\n{path} would have two writers",
            self.log
        );
    }

    /// Every other version of a service with data does.
    fn starts_first(&self, service: &Service) -> bool {
        service.version % 2 == 1
            && service.fault == Fault::None
            && service.data.is_some()
            && self.backup_settings.is_none()
    }

    /// Whatever came before, an edit that hides a service's data without naming other data must be announced.
    fn plan_hazard(&mut self, name: &str) {
        let Some(data) = self.model.file[name]
            .data
            .filter(|data| *data != Data::Database)
        else {
            return;
        };
        let (file, mut missing) = (self.file(), None);
        let (file, expected) = match (self.below(3), data) {
            (0, Data::Absolute(key)) if !self.model.is_on_cluster => {
                missing = Some(format!("{}/a{key}", self.system.root()));
                (file, "starts empty")
            }
            (1, _) => (
                file.replace(":/data'", ":/data', 'cover:/data/rows'")
                    .replace("\nvolumes: {", "\nvolumes: {cover: {}, "),
                "hides",
            ),
            _ => (file.replace(":/data'", ":/moved'"), "no longer mounted"),
        };
        let away = format!("{}/away", self.system.root());
        missing
            .iter()
            .for_each(|path| self.system.rename(path, &away));
        let (_, output) = self.system.execute(&self.directory, &file, &Command::Plan);
        missing
            .iter()
            .for_each(|path| self.system.rename(&away, path));
        assert!(
            output
                .lines()
                .any(|line| line.contains(&format!("services.{name}.")) && line.contains(expected)),
            "{}\n{file}{output}\n{name} would lose its data without a warning",
            self.log
        );
    }

    pub(crate) fn change_version(&mut self, name: Option<String>) -> String {
        let name = name.unwrap_or_else(|| self.pick());
        self.service(&name).version = self.number();
        name
    }

    pub(crate) fn hand_over(&mut self) {
        self.change_version(None);
        self.check(&Command::HandOver {
            to_cluster: !self.model.is_on_cluster,
        });
    }

    pub(crate) fn release_all(&mut self) {
        self.change_version(None);
        self.check(&Command::Up {
            service: None,
            remove_orphans: true,
            scale: None,
        });
    }

    pub(crate) fn restart_during_release(&mut self) {
        self.release_all();
        for name in Vec::from_iter(self.model.file.keys().cloned()) {
            self.change_version(Some(name));
        }
        let steps = self.below(200) as u32;
        self.check(&Command::RestartedUp { steps });
    }

    /// Whether a service can be deployed alone: nothing else has its port or data, or the network that is edited.
    fn is_independent(&self, name: &str) -> bool {
        let own = &self.model.file[name];
        let mut others = self
            .model
            .running
            .iter()
            .filter(|(other, _)| *other != name);
        others.all(|(_, other)| {
            (own.port.is_none() || own.port != other.port)
                && (own.data.is_none() || own.data != other.data)
                && own.network & other.network == 0
        })
    }

    fn release(&mut self, only: Option<String>) {
        let name = self.change_version(only.clone());
        let service = only.filter(|name| self.is_independent(name));
        let Model { file, running, .. } = &self.model;
        let is_in_the_way = running.iter().any(|(name, old)| {
            !file.contains_key(name) && (old.port.is_some() || old.network == 1)
        });
        let can_scale = file[&name].port.is_none() && file[&name].data != Some(Data::Database);
        let is_alone = self.starts_first(&file[&name]);
        let remove_orphans = is_in_the_way || self.below(2) == 0;
        let scale = (can_scale && self.below(4) == 0 && !is_alone).then_some((name, 2));
        self.check(&Command::Up {
            service,
            remove_orphans,
            scale,
        });
    }

    /// How far a failing release gets is certain only for one replica of one service.
    fn break_service(&mut self, name: String) {
        if self.model.running.get(&name) != self.model.file.get(&name)
            || !self.is_independent(&name)
        {
            return;
        }
        let (kind, version) = (self.below(4), self.number());
        // The rollback then has to restore the network too.
        self.has_internal_network ^= kind == 3 && self.model.file[&name].network == 1;
        let service = self.service(&name);
        (service.version, service.fault) = (
            version,
            [
                Fault::NoImage,
                Fault::Unhealthy,
                Fault::Unhealthy,
                Fault::RolledBack,
            ][kind],
        );
        self.check(&match kind {
            1 => Command::KilledUp {
                service: name.clone(),
                version,
            },
            _ => Command::Up {
                service: Some(name.clone()),
                remove_orphans: false,
                scale: None,
            },
        });
        self.service(&name).fault = Fault::None;
        self.change_version(Some(name));
    }

    pub(crate) fn file(&self) -> String {
        let (mut text, mut volumes) = ("name: shop\nservices:\n".to_owned(), BTreeSet::new());
        if let Some(protected) = self.protects {
            text = format!(
                "x-orc-environments: {{live: {{project_name: shop, protected: {protected}}}}}\nname: dev\nservices:\n"
            );
        }
        for (name, service) in &self.model.file {
            let is_database = service.data == Some(Data::Database);
            let image = if service.fault == Fault::NoImage {
                "missing, pull_policy: never"
            } else if is_database {
                "example/postgres"
            } else {
                "'example/busybox:1'"
            };
            let process = if service.fault == Fault::Exits {
                "command: 'true'"
            } else if is_database {
                POSTGRES
            } else if self.starts_first(service) {
                GUARDED
            } else {
                "command: sleep 9999, init: true"
            };
            text += &format!(
                "  {name}: {{image: {image}, {process}, environment: [V={}]",
                service.version
            );
            if self.backup_settings.is_some() && service.data.is_some() {
                // The row must never reach the original.
                let hook = format!("{ROWS}; rows | grep -q . && append 0").replace('$', "$$");
                text += &format!(", x-orc-backup: {{verify: {hook:?}}}");
            }
            if self.starts_first(service) {
                let order = "{order: start-first, monitor: 1ms}";
                text += &format!(
                    ", labels: [{STARTS_FIRST}], deploy: {{update_config: {order}, rollback_config: {order}}}"
                );
            }
            if service.fault == Fault::RolledBack {
                text += ", deploy: {update_config: {failure_action: rollback}}";
            }
            if matches!(service.fault, Fault::Unhealthy | Fault::RolledBack) {
                text += ", healthcheck: {test: [CMD, 'false'], interval: 2s, retries: 1}";
            }
            text.extend((service.network == 1).then_some(", networks: [default, back]"));
            text.extend(service.port.map(|port| format!(", ports: ['{port}:80']")));
            if let Some(data) = service.data {
                let source = data.source(&self.system.root());
                volumes.extend(match data {
                    Data::Database if self.has_cluster => {
                        Some(format!("{source}: {{x-orc-standby: {{interval: 5s}}}}"))
                    }
                    Data::Database | Data::Volume(_) => Some(format!("{source}: {{}}")),
                    Data::Relative(_) | Data::Absolute(_) | Data::Beside(_) | Data::AllBeside => {
                        None
                    }
                });
                let target = if is_database {
                    "/var/lib/postgresql/data"
                } else {
                    "/data"
                };
                text += &format!(", volumes: ['{source}:{target}']");
            }
            text += "}\n";
        }
        if let Some(settings) = &self.backup_settings {
            text += &format!("x-orc-backup: {settings}\n");
        }
        let volumes = Vec::from_iter(volumes).join(", ");
        text + &format!(
            "volumes: {{{volumes}}}\nnetworks: {{back: {{internal: {}}}}}\n",
            self.has_internal_network
        )
    }

    pub(crate) fn check(&mut self, command: &Command) {
        let (mut file, before, row) = (self.file(), self.model.clone(), self.number());
        if matches!(command, Command::Rollback { .. }) && row.is_multiple_of(2) {
            file = file.replace("environment: [V=", "user: '${UNSET:?}', environment: [V=9");
        }
        let (has_succeeded, output) = self.system.execute(&self.directory, &file, command);
        self.commands += 1;
        if has_succeeded
            && matches!(
                command,
                Command::Up { .. } | Command::RestartedUp { .. } | Command::HandOver { .. }
            )
        {
            self.is_protected = self.protects == Some(true);
        }
        self.log += &format!("\n{file}$ cd {}; {command:?}\n{output}\n", self.directory);
        let log = &self.log;
        assert_eq!(
            has_succeeded,
            self.model.apply(command),
            "{log}wrong exit status"
        );
        assert_eq!(
            self.system.observe(row),
            self.model.observe(row),
            "{log}wrong services or data"
        );
        for version in self.system.good_versions() {
            assert!(
                self.model.worked.contains(&version),
                "{log}{version:?} counts as good, but has never worked"
            );
        }
        for name in self.model.running.keys() {
            let is_named = |line: &str| {
                line.contains(&format!("services.{name}.")) && line.contains("left behind")
            };
            let has_left_data = before
                .store(name)
                .is_some_and(|store| Some(store) != self.model.store(name));
            assert!(
                !has_left_data || output.lines().any(is_named),
                "{log}{name} left its data without a warning"
            );
        }
    }
}
