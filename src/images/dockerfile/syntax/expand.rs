//! Expands variables in those arguments of an instruction that support it.
//!
//! See <https://docs.docker.com/reference/dockerfile/#environment-replacement>. Commands are left to the
//! shell, `ONBUILD` triggers to the later build, and `ARG` to the planner, which knows the `--build-arg`
//! values.

use std::collections::BTreeSet;

use orc_base::Result;

use crate::syntax::ast::{CopyArgs, Heredoc, Kind, Pair, RawMount};
use crate::syntax::environment::Environment;
use crate::syntax::lexer::{Lexer, Quotes};
use crate::syntax::mount::{self, MountOptions};

/// Expands strings and records the unset variables that they refer to.
#[derive(Debug)]
pub struct Expander<'a> {
    lexer: Lexer,
    environment: &'a Environment,
    /// The unset variables seen so far.
    pub unset: BTreeSet<String>,
}

impl<'a> Expander<'a> {
    /// `environment` holds the variables in scope at the instruction.
    pub fn new(escape: char, environment: &'a Environment) -> Self {
        Self {
            lexer: Lexer::new(escape),
            environment,
            unset: BTreeSet::new(),
        }
    }

    /// Expands one string.
    pub fn text(&mut self, text: &str) -> Result<String> {
        let expanded = self.lexer.expand(text, self.environment)?;
        self.unset.extend(expanded.unset);
        Ok(expanded.text)
    }

    fn texts(&mut self, texts: &[String]) -> Result<Vec<String>> {
        texts.iter().map(|text| self.text(text)).collect()
    }

    fn option(&mut self, text: Option<&String>) -> Result<Option<String>> {
        let text = text.map(|text| self.text(text)).transpose()?;
        Ok(text.filter(|text| !text.is_empty()))
    }

    /// Expands all variables of an instruction. See [`Lexer::expand`] for the errors.
    pub fn kind(&mut self, kind: &Kind) -> Result<Kind> {
        Ok(match kind {
            Kind::Add(args) => Kind::Add(self.copy_args(args)?),
            Kind::Copy(args) => Kind::Copy(self.copy_args(args)?),
            Kind::Env(pairs) => Kind::Env(self.pairs(pairs)?),
            Kind::Label(pairs) => Kind::Label(self.pairs(pairs)?),
            Kind::Expose(ports) => Kind::Expose(self.split_words(ports)?),
            Kind::StopSignal(signal) => Kind::StopSignal(self.text(signal)?),
            Kind::User(user) => Kind::User(self.text(user)?),
            Kind::Volume(paths) => Kind::Volume(self.texts(paths)?),
            Kind::Workdir(path) => Kind::Workdir(self.text(path)?),
            kind => kind.clone(),
        })
    }

    fn pairs(&mut self, pairs: &[Pair]) -> Result<Vec<Pair>> {
        let mut expand = |pair: &Pair| {
            Ok(Pair {
                name: self.text(&pair.name)?,
                value: self.text(&pair.value)?,
                legacy: pair.legacy,
            })
        };
        pairs.iter().map(&mut expand).collect()
    }

    /// Expands and splits into words: one variable may hold several.
    fn split_words(&mut self, texts: &[String]) -> Result<Vec<String>> {
        let mut words = Vec::new();
        for text in texts {
            let expanded = self.lexer.expand(text, self.environment)?;
            self.unset.extend(expanded.unset);
            words.extend(expanded.words);
        }
        Ok(words)
    }

    fn copy_args(&mut self, args: &CopyArgs) -> Result<CopyArgs> {
        let mut heredocs = Vec::new();
        for heredoc in &args.heredocs {
            heredocs.push(self.heredoc(heredoc)?);
        }
        Ok(CopyArgs {
            sources: self.texts(&args.sources)?,
            target: self.text(&args.target)?,
            chown: self.option(args.chown.as_ref())?,
            chmod: self.option(args.chmod.as_ref())?,
            checksum: self.option(args.checksum.as_ref())?,
            heredocs,
            ..args.clone()
        })
    }

    /// Expands variables in a heredoc's body. Quotes have no special meaning there.
    fn heredoc(&mut self, heredoc: &Heredoc) -> Result<Heredoc> {
        let mut text = heredoc.content();
        if heredoc.expand {
            let raw = Lexer {
                quotes: Quotes::Ignore,
                ..Lexer::new('\\')
            };
            let expanded = raw.expand(&text, self.environment)?;
            self.unset.extend(expanded.unset);
            text = expanded.text;
        }
        Ok(Heredoc {
            text,
            chomp: false,
            ..heredoc.clone()
        })
    }

    /// Expands and parses the options of a mount.
    pub fn mount(&mut self, raw: &RawMount) -> Result<MountOptions> {
        let mut options = mount::split(&raw.text)?;
        for (name, value) in &mut options {
            if let Some(text) = value.take() {
                // `from` is not expanded: the stage graph was resolved from its literal text.
                *value = Some(match name == "from" {
                    true => text,
                    false => self.text(&text)?,
                });
            }
        }
        MountOptions::parse(&options)
    }
}
