//! Installs and removes the daemon's systemd service. Both are idempotent, and neither touches data.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use orc_base::dirs::Dirs;
use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Result};
use orc_membership::lock;

use crate::daemon::process::{self, PATH};
use crate::daemon::rootless::paths;
use crate::daemon::systemd::{self, ContainersUnit, systemctl};
use crate::daemon::{config, socket};

const SERVICE: &str = "orc.service";
const SOCKET: &str = "orc.socket";
const UNITS: [(&str, &str); 2] = [
    (SOCKET, include_str!("../../packaging/systemd/orc.socket")),
    (SERVICE, include_str!("../../packaging/systemd/orc.service")),
];
const USER_UNIT: &str = include_str!("../../packaging/orc-user.service");
const APPARMOR: &str = include_str!("../../packaging/apparmor");
const APPARMOR_PATH: &str = "/etc/apparmor.d/orc";
const NEEDRESTART: &str = include_str!("../../packaging/needrestart.conf");
const NEEDRESTART_PATH: &str = "/etc/needrestart/conf.d/orc.conf";
const PACKAGED_BINARY: &str = "/usr/bin/orc";
const PACKAGED_UNITS: &str = "/lib/systemd/system";
const LOCAL_UNITS: &str = "/etc/systemd/system";
/// Marks the unit files that orc may replace or remove.
const HEADER: &str = "# Written by `orc system install`. Use `systemctl edit` to make changes.\n";

/// Creates the group and the units, and restarts the daemon as a service. Containers keep running.
/// Returns warnings.
pub(crate) fn install() -> Result<Vec<String>> {
    check_host()?;
    let binary = std::env::current_exe()?;
    let mut warnings = Vec::new();
    let is_not_root_owned = |path: &&Path| path.metadata().is_ok_and(|file| file.uid() != 0);
    if let Some(path) = binary.ancestors().find(is_not_root_owned) {
        warnings.push(format!(
            "the service runs this binary as root, and the owner of {} can replace it: copy it to /usr/local/bin and install from there",
            path.display()
        ));
    }
    create_group()?;
    for (name, text) in UNITS {
        let text = text.replace(PACKAGED_BINARY, &systemd::quote(&binary));
        warnings.extend(write_unit(name, &text)?);
    }
    // Written even if needrestart is absent, because it may be installed later.
    let exemption = Path::new(NEEDRESTART_PATH);
    fs::create_dir_all(&exemption.with_file_name(""), 0o755)?;
    std::fs::write(exemption, NEEDRESTART).context(|| format!("write {NEEDRESTART_PATH}"))?;
    systemctl(&["daemon-reload"])?;
    systemctl(&["reenable", SOCKET, SERVICE])?;
    if systemctl(&["is-active", SOCKET]).is_err() {
        // systemd does not start a socket unit while its service runs.
        systemctl(&["stop", SERVICE])?;
        lock::stop_daemon(&Dirs::default())?;
    }
    control_service("restart")?;
    Ok(warnings)
}

pub(crate) fn create_group() -> Result<()> {
    let mut groupadd = Command::new("groupadd");
    groupadd
        .env("PATH", PATH)
        .args(["-f", "--system", socket::GROUP]);
    process::output(&mut groupadd).map(drop)
}

/// Installs the rootless daemon as a service of the user's manager, and restarts it. Returns warnings.
pub(crate) fn install_user() -> Result<Vec<String>> {
    check_user()?;
    let text = USER_UNIT.replace(PACKAGED_BINARY, &systemd::quote(&std::env::current_exe()?));
    let path = user_unit()?;
    if std::fs::read_to_string(&path).is_ok_and(|old| !old.starts_with(HEADER)) {
        return Err(Error::conflict(format!(
            "{} was not written by orc: remove it first",
            path.display()
        )));
    }
    fs::create_dir_all(path.parent().unwrap_or(&path), 0o755)?;
    fs::write_atomic(
        &path,
        [HEADER, &text].concat().as_bytes(),
        Durability::Synced,
    )?;
    systemctl(&["daemon-reload"])?;
    systemctl(&["enable", SERVICE])?;
    control_service("restart")?;
    let mut linger = Command::new("loginctl");
    let user = rustix::process::geteuid().as_raw().to_string();
    let lingers =
        process::output(linger.args(["show-user", "--value", "--property=Linger", &user]));
    let warning =
        "containers stop when you log out, and do not start at boot: run `loginctl enable-linger`";
    Ok(Vec::from_iter(
        (lingers.ok().as_deref() != Some("yes")).then(|| warning.into()),
    ))
}

/// Stops the rootless daemon and its containers, and removes what [`install_user`] wrote.
pub(crate) fn uninstall_user() -> Result<()> {
    check_user()?;
    stop_units(&[SERVICE], &paths::dirs()?)?;
    remove_unit(&user_unit()?)?;
    systemctl(&["daemon-reload"]).map(drop)
}

fn user_unit() -> Result<PathBuf> {
    Ok(paths::config_home()?.join("systemd/user").join(SERVICE))
}

/// Fails unless the caller is root, or an ordinary user with `--user`.
pub(crate) fn check_caller(is_user: bool) -> Result<()> {
    match (is_user, systemd::uses_user_manager()) {
        (true, false) => Err(Error::invalid(
            "`--user` is for a rootless daemon: run it without sudo",
        )),
        (false, true) => Err(Error::denied(
            "only root can manage the system's service: use sudo, or `--user` for a rootless daemon",
        )),
        _ => Ok(()),
    }
}

fn check_user() -> Result<()> {
    check_caller(true)?;
    systemctl(&["show-environment"])
        .map(drop)
        .context(|| "connect to your systemd user manager: log in without su or sudo")
}

/// Lets this binary create user namespaces on a host whose AppArmor restricts them.
pub(crate) fn install_apparmor() -> Result<()> {
    if systemd::uses_user_manager() {
        return Err(Error::denied(
            "only root can install an AppArmor profile: use sudo",
        ));
    }
    let binary = std::env::current_exe()?.display().to_string();
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+ ".contains(c);
    if !binary.chars().all(is_plain) {
        return Err(Error::invalid(format!(
            "AppArmor cannot name {binary}: move it to /usr/local/bin"
        )));
    }
    if !Path::new("/etc/apparmor.d/abi/4.0").exists() {
        return Err(Error::unsupported(
            "this host has no AppArmor 4, so it needs no profile for user namespaces",
        ));
    }
    std::fs::write(APPARMOR_PATH, APPARMOR.replace(PACKAGED_BINARY, &binary))?;
    process::output(
        Command::new("apparmor_parser")
            .env("PATH", PATH)
            .args(["--replace", APPARMOR_PATH]),
    )
    .map(drop)
}

/// The profile of [`install_apparmor`] also attaches to root's daemon, but most container profiles accept
/// signals only from `unconfined`. Profiles are per thread, so call this before starting any thread.
pub(crate) fn leave_apparmor_profile() {
    const CURRENT: &str = "/proc/self/attr/apparmor/current";
    if !systemd::uses_user_manager()
        && std::fs::read_to_string(CURRENT)
            .is_ok_and(|profile| profile.trim_end() == "orc (unconfined)")
        && let Err(error) = std::fs::write(CURRENT, "changeprofile unconfined")
    {
        tracing::warn!(%error, "leave the AppArmor profile orc");
    }
}

fn write_unit(name: &str, text: &str) -> Result<Option<String>> {
    let path = Path::new(LOCAL_UNITS).join(name);
    let mut warning = None;
    if let Ok(old) = std::fs::read_to_string(&path)
        && !old.starts_with(HEADER)
    {
        if !is_replaceable(&old) {
            return Ok(Some(format!(
                "kept the customised {}: to use orc's unit, move its settings to /etc/orc/daemon.json, delete it and install again",
                path.display()
            )));
        }
        let backup = path.with_added_extension("bak");
        std::fs::rename(&path, &backup)?;
        warning = Some(format!("moved the previous unit to {}", backup.display()));
    }
    let packaged = std::fs::read_to_string(Path::new(PACKAGED_UNITS).join(name));
    if packaged.is_ok_and(|packaged| packaged == text) {
        fs::remove_file(&path)?;
    } else {
        fs::write_atomic(
            &path,
            [HEADER, text].concat().as_bytes(),
            Durability::Synced,
        )?;
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644))?;
    }
    Ok(warning)
}

/// Whether a hand-written unit is a simple service that passes no settings to the daemon.
fn is_replaceable(unit: &str) -> bool {
    let has = |prefix| unit.lines().any(|line| line.starts_with(prefix));
    unit.lines()
        .any(|line| line.trim_end().ends_with("/orc daemon run"))
        && !has("Environment")
        && !has("Type=notify")
}

/// Stops the daemon and all containers, and removes the units that [`install`] wrote.
pub(crate) fn uninstall() -> Result<()> {
    check_host()?;
    let dirs = Dirs::default();
    stop_units(&[SOCKET, SERVICE], &dirs)?;
    // A cluster node has firewall rules even when no container, and so no unit, is running.
    let config = config::last_good_path(&dirs);
    if config.exists() {
        process::output(
            Command::new(std::env::current_exe()?)
                .env_clear()
                .env("PATH", PATH)
                .args(["daemon", "run", "--shutdown", "--config-file"])
                .arg(config),
        )?;
    }
    fs::remove_file(&dirs.socket())?;
    fs::remove_file(Path::new(NEEDRESTART_PATH))?;
    for (name, _) in UNITS {
        remove_unit(&Path::new(LOCAL_UNITS).join(name))?;
    }
    systemctl(&["daemon-reload"]).map(drop)
}

fn stop_units(names: &[&str], dirs: &Dirs) -> Result<()> {
    for name in names.iter().filter(|name| is_loaded(name)) {
        systemctl(&["disable", "--now", name])?;
    }
    let containers = ContainersUnit(dirs).name();
    // The transient unit disappears as soon as it has stopped.
    if let Err(error) = systemctl(&["stop", &containers])
        && is_loaded(&containers)
    {
        return Err(error);
    }
    lock::stop_daemon(dirs).map(drop)
}

fn remove_unit(path: &Path) -> Result<()> {
    if std::fs::read_to_string(path).is_ok_and(|text| text.starts_with(HEADER)) {
        fs::remove_file(path)?;
    }
    Ok(())
}

/// Whether the daemon of this socket is an enabled service.
pub(crate) fn is_installed(socket: &Path) -> bool {
    let is_default = if systemd::uses_user_manager() {
        user_unit().is_ok_and(|unit| unit.exists())
            && paths::dirs().is_ok_and(|dirs| socket == dirs.socket())
    } else {
        socket == Dirs::default().socket()
    };
    is_default && systemctl(&["is-enabled", SERVICE]).is_ok() && has_systemd()
}

pub(crate) fn has_systemd() -> bool {
    sd_notify::booted().unwrap_or(false)
}

/// Starts or restarts the service and waits until it is ready.
pub(crate) fn control_service(verb: &str) -> Result<()> {
    // Clears the start rate limit. It fails for units that systemd has not loaded, which have none.
    let _ = systemctl(&["reset-failed", SOCKET, SERVICE]);
    systemctl(&[verb, SERVICE]).map(drop)
}

fn is_loaded(unit: &str) -> bool {
    systemctl(&["show", "--value", "--property=LoadState", unit])
        .is_ok_and(|state| state == "loaded")
}

fn check_host() -> Result<()> {
    check_caller(false)?;
    if !has_systemd() {
        return Err(Error::unsupported(
            "this host does not run systemd: configure its init system to run `orc daemon run` at boot",
        ));
    }
    Ok(())
}
