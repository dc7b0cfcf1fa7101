//! Tests of the stored record and of the peer check.

use std::time::Duration;

use orc_kube::pki::peer::Peer;

use super::*;
use crate::test_support::{create, manager, only_manager};

fn reload(directory: &Path, identity: &Identity) -> MemberRecord {
    let key = identity.record().join_response.unlock_key;
    let loaded = Identity::load(directory, key.as_ref(), identity.clock());
    loaded.unwrap().unwrap().record()
}

#[test]
fn a_change_that_cannot_be_written_is_not_applied() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("cluster");
    let identity = create(&directory, only_manager(Duration::ZERO));
    std::fs::remove_dir_all(&directory).unwrap();
    std::fs::write(&directory, "").unwrap();
    identity
        .update(|record| record.node = "other".into())
        .unwrap_err();
    assert_eq!(identity.record().node, "node1");
}

#[test]
fn the_managers_are_stored_and_never_all_forgotten() {
    let directory = tempfile::tempdir().unwrap();
    let identity = create(directory.path(), only_manager(Duration::ZERO));
    let managers = vec![manager("node2", "192.0.2.2:2377")];
    identity.set_managers(managers.clone()).unwrap();
    identity.set_managers(Vec::new()).unwrap();
    assert_eq!(
        reload(directory.path(), &identity).join_response.managers,
        managers
    );
}

#[test]
fn a_manager_tries_itself_last_and_at_its_local_address() {
    let directory = tempfile::tempdir().unwrap();
    let mut record = only_manager(Duration::ZERO);
    let other = manager("node2", "192.0.2.2:2377");
    record.join_response.managers.push(other.clone());
    let identity = create(directory.path(), record);
    let own = manager("node1", "127.0.0.1:2377");
    identity.set_local_address(own.address);
    assert_eq!(identity.manager_client().unwrap().managers, [other, own]);
}

#[test]
fn a_renewal_with_an_unusable_key_keeps_the_stored_key() {
    let directory = tempfile::tempdir().unwrap();
    let record = only_manager(Duration::ZERO);
    let identity = create(directory.path(), record.clone());
    identity
        .apply_response(record.join_response, "not a key".into())
        .unwrap_err();
    assert_eq!(reload(directory.path(), &identity).key, record.key);
}

#[test]
fn autolock_takes_the_store_key_off_the_disk_and_survives_a_renewal() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let record = only_manager(Duration::ZERO);
    let identity = create(directory, record.clone());
    let (key_file, store_key) = (directory.join("store.key"), SecretKey::generate());
    fs::write_atomic(&key_file, &store_key.0, Durability::Synced).unwrap();
    identity
        .update(|record| record.join_response.unlock_key = Some(SecretKey::generate()))
        .unwrap();
    // This response was issued before autolock was enabled.
    identity
        .apply_response(record.join_response, record.key)
        .unwrap();

    assert!(Identity::is_locked(directory).unwrap());
    assert!(!key_file.exists());
    let stored = std::fs::read_to_string(path(directory)).unwrap();
    assert!(!stored.contains("PRIVATE KEY"));
    assert_eq!(reload(directory, &identity).store_key, Some(store_key));
}

#[test]
fn a_removed_demoted_or_rekeyed_peer_is_denied() {
    let directory = tempfile::tempdir().unwrap();
    let identity = create(directory.path(), only_manager(Duration::ZERO));
    let peer = Peer::from_pem(&identity.record().join_response.grant.chain).unwrap();
    let check = identity.peer_check();
    assert!(check(&peer).is_ok(), "no node list has been received yet");
    let admits = |node: &str, role, serial: &str| {
        let serials = vec![serial.to_owned()];
        identity.set_nodes([(node.to_owned(), NodeCredentials { role, serials })].into());
        check(&peer).is_ok()
    };
    assert!(admits("node1", Role::Manager, &peer.serial));
    assert!(!admits("node2", Role::Manager, &peer.serial));
    assert!(!admits("node1", Role::Worker, &peer.serial));
    assert!(!admits("node1", Role::Manager, "another"));
}
