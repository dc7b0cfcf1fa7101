//! The stored form of a record. Release 0.4.0 kept the revisions that are not good apart, in `attempts`.

use orc_base::{Result, Time};
use orc_host::storage::in_use::References;
use serde_json::{Value, json};

use crate::record::{Record, Revision, SentFile};

impl Record {
    /// `null` is an empty record.
    pub fn from_json(mut stored: Value) -> Result<Self> {
        let attempts = stored.get_mut("attempts").map(Value::take);
        let attempts: Option<Vec<Revision>> = serde_json::from_value(attempts.into())?;
        let mut record = serde_json::from_value::<Option<Self>>(stored)?.unwrap_or_default();
        record.revisions.extend(attempts.into_iter().flatten());
        record.revisions.sort_by_key(|revision| revision.number);
        Ok(record)
    }

    pub fn to_json(&self) -> Result<Value> {
        let mut stored = serde_json::to_value(self)?;
        let retained = self.references();
        stored["retained"] = json!({ "images": retained.images, "volumes": retained.volumes });
        Ok(stored)
    }

    /// When it was last written, also by an earlier release.
    pub fn time(&self) -> Option<Time> {
        self.updated.or(self.revisions.last().map(|last| last.time))
    }

    /// What a prune must leave for the next rollback.
    pub fn references(&self) -> References {
        let mut references = References::default();
        for revision in self.retained() {
            references.add_compose_file(&revision.text);
            references
                .images
                .extend(revision.images().map(str::to_owned));
            for sent in revision.sent_files() {
                if let SentFile::Volume { name, .. } = sent {
                    references.volumes.insert(name.clone());
                }
            }
        }
        // The keys are `PROJECT_SERVICE`.
        let services = Vec::from_iter(
            self.retained()
                .flat_map(|revision| revision.services.keys())
                .map(|name| format!("_{name}")),
        );
        let anonymous = self
            .data
            .anonymous
            .iter()
            .filter(|(key, _)| services.iter().any(|name| key.ends_with(name)));
        let replicas = anonymous.flat_map(|(_, replicas)| replicas);
        references
            .volumes
            .extend(replicas.flat_map(|replica| replica.volumes.values().cloned()));
        references
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fixture() -> Value {
        include_str!("../../../../tests/fixtures/optional-members/project-record.json")
            .parse()
            .unwrap()
    }

    #[test]
    fn the_version_of_a_sent_directory_is_stored() {
        let text = include_str!("../../../../tests/fixtures/optional-members/sent-directory.json");
        let stored = &text.parse::<Value>().unwrap()["revision"];
        let read: crate::record::revision::SentFile =
            serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(serde_json::to_value(read).unwrap(), *stored);
    }

    #[test]
    fn the_protection_of_an_environment_is_stored() {
        let stored: Value =
            include_str!("../../../../tests/fixtures/optional-members/project-environment.json")
                .parse()
                .unwrap();
        let record = Record::from_json(stored.clone()).unwrap();
        assert!(record.environment.as_ref().unwrap().protected);
        assert_eq!(
            record.to_json().unwrap()["environment"],
            stored["environment"]
        );
    }

    #[test]
    fn a_stored_record_is_written_back_as_one_list() {
        let mut expected = fixture();
        let attempts = expected
            .as_object_mut()
            .unwrap()
            .remove("attempts")
            .unwrap();
        let revisions = expected["revisions"].as_array_mut().unwrap();
        revisions.extend(attempts.as_array().unwrap().iter().cloned());
        revisions.sort_by_key(|revision| revision["number"].as_u64());
        for revision in revisions {
            revision.as_object_mut().unwrap().remove("waited");
        }
        assert_eq!(
            Record::from_json(fixture()).unwrap().to_json().unwrap(),
            expected
        );
    }

    #[test]
    fn failures_displace_no_good_revision() {
        let mut record = Record::from_json(fixture()).unwrap();
        let good = Vec::from_iter(record.good().cloned());
        for _ in 0..50 {
            record.push(Revision {
                outcome: crate::record::Outcome::Failed,
                by: "up".into(),
                repeats: false,
                ..good[0].clone()
            });
            record.trim(&Default::default());
        }
        assert_eq!(Vec::from_iter(record.good().cloned()), good);
        assert_eq!(record.revisions.len(), good.len() + 10);
        assert_eq!(record.rollback_target().unwrap(), &good[0]);
    }

    /// A manager would otherwise take the user of a kubeconfig for their author.
    #[test]
    fn revisions_of_earlier_releases_gain_no_member() {
        let revision: Value =
            include_str!("../../../../tests/fixtures/optional-members/revision.json")
                .parse()
                .unwrap();
        let record = Record::from_json(json!({ "revisions": [revision] })).unwrap();
        assert_eq!(record.to_json().unwrap()["revisions"], json!([revision]));
    }
}
