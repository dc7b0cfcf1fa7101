//! Reads the restarts of a pod's container from its `ContainerStatus`.

use orc_base::Time;
use orc_host::container::restarts::Restarts;
use orc_kube::json::text;
use serde_json::Value;

/// Returns the restarts if the container is running, but in a crash loop.
pub fn crash_loop(status: &Value, now: Time) -> Option<Restarts> {
    let time = |state: &Value, field: &str| text(state, field).parse::<Time>().ok();
    let last = &status["lastState"]["terminated"];
    let restarts = Restarts {
        count: u32::try_from(status["restartCount"].as_u64()?).ok()?,
        exit_code: i32::try_from(last["exitCode"].as_i64()?).ok()?,
        oom_killed: last["reason"] == "OOMKilled",
        run_time: time(last, "finishedAt")?.since(time(last, "startedAt")?),
    };
    let uptime = now.since(time(&status["state"]["running"], "startedAt")?);
    restarts.is_crash_loop(uptime).then_some(restarts)
}
