//! A JSON array of a pod and a patch, which is tried as each of the four patch types.

#![no_main]

#[path = "../../src/cluster/apiserver/patch/mod.rs"]
#[expect(dead_code, reason = "only the patches are fuzzed")]
mod patch;

use libfuzzer_sys::{Corpus, fuzz_target};
use orc_kube::kinds::POD;
use orc_kube::{Object, Patch};
use serde_json::Value;

use patch::{entries, go_form, last_applied, typed};

fuzz_target!(|bytes: &[u8]| -> Corpus {
    let Ok([live, change]) = serde_json::from_slice::<[Value; 2]>(bytes) else {
        return Corpus::Reject;
    };
    let Ok(mut live) = Object::from_value(live) else {
        return Corpus::Reject;
    };
    for kind in [Patch::Json, Patch::Merge, Patch::Strategic] {
        if let Err(status) = patch::apply(&POD, &live, &kind(change.clone())) {
            assert!(status.code() < 500, "{}", status.message());
        }
    }
    if let Ok(config) = Object::from_value(change) {
        let mut owners = entries::read_submitted(&POD, &config, &live);
        entries::limit_updaters(&mut owners);
        entries::write(&mut live, owners);
        go_form::convert(&POD, live.as_map_mut());
        let shape = orc_kube::schema::shapes().kind_shape(&POD);
        let (live, config) = (live.into_value(), config.into_value());
        typed::key_errors(&shape, &config);
        last_applied::unchanged_fields(&shape, &live);
        let merged = typed::merge(&shape, &live, &config);
        let applied = typed::with_parents(&shape, &typed::fields(&shape, &config));
        let pruned = typed::without(&shape, &merged, &applied);
        typed::compare(&shape, &live, &pruned).changed.paths();
    }
    Corpus::Keep
});
