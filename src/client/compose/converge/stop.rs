//! Stops a container, and warns if it had to be killed.
//!
//! A process that ignores its stop signal costs the whole grace period on every `down` and loses its
//! unwritten data. Usually it is PID 1 without a handler, for which the kernel drops signals
//! (pid_namespaces(7)).

use std::time::Duration;

use orc_base::{Kind, Result};
use orc_host::Host;
use orc_host::container::stop::StopOptions;
use orc_host::container::{Container, State};
use orc_host::stream::STOP_TIMEOUT;
use tokio::time::Instant;

/// 128 + SIGKILL.
const SIGKILL_EXIT_CODE: i32 = 137;
/// Grace periods are whole seconds. A container that stops sooner has handled the signal, so it is not
/// inspected.
const MIN_GRACE: Duration = Duration::from_secs(1);

/// Stops a container and returns a warning if it had to be killed: see [`kill_warning`]. Errors are those of
/// [`orc_host::Containers::stop_container`].
pub(crate) async fn stop(
    host: &dyn Host,
    name: &str,
    timeout: Option<Duration>,
) -> Result<Option<String>> {
    let start = Instant::now();
    host.stop_container(name, &StopOptions::with_timeout(timeout))
        .await?;
    let elapsed = start.elapsed();
    if elapsed < timeout.unwrap_or(MIN_GRACE).max(MIN_GRACE) {
        return Ok(None);
    }
    match host.inspect_container(name).await {
        Ok(container) => Ok(kill_warning(&container, timeout, elapsed)),
        // The container was auto-removed.
        Err(error) if error.kind() == Kind::NotFound => Ok(None),
        // The container is stopped, so the step has still succeeded.
        Err(error) => {
            tracing::debug!(%error, name, "cannot determine the exit status");
            Ok(None)
        }
    }
}

/// The warning for a container that ignored its stop signal for the whole grace period and was killed. `None`
/// if it exited in any other way.
fn kill_warning(
    container: &Container,
    timeout: Option<Duration>,
    elapsed: Duration,
) -> Option<String> {
    let State::Exited { exit } = &container.state else {
        return None;
    };
    let grace = timeout
        .or(container.spec.stop_timeout)
        .unwrap_or(STOP_TIMEOUT);
    let signal = signal_name(&container.stop_signal);
    let killed = exit.code == SIGKILL_EXIT_CODE && !exit.oom_killed && signal != "SIGKILL";
    if !killed || grace.is_zero() || elapsed < grace {
        return None;
    }
    let hint = match container.spec.init {
        true => "set `stop_signal` to a signal that it handles",
        false => "set `init: true`, or set `stop_signal` to a signal that it handles",
    };
    Some(format!(
        "{} ignored {signal} for {} and was killed: {hint}",
        container.name,
        orc_base::units::format_duration(grace)
    ))
}

/// A display name for a signal that is given by name or number.
fn signal_name(signal: &str) -> String {
    let upper = signal.to_ascii_uppercase();
    match upper.strip_prefix("SIG").unwrap_or(&upper) {
        "9" | "KILL" => "SIGKILL".into(),
        "15" | "TERM" => "SIGTERM".into(),
        number if number.parse::<u8>().is_ok() => format!("signal {number}"),
        name => format!("SIG{name}"),
    }
}

#[cfg(test)]
mod tests {
    use orc_host::Containers as _;
    use std::sync::Arc;

    use orc_base::clock::FakeClock;
    use orc_host::container::ContainerSpec;
    use orc_host::fake::FakeHost;
    use orc_host::image::ImageConfig;

    use super::*;

    /// A stopped container. On the fake host, every stopped container exits with 137.
    async fn stopped(spec: ContainerSpec) -> Container {
        let host = FakeHost::new(Arc::new(FakeClock::default()));
        host.add_image("busybox", ImageConfig::default());
        let spec = ContainerSpec {
            image: "busybox".into(),
            command: Some(vec!["sleep".into(), "9".into()]),
            ..spec
        };
        host.create_container(Some("a-1"), &spec).await.unwrap();
        host.start_container("a-1").await.unwrap();
        // The stop is instantaneous, so there is no warning.
        assert_eq!(stop(&host, "a-1", None).await.unwrap(), None);
        host.inspect_container("a-1").await.unwrap()
    }

    #[tokio::test]
    async fn warns_only_if_killed_after_grace_period() {
        let seconds = Duration::from_secs;
        let container = stopped(ContainerSpec::default()).await;
        assert_eq!(
            kill_warning(&container, None, seconds(10)).unwrap(),
            "a-1 ignored SIGTERM for 10s and was killed: set `init: true`, or set `stop_signal` to a signal that it handles"
        );
        assert_eq!(kill_warning(&container, None, seconds(9)), None);
        assert!(kill_warning(&container, Some(seconds(2)), seconds(2)).is_some());
        assert_eq!(kill_warning(&container, Some(seconds(0)), seconds(2)), None);
        let mut exited = container.clone();
        exited.state = match container.state.clone() {
            State::Exited { mut exit } => {
                exit.code = 0;
                State::Exited { exit }
            }
            other => other,
        };
        assert_eq!(kill_warning(&exited, None, seconds(10)), None);
        let mut kill_requested = container;
        kill_requested.stop_signal = "kill".into();
        assert_eq!(kill_warning(&kill_requested, None, seconds(10)), None);
    }

    #[tokio::test]
    async fn warning_uses_container_settings() {
        let mut container = stopped(ContainerSpec {
            init: true,
            stop_timeout: Some(Duration::from_millis(1500)),
            ..ContainerSpec::default()
        })
        .await;
        container.stop_signal = "USR1".into();
        assert_eq!(
            kill_warning(&container, None, Duration::from_secs(2)).unwrap(),
            "a-1 ignored SIGUSR1 for 1.5s and was killed: set `stop_signal` to a signal that it handles"
        );
    }
}
