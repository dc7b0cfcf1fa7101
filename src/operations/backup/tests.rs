//! The fixtures of what backups store.

use orc_host::backup::{Deployment, Manifest};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

fn fixture(name: &str) -> String {
    let directory = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../tests/fixtures/optional-members"
    );
    std::fs::read_to_string(format!("{directory}/backup-{name}.json")).unwrap()
}

fn round_trip<T: Serialize + DeserializeOwned>(name: &str) {
    let mut written =
        serde_json::to_value(serde_json::from_str::<T>(&fixture(name)).unwrap()).unwrap();
    written["format"] = 1.into();
    assert_eq!(written, fixture(name).parse::<Value>().unwrap());
}

#[test]
fn stored_records_are_written_back_unchanged() {
    round_trip::<Deployment>("deployment");
    round_trip::<Manifest>("manifest");
    round_trip::<crate::hooks::Pending>("hooks");
    round_trip::<crate::policies::Record>("policy");
}

#[test]
fn stored_tags_are_read() {
    let backup =
        crate::restic::tags::describe(&serde_json::from_str(&fixture("snapshot")).unwrap())
            .unwrap();
    assert_eq!(backup.origin(), "n1 (series 3e8ecc6eaa42)");
    assert!(backup.is_manual && backup.is_partial);
}
