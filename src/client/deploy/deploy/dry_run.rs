//! `--dry-run`: prints the plan instead of executing it.
//!
//! The plan is data, so it goes to stdout. Scripts written for docker compose look for its dry-run prefix in
//! the progress output, so in plain progress mode each step is printed there too.

use orc_base::os;
use orc_compose::plan::Plan;
use orc_terminal::progress::Mode;
use orc_terminal::{escape, out, terminal};

/// The prefix of docker compose's progress lines in a dry run.
const PREFIX: &str = " DRY-RUN MODE - ";

pub(crate) fn show(plan: &Plan, mode: Mode) {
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
    format!("{PREFIX} {}", step.trim_start())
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
