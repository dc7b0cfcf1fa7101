//! The supervisor of background work.
//!
//! A [`Duty`] runs work in a span, catches its errors and panics, counts them, and waits before the next attempt.
//! [`failing`] lists those that keep failing. A duty has no task or timer of its own.
//!
//! State that the work borrows outlives a panic, so it must be valid between any two statements. Create other
//! state inside the attempt.
//!
#![cfg_attr(doc, doc = concat!("```\n", include_str!("tests/duty_example.rs"), "```"))]

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use crate::error::{Error, Kind, Result};
use crate::failpoint;
use crate::id::random_bytes;
use crate::metrics::{Collector, Counter, Gauge, GaugeGuard};

const FIRST_DELAY: Duration = Duration::from_millis(100);
/// The limit of the backoff, unless the interval is longer. An attempt that lasts this long resets the backoff.
const MAX_DELAY: Duration = Duration::from_secs(5);
/// A duty is failing after this many panics in a row, or this many failures over [`FAILING_AFTER`].
const MAX_FAILURES: u32 = 3;
const FAILING_AFTER: Duration = Duration::from_secs(60);
/// An attempt that lasted this long may have worked until then, like a watch that an election ends. It takes
/// [`MAX_LATE_FAILURES`] of those.
const LATE_AFTER: Duration = Duration::from_secs(15);
const MAX_LATE_FAILURES: u32 = 10;
/// Work that never returns counts as a success once it has run for this long.
const STABLE_AFTER: Duration = Duration::from_secs(180);
/// How soon the caller of [`Duty::call`] repeats a call that panicked, at the latest.
const CALL_RETRY: Duration = Duration::from_secs(30);
/// A timer of a process that is merely busy fires sooner.
const MAX_TIMER_DELAY: Duration = Duration::from_secs(1);

static RUNNING: Gauge = Gauge::new(
    "orc_duties",
    "Number of running instances of each of the daemon's background tasks.",
);
static FAILURES: Counter = Counter::new(
    "orc_duty_failures_total",
    "Number of failures of background tasks, by duty and cause: error or panic.",
);
pub static METRICS: &[&dyn Collector] = &[&RUNNING, &FAILURES];

/// A duty that keeps failing.
#[derive(Debug, Clone)]
pub struct Failing {
    pub name: &'static str,
    /// The object of a [`Problem`], such as a container's name. Otherwise it is empty.
    pub subject: String,
    /// The last error, or `None` for a panic, whose message could quote any data.
    pub error: Option<Error>,
    /// Without another failure by then, the duty has recovered.
    until: Option<Instant>,
}

/// The duties of this process that keep failing, once for each name and subject, and sorted by them.
pub fn failing() -> Vec<Failing> {
    let mut all = Vec::from_iter(registry().values().cloned());
    all.retain(|duty| duty.until.is_none_or(|until| until > Instant::now()));
    all.sort_by(|a, b| (a.name, &a.subject).cmp(&(b.name, &b.subject)));
    all.dedup_by(|a, b| (a.name, &a.subject) == (b.name, &b.subject));
    all
}

/// A failure that is already known to last. It is listed as a failing duty at once, and until this is dropped.
#[derive(Debug)]
pub struct Problem(Key);

impl Problem {
    #[must_use]
    pub fn raise(name: &'static str, subject: &str, error: Error) -> Self {
        tracing::warn!(duty = name, "{error}");
        FAILURES.with(&[("duty", name), ("cause", "error")]).inc();
        let failing = Failing {
            name,
            subject: subject.to_owned(),
            error: Some(error),
            until: None,
        };
        let key = new_key(name);
        registry().insert(key, failing);
        Self(key)
    }
}

impl Drop for Problem {
    fn drop(&mut self) {
        registry().remove(&self.0);
    }
}

/// Whether this process has noticed a deadline much too late, as after it was stopped or swapped out. What it was
/// waiting for may then have been in time.
pub fn has_overslept(deadline: Instant) -> bool {
    deadline.elapsed() > MAX_TIMER_DELAY
}

/// The name and the instance.
type Key = (&'static str, u64);

fn new_key(name: &'static str) -> Key {
    static INSTANCES: AtomicU64 = AtomicU64::new(0);
    (name, INSTANCES.fetch_add(1, Ordering::Relaxed))
}

type Registry = BTreeMap<Key, Failing>;

fn registry() -> MutexGuard<'static, Registry> {
    static REGISTRY: Mutex<Registry> = Mutex::new(BTreeMap::new());
    REGISTRY.lock()
}

/// Runs work that handles its own errors, and starts it again after a panic.
pub async fn supervise<T, F: Future<Output = T>>(
    name: &'static str,
    mut start: impl FnMut() -> F,
) -> T {
    let mut duty = Duty::new(name, MAX_DELAY);
    loop {
        let work = Box::pin(start());
        if let Some(value) = duty.attempt(async move { Ok(work.await) }).await {
            return value;
        }
    }
}

/// One piece of background work, with its recent failures.
pub struct Duty {
    name: &'static str,
    interval: Duration,
    max_delay: Duration,
    streak: Option<Streak>,
    _running: GaugeGuard,
}

/// Failures without a success between them.
struct Streak {
    key: Key,
    since: Instant,
    retry_at: Instant,
    delay: Duration,
    failures: u32,
    late_failures: u32,
    panics: u32,
    has_warned: bool,
}

impl Drop for Streak {
    fn drop(&mut self) {
        registry().remove(&self.key);
    }
}

impl Duty {
    /// `interval` is the pause after a success. It also limits the backoff while a peer is unreachable, so that
    /// the duty resumes that soon after an election.
    pub fn new(name: &'static str, interval: Duration) -> Self {
        Self {
            name,
            interval,
            max_delay: interval.max(MAX_DELAY),
            streak: None,
            _running: RUNNING.track(&[("duty", name)]),
        }
    }

    /// Never waits longer than the interval, whatever the failure.
    #[must_use]
    pub fn urgent(mut self) -> Self {
        self.max_delay = self.interval;
        self
    }

    /// Starts the work again whenever it ends. Never returns.
    pub async fn repeat<F: Future<Output = Result<()>>>(mut self, mut start: impl FnMut() -> F) {
        loop {
            self.tick(start()).await;
        }
    }

    /// Starts the work again until it succeeds.
    pub async fn retry<T, F: Future<Output = Result<T>>>(
        mut self,
        mut start: impl FnMut() -> F,
    ) -> T {
        loop {
            if let Some(value) = self.attempt(start()).await {
                return value;
            }
        }
    }

    /// One round of [`Duty::repeat`], for work that borrows state mutably.
    pub fn tick(&mut self, work: impl Future<Output = Result<()>>) -> impl Future<Output = ()> {
        let work = Box::pin(work);
        async move {
            if self.run(work).await.is_some() {
                // As an attempt, so that a failpoint need not wait for the next round.
                let interval = self.interval;
                let pause = async move {
                    sleep(interval).await;
                    Ok(())
                };
                self.attempt(pause).await;
            }
        }
    }

    /// Runs the work once. If it fails or panics, this waits for the backoff and returns `None`.
    pub fn attempt<T>(
        &mut self,
        work: impl Future<Output = Result<T>>,
    ) -> impl Future<Output = Option<T>> {
        // Each `async fn` would reserve room for another copy of the future.
        self.run(Box::pin(work))
    }

    async fn run<T, F: Future<Output = Result<T>>>(&mut self, mut work: Pin<Box<F>>) -> Option<T> {
        let (started, span) = (
            Instant::now(),
            tracing::info_span!(parent: None, "duty", name = self.name),
        );
        let mut failpoint = failpoint::watch_duty(self.name);
        let caught = poll_fn(move |context| {
            let _entered = span.enter();
            let poll = catch_unwind(AssertUnwindSafe(|| {
                if let Some(failpoint) = &mut failpoint {
                    let _ = failpoint.as_mut().poll(context);
                }
                work.as_mut().poll(context)
            }));
            poll.map_or(Poll::Ready(None), |poll| poll.map(Some))
        });
        let error = match caught.await {
            Some(Ok(value)) => {
                self.streak = None;
                return Some(value);
            }
            Some(Err(error)) => Some(error),
            None => None,
        };
        sleep(self.record(error, started.elapsed())).await;
        None
    }

    /// Runs one synchronous step of work that shares a task with others. After a panic, it returns the backoff.
    /// A success does not end the failures, because it may concern another object.
    pub fn call<T>(&mut self, step: impl FnOnce() -> T) -> Result<T, Duration> {
        let name = self.name;
        let result = catch_unwind(AssertUnwindSafe(|| {
            failpoint::panic_in_duty(name);
            step()
        }));
        result.map_err(|_| self.record_panic())
    }

    /// Records the result of one round of work that must keep its own pace, such as a heartbeat.
    pub fn report(&mut self, result: Result<()>) {
        if let Err(error) = result {
            self.record(Some(error), self.interval);
        } else {
            self.streak = None;
        }
    }

    /// Whether it has failed since its last successful attempt.
    pub fn has_failed(&self) -> bool {
        self.streak.is_some()
    }

    /// Records a panic that the caller has caught, and returns the backoff.
    pub fn record_panic(&mut self) -> Duration {
        self.record(None, CALL_RETRY)
    }

    /// Records an error or a panic, and returns the backoff. If the cause persists, the next attempt is expected
    /// to fail after about `time_to_fail`.
    fn record(&mut self, error: Option<Error>, time_to_fail: Duration) -> Duration {
        let (name, now) = (self.name, Instant::now());
        let cause = if error.is_some() { "error" } else { "panic" };
        FAILURES.with(&[("duty", name), ("cause", cause)]).inc();
        self.streak
            .take_if(|streak| now > streak.retry_at + STABLE_AFTER);
        let streak = self.streak.get_or_insert_with(|| Streak {
            key: new_key(name),
            since: now,
            retry_at: now,
            delay: Duration::ZERO,
            failures: 0,
            late_failures: 0,
            panics: 0,
            has_warned: false,
        });
        streak.failures = streak.failures.saturating_add(1);
        streak.panics = streak.panics.saturating_add(u32::from(error.is_none()));
        if now > streak.retry_at + LATE_AFTER {
            streak.since = now;
            streak.late_failures += 1;
        }

        let is_unreachable = matches!(
            error.as_ref().map(Error::kind),
            Some(Kind::Unavailable | Kind::Timeout)
        );
        let limit = if is_unreachable {
            self.interval
        } else {
            self.max_delay
        };
        if now > streak.retry_at + MAX_DELAY {
            streak.delay = Duration::ZERO;
        }
        streak.delay = (streak.delay * 2).max(FIRST_DELAY).min(limit);
        let [jitter] = random_bytes::<1>();
        let delay = streak.delay - streak.delay * u32::from(jitter) / 512;
        streak.retry_at = now + delay;

        match &error {
            None => tracing::error!(
                duty = name,
                "a duty panicked and will restart: this is a bug in orc"
            ),
            Some(error)
                if is_unreachable || streak.has_warned || streak.failures < MAX_FAILURES =>
            {
                tracing::debug!(duty = name, %error, "a duty failed and will retry");
            }
            Some(error) => {
                streak.has_warned = true;
                tracing::warn!(duty = name, %error, "a duty failed and will retry");
            }
        }
        if streak.panics >= MAX_FAILURES
            || streak.late_failures >= MAX_LATE_FAILURES
            || (streak.failures >= MAX_FAILURES && now >= streak.since + FAILING_AFTER)
        {
            let failing = Failing {
                name,
                subject: String::new(),
                error: error.clone(),
                until: Some(streak.retry_at + time_to_fail * 2 + MAX_DELAY),
            };
            let is_new = registry().insert(streak.key, failing).is_none();
            if is_new && let Some(error) = error {
                tracing::warn!(duty = name, %error, "a duty keeps failing");
            }
        }
        delay
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::timeout;

    use super::*;

    const INTERVAL: Duration = Duration::from_millis(200);

    fn is_failing(name: &str) -> bool {
        failing().iter().any(|duty| duty.name == name)
    }

    async fn panic_after(seconds: u64) -> Result<()> {
        sleep(Duration::from_secs(seconds)).await;
        panic!("expected");
    }

    #[tokio::test(start_paused = true)]
    async fn backs_off_but_not_beyond_the_interval_while_a_peer_is_unreachable() {
        let new = || Duty::new("backoff", INTERVAL);
        for (mut duty, kind, limit) in [
            (new(), Kind::Internal, 5000),
            (new(), Kind::Unavailable, 200),
            (new(), Kind::Timeout, 200),
            (new().urgent(), Kind::Internal, 200),
        ] {
            for doublings in 0..10 {
                let most = Duration::from_millis((100_u64 << doublings).min(limit));
                let delay = duty.record(Some(Error::new(kind, "no")), Duration::ZERO);
                assert!((most / 2..=most).contains(&delay), "{kind:?}: {delay:?}");
            }
            sleep(MAX_DELAY * 3).await;
            assert!(duty.record_panic() <= FIRST_DELAY);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn errors_are_reported_after_a_minute_and_until_a_success() {
        let (mut duty, started) = (Duty::new("errors", INTERVAL), Instant::now());
        while !is_failing("errors") {
            assert!(started.elapsed() < FAILING_AFTER * 2);
            duty.tick(ready(Err(Error::invalid("no")))).await;
        }
        assert!(started.elapsed() >= FAILING_AFTER);
        duty.tick(ready(Ok(()))).await;
        assert!(!is_failing("errors"));
    }

    #[tokio::test(start_paused = true)]
    async fn work_with_its_own_pace_is_reported_too() {
        let mut duty = Duty::new("paced", MAX_DELAY);
        for _ in 0..=12 {
            assert!(!is_failing("paced"));
            duty.report(Err(Error::invalid("no")));
            sleep(MAX_DELAY).await;
        }
        assert!(is_failing("paced"));
        duty.report(Ok(()));
        assert!(!is_failing("paced"));
    }

    #[tokio::test(start_paused = true)]
    async fn problems_are_reported_at_once_and_for_each_subject() {
        let raise = |subject| Problem::raise("raised", subject, Error::timeout("stalled"));
        let problems = ["web", "db", "web"].map(raise);
        sleep(STABLE_AFTER).await;
        let raised = failing().into_iter().filter(|duty| duty.name == "raised");
        assert_eq!(
            Vec::from_iter(raised.map(|duty| duty.subject)),
            ["db", "web"]
        );
        drop(problems);
        assert!(!is_failing("raised"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_few_lost_watches_are_not_reported() {
        let mut duty = Duty::new("watch", INTERVAL);
        for _ in 0..=MAX_LATE_FAILURES {
            assert!(!is_failing("watch"));
            sleep(Duration::from_secs(30)).await;
            duty.tick(ready(Err(Error::unavailable("no leader")))).await;
        }
        assert!(is_failing("watch"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_crash_loop_is_reported_until_an_attempt_lasts() {
        let mut duty = Duty::new("slow", INTERVAL);
        for _ in 0..3 {
            assert!(!is_failing("slow"));
            duty.tick(panic_after(12)).await;
        }
        for expected in [true, false] {
            let _ = timeout(Duration::from_secs(20), duty.tick(pending())).await;
            assert_eq!(is_failing("slow"), expected);
        }
        let metrics = crate::metrics::encode(METRICS);
        assert!(metrics.contains("orc_duty_failures_total{duty=\"slow\",cause=\"panic\"} 3"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_does_not_touch_another_duty_of_the_same_task() {
        let mut starts = 0;
        let healthy = supervise("healthy", || {
            starts += 1;
            async {
                sleep(FAILING_AFTER).await;
                assert!(is_failing("broken"));
            }
        });
        tokio::select! {
            () = Duty::new("broken", INTERVAL).repeat(|| panic_after(0)) => {}
            result = timeout(STABLE_AFTER, healthy) => result.unwrap(),
        }
        assert_eq!(starts, 1);
        assert!(!is_failing("broken"), "it was dropped");
    }

    #[tokio::test(start_paused = true)]
    async fn other_objects_do_not_hide_one_that_panics() {
        let mut duty = Duty::new("objects", INTERVAL);
        for _ in 0..3 {
            assert!(duty.call::<()>(|| panic!("expected")).is_err());
            assert_eq!(duty.call(|| 1), Ok(1));
        }
        assert!(is_failing("objects"));
    }
}
