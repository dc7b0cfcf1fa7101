//! Lets the linearizable reads of one request share a single ReadIndex.
//!
//! The first read waits for every write that was acknowledged before the request began. That is all that the
//! request's client can rely on, so later reads need no further round trip.

use std::cell::Cell;
use std::pin::Pin;

use orc_base::Result;

#[derive(Clone, Copy, PartialEq)]
enum State {
    New,
    CaughtUp,
    /// A later read must see the write, or the write that it conflicted with.
    HasWritten,
}

tokio::task_local! {
    static STATE: Cell<State>;
}

/// Runs a request whose reads share a ReadIndex until its first write. It must use only one store.
pub async fn share_read_index<F: Future>(request: Pin<&mut F>) -> F::Output {
    match STATE.try_with(Cell::get) {
        Ok(_) => request.await,
        Err(_) => STATE.scope(Cell::new(State::New), request).await,
    }
}

/// Awaits `barrier`, unless the current request has already passed one.
pub(super) async fn catch_up(barrier: impl Future<Output = Result<()>>) -> Result<()> {
    if STATE.try_with(Cell::get) != Ok(State::CaughtUp) {
        barrier.await?;
        if STATE.try_with(Cell::get) == Ok(State::New) {
            STATE.with(|state| state.set(State::CaughtUp));
        }
    }
    Ok(())
}

pub(super) fn record_write() {
    let _ = STATE.try_with(|state| state.set(State::HasWritten));
}

#[tokio::test]
async fn reads_share_a_successful_barrier_until_a_write() {
    use std::pin::pin;

    let fail = async || Err(orc_base::Error::unavailable("no leader"));
    let needs_barrier = async || catch_up(fail()).await.is_err();
    let pass = async || catch_up(async { Ok(()) }).await.unwrap();
    for _ in 0..2 {
        let request = async {
            assert!(needs_barrier().await && needs_barrier().await);
            pass().await;
            assert!(!share_read_index(pin!(needs_barrier())).await);
            share_read_index(pin!(async { record_write() })).await;
            pass().await;
            assert!(needs_barrier().await);
        };
        share_read_index(pin!(request)).await;
        pass().await;
        assert!(needs_barrier().await);
    }
}
