//! `--dry-run`: shows the plan instead of executing it.
//!
//! As `docker`, and with `--progress json`, it emits the events of a run in which every step succeeds. As `orc`,
//! the plan is data and goes to stdout; in plain progress mode, each step also goes to stderr with a prefix.

use orc_base::{Result, os};
use orc_compose::converge::{Observer, OperationEvent, Phase};
use orc_compose::plan::outline::Outline;
use orc_host::Host;
use orc_terminal::progress::{DRY_RUN_PREFIX, Mode};
use orc_terminal::{escape, out, terminal};

use crate::options::RunOptions;

pub(crate) async fn show(
    host: &dyn Host,
    options: RunOptions,
    plan: &Outline,
    verb: &str,
) -> Result<()> {
    if options.prints_steps() {
        print_steps(plan, options.progress);
    }
    let display = options.display(verb).for_plan(plan);
    display.announce(plan);
    for (id, step) in plan.steps.iter().enumerate() {
        let [subject, started, done] = &step.progress;
        let event = |text: &str, phase| OperationEvent {
            id,
            subject: subject.clone(),
            text: text.to_owned(),
            phase,
        };
        display.event(event(started, Phase::Started));
        // Compose asks the registry whether a pull would succeed.
        if let Some((image, may_build)) = &step.pull
            && options.events.as_docker
            && let Err(error) = host.resolve_image(image, None).await
        {
            if !may_build {
                display.event(event("Error", Phase::Failed(error.to_string())));
                return Err(error);
            }
            display.event(event("Warning", Phase::Warning(error.to_string())));
        }
        display.event(event(done, Phase::Done));
    }
    Ok(())
}

fn print_steps(plan: &Outline, mode: Mode) {
    let steps = plan.to_string();
    let text = escape::text(&steps);
    let plain = match mode {
        Mode::Plain => true,
        Mode::Auto => !terminal::stderr_is_terminal(),
        Mode::Tty | Mode::Json | Mode::Quiet => false,
    };
    // After `2>&1`, the reader would get each step twice.
    if !plain || !os::stderr_is_stdout() {
        out::bytes(text.as_bytes());
    }
    if plain {
        text.lines().for_each(|line| out::note(&prefixed(line)));
    }
}

fn prefixed(step: &str) -> String {
    format!("{DRY_RUN_PREFIX} {}", step.trim_start())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_has_the_prefix() {
        assert_eq!(
            prefixed("  0 stop w-web-1  (down)"),
            " DRY-RUN MODE -  0 stop w-web-1  (down)"
        );
    }
}
