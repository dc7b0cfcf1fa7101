//! Namespace controller tests.

use super::check;
use crate::control::namespace::NamespaceController;

fn controller() -> NamespaceController {
    NamespaceController {
        root_certificate: "PEM".to_owned(),
    }
}

#[test]
fn creates_default_service_account_and_root_ca() {
    check(&controller(), "ns dev", "ns dev", "?furnish");
    let state = "ns dev\n sa dev/default\n cm dev/kube-root-ca.crt";
    check(&controller(), "ns dev", state, "?renew");
}

#[test]
fn deletes_contents_of_terminating_namespace() {
    let state = "
        ns dev leaving spec:finalizers=[\"kubernetes\"]
        pod dev/a
        cm dev/b leaving finalizer=example.com/x
        pod other/c";
    check(&controller(), "ns dev", state, "?empty");
    let state = "ns dev leaving spec:finalizers=[\"kubernetes\",\"mine\"]";
    check(&controller(), "ns dev", state, "?finalize");
}
