//! The problems of Git sources.

use orc_docker_api::health::Problem;
use orc_docker_api::sources::{Source, Sources};

use crate::deadline::{bounded, unread};
use crate::problem;

/// Those of the `cluster`, or of this host.
pub(crate) async fn problems(sources: &dyn Sources, cluster: bool) -> Vec<Problem> {
    let describe = |source: &Source| {
        let (status, reason) = source.problem().filter(|_| source.cluster == cluster)?;
        Some(Problem {
            cluster,
            ..problem::new("source", "", &source.project, status, &reason)
        })
    };
    match bounded("the Git sources", sources.list()).await {
        Ok(all) => all.iter().filter_map(describe).collect(),
        Err(error) => vec![unread("source", cluster, &error)],
    }
}
