//! Compares the build plans of sample Dockerfiles with golden files.

use super::golden;

#[test]
fn plans_match_golden_files() {
    let cases = golden::cases("plans", "dockerfile");
    assert!(cases.len() >= 15, "only {} golden plans found", cases.len());
    for path in cases {
        let text = std::fs::read_to_string(&path).unwrap();
        let options = std::fs::read_to_string(path.with_extension("options")).unwrap_or_default();
        let (required, plan) = golden::plan(&text, &golden::options(&options))
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let mut rendered = format!("{required}{plan}");
        for (number, line) in plan.config.history.iter().enumerate() {
            let empty = if line.empty_layer { " (empty)" } else { "" };
            let created_by = line.created_by.replace('\n', "\\n");
            rendered.push_str(&format!("history {number}{empty} {created_by}\n"));
        }
        golden::check(&path.with_extension("plan"), &rendered);
    }
}

#[test]
fn plans_are_deterministic_and_topologically_ordered() {
    use crate::graph::{CopyFrom, Mount, Op};
    for path in golden::cases("plans", "dockerfile") {
        let text = std::fs::read_to_string(&path).unwrap();
        let options = std::fs::read_to_string(path.with_extension("options")).unwrap_or_default();
        let options = golden::options(&options);
        let (_, plan) = golden::plan(&text, &options).unwrap();
        assert_eq!(plan, golden::plan(&text, &options).unwrap().1);
        for (id, step) in plan.steps.iter().enumerate() {
            let dependencies: Vec<Option<usize>> = match &step.op {
                Op::Source(_) => vec![],
                Op::MakeDirectory { parent, .. } => vec![*parent],
                Op::Run(run) => {
                    let from = |mount: &Mount| match mount {
                        Mount::Bind { from, .. } | Mount::Cache { from, .. } => *from,
                        _ => None,
                    };
                    run.mounts.iter().map(from).chain([run.parent]).collect()
                }
                Op::Copy(copy) => {
                    let from = |from: &CopyFrom| match from {
                        CopyFrom::Tree { step, .. } => Some(*step),
                        _ => None,
                    };
                    copy.from.iter().map(from).chain([copy.parent]).collect()
                }
            };
            assert!(
                dependencies
                    .into_iter()
                    .flatten()
                    .all(|dependency| dependency < id),
                "{}",
                path.display()
            );
            if let Some(line) = step.history {
                assert!(!plan.config.history[line].empty_layer, "{}", path.display());
            }
        }
    }
}
