//! Runs a one-off container of a service on one host.

use std::sync::Arc;

use futures_util::StreamExt;
use orc_commands::exit::{Failure, OK, Outcome};
use orc_commands::stdio::StdioOptions;
use orc_commands::{attach, container};
use orc_compose::converge::NoopObserver;
use orc_compose::events::{ResourceEvent, Status};
use orc_compose::one_off::{RunOptions, one_off};
use orc_compose::plan::PullPolicy;
use orc_compose::state::labels;
use orc_host::event::EventFilter;
use orc_terminal::out;

use crate::deploy::execute::ProjectContext;
use crate::deploy::options::not_in_dry_run;

/// The random suffix of a one-off container's name: twelve hexadecimal digits.
pub fn slug() -> String {
    orc_base::Id::random().short().to_owned()
}

/// Starts the service's dependencies and then the container. Returns its exit code unless `detach` is set.
pub async fn run(
    context: &ProjectContext<'_>,
    service: &str,
    options: &RunOptions,
    detach: bool,
    quiet_pull: bool,
) -> Outcome {
    let up = orc_compose::plan::Up {
        services: vec![service.to_owned()],
        no_deps: options.no_deps,
        ..Default::default()
    };
    let (project, transfer) =
        crate::files::prepare_for_host(context, &up, &context.observe().await?, true).await?;
    out::warnings(&transfer.warnings);
    let context = &context.with_project(&project);
    let slug = slug();
    let plan = async || {
        one_off(
            context.project,
            &transfer.complete(&context.observe().await?),
            service,
            options,
            &slug,
        )
    };
    let (mut one_off, mut lock) = (plan().await?, None);
    // An `up` may be waiting for this container's work, so take the lock only if the plan changes something.
    if !one_off.plan.is_empty() {
        lock = Some(context.lock().await?);
        one_off = plan().await?;
    }
    out::warnings(&one_off.plan.warnings);
    context.execute(&one_off.plan, "run").await?;
    drop(lock);
    if context.options.prints_steps() {
        out::line(&format!("create and start {}", one_off.name));
        return Ok(OK);
    }
    let display = context.options.display("run");
    let subject = format!("Container {}", one_off.name);
    let report = |status, text: &str| display.report(&ResourceEvent::new(&subject, status, text));
    report(Status::Working, "Creating");
    if context.options.dry_run {
        report(Status::Done, "Created");
        if !detach {
            return Err(not_in_dry_run("run").into());
        }
        out::line(&one_off.name);
        return Ok(OK);
    }
    let (host, spec) = (Arc::clone(&context.host), one_off.spec);
    let name = Some(one_off.name.as_str());
    let id = container::create(&*host, name, &spec, PullPolicy::Missing, quiet_pull).await?;
    report(Status::Done, "Created");
    if detach {
        host.start_container(&id).await?;
        out::line(&id);
        context.execute_with(&one_off.hooks, &NoopObserver).await?;
        return Ok(OK);
    }
    let attached = async {
        let outcome = attach::start_attached(host, &id, &spec, StdioOptions::new(&spec)).await;
        // Compose exits with 1 where `docker run` has 125 to 127.
        outcome.map_err(|failure| {
            failure
                .error
                .map_or(Failure::silent(failure.code), Failure::from)
        })
    };
    if one_off.hooks.is_empty() {
        return attached.await;
    }
    let filter = EventFilter {
        actions: vec!["start".into()],
        labels: vec![(labels::SLUG.into(), Some(slug))],
        ..EventFilter::default()
    };
    let mut starts = context.host.events(filter).await?;
    let hooks = async {
        starts.next().await.transpose()?;
        context.execute_with(&one_off.hooks, &NoopObserver).await
    };
    let mut attached = std::pin::pin!(attached);
    tokio::select! {
        outcome = &mut attached => return outcome,
        // A short command can exit before its hooks finish, so a hook failure does not fail the command.
        result = hooks => result.unwrap_or_else(|error| out::warning(&error.to_string())),
    }
    attached.await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slugs_are_unique_and_twelve_digits() {
        let (one, two) = (slug(), slug());
        assert_eq!(one.len(), 12);
        assert!(one.bytes().all(|byte| byte.is_ascii_hexdigit()));
        assert_ne!(one, two);
    }
}
