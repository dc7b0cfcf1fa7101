//! Promotes or rejects a new version by its error rate.

use orc_base::Time;
use orc_base::units::format_duration;
use orc_host::ingress::CanaryState;
use orc_host::ingress::settings::Canary;
use orc_host::ingress::traffic::UpstreamTraffic;

/// The test of one version. Its verdict is final.
#[derive(Debug, Clone)]
pub struct Trial {
    /// Since when it has had a ready replica.
    since: Option<Time>,
    /// The result so far.
    pub state: CanaryState,
}

impl Default for Trial {
    fn default() -> Self {
        let state = CanaryState::Testing("starting".into());
        Self { since: None, state }
    }
}

impl Trial {
    /// Judges the counters of the version's upstreams on all nodes.
    pub fn judge<'a>(
        &mut self,
        settings: Canary,
        traffic: impl Iterator<Item = &'a UpstreamTraffic>,
        is_ready: bool,
        now: Time,
    ) {
        if !matches!(self.state, CanaryState::Testing(_)) {
            return;
        }
        self.since = is_ready.then(|| self.since.unwrap_or(now));
        let (requests, errors) = traffic.fold((0, 0), |sum, one| {
            (sum.0 + one.requests, sum.1 + one.errors)
        });
        let (limit, duration) = (settings.max_error_rate.0, settings.duration.0.0);
        let is_over = self.since.is_some_and(|since| now.since(since) >= duration);
        let is_bad = errors as f64 > limit * requests as f64;
        let result = format!("{errors} of {requests} requests failed");
        self.state = if is_bad && (is_over || requests >= settings.min_requests.0) {
            let percent = (limit * 1e4).round() / 100.0;
            CanaryState::Failed(format!("{result}, which is more than {percent}%"))
        } else if is_over {
            CanaryState::Promoted
        } else {
            let (weight, duration) = (settings.weight.0, format_duration(duration));
            CanaryState::Testing(format!("{weight}% for {duration}, {result}"))
        };
    }
}

#[test]
fn fails_early_only_with_enough_requests() {
    let verdict = |steps: &[(i64, u64, u64, bool)]| {
        let mut trial = Trial::default();
        for &(second, requests, errors, is_ready) in steps {
            let traffic = UpstreamTraffic {
                requests,
                errors,
                ..UpstreamTraffic::default()
            };
            trial.judge(
                Canary::default(),
                [&traffic].into_iter(),
                is_ready,
                Time::from_secs(second),
            );
        }
        trial.state
    };
    let failed =
        |text: &str| CanaryState::Failed(format!("{text} requests failed, which is more than 5%"));
    let start = (0, 0, 0, true);
    assert!(matches!(
        verdict(&[start, (9, 19, 19, true)]),
        CanaryState::Testing(_)
    ));
    assert_eq!(
        verdict(&[start, (9, 20, 2, true), (60, 900, 2, true)]),
        failed("2 of 20")
    );
    assert_eq!(verdict(&[start, (60, 3, 1, true)]), failed("1 of 3"));
    assert_eq!(
        verdict(&[start, (60, 100, 5, true), (61, 200, 99, true)]),
        CanaryState::Promoted
    );
    // The time counts only while it is ready.
    assert!(matches!(
        verdict(&[start, (30, 0, 0, false), (60, 0, 0, true)]),
        CanaryState::Testing(_)
    ));
}
