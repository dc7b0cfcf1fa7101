//! The values of a project's secrets, each in a file or a Secret of its own. No route returns them.
//!
//! The record lists a value before it is written and until it is deleted, so a crash leaves none behind.

use orc_base::{Context as _, Result};
use orc_compose::record::secrets::Value;
use orc_compose::record::{Location, Record};
use orc_compose::state::target::optional;

use crate::copies::{Copies, Document};
use crate::project::ProjectRecords;

fn name(project: &str, id: &str) -> String {
    format!("{project}.{id}")
}

impl ProjectRecords {
    /// `None` for the cluster unless this node is a manager.
    async fn copies(&self, location: Location) -> Result<Option<&dyn Copies>> {
        Ok(match location {
            Location::Host => Some(&*self.host),
            Location::Cluster => self.manager().await?.map(|_| &*self.cluster),
        })
    }

    /// The value as `location` has it.
    pub async fn secret_at(
        &self,
        project: &str,
        id: &str,
        location: Location,
    ) -> Result<Option<Value>> {
        let Some(copies) = self.copies(location).await? else {
            return Ok(None);
        };
        let read = async {
            Ok::<_, orc_base::Error>(serde_json::from_value(
                copies.read(Document::Secret, &name(project, id)).await?,
            )?)
        };
        read.await
            .context(|| format!("read a stored secret of project {project}"))
    }

    /// Also finds a value from before the project moved to `location`.
    pub async fn secret(
        &self,
        project: &str,
        id: &str,
        location: Location,
    ) -> Result<Option<Value>> {
        match self.secret_at(project, id, location).await? {
            None => Ok(optional(self.secret_at(project, id, location.other()))
                .await
                .unwrap_or_default()),
            found => Ok(found),
        }
    }

    /// `None` deletes it.
    pub async fn set_secret(
        &self,
        project: &str,
        id: &str,
        value: Option<&Value>,
        location: Location,
    ) -> Result<()> {
        match self.copies(location).await? {
            Some(copies) => {
                copies
                    .write(
                        Document::Secret,
                        &name(project, id),
                        serde_json::to_value(value)?,
                    )
                    .await
            }
            None => Ok(()),
        }
    }

    /// What cannot be deleted now stays listed for the next write.
    pub(crate) async fn remove_old_secrets(&self, project: &str, record: &mut Record) {
        let needed = record.needed_secrets();
        for id in &record.secrets - &needed {
            let remove = async {
                self.set_secret(project, &id, None, Location::Host).await?;
                optional(self.set_secret(project, &id, None, Location::Cluster)).await
            };
            if remove.await.is_err() {
                break;
            }
            record.secrets.remove(&id);
        }
        record.secrets.extend(needed);
    }
}
