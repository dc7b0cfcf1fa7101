//! Prints the report of `system check`.

use orc_base::units;
use orc_host::storage::{CheckFinding, CheckOutcome, CheckReport};

use crate::{escape, out};

/// Prints each finding, then a summary.
pub fn print(report: &CheckReport) {
    for finding in &report.findings {
        out::finding(&format_finding(finding));
        let outcome = match finding.outcome {
            CheckOutcome::Unresolved => "not repaired",
            CheckOutcome::Repaired => "repaired",
            CheckOutcome::Removed => "removed",
        };
        out::line(&format!("  {outcome}: {}", escape::line(&finding.note)));
    }
    out::line(&format!(
        "Checked {} images ({} blobs, {} layers) and {} containers, {} read: {}",
        report.images,
        report.blobs,
        report.layers,
        report.containers,
        units::format_bytes(report.bytes),
        summary(report)
    ));
}

fn format_finding(finding: &CheckFinding) -> String {
    let needed = match finding.needed_by.is_empty() {
        true => String::new(),
        false => format!(" (needed by {})", finding.needed_by.join(", ")),
    };
    format!(
        "{} {}: {}{needed}",
        finding.kind, finding.name, finding.problem
    )
}

fn summary(report: &CheckReport) -> String {
    let count = |outcome| {
        let findings = report.findings.iter();
        findings
            .filter(|finding| finding.outcome == outcome)
            .count()
    };
    let parts = [
        (count(CheckOutcome::Unresolved), "not repaired"),
        (count(CheckOutcome::Repaired), "repaired"),
        (count(CheckOutcome::Removed), "removed"),
    ];
    let parts: Vec<_> = parts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, label)| format!("{count} {label}"))
        .collect();
    match report.findings.len() {
        0 => "no problems found".into(),
        1 => format!("1 problem, {}", parts.join(", ")),
        problems => format!("{problems} problems, {}", parts.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_findings_and_summary() {
        let finding = |outcome| CheckFinding {
            kind: "blob".into(),
            name: "sha256:1".into(),
            problem: "missing".into(),
            needed_by: vec!["app:1".into()],
            outcome,
            note: "pull it".into(),
        };
        let mut report = CheckReport::default();
        assert_eq!(summary(&report), "no problems found");
        report.findings.push(finding(CheckOutcome::Unresolved));
        assert_eq!(
            format_finding(&report.findings[0]),
            "blob sha256:1: missing (needed by app:1)"
        );
        assert_eq!(summary(&report), "1 problem, 1 not repaired");
        report.findings.push(finding(CheckOutcome::Repaired));
        assert_eq!(summary(&report), "2 problems, 1 not repaired, 1 repaired");
    }
}
