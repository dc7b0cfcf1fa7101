//! Shims outlive an upgrade, so the previous release's messages and files must decode.

#[path = "../../../tests/fixtures/mod.rs"]
mod fixtures;

use fixtures::assert_round_trip;

use crate::shim::state::RunRecord;
use crate::shim::wire::{Report, ShimRequest};
use crate::spec::Exit;

#[test]
fn released_shim_messages_and_files_decode() {
    assert_round_trip::<Report>("records/shim-reports.json");
    assert_round_trip::<ShimRequest>("records/shim-requests.json");
    assert_round_trip::<RunRecord>("records/shim-run.json");
    assert_round_trip::<Exit>("records/shim-exit.json");
}
