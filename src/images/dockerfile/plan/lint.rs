//! Build checks that depend on the earlier instructions of a stage. Other checks run where their instruction
//! is planned.

use orc_host::image::ImageConfig;

use crate::plan::findings::Findings;
use crate::syntax::ast::{Command, Instruction, Kind, Location};
use crate::syntax::checks::Rule;

/// The locations of the instructions that should appear at most once in a stage.
#[derive(Default)]
pub(crate) struct StageLinter {
    cmd: Option<Location>,
    entrypoint: Option<Location>,
    healthcheck: Option<Location>,
}

impl StageLinter {
    /// Checks an instruction before it is applied to `config`.
    pub(crate) fn check(
        &mut self,
        config: &ImageConfig,
        instruction: &Instruction,
        findings: &mut Findings<'_>,
    ) {
        let (location, name) = (&instruction.location, instruction.kind.name());
        let (pairs, command) = match &instruction.kind {
            Kind::Env(pairs) | Kind::Label(pairs) => (&pairs[..], None),
            Kind::Cmd(command) | Kind::Entrypoint(command) => (&[][..], Some(command)),
            _ => (&[][..], None),
        };
        if pairs.iter().any(|pair| pair.legacy) {
            let message = format!(
                "\"{name} key=value\" should be used instead of legacy \"{name} key value\" format"
            );
            findings.add(location, Rule::LegacyKeyValueFormat, message);
        }
        let is_shell_form = matches!(command, Some(Command::Shell(_)));
        if is_shell_form && config.shell.is_none() {
            let message = format!(
                "JSON arguments recommended for {name} to prevent unintended behavior related to OS signals"
            );
            findings.add(location, Rule::JSONArgsRecommended, message);
        }
        let names: Vec<&str> = match &instruction.kind {
            Kind::Env(pairs) => pairs.iter().map(|pair| pair.name.as_str()).collect(),
            Kind::Arg(arguments) => arguments
                .iter()
                .map(|argument| argument.name.as_str())
                .collect(),
            _ => Vec::new(),
        };
        for secret in names.into_iter().filter(|name| is_secret(name)) {
            let message = format!(
                "Do not use ARG or ENV instructions for sensitive data ({name} \"{secret}\")"
            );
            findings.add(location, Rule::SecretsUsedInArgOrEnv, message);
        }
        let previous = match &instruction.kind {
            Kind::Cmd(_) => &mut self.cmd,
            Kind::Entrypoint(_) => &mut self.entrypoint,
            Kind::Healthcheck(_) => &mut self.healthcheck,
            _ => return,
        };
        if let Some(previous) = previous.replace(location.clone()) {
            let message = format!(
                "Multiple {name} instructions should not be used in the same stage because only the last one will be used"
            );
            findings.add(&previous, Rule::MultipleInstructionsDisallowed, message);
        }
    }
}

/// Whether a variable name suggests a secret, by the heuristic of BuildKit's check.
fn is_secret(name: &str) -> bool {
    const SECRET_WORDS: [&str; 10] = [
        "apikey",
        "auth",
        "credential",
        "credentials",
        "key",
        "password",
        "pword",
        "passwd",
        "secret",
        "token",
    ];
    const ALLOWED_WORDS: [&str; 3] = ["public", "file", "version"];
    let lower = name.to_ascii_lowercase();
    let has = |words: &[&str]| lower.split('_').any(|part| words.contains(&part));
    has(&SECRET_WORDS) && !has(&ALLOWED_WORDS)
}
