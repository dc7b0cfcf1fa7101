//! Tells the user what a failover would cost.

use std::time::Duration;

use orc_base::Time;
use orc_base::units::format_duration;
use orc_host::swarm::standby::Failover;

/// Rounded up to seconds, because it bounds what a failover loses.
pub fn age(time: Time, now: Time) -> String {
    format_duration(Duration::from_secs(now.since(time).as_secs() + 1))
}

pub(super) fn writes_after(time: Time, now: Time) -> String {
    format!(
        "the writes after {} ({} ago)",
        orc_kube::format_time(time),
        age(time, now)
    )
}

pub fn of_failover(plan: &Failover, now: Time) -> String {
    let Failover {
        volumes,
        from,
        to,
        loses_after,
        at_most_one,
    } = plan;
    let loss = loses_after.map_or("nothing".to_owned(), |time| writes_after(time, now));
    let mut text = format!(
        "Switching {} to node {to} loses {loss}.",
        volumes.join(", ")
    );
    if let Some(service) = at_most_one {
        text +=
            &format!(" Service {service} must not run twice: make sure that node {from} is off.");
    }
    text
}
