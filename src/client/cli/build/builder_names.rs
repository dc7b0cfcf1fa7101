//! The names that `builder create` gives to the one built-in builder.
//!
//! Each is an empty file in `orc-builders`, beside the client's contexts, and the file `.current` there holds the
//! one in use. They are kept out of buildx's own store, because buildx would start a container for each.

use std::path::PathBuf;

use orc_base::fs::{self, Durability};
use orc_base::{Error, Name, Result};
use orc_commands::remote::context::DEFAULT;

use crate::client_flags::variable;
use crate::endpoint::DaemonEndpoint;

const CURRENT: &str = ".current";
const MAX_CURRENT_BYTES: u64 = 256;

pub(crate) struct BuilderNames {
    directory: Option<PathBuf>,
    /// The name that the builder always has.
    pub(crate) context: String,
}

impl BuilderNames {
    pub(crate) fn new(endpoint: &DaemonEndpoint) -> Self {
        let directory = endpoint.client.directory();
        Self {
            directory: directory.map(|directory| directory.join("orc-builders")),
            context: endpoint.context_name(),
        }
    }

    fn file(&self, name: &str) -> Result<PathBuf> {
        let file = self
            .directory
            .as_ref()
            .map(|directory| directory.join(name));
        file.ok_or_else(|| Error::invalid("cannot locate the builders: set HOME"))
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        let file = self.file(name)?;
        fs::create_dir_all(&file.with_file_name(""), 0o700)?;
        fs::write_atomic(&file, text.as_bytes(), Durability::Process)
    }

    pub(crate) fn is_built_in(&self, name: &str) -> bool {
        name == DEFAULT || name == self.context
    }

    pub(crate) fn is_created(&self, name: &str) -> bool {
        name.parse::<Name>().is_ok() && self.file(name).is_ok_and(|file| file.is_file())
    }

    /// The created names in order, followed by the context's.
    pub(crate) fn list(&self) -> Result<Vec<String>> {
        let files = self.directory.as_deref().map(fs::list).transpose()?;
        let files = files.unwrap_or_default();
        let names = files.iter().filter_map(|file| file.file_name()?.to_str());
        let names = names.filter(|name| self.is_created(name) && !self.is_built_in(name));
        let mut names = Vec::from_iter(names.map(str::to_owned));
        names.sort();
        names.push(self.context.clone());
        Ok(names)
    }

    /// The one in use, unless it has been removed.
    fn stored(&self) -> Option<String> {
        let name = fs::read_limited(&self.file(CURRENT).ok()?, MAX_CURRENT_BYTES).ok()?;
        String::from_utf8(name)
            .ok()
            .filter(|name| self.is_created(name))
    }

    /// Checks `name`. Without one, selects `BUILDX_BUILDER`, the one in use, or the context's.
    pub(crate) fn select(&self, name: Option<String>) -> Result<String> {
        let name = name.filter(|name| !name.is_empty());
        match name
            .or_else(|| variable("BUILDX_BUILDER"))
            .or_else(|| self.stored())
        {
            Some(name) if self.is_built_in(&name) => Ok(self.context.clone()),
            Some(name) if self.is_created(&name) => Ok(name),
            Some(name) => Err(Error::not_found(format!(
                "no builder {name:?} found: `orc builder ls` lists them"
            ))),
            None => Ok(self.context.clone()),
        }
    }

    /// Checks the value of a `--builder` flag. Another builder's work must not silently happen here.
    pub(crate) fn check_flag(endpoint: &DaemonEndpoint, name: Option<&str>) -> Result<()> {
        match name.filter(|name| !name.is_empty()) {
            Some(name) => Self::new(endpoint).select(Some(name.to_owned())).map(drop),
            None => Ok(()),
        }
    }

    pub(crate) fn create(&self, name: &Name) -> Result<()> {
        if self.is_built_in(name.as_str()) {
            return Err(Error::conflict(format!(
                "the builder name `{name}` is reserved for the context: choose another"
            )));
        }
        self.write(name.as_str(), "")
    }

    pub(crate) fn set_current(&self, name: &str) -> Result<()> {
        if !self.is_built_in(name) {
            self.write(CURRENT, name)
        } else if self.stored().is_some() {
            fs::remove_file(&self.file(CURRENT)?)
        } else {
            Ok(())
        }
    }

    /// `name` comes from [`Self::select`].
    pub(crate) fn remove(&self, name: &str) -> Result<()> {
        if self.is_built_in(name) {
            return Err(Error::invalid(format!(
                "the builder `{name}` is built in and cannot be removed"
            )));
        }
        if self.stored().as_deref() == Some(name) {
            self.set_current(DEFAULT)?;
        }
        fs::remove_file(&self.file(name)?)
    }
}
