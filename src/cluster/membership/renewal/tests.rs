//! The expected values are from `docs/reference/lifetimes.md`.

use super::*;
use crate::test_support::{DAY, create, only_manager};

#[test]
fn a_certificate_is_due_after_50_to_80_percent_of_30_days() {
    let record = only_manager(Duration::ZERO);
    let certificate = Peer::from_pem(&record.join_response.grant.chain).unwrap();
    let start = certificate.not_before;
    let is_fresh_on = |day: u32, jitter| is_fresh(&certificate, start.plus(DAY * day), jitter);
    assert!(is_fresh_on(14, 0) && !is_fresh_on(16, 0));
    assert!(is_fresh_on(23, u16::MAX) && !is_fresh_on(25, u16::MAX));
    // After the clock was set back, the certificate is not valid yet.
    assert!(!is_fresh(
        &certificate,
        Time::from_secs(start.secs() - 1),
        0
    ));
}

#[test]
fn the_third_failure_in_a_row_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let identity = create(directory.path(), only_manager(DAY * 31));
    let mut renewer = Renewer::new(identity.clone());
    for _ in 0..3 {
        assert!(identity.renewal_failure.borrow().is_none());
        renewer.record_failure(Error::unavailable("no quorum"), MAX_RETRY_DELAY);
    }
    let error = lockout_error(&identity).unwrap();
    assert!(
        error.contains("expired at") && error.contains("no quorum"),
        "{error}"
    );
}

#[test]
fn a_node_with_a_valid_certificate_is_locked_out_only_if_it_is_denied() {
    let directory = tempfile::tempdir().unwrap();
    let identity = create(directory.path(), only_manager(DAY * 29));
    let is_locked_out = |error| {
        identity.renewal_failure.send_replace(error);
        lockout_error(&identity).is_some()
    };
    assert!(!is_locked_out(None));
    assert!(!is_locked_out(Some(Error::unavailable("no quorum"))));
    assert!(!is_locked_out(Some(Error::invalid("the clocks differ"))));
    assert!(is_locked_out(Some(Error::denied("unknown node"))));
}
