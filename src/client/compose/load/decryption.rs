//! Decides when the loader decrypts a file, and what is left of a project if it cannot.
//!
//! The metadata of a SOPS file names the servers that get the user's credentials, so `sops` never sees a remote
//! file without consent.

use std::collections::BTreeMap;
use std::path::Path;

use orc_base::{Error, Result};
use orc_host::container::{Content, MAX_GIVEN_FILE};

use crate::load::context::Decryption;
use crate::load::dotenv::{self, Grammar};
use crate::load::extensions::SOPS;
use crate::load::files::PathKind;
use crate::load::reader::Reader;
use crate::load::select::Selection;
use crate::load::sops::{Encrypted, Variables};
use crate::model::Project;
use crate::yaml::node::{Node, Span, Value};
use crate::yaml::source::Source;

pub(crate) const KEY_REQUEST: &str = "the project: your SOPS keys, to decrypt its files";

impl Decryption<'_> {
    /// Whether a file that was not decrypted may set this variable.
    pub(crate) fn may_hide(&self, name: &str) -> bool {
        self.unread.iter().any(|(path, text)| {
            Encrypted::recognize(path, text.as_bytes()).is_some_and(|file| file.may_set(name))
        })
    }
}

pub(crate) fn no_consent() -> Error {
    Error::denied(
        "the remote project needs your SOPS keys: to allow this, confirm with `up -y` or `create -y`",
    )
}

impl Reader<'_> {
    fn check_consent(&mut self, path: &Path, referenced_at: &Span) -> Result<()> {
        if referenced_at.origin().is_none() && self.remote_sources.origin(path).is_none() {
            return Ok(());
        }
        let (sources, state) = (self.remote_sources.descriptions(), &mut self.decryption);
        state.has_remote_files = true;
        // A branch may have moved since the user was asked.
        let has_moved = sources.iter().zip(state.consent).any(|(a, b)| a != b);
        state.lacks_consent |= state.consent.is_empty() || has_moved;
        Error::all(state.lacks_consent.then(no_consent))
    }

    /// Parses an env file, which may be encrypted.
    pub(crate) fn parse_variables(
        &mut self,
        (path, referenced_at): (&Path, &Span),
        text: &str,
        grammar: Grammar,
        outer: &BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>> {
        let name = self.display(path);
        let Some(file) = Encrypted::recognize(name.as_ref(), text.as_bytes()) else {
            let source = Source::new(name, text);
            return dotenv::parse(&source, grammar, outer, &mut self.context.budget);
        };
        if self.decryption.skips_variables {
            return Ok(BTreeMap::new());
        }
        self.context.budget.add_bytes(text.len())?;
        let decrypted = self
            .check_consent(path, referenced_at)
            .and_then(|()| file.variables());
        match decrypted.inspect_err(|_| self.decryption.failed_files += 1)? {
            Variables::Literal(variables) => Ok(variables),
            // The parser's message would quote the line.
            Variables::Text(text) => {
                dotenv::parse(&Source::new("", text), grammar, outer, &mut self.context.budget)
                    .map_err(|_| Error::invalid(format!("{name} is not a valid env file once decrypted: check its quotes and `$` with `sops edit`")))
            }
        }
    }

    /// Reads variables for interpolation.
    pub(crate) fn read_env_file(
        &mut self,
        path: &Path,
        referenced_at: &Span,
        outer: &BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>> {
        let text = self.read_text(path)?;
        match self.parse_variables((path, referenced_at), &text, Grammar::Compose, outer) {
            Err(error)
                if self.decryption.is_optional
                    && Encrypted::recognize(path, text.as_bytes()).is_some() =>
            {
                self.decryption.failure.get_or_insert(error);
                self.decryption.unread.push((path.to_owned(), text));
                Ok(BTreeMap::new())
            }
            result => result,
        }
    }

    /// `None` unless the secret or config is encrypted.
    fn decrypt_source(&mut self, definition: &Node) -> Option<Result<Content>> {
        let file = definition.get("file")?;
        let path = Path::new(file.text()?);
        let name = self.display(path);
        let content = match definition.get(SOPS).map(|node| &node.value) {
            Some(Value::Bool(false)) => return None,
            _ => self.files.read_regular(path),
        };
        let Some(content) = content else {
            definition.get(SOPS)?;
            return (self.files.stat(path) != PathKind::Directory).then(|| {
                Err(Error::invalid(format!(
                    "cannot read the encrypted file {name}: run the command in a checkout that has it"
                )))
            });
        };
        let encrypted = Encrypted::recognize(name.as_ref(), &content)?;
        Some(self.check_consent(path, &file.span).and_then(|()| {
            let content = encrypted.decrypt()?;
            if content.len() > MAX_GIVEN_FILE {
                let limit = MAX_GIVEN_FILE >> 20;
                return Err(Error::invalid(format!(
                    "{name} is larger than {limit} MiB once decrypted"
                )));
            }
            Ok(Content(content))
        }))
    }

    /// Decrypts the secrets and configs. One that no selected service mounts fails only when it is used.
    pub(crate) fn decrypt_sources(
        &mut self,
        project: &mut Project,
        selection: &Selection,
    ) -> Result<()> {
        for (section, sources) in [
            ("secrets", &mut project.secrets),
            ("configs", &mut project.configs),
        ] {
            for (key, source) in sources.iter_mut().filter(|(_, source)| !source.external) {
                let result = project
                    .tree
                    .at(&[section, key])
                    .and_then(|node| self.decrypt_source(node));
                let Some(result) = result else {
                    continue;
                };
                let is_mounted = selection
                    .selected
                    .iter()
                    .filter_map(|name| project.tree.at(&["services", name, section])?.list())
                    .flatten()
                    .any(|item| item.get("source").and_then(Node::text) == Some(key));
                source.decrypted = Some(match result {
                    Err(error) if is_mounted && !self.decryption.is_optional => {
                        return Err(error.within(format!("{section}.{key}")));
                    }
                    result => result.map_err(|error| error.to_string()),
                });
                let top = project.tree.map_mut();
                if let Some(map) =
                    top.and_then(|top| top.get_mut(section)?.map_mut()?.get_mut(key)?.map_mut())
                {
                    map.set(SOPS, Node::new(Value::Bool(true), &Span::default()));
                }
            }
        }
        Ok(())
    }
}
