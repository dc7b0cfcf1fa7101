//! The retry policy: exponential backoff with jitter, as a pure function of the failure and the attempt
//! count.
//!
//! Attempts and delays are bounded by [`Limits`] whatever the server requests: a `Retry-After` of zero still
//! waits, and one of an hour fails the request with an error for the user.

use std::time::Duration;

use orc_base::Error;

use crate::client::config::Limits;

/// An error and whether it is worth retrying.
#[derive(Debug)]
pub struct Failure {
    pub error: Error,
    pub(crate) retry: Retry,
}

/// Whether and when to retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retry {
    /// The same request will fail again.
    Never,
    /// The connection failed. If the registry has never responded, the address is probably wrong.
    ConnectFailed,
    /// The error may be transient.
    Backoff,
    /// The server sent `Retry-After`.
    After(Duration),
}

impl Failure {
    /// A failure that is not retried.
    pub fn permanent(error: Error) -> Self {
        Self {
            error,
            retry: Retry::Never,
        }
    }

    /// A failure that is retried with backoff.
    pub fn transient(error: Error) -> Self {
        Self {
            error,
            retry: Retry::Backoff,
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::permanent(error)
    }
}

/// Counts the failed attempts of a request at its current endpoint.
#[derive(Debug, Default, Clone, Copy)]
pub struct Attempts {
    failed: u32,
    endpoint: usize,
}

impl Attempts {
    /// Resets the count after progress.
    pub fn reset(&mut self) {
        self.failed = 0;
    }

    /// Resets the count and returns true if the endpoint has changed.
    pub(crate) fn switch_endpoint(&mut self, endpoint: usize) -> bool {
        let changed = self.endpoint != endpoint;
        if changed {
            *self = Self {
                failed: 0,
                endpoint,
            };
        }
        changed
    }

    /// Records a failure and returns the delay before the next attempt, or `None` to give up. `reached` is
    /// whether the registry has ever responded; `jitter` is a random byte.
    pub(crate) fn next_delay(
        &mut self,
        retry: Retry,
        reached: bool,
        limits: &Limits,
        jitter: u8,
    ) -> Option<Duration> {
        self.failed += 1;
        let max_attempts = match retry {
            Retry::Never => 1,
            Retry::ConnectFailed if !reached => limits.max_attempts.min(2),
            _ => limits.max_attempts,
        };
        if self.failed >= max_attempts {
            return None;
        }
        let doubled = limits
            .backoff
            .saturating_mul(1 << (self.failed - 1).min(16));
        let jittered = doubled.mul_f64(1.0 + f64::from(jitter) / 512.0);
        let wait = match retry {
            Retry::After(requested) if requested > limits.max_backoff => return None,
            Retry::After(requested) => requested.max(limits.backoff),
            _ => jittered,
        };
        Some(wait.min(limits.max_backoff))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits() -> Limits {
        Limits {
            max_attempts: 4,
            backoff: Duration::from_secs(1),
            max_backoff: Duration::from_secs(3),
            ..Limits::default()
        }
    }

    /// The delays, in seconds, until the policy gives up.
    fn retry_delays(retry: Retry, reached: bool) -> Vec<u64> {
        let mut attempts = Attempts::default();
        let next = || attempts.next_delay(retry, reached, &limits(), 0);
        std::iter::from_fn(next)
            .map(|wait| wait.as_secs())
            .collect()
    }

    #[test]
    fn retries_are_bounded() {
        let after = |secs| Retry::After(Duration::from_secs(secs));
        for (retry, reached, expected) in [
            (Retry::Never, true, &[][..]),
            (Retry::Backoff, false, &[1, 2, 3]),
            (Retry::ConnectFailed, false, &[1]),
            (Retry::ConnectFailed, true, &[1, 2, 3]),
            (after(0), true, &[1, 1, 1]),
            (after(2), true, &[2, 2, 2]),
            (after(3600), true, &[]),
            (after(u64::MAX), true, &[]),
        ] {
            assert_eq!(
                retry_delays(retry, reached),
                expected,
                "{retry:?} {reached}"
            );
        }
    }

    #[test]
    fn delays_are_jittered_and_capped() {
        let limits = Limits {
            max_attempts: 1_000,
            ..limits()
        };
        let mut attempts = Attempts::default();
        let first = attempts
            .next_delay(Retry::Backoff, true, &limits, 255)
            .unwrap();
        assert!(first > Duration::from_millis(1_400) && first < Duration::from_millis(1_500));
        for _ in 0..900 {
            let wait = attempts
                .next_delay(Retry::Backoff, true, &limits, 255)
                .unwrap();
            assert!(wait <= limits.max_backoff);
        }
    }
}
