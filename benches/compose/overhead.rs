//! Measures what other projects add to an `up` on a cluster, and what the project's record adds on a host.

use std::time::Duration;

use super::{TEARDOWN_DELAY, project, timed};
use crate::measure::report_ratio;
use crate::support::cluster::{BUSYBOX, Cluster};
use crate::support::lab::Lab;

const ROUNDS: usize = 15;
const OTHER_PROJECTS: usize = 50;
const SERVICES_PER_PROJECT: usize = 20;

/// The other services have no replicas, because both clusters share this host's CPUs.
pub(super) fn neighbours() {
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

/// Compares with the binary `ORC_0_3`, the last release without project records.
pub(super) fn previous() {
    let Ok(previous) = std::env::var("ORC_0_3") else {
        return eprintln!("skipped: set ORC_0_3 to the binary of orc 0.3.0");
    };
    let hosts = [previous.as_str(), "orc"].map(|orc| {
        let lab = Lab::new("bench-previous");
        // The first command starts the daemon from its own binary.
        lab.exec([orc, "info"]).ok();
        lab.import("busybox", BUSYBOX);
        (orc, lab)
    });
    for count in [1, 30] {
        let verbs = ["up -d", "down"];
        let titles =
            verbs.map(|verb| format!("{verb} of a {count}-service project: orc / orc 0.3.0"));
        alternate(&titles, "<= 1.11", |variant, _| {
            let (orc, lab) = &hosts[variant];
            let directory = lab.project(&format!("of-{count}"), &project(count));
            verbs.map(|verb| timed(lab, &directory, &format!("{orc} {verb}")))
        });
    }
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
