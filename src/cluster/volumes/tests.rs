//! The decisions about the volume `db` on node n1, which has a standby copy on n2.

use std::collections::BTreeSet;
use std::time::Duration;

use orc_base::Result;
use orc_reconcile::cache::Cache;
use orc_reconcile::fake;
use serde_json::{Value, json};

use crate::standby_record::{StandbyRecord, StandbyRecords, primary};
use crate::{failover, fence, standby_sync};

const STORED: &str = include_str!("../../../tests/fixtures/optional-members/standby-record.json");
const POD: &str = r#"pod default/db node=n1 spec:volumes=[{"name":"v","persistentVolumeClaim":{"claimName":"db"}}]"#;

fn cache(objects: &str) -> Cache {
    use orc_kube::volume_keys::{LOCAL_PROVISIONER, NODE_LABEL};
    fake::cache(&format!(
        "pv db label:{NODE_LABEL}=n1 spec:csi.driver={LOCAL_PROVISIONER} spec:csi.volumeHandle=db \
         spec:claimRef.namespace=default spec:claimRef.name=db spec:claimRef.uid=pvc-db
         pvc default/db spec:volumeName=db phase=Bound
         {objects}"
    ))
}

fn records() -> StandbyRecords {
    let mut record: StandbyRecord = serde_json::from_str(STORED).unwrap();
    record.unconfirmed.clear();
    [("db".to_owned(), record)].into()
}

/// The node was lost `seconds` after the copy was made.
fn automatic(objects: &str, records: &StandbyRecords, seconds: u64) -> Result<()> {
    let cache = cache(&format!("node n2 ready\n{objects}"));
    let plan = failover::plan(&cache, records, "db", Some("n2")).unwrap();
    let lost = plan.loses_after.unwrap().plus(Duration::from_secs(seconds));
    failover::check_automatic(records, &plan, lost)
}

#[test]
fn optional_members_round_trip() {
    let record: StandbyRecord = serde_json::from_str(STORED).unwrap();
    assert_eq!(
        json!(record),
        serde_json::from_str::<Value>(STORED).unwrap()
    );
}

#[test]
fn an_old_copy_needs_a_person() {
    let mut records = records();
    automatic("node n1", &records, 60).unwrap();
    automatic("node n1", &records, 61).unwrap_err();
    let settings = &mut records.get_mut("db").unwrap().settings;
    settings.as_mut().unwrap().failover_max_age = None;
    automatic("node n1", &records, 330).unwrap();
    automatic("node n1", &records, 331).unwrap_err();
}

#[test]
fn a_copy_from_before_a_restore_needs_a_person() {
    let mut records = records();
    let record = records.get_mut("db").unwrap();
    record.restored = Some(record.copies["n2"].time.plus(Duration::from_secs(1)));
    let error = automatic("node n1", &records, 2).unwrap_err();
    assert!(error.to_string().contains("before the last restore"));
}

#[test]
fn at_most_one_waits_until_the_node_is_removed() {
    let single = format!("{POD} annotation:orc.dev/at-most-one=true");
    automatic(&format!("node n1\n{POD}"), &records(), 1).unwrap();
    automatic(&format!("node n1\n{single}"), &records(), 1).unwrap_err();
    automatic(&format!("node n1\n{single} leaving"), &records(), 1).unwrap_err();
    automatic(&single, &records(), 1).unwrap();
}

#[test]
fn copies_follow_constraints_also_without_tasks() {
    let targets = |objects: &str| {
        let cache = cache(&format!("node n1 ready label:pci=true\n{objects}"));
        let source = primary(&cache, "db").unwrap();
        standby_sync::plan(&cache, &records(), source)
            .unwrap()
            .targets
    };
    let constrained = format!("node n2 ready\n{POD} select:pci=true");
    assert_eq!(targets(&format!("node n2 ready\n{POD}")), ["n2"]);
    assert!(targets(&constrained).is_empty());
    assert_eq!(
        targets(&format!("{constrained}\nnode n3 ready label:pci=true")),
        ["n3"]
    );
    assert!(targets("node n3 ready").is_empty());
}

#[test]
fn a_restarted_manager_waits_for_the_other_node() {
    let both = cache("node n1 ready\nnode n2 ready");
    let marked = |manager: &str, running: &str| {
        let mut records = records();
        fence::mark(
            &both,
            &mut records,
            manager,
            &BTreeSet::from([running.to_owned()]),
        );
        records
    };
    assert!(fence::confirm(&both, &mut marked("n1", ""), &[]).contains_key("db"));
    assert!(fence::confirm(&both, &mut marked("n1", ""), &["n2".into()]).is_empty());
    assert!(fence::confirm(&cache("node n1 ready"), &mut marked("n1", ""), &[]).is_empty());
    assert!(fence::confirm(&both, &mut marked("n1", "db"), &[]).is_empty());
    assert!(fence::confirm(&both, &mut marked("n3", ""), &[]).is_empty());
    automatic("node n1", &marked("n2", ""), 1).unwrap_err();
}

#[test]
fn only_the_report_of_a_node_with_the_data_is_a_takeover() {
    for (nodes, expected) in [
        ("node n2 annotation:orc.dev/taken-over=db", true),
        ("node n2", false),
        ("node n2 annotation:orc.dev/taken-over=other", false),
        ("node n3 annotation:orc.dev/taken-over=db", false),
    ] {
        let taken = fence::taken_over(&cache(&format!("node n1 ready\n{nodes}")), &records());
        assert_eq!(taken.contains_key("db"), expected, "{nodes}");
    }
}
