//! Runs a one-off container of a service on one host.

use std::sync::Arc;

use orc_client::exit::{OK, Outcome};
use orc_client::stdio::StdioOptions;
use orc_client::{attach, container};
use orc_compose::one_off::{RunOptions, one_off};
use orc_compose::plan::PullPolicy;
use orc_ui::out;

use crate::connection::Connection;
use crate::execute::Work;

/// The random suffix of a one-off container's name: twelve hexadecimal digits.
pub fn slug() -> String {
    orc_base::Id::random().short().to_owned()
}

/// Starts the service's dependencies and then the container. Returns its exit code unless `detach` is set.
pub async fn run(
    work: &Work<'_>,
    session: &dyn Connection,
    service: &str,
    options: &RunOptions,
    detach: bool,
    quiet_pull: bool,
) -> Outcome {
    let plan = async || one_off(work.project, &work.look().await?, service, options, &slug());
    let (mut one_off, mut lock) = (plan().await?, None);
    // An `up` may be waiting for what this container does, so lock only to change something.
    if !one_off.plan.is_empty() {
        lock = Some(work.lock(session).await?);
        one_off = plan().await?;
    }
    out::warnings(&one_off.plan.warnings);
    work.carry_out(&one_off.plan, "run").await?;
    drop(lock);
    if work.options.dry_run {
        out::line(&format!("create and start {}", one_off.name));
        return Ok(OK);
    }
    let (host, spec) = (Arc::clone(&work.host), one_off.spec);
    let name = Some(one_off.name.as_str());
    let id = container::create(&*host, name, &spec, PullPolicy::Missing, quiet_pull).await?;
    if detach {
        host.start_container(&id).await?;
        out::line(&one_off.name);
        return Ok(OK);
    }
    attach::start_attached(host, &id, &spec, StdioOptions::new(&spec)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slugs_are_twelve_digits_and_differ() {
        let (one, two) = (slug(), slug());
        assert_eq!(one.len(), 12);
        assert!(one.bytes().all(|byte| byte.is_ascii_hexdigit()));
        assert_ne!(one, two);
    }
}
