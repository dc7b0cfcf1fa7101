//! A JSON array of a pod and a patch, which is tried as each of the four patch types.

#![no_main]

#[path = "../../src/cluster/apiserver/patch/mod.rs"]
#[expect(dead_code, reason = "only the patches are fuzzed")]
mod patch;

use libfuzzer_sys::{Corpus, fuzz_target};
use orc_base::Time;
use orc_kube::kinds::POD;
use orc_kube::{Object, Patch, WriteOptions};
use serde_json::Value;

fuzz_target!(|bytes: &[u8]| -> Corpus {
    let Ok([live, change]) = serde_json::from_slice::<[Value; 2]>(bytes) else {
        return Corpus::Reject;
    };
    let Ok(mut live) = Object::from_value(live) else {
        return Corpus::Reject;
    };
    let (typed, now) = (
        (&POD, &orc_kube::schema::shapes().kind_shape(&POD)),
        Time::from_secs(1),
    );
    patch::managed::track(typed, &Object::default(), &mut live, "first", None, now);
    for kind in [Patch::Json, Patch::Merge, Patch::Strategic] {
        match patch::apply(&POD, &live, &kind(change.clone())) {
            Ok(mut patched) => {
                patch::managed::track(typed, &live, &mut patched, "second", None, now)
            }
            Err(status) => assert!(status.code() < 500, "{}", status.message()),
        }
    }
    if let Ok(config) = Object::from_value(change) {
        for force in [false, true] {
            let options = WriteOptions {
                force,
                ..WriteOptions::by("second")
            };
            if let Err(status) =
                patch::managed::apply(typed, Some(&live), &config, &options, None, now)
            {
                assert!(
                    !force || status.code() != 409,
                    "a forced apply has no conflicts"
                );
            }
        }
    }
    Corpus::Keep
});
