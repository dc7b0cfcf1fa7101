//! What all handlers share: the request, the namespace's apps, errors, and starting a deployment.

use orc_kube::adapter::{Request, Response};
use orc_kube::{Reason, Status, Write, WriteOptions};
use orc_marathon::id::PathId;
use orc_marathon::input::{Invalid, remove_nulls};
use orc_marathon::lower::APP;
use serde_json::{Value, json};

use crate::http;
use crate::marathon::plan::{Change, Planner};
use crate::marathon::state::{Apps, FIELD_MANAGER, StoredApp};
use crate::warnings::with_warnings;

pub(super) type Result<T = Response> = std::result::Result<T, Failure>;

pub(super) enum Failure {
    Status(Status),
    Invalid(Invalid),
    /// By these deployments.
    Locked(Vec<String>),
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self::Status(status)
    }
}

impl From<Invalid> for Failure {
    fn from(invalid: Invalid) -> Self {
        Self::Invalid(invalid)
    }
}

impl Failure {
    pub(super) fn not_found(kind: &str, name: impl std::fmt::Display) -> Self {
        Status::new(Reason::NotFound, format!("{kind} '{name}' does not exist")).into()
    }

    pub(super) fn exists(kind: &str, name: impl std::fmt::Display) -> Self {
        Status::new(
            Reason::AlreadyExists,
            format!("{kind} '{name}' already exists"),
        )
        .into()
    }

    pub(super) fn into_response(self) -> Response {
        match self {
            Self::Status(status) => reply(status.code(), json!({ "message": status.message() })),
            Self::Invalid(invalid) => {
                let path = format!(
                    "/{}",
                    invalid
                        .field
                        .replace('.', "/")
                        .replace('[', "(")
                        .replace(']', ")")
                );
                let details = json!([{ "path": path, "errors": [invalid.message] }]);
                reply(
                    422,
                    json!({ "message": format!("Object is not valid: {invalid}"), "details": details }),
                )
            }
            Self::Locked(ids) => {
                let message =
                    "App is locked by one or more deployments: wait for them, or use ?force=true";
                reply(
                    409,
                    json!({ "message": message, "deployments": Vec::from_iter(ids.iter().map(|id| json!({ "id": id }))) }),
                )
            }
        }
    }
}

pub(super) fn reply(code: u16, mut body: Value) -> Response {
    remove_nulls(&mut body);
    http::json(code, &body)
}

pub(super) fn parameters(request: &Request, name: &str) -> Vec<String> {
    let all = orc_base::url::parameters(request.head.uri.query().unwrap_or_default()).flatten();
    all.filter(|(key, _)| key.trim_end_matches("[]") == name)
        .map(|(_, value)| value)
        .collect()
}

pub(super) struct Context<'a> {
    pub(super) request: &'a Request,
    pub(super) apps: Apps,
    /// The version of the apps that this request changes.
    pub(super) version: String,
}

impl Context<'_> {
    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        Some(
            parameters(self.request, name)
                .first()?
                .eq_ignore_ascii_case("true"),
        )
    }

    pub(super) fn embeds_tasks(&self) -> bool {
        parameters(self.request, "embed")
            .iter()
            .any(|part| part.ends_with(".tasks") || part.ends_with(".failures"))
    }

    pub(super) fn body(&self) -> Result<Value> {
        Ok(http::json_body(self.request)?)
    }

    pub(super) fn app(&self, id: &PathId) -> Result<&StoredApp> {
        self.apps
            .get(id)
            .ok_or_else(|| Failure::not_found("App", id))
    }

    /// Returns the warnings of admission.
    pub(super) async fn commit(&self, writes: Vec<Write>) -> Result<Vec<String>> {
        if writes.is_empty() {
            return Ok(Vec::new());
        }
        let options = WriteOptions {
            force: true,
            dry_run: self.flag("dryRun") == Some(true),
            ..WriteOptions::by(FIELD_MANAGER)
        };
        let written = self.request.objects.transact(writes, &options).await;
        let written = written.map_err(|error| error.status)?;
        Ok(written.into_iter().flat_map(|each| each.warnings).collect())
    }

    pub(super) fn check_unlocked(&self, changes: &[Change]) -> Result<()> {
        let locks = Vec::from_iter(
            changes
                .iter()
                .filter_map(|change| Some(self.apps.get(change.id())?.active_step()?.id.clone())),
        );
        if locks.is_empty() || self.flag("force") == Some(true) {
            Ok(())
        } else {
            Err(Failure::Locked(locks))
        }
    }

    /// Starts a deployment, unless another one has locked its apps.
    pub(super) async fn deploy(&self, code: u16, mut changes: Vec<Change>) -> Result {
        let differs = |change: &Change| match (change, self.apps.get(change.id())) {
            (Change::Set(app), Some(stored)) => app.to_json() != stored.app.to_json(),
            _ => true,
        };
        // A deployment without any change still needs an app to record it, because clients wait for its events.
        if changes.iter().any(differs) {
            changes.retain(differs);
        } else {
            changes.truncate(1);
        }
        self.check_unlocked(&changes)?;
        self.start(code, &changes, Vec::new()).await
    }

    /// Starts a deployment, and commits `writes` with it.
    pub(super) async fn start(
        &self,
        code: u16,
        changes: &[Change],
        mut writes: Vec<Write>,
    ) -> Result {
        let id = match changes.first() {
            // Nothing is left to record a removal, so the event stream must be able to derive its ID.
            Some(first)
                if changes
                    .iter()
                    .all(|change| matches!(change, Change::Remove(_))) =>
            {
                self.app(first.id())?.workload.uid().to_owned()
            }
            _ => orc_kube::meta::uid(),
        };
        let planner = Planner {
            apps: &self.apps,
            namespace: &self.request.namespace,
            deployment_id: &id,
            version: &self.version,
        };
        let plan = planner.plan(changes)?;
        writes.extend(plan.writes);
        self.check_owners(&writes).await?;
        let mut warnings = self.commit(writes).await?;
        warnings.extend(plan.warnings);
        let response = reply(code, json!({ "deploymentId": id, "version": self.version }));
        let response = with_warnings(response, &warnings);
        Ok(http::with_header(response, "marathon-deployment-id", &id))
    }

    /// A forced apply would take over an unrelated object with the same name.
    async fn check_owners(&self, writes: &[Write]) -> Result<()> {
        for write in writes {
            let Write::Patch {
                target,
                patch: orc_kube::Patch::Apply(new),
            } = write
            else {
                continue;
            };
            match self.request.objects.get(target, "").await {
                Ok(old) if old.label(APP) != new["metadata"]["labels"][APP].as_str() => {
                    return Err(Failure::exists(old.kind(), old.name()));
                }
                Err(status) if status.reason() != Reason::NotFound => return Err(status.into()),
                _ => {}
            }
        }
        Ok(())
    }
}
