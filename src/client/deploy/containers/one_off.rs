//! Runs a one-off container of a service on one host.

use std::sync::Arc;

use futures_util::StreamExt;
use orc_commands::attach;
use orc_commands::exit::{Failure, OK, Outcome};
use orc_commands::stdio::StdioOptions;
use orc_compose::events::{ResourceEvent, Status};
use orc_compose::job::reply::Reply;
use orc_compose::job::request::Change;
use orc_compose::one_off::RunOptions;
use orc_compose::state::labels;
use orc_host::event::EventFilter;
use orc_terminal::out;

use crate::context::ProjectContext;
use crate::options::not_in_dry_run;
use crate::submit::unexpected_reply;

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
) -> Outcome {
    let (slug, service) = (slug(), service.to_owned());
    let change = Change::Run {
        service: service.clone(),
        options: options.clone().into(),
        slug: slug.clone(),
    };
    let Reply::OneOff {
        name,
        id,
        has_hooks,
    } = context.submit(change).await?
    else {
        return Err(unexpected_reply().into());
    };
    if context.options.prints_steps() {
        out::line(&format!("create and start {name}"));
        return Ok(OK);
    }
    let display = context.options.display("run");
    let subject = format!("Container {name}");
    let report = |status, text: &str| display.report(&ResourceEvent::new(&subject, status, text));
    report(Status::Working, "Creating");
    report(Status::Done, "Created");
    if context.options.dry_run {
        if !detach {
            return Err(not_in_dry_run("run").into());
        }
        out::line(&name);
        return Ok(OK);
    }
    let host = Arc::clone(&context.host);
    let run_hooks = async || {
        context
            .submit(Change::RunHooks {
                service: service.clone(),
                container: name.clone(),
            })
            .await
            .map(drop)
    };
    if detach {
        host.start_container(&id).await?;
        out::line(&id);
        if has_hooks {
            run_hooks().await?;
        }
        return Ok(OK);
    }
    let spec = host.inspect_container(&id).await?.spec;
    let attached = async {
        let outcome = attach::start_attached(host, &id, &spec, StdioOptions::new(&spec)).await;
        // Compose exits with 1 where `docker run` has 125 to 127.
        outcome.map_err(|failure| {
            failure
                .error
                .map_or(Failure::silent(failure.code), Failure::from)
        })
    };
    if !has_hooks {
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
        run_hooks().await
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
