//! Finds the apps in the definition of a group, or in a file. Performs no I/O.

use orc_kube::json::items;
use serde_json::Value;

use crate::app::{App, dependencies_of, id_of};
use crate::id::PathId;
use crate::input::{Invalid, OtherFields, ensure, join};
use crate::limits::{Budget, MAX_DEPENDENCIES, at_most};
use crate::lower::{Lowered, lower};

const MEMBERS: [&str; 2] = ["apps", "groups"];

/// Passes each app or error to `visit`, with its path in the document. Stops if that fails.
struct Walker<F> {
    visit: F,
    /// The dependencies of the enclosing groups.
    inherited: Vec<PathId>,
    enforces_role: bool,
}

impl<F: FnMut(&str, Result<App, Invalid>) -> Result<(), Invalid>> Walker<F> {
    fn new(visit: F) -> Self {
        Self {
            visit,
            inherited: Vec::new(),
            enforces_role: false,
        }
    }

    fn app(&mut self, parent: &PathId, definition: &Value, path: &str) -> Result<(), Invalid> {
        let mut app =
            id_of(definition, parent).and_then(|id| App::parse(&id, definition.clone(), None));
        if let Ok(app) = &mut app {
            app.dependencies.extend(self.inherited.iter().cloned());
            if self.enforces_role {
                app.dropped.push("enforceRole".into());
            }
        }
        (self.visit)(path, app)
    }

    fn subgroup(&mut self, parent: &PathId, definition: &Value, path: &str) -> Result<(), Invalid> {
        match id_of(definition, parent) {
            Ok(id) => self.group(&id, definition, path),
            Err(error) => (self.visit)(path, Err(error)),
        }
    }

    fn group(&mut self, id: &PathId, definition: &Value, path: &str) -> Result<(), Invalid> {
        let (count, enforces_role) = (self.inherited.len(), self.enforces_role);
        let mut errors = group_errors(definition);
        errors.extend(self.inherit(id, definition).err());
        for error in errors {
            (self.visit)(path, Err(error))?;
        }
        for (index, app) in items(definition, "apps").iter().enumerate() {
            self.app(id, app, &join(path, &format!("apps[{index}]")))?;
        }
        for (index, child) in items(definition, "groups").iter().enumerate() {
            self.subgroup(id, child, &join(path, &format!("groups[{index}]")))?;
        }
        self.inherited.truncate(count);
        self.enforces_role = enforces_role;
        Ok(())
    }

    fn inherit(&mut self, id: &PathId, definition: &Value) -> Result<(), Invalid> {
        let own = dependencies_of(definition, id)?;
        at_most(
            "dependencies",
            self.inherited.len() + own.len(),
            MAX_DEPENDENCIES,
        )?;
        self.inherited.extend(own);
        self.enforces_role |= definition["enforceRole"] == true;
        Ok(())
    }

    fn document(&mut self, document: &Value, path: &str) -> Result<(), Invalid> {
        let root = PathId::default();
        let is_group = MEMBERS.iter().any(|list| document[*list].is_array());
        match (document, &document["id"]) {
            (Value::Array(all), _) => all
                .iter()
                .enumerate()
                .try_for_each(|(index, item)| self.document(item, &format!("{path}[{index}]"))),
            (_, Value::Null) if is_group => self.group(&root, document, path),
            (_, Value::Null) if document["app"].is_object() => {
                self.app(&root, &document["app"], &join(path, "app"))
            }
            _ if is_group => self.subgroup(&root, document, path),
            _ => self.app(&root, document, path),
        }
    }
}

/// The errors in a group's own fields.
fn group_errors(definition: &Value) -> Vec<Invalid> {
    let Some(fields) = definition.as_object() else {
        return vec![Invalid::new("", "expected an object")];
    };
    let (mut errors, mut other) = (Vec::new(), OtherFields::default());
    for (name, value) in fields {
        if MEMBERS.contains(&name.as_str()) {
            errors
                .extend(ensure(value.is_array() || value.is_null(), name, "expected a list").err());
        } else {
            other.0.insert(name.clone(), value.clone());
        }
    }
    errors.extend(other.errors("", "id dependencies version enforceRole"));
    errors
}

/// The valid apps of a request's group. Each inherits the dependencies of its groups.
pub fn flatten(id: &PathId, definition: &Value) -> Result<Vec<App>, Invalid> {
    Budget::for_request().spend_on(definition)?;
    let (mut apps, mut budget) = (Vec::new(), Budget::for_request());
    let visit = |path: &str, app: Result<App, Invalid>| -> Result<(), Invalid> {
        let app = app.map_err(|error| error.within(path))?;
        lower(&app, "", &mut budget).map_err(|errors| Invalid::first(errors).within(path))?;
        apps.push(app);
        Ok(())
    };
    Walker::new(visit).group(id, definition, "")?;
    Ok(apps)
}

/// Whether a document is a Marathon app or group, the response of `GET /v2/apps` or `GET /v2/apps/ID`, or a
/// list of those.
pub fn is_definition(document: &Value) -> bool {
    if let Value::Array(all) = document {
        return all.iter().any(is_definition);
    }
    document["apiVersion"].is_null()
        && document["kind"].is_null()
        && (document["id"].is_string()
            || document["apps"].is_array()
            || document["app"]["id"].is_string())
}

/// Converts the apps of such a document, or returns the errors of all of them.
pub fn manifests(document: &Value, namespace: &str) -> Result<Vec<Lowered>, Vec<Invalid>> {
    let (mut apps, mut errors, mut budget) = (Vec::new(), Vec::new(), Budget::for_file());
    let visit = |path: &str, app: Result<App, Invalid>| -> Result<(), Invalid> {
        let lowered = app.map_err(|error| vec![error]).and_then(|app| {
            let mut lowered = lower(&app, namespace, &mut budget)?;
            if !app.dependencies.is_empty() {
                let message =
                    "only Marathon's API waits for them: `orc apply` starts all apps at once";
                lowered.warnings.push(Invalid::new("dependencies", message));
            }
            Ok(lowered)
        });
        // Running out is one error, not one for each remaining app.
        budget.spend(1)?;
        match lowered {
            Ok(lowered) => apps.push(lowered),
            Err(all) => errors.extend(all.into_iter().map(|error| error.within(path))),
        }
        Ok(())
    };
    let walked = Walker::new(visit).document(document, "");
    errors.extend(walked.err());
    if errors.is_empty() {
        Ok(apps)
    } else {
        Err(errors)
    }
}
