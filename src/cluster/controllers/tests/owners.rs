//! Garbage collector tests: owner references and cascading deletion.

use super::{check, decide};
use crate::control::garbage_collector::GarbageCollector;

const CONTROLLER: GarbageCollector = GarbageCollector;

#[test]
fn deletes_dependents_of_missing_owners() {
    check(
        &CONTROLLER,
        "pod default/a",
        "pod default/a owner=rs/web",
        "?gone",
    );
    check(
        &CONTROLLER,
        "pod default/a",
        "pod default/a owner=rs/web\n rs default/web",
        "",
    );
    // An object with the same name but another UID or namespace is not the owner.
    let found = decide(
        &CONTROLLER,
        "pod default/a",
        "pod default/a owner=rs/web\n rs default/web uid=new",
    );
    assert!(found.starts_with("delete"), "{found}");
    let found = decide(
        &CONTROLLER,
        "pod default/a",
        "pod default/a owner=rs/web\n rs other/web",
    );
    assert!(found.starts_with("delete"), "{found}");
    // The existence of an owner of an unknown kind cannot be checked, so the pod stays.
    check(
        &CONTROLLER,
        "pod default/a",
        "pod default/a owner=thing/x",
        "",
    );
    check(
        &CONTROLLER,
        "pod default/a",
        "pod default/a owner=rs/web owner=cm/conf/\n cm default/conf",
        "?keeps",
    );
}

#[test]
fn handles_foreground_and_orphan_deletion() {
    let web = "rs default/web leaving finalizer=foregroundDeletion";
    let state = format!("{web}\n pod default/a owner=rs/web!\n pod default/b owner=rs/web");
    check(&CONTROLLER, "pod default/a", &state, "?foreground-pod");
    check(&CONTROLLER, "rs default/web", &state, "");
    let state = format!("{web}\n pod default/b owner=rs/web");
    check(&CONTROLLER, "rs default/web", &state, "?foreground-owner");
    let state = "rs default/web leaving finalizer=orphan\n pod default/a owner=rs/web";
    check(&CONTROLLER, "rs default/web", state, "?orphan-1");
    check(
        &CONTROLLER,
        "rs default/web",
        "rs default/web leaving finalizer=orphan",
        "?orphan-2",
    );
}

#[test]
fn breaks_ownership_cycles() {
    let state = "
        cm default/a leaving finalizer=foregroundDeletion owner=cm/b!
        cm default/b leaving finalizer=foregroundDeletion owner=cm/c!
        cm default/c leaving finalizer=foregroundDeletion owner=cm/a!";
    check(&CONTROLLER, "cm default/a", state, "?circle");
    // An ownership cycle that is not being deleted stays.
    let intact = state.replace("leaving finalizer=foregroundDeletion ", "");
    check(&CONTROLLER, "cm default/a", &intact, "");
}
