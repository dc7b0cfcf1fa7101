//! Retries a step until it succeeds.

use std::time::Duration;

use orc_base::Error;
use orc_base::duty::Duty;

#[tokio::test(start_paused = true)]
async fn retries_after_an_error() {
    let mut responses = vec![Err(Error::unavailable("no leader")), Ok(7)];
    let read = || std::future::ready(responses.remove(0));
    let duty = Duty::new("read-settings", Duration::from_secs(1));
    assert_eq!(duty.retry(read).await, 7);
}
