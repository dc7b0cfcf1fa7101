//! Chooses a container's AppArmor profile, and loads the default one with the host's `apparmor_parser`.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use orc_base::error::excerpt;
use orc_base::{Context, Error, Result};
use orc_host::container::ContainerSpec;
use orc_host::container::isolation::UNCONFINED;
use rustix::thread::CapabilitySet;

use crate::system::host_file::read;

const DEFAULT_PROFILE: &str = "orc-default";
const DEFAULT_PROFILE_TEXT: &str = include_str!("apparmor.profile");

fn is_enabled() -> bool {
    read("/sys/module/apparmor/parameters/enabled").trim() == "Y"
}

/// Whether containers get the default profile. Loading it requires root on the host.
pub(super) fn uses_default_profile() -> bool {
    static LOADED: OnceLock<bool> = OnceLock::new();
    let try_load = || {
        load()
            .inspect_err(|error| tracing::warn!(%error, "containers run without AppArmor"))
            .is_ok()
    };
    *LOADED.get_or_init(|| is_enabled() && !orc_linux::userns::in_user_namespace() && try_load())
}

fn load() -> Result<()> {
    let mut parser = Command::new("apparmor_parser");
    parser
        .args(["--replace", "--skip-cache"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped());
    let mut parser = parser.spawn().context(|| "run apparmor_parser")?;
    parser.stdin.take().map_or(Ok(()), |mut input| {
        input.write_all(DEFAULT_PROFILE_TEXT.as_bytes())
    })?;
    let output = parser.wait_with_output()?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    Err(Error::internal(format!(
        "load the profile {DEFAULT_PROFILE}: {}",
        text.trim()
    )))
}

/// The profile of a new container.
pub(super) fn profile(spec: &ContainerSpec) -> Result<Option<String>> {
    match spec.security_modules.apparmor.as_deref() {
        Some(UNCONFINED) => Ok(None),
        None => Ok((!spec.privileged && uses_default_profile()).then(|| DEFAULT_PROFILE.into())),
        Some(name) if name.contains(char::is_control) => Err(Error::invalid(format!(
            "invalid AppArmor profile name `{}`",
            excerpt(name)
        ))),
        Some(name) => check_host(name).map(|()| Some(name.into())),
    }
}

fn check_host(name: &str) -> Result<()> {
    if is_enabled() {
        return Ok(());
    }
    Err(Error::unsupported(format!(
        "cannot apply the AppArmor profile `{}`: AppArmor is not enabled on this host",
        excerpt(name)
    )))
}

/// Whether a process can signal another under the default profile, or `None` if containers do not get that.
pub(crate) fn check_signals() -> Option<Result<String>> {
    // The capabilities and the profile of the next `execve` belong to a thread, and its children inherit them.
    let signal_as_in_container = || -> Result<String> {
        let profile = ensure_loaded(DEFAULT_PROFILE)?;
        let mut sets = rustix::thread::capabilities(None)?;
        sets.effective -= CapabilitySet::MAC_OVERRIDE;
        rustix::thread::set_capabilities(None, sets)?;
        std::fs::write(
            "/proc/thread-self/attr/apparmor/exec",
            format!("exec {profile}"),
        )?;
        let script = "read -r label </proc/self/attr/current; echo $label; (kill -0 $$)";
        let output = Command::new("/bin/sh").args(["-c", script]).output()?;
        let label = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        if output.status.success() {
            return Ok(label);
        }
        Err(Error::denied(format!(
            "processes with the label `{label}` cannot signal each other, so programs such as PostgreSQL do not start: run `orc daemon restart` to load the profile again"
        )))
    };
    uses_default_profile().then(|| {
        let checked = std::thread::Builder::new()
            .spawn(signal_as_in_container)?
            .join();
        checked.map_err(|_| Error::internal("the check panicked"))?
    })
}

/// Ensures that the profile can be applied. Reloads the default one, which `aa-teardown` or a reboot unloads.
pub(super) fn ensure_loaded(name: &str) -> Result<String> {
    check_host(name)?;
    let is_loaded = || {
        let profiles = read("/sys/kernel/security/apparmor/profiles");
        profiles
            .lines()
            .any(|line| line.split(' ').next() == Some(DEFAULT_PROFILE))
    };
    // The first call replaces the profile of an earlier release.
    if name == DEFAULT_PROFILE && !(uses_default_profile() && is_loaded()) {
        load()?;
    }
    Ok(name.into())
}
