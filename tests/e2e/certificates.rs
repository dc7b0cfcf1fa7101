//! Service identities between Python and nginx, and ACME with Pebble and Knot DNS. Each on a host, then on a cluster.

use crate::e2e::routes::play;
use crate::support::lab::Lab;

#[test]
fn services_speak_mutual_tls_across_renewals() {
    play(&Lab::with_busybox("identity"), &[&read("identity")]);
}

#[test]
fn acme_issues_wildcards_to_an_external_account() {
    play(&Lab::with_busybox("acme"), &[&read("acme")]);
}

fn read(name: &str) -> String {
    let path = format!(
        "{}/tests/e2e/certificates/{name}.txt",
        env!("CARGO_MANIFEST_DIR")
    );
    std::fs::read_to_string(path).expect("the transcript")
}
