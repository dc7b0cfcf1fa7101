//! Tests what a user with the `edit` role in one namespace can and cannot affect. `boundary.txt` and
//! `credentials.txt` use the helpers of `project`.

#[test]
fn names_networks_and_ports_have_owners() {
    super::project::host("../namespaces/boundary");
}

#[test]
fn a_credential_leaves_no_access_behind() {
    super::project::host("../namespaces/credentials");
}

#[test]
fn an_editor_gets_neither_root_nor_the_registry_login() {
    let cluster = crate::support::cluster::Cluster::new("editor", 1, 1);
    let mut shell = cluster.host().command(["bash"]);
    let path = format!("{}/tests/e2e/namespaces/editor.txt", crate::REPOSITORY);
    let transcript = std::fs::read_to_string(path).expect("read the transcript");
    orc_transcript::replay(&mut shell, cluster.host().path(), &[transcript]);
}
