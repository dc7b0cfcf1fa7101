//! Canary analysis: promotes or rejects a new version based on its error rate.

use orc_base::Time;
use orc_base::units::format_duration;
use orc_host::ingress::CanaryState;
use orc_host::ingress::settings::Canary;
use orc_host::ingress::traffic::UpstreamTraffic;

/// The analysis of one version. Promotion and failure are final.
#[derive(Debug, Clone)]
pub struct CanaryAnalysis {
    /// When the version last went from having no ready replica to having one.
    ready_since: Option<Time>,
    pub state: CanaryState,
}

impl Default for CanaryAnalysis {
    fn default() -> Self {
        let state = CanaryState::Testing("starting".into());
        Self {
            ready_since: None,
            state,
        }
    }
}

impl CanaryAnalysis {
    /// Updates `state` from the counters of the version's upstreams on all nodes.
    pub fn evaluate<'a>(
        &mut self,
        settings: Canary,
        traffic: impl Iterator<Item = &'a UpstreamTraffic>,
        is_ready: bool,
        now: Time,
    ) {
        if !matches!(self.state, CanaryState::Testing(_)) {
            return;
        }
        self.ready_since = is_ready.then(|| self.ready_since.unwrap_or(now));
        let (requests, errors) = traffic.fold((0, 0), |sum, upstream| {
            (sum.0 + upstream.requests, sum.1 + upstream.errors)
        });
        let (limit, duration) = (settings.max_error_rate.0, settings.duration.0.0);
        let has_elapsed = self
            .ready_since
            .is_some_and(|since| now.since(since) >= duration);
        let exceeds_limit = errors as f64 > limit * requests as f64;
        let result = format!("{errors} of {requests} requests failed");
        self.state = if exceeds_limit && (has_elapsed || requests >= settings.min_requests.0) {
            let percent = (limit * 1e4).round() / 100.0;
            CanaryState::Failed(format!("{result}, which is more than {percent}%"))
        } else if has_elapsed {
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
        let mut analysis = CanaryAnalysis::default();
        for &(second, requests, errors, is_ready) in steps {
            let traffic = UpstreamTraffic {
                requests,
                errors,
                ..UpstreamTraffic::default()
            };
            analysis.evaluate(
                Canary::default(),
                [&traffic].into_iter(),
                is_ready,
                Time::from_secs(second),
            );
        }
        analysis.state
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
    // The duration counts only while the canary is ready.
    assert!(matches!(
        verdict(&[start, (30, 0, 0, false), (60, 0, 0, true)]),
        CanaryState::Testing(_)
    ));
}
