//! Checks that the image store's files from the previous release decode without loss.

#[path = "../../../tests/fixtures/mod.rs"]
mod fixtures;

use fixtures::assert_round_trip;

#[test]
fn released_records_decode() {
    assert_round_trip::<crate::store::catalog::Catalog>("records/images.json");
    assert_round_trip::<crate::store::cache_records::Records>("records/build-cache.json");
    assert_round_trip::<crate::store::layers::LayerMetadata>("records/layer-facts.json");
}

#[test]
fn optional_members_decode() {
    assert_round_trip::<crate::store::catalog::Catalog>("../optional-members/images.json");
}
