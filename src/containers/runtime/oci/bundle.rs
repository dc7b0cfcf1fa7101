//! Converts a container spec into the `config.json` of the OCI runtime specification.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use oci_spec::OciSpecError;
use oci_spec::runtime as oci;

use crate::cgroup::{Layout, devices};
use crate::isolation::capability::Set;
use crate::isolation::user::Identity;
use crate::oci::gvisor;
use crate::process::program::with_home;
use crate::rootfs::build::split_pattern;
use crate::seccomp;
use crate::spec::{
    ContainerSpec, DeviceKind, HookStage, Hooks, Mount, Namespace, OciRuntime, ProcessSpec,
    Propagation, Seccomp, Stdio,
};

type Result<T> = std::result::Result<T, OciSpecError>;

/// Relative to the bundle.
pub(super) const ROOTFS: &str = "rootfs";
const CPU_PERIOD_US: u64 = 100_000;

/// The path of a mount's source, relative to the bundle.
pub(super) fn source_path(index: usize) -> PathBuf {
    format!("mounts/{index}").into()
}

/// The OCI specification has no wildcards, so the patterns under `/sys` are expanded on the host.
fn expand_glob(pattern: &str) -> Vec<String> {
    let Some((directory, prefix, rest)) = split_pattern(pattern.as_ref()) else {
        return vec![pattern.into()];
    };
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let matches = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
    let paths = matches
        .map(|entry| entry.path().join(&rest))
        .filter(|path| path.exists());
    paths.map(|path| path.display().to_string()).collect()
}

/// Parses an OCI enum from its JSON name.
fn from_name<T: serde::de::DeserializeOwned>(name: impl Into<serde_json::Value>) -> Result<T> {
    Ok(serde_json::from_value(name.into())?)
}

pub(super) fn config(
    spec: &ContainerSpec,
    user: &Identity,
    bundle: &Path,
    layout: &Layout,
    runtime: &OciRuntime,
) -> Result<oci::Spec> {
    let root = oci::RootBuilder::default()
        .path(bundle.join(ROOTFS))
        .readonly(spec.rootfs.readonly);
    let mut config = oci::SpecBuilder::default()
        .root(root.build()?)
        .process(process(&spec.process, user, spec.stdio, runtime)?)
        .mounts(mounts(spec, bundle)?)
        .linux(linux(spec, layout)?)
        .build()?;
    // gVisor's kernel does not see a pod's UTS namespace.
    let has_own_uts = spec.namespaces.uts == Namespace::New || runtime.is_gvisor();
    config.set_hostname(has_own_uts.then(|| spec.hostname.clone()));
    config.set_domainname(spec.domainname.clone().filter(|_| has_own_uts));
    config.set_hooks(spec.hooks.as_ref().map(hooks).transpose()?);
    Ok(config)
}

pub(super) fn process(
    spec: &ProcessSpec,
    user: &Identity,
    stdio: Stdio,
    runtime: &OciRuntime,
) -> Result<oci::Process> {
    let known = if runtime.is_gvisor() {
        gvisor::capabilities()
    } else {
        Set::ALL
    };
    let names = spec
        .capabilities
        .intersection(known)
        .iter()
        .map(|capability| from_name(capability.to_string()));
    let bounding: oci::Capabilities = names.collect::<Result<_>>()?;
    let effective = if user.uid == 0 {
        bounding.clone()
    } else {
        HashSet::new()
    };
    let capabilities = oci::LinuxCapabilitiesBuilder::default()
        .bounding(bounding)
        .effective(effective.clone())
        .permitted(effective)
        .inheritable(HashSet::new())
        .ambient(HashSet::new());
    let rlimits = spec.limits.ulimits.iter().map(|limit| {
        oci::PosixRlimitBuilder::default()
            .typ(from_name::<oci::PosixRlimitType>(format!(
                "RLIMIT_{}",
                limit.name.to_uppercase()
            ))?)
            .soft(limit.soft.cast_unsigned())
            .hard(limit.hard.cast_unsigned())
            .build()
    });
    let owner = oci::UserBuilder::default()
        .uid(user.uid)
        .gid(user.gid)
        .additional_gids(user.groups.clone());
    let mut process = oci::ProcessBuilder::default()
        .terminal(stdio.terminal)
        .user(owner.build()?)
        .args(spec.args.clone())
        .env(with_home(&spec.env, &user.home))
        .cwd(Path::new("/").join(&spec.cwd))
        .capabilities(capabilities.build()?)
        .rlimits(rlimits.collect::<Result<Vec<_>>>()?)
        .no_new_privileges(spec.no_new_privs)
        .build()?;
    process.set_oom_score_adj(spec.limits.oom_score_adj);
    process.set_apparmor_profile(spec.isolation.apparmor.clone());
    process.set_selinux_label(spec.isolation.selinux.clone());
    Ok(process)
}

fn mounts(spec: &ContainerSpec, bundle: &Path) -> Result<Vec<oci::Mount>> {
    let mount = |kind: &str, source: &Path, target: &str, options: &str| {
        let options = options
            .split_whitespace()
            .map(String::from)
            .collect::<Vec<_>>();
        oci::MountBuilder::default()
            .typ(kind)
            .source(source)
            .destination(target)
            .options(options)
            .build()
    };
    let access = |is_writable| if is_writable { "rw" } else { "ro" };
    let (sys, cgroups) = (
        access(spec.privileged),
        access(spec.privileged || spec.writable_cgroups),
    );
    let shm = format!("nosuid noexec nodev mode=1777 size={}", spec.shm_bytes);
    let mut mounts = Vec::new();
    for (kind, target, options) in [
        ("proc", "/proc", "nosuid noexec nodev"),
        ("tmpfs", "/dev", "nosuid mode=755 size=65536k"),
        (
            "devpts",
            "/dev/pts",
            "nosuid noexec newinstance ptmxmode=0666 mode=0620 gid=5",
        ),
        ("tmpfs", "/dev/shm", &shm),
        ("mqueue", "/dev/mqueue", "nosuid noexec nodev"),
        ("sysfs", "/sys", &format!("nosuid noexec nodev {sys}")),
        (
            "cgroup",
            "/sys/fs/cgroup",
            &format!("nosuid noexec nodev {cgroups}"),
        ),
    ] {
        let is_replaced = spec
            .mounts
            .iter()
            .any(|user_mount| user_mount.target() == target);
        if !(is_replaced || target == "/dev/shm" && spec.shm_bytes == 0) {
            mounts.push(mount(kind, Path::new(kind), target, options)?);
        }
    }
    for (index, user_mount) in spec.mounts.iter().enumerate() {
        let bind = |readonly: bool, propagation| {
            let propagation = match propagation {
                Propagation::Private => "rprivate",
                Propagation::Slave => "rslave",
                Propagation::Shared => "rshared",
            };
            let options = format!("rbind {} {propagation}", access(!readonly));
            mount(
                "bind",
                &bundle.join(source_path(index)),
                user_mount.target(),
                &options,
            )
        };
        mounts.push(match user_mount {
            Mount::Bind {
                readonly,
                propagation,
                ..
            } => bind(*readonly, *propagation),
            Mount::Subpath { readonly, .. } => bind(*readonly, Propagation::Private),
            Mount::FromNamespace { .. } | Mount::Root { .. } => bind(false, Propagation::Private),
            Mount::Layers { .. } | Mount::Copy { .. } => bind(true, Propagation::Private),
            Mount::Tmpfs {
                target,
                size_bytes,
                mode,
                uid,
                gid,
                readonly,
                exec,
                options,
            } => {
                let flags = [
                    "nosuid nodev",
                    access(!readonly),
                    if *exec { "exec" } else { "noexec" },
                ];
                let mut mount_options = flags.map(String::from).to_vec();
                mount_options.extend(size_bytes.map(|bytes| format!("size={bytes}")));
                mount_options.extend(mode.map(|mode| format!("mode={mode:o}")));
                mount_options.extend(uid.map(|uid| format!("uid={uid}")));
                mount_options.extend(gid.map(|gid| format!("gid={gid}")));
                mount_options.extend_from_slice(options);
                mount(
                    "tmpfs",
                    Path::new("tmpfs"),
                    target,
                    &mount_options.join(" "),
                )
            }
        }?);
    }
    Ok(mounts)
}

fn device_type(kind: Option<DeviceKind>) -> oci::LinuxDeviceType {
    match kind {
        Some(DeviceKind::Char) => oci::LinuxDeviceType::C,
        Some(DeviceKind::Block) => oci::LinuxDeviceType::B,
        None => oci::LinuxDeviceType::A,
    }
}

fn linux(spec: &ContainerSpec, layout: &Layout) -> Result<oci::Linux> {
    use oci::LinuxNamespaceType as Type;
    let requested = &spec.namespaces;
    let mut namespaces = Vec::new();
    for (kind, namespace) in [
        (Type::Mount, &Namespace::New),
        (Type::Network, &requested.net),
        (Type::Ipc, &requested.ipc),
        (Type::Uts, &requested.uts),
        (Type::Pid, &requested.pid),
        (Type::Cgroup, &requested.cgroup),
    ] {
        let new = oci::LinuxNamespaceBuilder::default().typ(kind);
        match namespace {
            Namespace::New => namespaces.push(new.build()?),
            Namespace::Path(path) => namespaces.push(new.path(path).build()?),
            Namespace::Host => {}
        }
    }
    let nodes = spec.devices.iter().map(|device| {
        oci::LinuxDeviceBuilder::default()
            .path(&device.path)
            .typ(device_type(Some(device.kind)))
            .major(device.major)
            .minor(device.minor)
            .file_mode(device.mode)
            .uid(device.uid)
            .gid(device.gid)
            .build()
    });
    let mut linux = oci::LinuxBuilder::default()
        .namespaces(namespaces)
        .devices(nodes.collect::<Result<Vec<_>>>()?)
        .sysctl(HashMap::from_iter(spec.sysctls.clone()))
        .masked_paths(Vec::from_iter(
            spec.masked_paths.iter().flat_map(|path| expand_glob(path)),
        ))
        .readonly_paths(spec.readonly_paths.clone())
        .build()?;
    let has_cgroup = layout.hierarchies().next().is_some();
    linux.set_cgroups_path(has_cgroup.then(|| spec.cgroup.clone().into()));
    linux.set_resources(
        (!layout.is_delegated)
            .then(|| resources(spec))
            .transpose()?,
    );
    linux.set_mount_label(spec.mount_label.clone());
    linux.set_seccomp(match spec.process.seccomp {
        Seccomp::Default => Some(seccomp::default_for_bundle(spec.process.capabilities)?),
        Seccomp::Unconfined => None,
        Seccomp::Profile(_) => {
            return Err(OciSpecError::Other(
                "a custom seccomp profile needs the built-in runtime".into(),
            ));
        }
    });
    Ok(linux)
}

/// The cgroup already has its limits. VM-based runtimes use these to size the VM.
fn resources(spec: &ContainerSpec) -> Result<oci::LinuxResources> {
    let all = oci::LinuxDeviceCgroupBuilder::default()
        .allow(spec.privileged)
        .access("rwm");
    let mut rules = vec![all.build()?];
    for rule in devices::rules(&spec.devices, &spec.device_rules)
        .into_iter()
        .filter(|_| !spec.privileged)
    {
        let allowed = oci::LinuxDeviceCgroupBuilder::default()
            .allow(true)
            .typ(device_type(rule.kind));
        let mut allowed = allowed.access(rule.access).build()?;
        allowed
            .set_major(rule.major.map(i64::from))
            .set_minor(rule.minor.map(i64::from));
        rules.push(allowed);
    }
    let mut resources = oci::LinuxResourcesBuilder::default().devices(rules);
    if let Some(bytes @ 1..) = spec.resources.memory_bytes {
        resources = resources.memory(
            oci::LinuxMemoryBuilder::default()
                .limit(bytes.cast_signed())
                .build()?,
        );
    }
    if let Some(nanos @ 1..) = spec.resources.nano_cpus {
        let quota = (nanos / (1_000_000_000 / CPU_PERIOD_US)).cast_signed();
        resources = resources.cpu(
            oci::LinuxCpuBuilder::default()
                .quota(quota)
                .period(CPU_PERIOD_US)
                .build()?,
        );
    }
    resources.build()
}

fn hooks(hooks: &Hooks) -> Result<oci::Hooks> {
    let hooks_for = |stages: &[HookStage]| {
        let list = hooks
            .list
            .iter()
            .filter(|hook| stages.contains(&hook.stage));
        let convert = |hook: &crate::spec::Hook| {
            let mut converted = oci::HookBuilder::default()
                .path(&hook.path)
                .env(hook.env.clone())
                .build()?;
            converted.set_args(Some(hook.args.clone()).filter(|args| !args.is_empty()));
            converted.set_timeout(hook.timeout.map(i64::from));
            Ok(converted)
        };
        list.map(convert).collect::<Result<Vec<_>>>()
    };
    oci::HooksBuilder::default()
        .create_runtime(hooks_for(&[HookStage::Prestart, HookStage::CreateRuntime])?)
        .create_container(hooks_for(&[HookStage::CreateContainer])?)
        .start_container(hooks_for(&[HookStage::StartContainer])?)
        .poststart(hooks_for(&[HookStage::Poststart])?)
        .poststop(hooks_for(&[HookStage::Poststop])?)
        .build()
}
