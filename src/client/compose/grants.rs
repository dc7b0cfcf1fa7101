//! Lists the access to its host that an untrusted project needs, as grants such as `privileged` or `bind=/srv:ro`.
//!
//! A grant holds for the whole project, because its author can run anything in any service. It names one exact value: below
//! a granted directory, a container could have left a symbolic link to `/`. Services of inactive profiles count too,
//! because backups hold them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use orc_base::{Error, Result};
use orc_host::backup::Location;
use orc_notation::git::is_remote_context;
use orc_notation::reference::Reference;

use crate::load::files::{self, Files, PathKind, resolve_symlinks};
use crate::load::seccomp;
use crate::model::Project;
use crate::model::protection::{BACKUP, BackupSettings};
use crate::model::service::{Build, Service, ServiceVolume};
use crate::output::render;
use crate::record::data::{DataSource, Inventory};
use crate::record::paths;
use crate::state::labels;
use crate::state::observe::Observed;

/// Lets a Dockerfile `ADD` URLs, which the daemon fetches from the host's network, with its own SSH keys.
pub const DOWNLOADS: &str = "build.downloads";
/// Lets the project's files be decrypted with the keys of the daemon's user.
pub const SOPS: &str = "sops";
const FLAGS: [&str; 7] = [
    DOWNLOADS,
    SOPS,
    "privileged",
    "use_api_socket",
    "gpus",
    "oom_kill_disable",
    "realtime",
];
/// These are followed by `=VALUE`.
const KEYS: &str = "backup bind build.cache build.context build.entitlements build.network build.ssh cap_add cgroup
    cgroup_parent config container device device_cgroup_rules driver file image ipc label logging model network network_mode
    oom_score_adj pid provider runtime secret security_opt subnet userns_mode uts volume";

/// Rejects a grant that no project could need.
pub fn parse(text: &str) -> Result<String> {
    let is_known = text
        .split_once('=')
        .map_or(FLAGS.contains(&text), |(key, _)| {
            KEYS.split_whitespace().any(|known| known == key)
        });
    is_known.then(|| text.to_owned()).ok_or_else(|| Error::invalid("unknown kind of access: use one such as privileged, bind=/srv/data or cap_add=NET_ADMIN"))
}

/// The grant for reading a file, unless it is in `root`.
pub fn for_file(files: &dyn Files, root: &Path, path: &Path) -> Option<String> {
    let resolved = resolve_symlinks(files, path);
    (!resolved.starts_with(root)).then(|| format!("file={}", resolved.display()))
}

/// What a project is deployed from, and to.
pub struct Surroundings<'a> {
    /// The project's own files, without symbolic links in the path. They are deleted after the deployment.
    pub root: &'a Path,
    pub files: &'a dyn Files,
    pub observed: &'a Observed,
    pub data: &'a Inventory,
    /// The project that each existing volume and network belongs to, by grant.
    pub owners: &'a BTreeMap<String, String>,
}

/// Fails for what cannot be granted.
pub fn needed(project: &Project, around: &Surroundings<'_>) -> Result<BTreeSet<String>> {
    let mut needs = Needs {
        project,
        around,
        grants: BTreeSet::new(),
        errors: Vec::new(),
    };
    for service in project.services.values().chain(project.disabled.values()) {
        needs.service(service);
    }
    needs.resources();
    if let Some(settings) = BackupSettings::parse(&render::value(project, &[BACKUP]))? {
        needs.file(&project.resolve_path(&settings.password_file));
        match &settings.repository.0 {
            Location::Directory(path) => needs.host_path("backup", &project.resolve_path(path), ""),
            location => needs.add("backup", [location]),
        }
    }
    Error::all(needs.errors.into_iter().map(Error::invalid)).map(|()| needs.grants)
}

struct Needs<'a> {
    project: &'a Project,
    around: &'a Surroundings<'a>,
    grants: BTreeSet<String>,
    errors: Vec<String>,
}

fn other_than<'v>(value: &'v Option<String>, harmless: &[&str]) -> Option<&'v str> {
    value
        .as_deref()
        .filter(|value| !value.is_empty() && !harmless.contains(value))
}

impl Needs<'_> {
    fn add(&mut self, key: &str, values: impl IntoIterator<Item = impl std::fmt::Display>) {
        self.grants
            .extend(values.into_iter().map(|value| format!("{key}={value}")));
    }

    fn flag(&mut self, name: &str, is_needed: bool) {
        self.grants.extend(is_needed.then(|| name.to_owned()));
    }

    fn file(&mut self, path: &Path) {
        self.grants
            .extend(for_file(self.around.files, self.around.root, path));
    }

    fn refuse(&mut self, path: &Path, reason: &str) {
        self.errors.push(format!(
            "{} {reason}",
            files::relative(&self.project.working_dir, path)
        ));
    }

    /// The parent of the root holds the other commits.
    fn check_durable(&mut self, path: &Path) {
        let Surroundings { root, files, .. } = *self.around;
        let cache = root.parent().unwrap_or(root);
        if path.starts_with(cache) || resolve_symlinks(files, path).starts_with(cache) {
            self.refuse(
                path,
                "would be deleted with the checkout: use a volume, or an absolute path elsewhere",
            );
        }
    }

    fn host_path(&mut self, key: &str, path: &Path, options: &str) {
        self.check_durable(path);
        self.add(key, [format!("{}{options}", path.display())]);
    }

    /// The engine acts on the labels of orc and Docker.
    fn labels(&mut self, labels: &BTreeMap<String, String>) {
        let reserved = labels
            .iter()
            .filter(|(key, _)| key.starts_with("orc.") || key.starts_with("com.docker."));
        self.add(
            "label",
            reserved.map(|(key, value)| format!("{key}={value}")),
        );
    }

    fn service(&mut self, service: &Service) {
        let mut hooks = service.post_start.iter().chain(&service.pre_stop);
        let has_privileged_hook = hooks.any(|hook| hook.privileged)
            || service.pre_start.iter().any(|hook| hook.privileged);
        self.flag("privileged", service.privileged || has_privileged_hook);
        self.flag("use_api_socket", service.use_api_socket);
        self.flag("oom_kill_disable", service.oom_kill_disable == Some(true));
        self.flag(
            "realtime",
            service.cpu_rt_runtime.or(service.cpu_rt_period).is_some(),
        );
        let reserved = service
            .deploy
            .as_ref()
            .and_then(|deploy| deploy.resources.as_ref()?.reservations.as_ref());
        self.flag(
            "gpus",
            !service.gpus.is_empty()
                || reserved.is_some_and(|reserved| !reserved.devices.is_empty()),
        );
        for (key, value, harmless) in [
            (
                "network_mode",
                &service.network_mode,
                &["none", "bridge"][..],
            ),
            ("pid", &service.pid, &["private"]),
            ("ipc", &service.ipc, &["private", "none", "shareable"]),
        ] {
            self.add(
                key,
                other_than(value, harmless).filter(|mode| !mode.starts_with("service:")),
            );
        }
        self.add("uts", other_than(&service.uts, &["private"]));
        self.add("cgroup", other_than(&service.cgroup, &["private"]));
        self.add("cgroup_parent", other_than(&service.cgroup_parent, &[]));
        self.add("userns_mode", other_than(&service.userns_mode, &["auto"]));
        self.add("runtime", other_than(&service.runtime, &[]));
        self.add(
            "oom_score_adj",
            service.oom_score_adj.filter(|score| *score < 0),
        );
        self.add("cap_add", &service.cap_add);
        self.add(
            "device",
            service.devices.iter().map(|device| &device.source),
        );
        self.add("device_cgroup_rules", &service.device_cgroup_rules);
        self.add(
            "security_opt",
            service
                .security_opt
                .iter()
                .filter(|option| !option.starts_with("no-new-privileges")),
        );
        self.add("container", &service.external_links);
        self.add(
            "container",
            service
                .volumes_from
                .iter()
                .filter_map(|from| from.strip_prefix("container:")),
        );
        self.add(
            "provider",
            service.provider.iter().map(|provider| &provider.program),
        );
        if let Some(logging) = &service.logging {
            // The daemon's default driver may take an address too.
            let is_remote = logging
                .options
                .keys()
                .any(|key| key.ends_with("-address") || key.ends_with("-url"));
            let driver = other_than(&logging.driver, &["json-file", "local", "none"]);
            self.add("logging", driver.or(is_remote.then_some("default")));
        }
        if let Some(profile) = seccomp::profile_path(service) {
            self.file(&self.project.resolve_path(profile.as_ref()));
        }
        let deployed = service.deploy.iter().map(|deploy| &deploy.labels);
        deployed
            .chain([&service.labels, &service.annotations])
            .for_each(|all| self.labels(all));
        service
            .volumes
            .iter()
            .for_each(|mount| self.mount(service, mount));
        service
            .build
            .iter()
            .for_each(|build| self.build(service, build));
    }

    fn mount(&mut self, service: &Service, mount: &ServiceVolume) {
        let (
            project,
            Surroundings {
                root, files, data, ..
            },
        ) = (self.project, self.around);
        mount
            .volume
            .iter()
            .for_each(|options| self.labels(&options.labels));
        let path = Path::new(mount.source.as_deref().unwrap_or_default());
        let is_recursive = mount
            .bind
            .as_ref()
            .is_none_or(|bind| other_than(&bind.recursive, &["enabled", "readonly"]).is_none());
        let options = if mount.read_only && is_recursive {
            ":ro"
        } else {
            ""
        };
        if ["volume", "tmpfs", "image"].contains(&mount.kind.as_str()) {
            return;
        } else if mount.kind != "bind" || !project.relative_binds.contains(path) {
            return self.host_path("bind", path, options);
        } else if !path.starts_with(root) || for_file(*files, root, path).is_some() {
            return self.refuse(
                path,
                "leads out of the repository: mount an absolute path instead",
            );
        }
        let all = project
            .services
            .values()
            .flat_map(|service| paths::binds(project, service));
        let writable = all.filter(|(other, mount)| !mount.read_only && path.starts_with(other));
        let outermost = writable.map(|(other, _)| other).min();
        let is_data = outermost.is_some();
        if project.services.contains_key(&service.name)
            && files.stat(path) == PathKind::Missing
            && !(is_data && crate::creates_source(mount))
        {
            self.refuse(path, "is not in the commit: commit it, add it with `--with-file`, or mount an absolute path");
        }
        // Data that an earlier deployment left in a directory of the host stays there. What is around or below it is not its own.
        let on_host = outermost.and_then(|outer| {
            let base = data.path_of(project, outer)?;
            Some(files::join(&base, &files::relative(outer, path)))
        });
        if let Some(on_host) = on_host.filter(|on_host| on_host != path)
            && data
                .mounts
                .iter()
                .all(|known| known.source != DataSource::Path(on_host.clone()))
        {
            self.host_path("bind", &on_host, options);
        }
    }

    fn build(&mut self, service: &Service, build: &Build) {
        let project = self.project;
        self.flag("privileged", build.privileged);
        self.add("build.entitlements", &build.entitlements);
        self.add(
            "build.network",
            other_than(&build.network, &["default", "bridge", "none"]),
        );
        self.add("build.ssh", build.ssh.keys());
        let caches = build.cache_from.iter().filter(|cache| cache.contains('='));
        self.add("build.cache", caches.chain(&build.cache_to));
        self.labels(&build.labels);
        for context in build
            .context
            .iter()
            .chain(build.additional_contexts.values())
        {
            if !is_remote_context(context) && !context.starts_with("service:") {
                self.file(context.as_ref());
            } else if !context.starts_with("service:") && !context.starts_with("docker-image://") {
                self.add("build.context", [context]);
            }
        }
        build
            .dockerfile_path()
            .iter()
            .for_each(|path| self.file(path));
        // A build replaces the image of that name for every project on the host.
        for name in build
            .tags
            .iter()
            .chain([&service.image_name(&project.name)])
        {
            let repository =
                Reference::parse(name).map_or(name.clone(), |name| name.familiar_name());
            let is_own = repository
                .strip_prefix(&project.name)
                .is_some_and(|rest| rest.starts_with(['-', '_']) && !rest.contains('/'))
                && self.around.observed.image(name).is_none_or(|image| {
                    image.config.labels.get(labels::PROJECT) == Some(&project.name)
                });
            self.add("image", (!is_own).then_some(repository));
        }
    }

    /// `a_b_c` can be the default name in two projects.
    fn name(&mut self, kind: &str, key: &str, name: &str, is_external: bool) {
        let (project, grant) = (&self.project.name, format!("{kind}={name}"));
        let is_taken = self
            .around
            .owners
            .get(&grant)
            .is_some_and(|owner| owner != project);
        self.flag(
            &grant,
            is_external || is_taken || name != format!("{project}_{key}"),
        );
    }

    fn driver(
        &mut self,
        driver: &Option<String>,
        harmless: &[&str],
        options: &BTreeMap<String, String>,
    ) {
        if other_than(driver, harmless).is_some()
            || options
                .keys()
                .any(|key| key != "com.docker.network.driver.mtu" && key != "encrypted")
        {
            // Quoted, so that no other options have the same text.
            let options = options
                .iter()
                .map(|(key, value)| format!(",{key}={value:?}"));
            self.add(
                "driver",
                [format!(
                    "{}{}",
                    driver.as_deref().unwrap_or(harmless[0]),
                    String::from_iter(options)
                )],
            );
        }
    }

    fn resources(&mut self) {
        let project = self.project;
        self.add("model", project.models.keys());
        for (key, volume) in &project.volumes {
            self.name("volume", key, &volume.name, volume.external);
            self.driver(&volume.driver, &["local"], &volume.driver_opts);
            self.labels(&volume.labels);
            volume
                .driver_opts
                .get("device")
                .iter()
                .for_each(|path| self.check_durable(path.as_ref()));
        }
        for (key, network) in &project.networks {
            self.name("network", key, &network.name, network.external);
            self.driver(
                &network.driver,
                &["bridge", "overlay"],
                &network.driver_opts,
            );
            self.labels(&network.labels);
            // The host routes it to the project's containers.
            let pools = network.ipam.iter().flat_map(|ipam| &ipam.config);
            self.add("subnet", pools.filter_map(|pool| pool.subnet.as_ref()));
        }
        for (kind, sources) in [("secret", &project.secrets), ("config", &project.configs)] {
            for (key, source) in sources {
                self.name(
                    kind,
                    key,
                    source.name.as_ref().unwrap_or(key),
                    source.external,
                );
                self.labels(&source.labels);
                source.file.iter().for_each(|path| self.file(path));
            }
        }
    }
}
