//! Reads `x-orc-environments`, which names sets of a context, files, env files and a project name.
//!
//! The key only selects what is loaded. It is no part of the project, so no revision, backup or clone has it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::{Error, Result};

use crate::load::extensions::{ENVIRONMENTS, suggestion};
use crate::load::interpolate::Interpolation;
use crate::load::reader::Reader;
use crate::model::environment::Environment;
use crate::spec::extensions::ENVIRONMENT;
use crate::yaml::node::{FieldPath, Map, Node, Span, Value};

/// What `--env-name` selects.
#[derive(Debug, Clone, Default)]
pub struct Selected {
    pub environment: Environment,
    /// Never from a remote file.
    pub context: Option<String>,
    pub project_name: Option<String>,
    pub(crate) files: Vec<PathBuf>,
    pub(crate) env_files: Option<Vec<(PathBuf, Span)>>,
}

/// The keys of each environment, with the file that sets each one last.
#[derive(Default)]
pub(crate) struct Definitions(BTreeMap<String, BTreeMap<String, (PathBuf, Node)>>);

fn mapping(node: &Node, field_path: &FieldPath<'_>) -> Result<Map> {
    match &node.value {
        Value::Null => Ok(Map::default()),
        Value::Map(map) => Ok(map.clone()),
        _ => Err(field_path.error(&node.span, "must be a mapping")),
    }
}

impl Definitions {
    /// Removes the definitions from the documents of `file`, and returns whether there were any. With
    /// `checks_keys`, an `x-orc-*` key in them is an error.
    pub(crate) fn take(
        &mut self,
        file: &Path,
        documents: &mut [Node],
        checks_keys: bool,
    ) -> Result<bool> {
        let (section, mut has_any) = (FieldPath::ROOT.key(ENVIRONMENTS), false);
        for all in documents
            .iter_mut()
            .filter_map(|document| document.map_mut()?.remove(ENVIRONMENTS))
        {
            has_any = true;
            for (name, entry) in mapping(&all.node, &section)? {
                let field_path = section.key(&name);
                let keys = self.0.entry(name.clone()).or_default();
                for (key, entry) in mapping(&entry.node, &field_path)? {
                    if ENVIRONMENT.names().contains(&key.as_str()) {
                        keys.insert(key, (file.to_owned(), entry.node));
                    } else if let Some(text) =
                        super::extension_keys::mistake(&key, None).filter(|_| checks_keys)
                    {
                        return Err(field_path.error(&entry.key, text));
                    } else if !key.starts_with("x-") {
                        let text = format!(
                            "unknown key `{key}`: {}",
                            suggestion(&key, &ENVIRONMENT.names())
                        );
                        return Err(field_path.error(&entry.key, text));
                    }
                }
            }
        }
        Ok(has_any)
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Without interpolation.
    pub(crate) fn project_names(&self) -> impl Iterator<Item = String> {
        self.0
            .values()
            .filter_map(|keys| keys.get("project_name")?.1.scalar())
    }

    /// Interpolates one environment, and resolves its paths against the files that have them.
    pub(crate) fn select(
        &self,
        name: &str,
        variables: &BTreeMap<String, String>,
        reader: &mut Reader<'_>,
    ) -> Result<Selected> {
        let Some(keys) = self.0.get(name) else {
            let hint = match &Vec::from_iter(self.0.keys().map(String::as_str))[..] {
                [] => format!("the Compose file has no `{ENVIRONMENTS}`"),
                known => suggestion(name, known),
            };
            return Err(Error::invalid(format!(
                "no such environment: {name}: {hint}"
            )));
        };
        let mut selected = Selected::default();
        name.clone_into(&mut selected.environment.name);
        let section = FieldPath::ROOT.key(ENVIRONMENTS);
        let parent = section.key(name);
        for (key, (file, node)) in keys {
            let (field_path, mut node) = (parent.key(key), node.clone());
            if key == "context" && node.span.origin().is_some() {
                let text = "ignored in a remote file: `--context` selects the daemon";
                reader.warnings.insert(field_path.message(&node.span, text));
                continue;
            }
            reader.remote_sources.record_interpolated_variables(&node);
            let mut interpolation = Interpolation::new(variables);
            interpolation.apply(&mut node, &field_path, &mut reader.context)?;
            reader.check_errors()?;
            // A blank in place of a variable could select another project.
            if !interpolation.warnings.is_empty() {
                return Err(field_path.error(&node.span, "uses a variable that is not set"));
            }
            let text = |node: &Node| {
                let text = node.scalar().filter(|text| !text.is_empty());
                text.ok_or_else(|| field_path.error(&node.span, "must be a non-empty string"))
            };
            let base = file.parent().unwrap_or(reader.working_dir);
            let items = node.list().unwrap_or(std::slice::from_ref(&node));
            match key.as_str() {
                "context" => selected.context = Some(text(&node)?),
                "project_name" => selected.project_name = Some(text(&node)?),
                "files" => {
                    for item in items {
                        selected
                            .files
                            .push(reader.locate(base, &text(item)?, &item.span)?);
                    }
                }
                "env_files" => {
                    let paths = selected.env_files.insert(Vec::new());
                    for item in items {
                        paths.push((
                            reader.resolve_path(base, &text(item)?, &item.span)?,
                            item.span.clone(),
                        ));
                    }
                }
                _ => {
                    selected.environment.protected =
                        match &*node.scalar().unwrap_or_default().to_lowercase() {
                            "true" | "yes" | "on" => true,
                            "false" | "no" | "off" => false,
                            _ => return Err(field_path.error(&node.span, "must be true or false")),
                        };
                }
            }
        }
        Ok(selected)
    }
}

impl Selected {
    /// Fails if a flag or a variable of the process names another project.
    pub fn check_project_name(&self, origin: &str, given: Option<&str>) -> Result<()> {
        match (&self.project_name, given) {
            (Some(own), Some(given)) if !given.is_empty() && given != own => {
                Err(Error::invalid(format!(
                    "environment {} is project {own}, but {origin} names {given}: remove one of them",
                    self.environment.name
                )))
            }
            _ => Ok(()),
        }
    }
}
