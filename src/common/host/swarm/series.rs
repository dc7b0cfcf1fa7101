//! `NAME{LABEL="VALUE",…}`, which is both a selector in PromQL and the start of a sample in Prometheus' text format.

use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Series {
    pub name: String,
    /// The values keep their escapes, which are the same in both notations.
    labels: BTreeMap<String, String>,
}

fn split_name(text: &str) -> Option<(&str, &str)> {
    let text = text.trim_start();
    let rest = text.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "_:".contains(c));
    (rest.len() < text.len()).then(|| (&text[..text.len() - rest.len()], rest.trim_start()))
}

impl Series {
    /// Also returns the text that follows.
    pub(super) fn parse(text: &str) -> Option<(Self, &str)> {
        let (name, rest) = split_name(text)?;
        let mut series = Self {
            name: name.to_owned(),
            labels: BTreeMap::new(),
        };
        let Some(mut rest) = rest.strip_prefix('{') else {
            return Some((series, rest));
        };
        while let Some((label, after)) = split_name(rest) {
            let (quoted, mut is_escaped) = (
                after.strip_prefix('=')?.trim_start().strip_prefix('"')?,
                false,
            );
            let (value, after) = quoted.split_once(|c| {
                let is_end = c == '"' && !is_escaped;
                is_escaped = c == '\\' && !is_escaped;
                is_end
            })?;
            series.labels.insert(label.to_owned(), value.to_owned());
            rest = after.trim_start().strip_prefix(',').unwrap_or(after);
        }
        Some((series, rest.trim_start().strip_prefix('}')?.trim_start()))
    }

    /// The sum of the samples that this selects in the body of a scrape. `None` if there is none, or it is not finite.
    pub fn sum(&self, exposition: &str) -> Option<f64> {
        let samples = exposition
            .lines()
            .filter(|line| line.contains(&self.name))
            .filter_map(Self::parse);
        let selected = samples.filter(|(sample, _)| {
            sample.name == self.name
                && self.labels.iter().all(|(label, value)| {
                    sample.labels.get(label).map_or("", String::as_str) == value
                })
        });
        let values =
            selected.filter_map(|(_, rest)| rest.split_whitespace().next()?.parse::<f64>().ok());
        values
            .reduce(|sum, value| sum + value)
            .filter(|sum| sum.is_finite())
    }
}

#[test]
fn sums_the_selected_samples() {
    let exposition = "# HELP jobs 9\njobs{queue=\"a\",} 1 1395066363000\r\njobs { queue = \"b\\\"} 7\", x=\"\\\\\" } 2e1\njobs 300\njobs_max 9\nbroken NaN\n";
    for (selector, expected) in [
        ("jobs", Some(321.0)),
        (r#"jobs{queue="a"}"#, Some(1.0)),
        (r#"jobs{x="\\"}"#, Some(20.0)),
        (r#"jobs{queue=""}"#, Some(300.0)),
        ("job", None),
        ("broken", None),
    ] {
        assert_eq!(
            Series::parse(selector).unwrap().0.sum(exposition),
            expected,
            "{selector}"
        );
    }
    for invalid in [
        "",
        "{}",
        "a{b=c}",
        r#"a{b=~"c"}"#,
        r#"a{b!="c"}"#,
        r#"a{b="c""#,
    ] {
        assert_eq!(Series::parse(invalid), None, "{invalid}");
    }
}
