//! When a node renews its certificate: at a random point between 50% and 80% of its lifetime, so that nodes
//! that joined together do not all renew at once.

use orc_base::Time;

/// `jitter` is random, and must stay the same for the lifetime of one certificate.
pub fn renewal_time(not_before: Time, not_after: Time, jitter: u16) -> Time {
    let lifetime = not_after.since(not_before);
    let fraction = 0.5 + 0.3 * f64::from(jitter) / f64::from(u16::MAX);
    not_before.plus(lifetime.mul_f64(fraction))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renews_between_half_and_four_fifths() {
        let begin = Time::from_secs(1000);
        let end = Time::from_secs(2000);
        assert_eq!(renewal_time(begin, end, 0).secs(), 1500);
        assert_eq!(renewal_time(begin, end, u16::MAX).secs(), 1800);
        assert!((1500..=1800).contains(&renewal_time(begin, end, 12_345).secs()));
    }
}
