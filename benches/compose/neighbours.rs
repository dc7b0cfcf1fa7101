//! Measures what other projects add to an `up` on a cluster.

use std::time::Duration;

use super::{TEARDOWN_DELAY, project, timed};
use crate::measure::report_ratio;
use crate::support::cluster::{BUSYBOX, Cluster};

const ROUNDS: usize = 15;
const OTHER_PROJECTS: usize = 50;
const SERVICES_PER_PROJECT: usize = 20;

/// The other services have no replicas, because both clusters share this host's CPUs.
pub(super) fn compare() {
    let clusters = ["alone", "crowded"].map(|name| Cluster::new(name, 1, 0));
    let other = project(SERVICES_PER_PROJECT).replace('}', ", scale: 0}");
    clusters[1].write_file("other.yaml", &other);
    for number in 0..OTHER_PROJECTS {
        clusters[1]
            .run_line(&format!(
                "orc up -d --cluster -f other.yaml -p other{number}"
            ))
            .ok();
    }
    let service = format!("image: '{BUSYBOX}', command: sleep 1d, stop_signal: SIGKILL");
    let file = format!(
        "{{name: shop, volumes: {{data: {{}}}}, services: {{db: {{{service}, volumes: ['data:/data']}},
          web: {{{service}, environment: [ROUND], ports: ['8080:80'], depends_on: [db]}}}}}}"
    );
    for cluster in &clusters {
        cluster.write_file("compose.yaml", &file);
    }
    let count = OTHER_PROJECTS * SERVICES_PER_PROJECT;
    let titles = ["a change", "nothing to do"]
        .map(|work| format!("up with {work}: beside {count} services without replicas / alone"));
    alternate(&titles, "<= 1.2", |variant, round| {
        let host = clusters[variant].host();
        let up = format!("orc lab exec n1 -- env ROUND={round} orc up --cluster --wait");
        [(); 2].map(|()| timed(host, host.path(), &up))
    });
}

/// `measure(variant, round)` returns a time for each title. Variant 0 is the baseline, and round 0 a warm-up.
fn alternate(titles: &[String; 2], target: &str, measure: impl Fn(usize, usize) -> [Duration; 2]) {
    let rounds = Vec::from_iter((0..=ROUNDS).map(|round| {
        [0, 1].map(|variant| {
            std::thread::sleep(TEARDOWN_DELAY);
            measure(variant, round)
        })
    }));
    for (index, title) in titles.iter().enumerate() {
        let times =
            |variant: usize| Vec::from_iter(rounds[1..].iter().map(|round| round[variant][index]));
        report_ratio(title, &times(1), &times(0), target);
    }
}
