//! Holds the manual's pages to the rules in CONTRIBUTING.md: their links, sizes and terms, and where history may stand.

use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(crate::REPOSITORY)
}

fn read(page: impl AsRef<Path>) -> String {
    let path = root().join(page);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The pages directly in these directories, relative to the repository.
fn pages(directories: &[&str]) -> Vec<PathBuf> {
    let mut pages = Vec::new();
    for directory in directories {
        for entry in std::fs::read_dir(root().join(directory)).expect(directory) {
            pages.push(Path::new(directory).join(entry.expect(directory).file_name()));
        }
    }
    pages.retain(|path| path.extension().is_some_and(|suffix| suffix == "md"));
    pages
}

/// The pages that describe today's product to its users.
fn manual() -> Vec<PathBuf> {
    let mut pages = pages(&["docs/start", "docs/guides", "docs/reference"]);
    pages.extend(
        [
            "README.md",
            "SECURITY.md",
            "docs/README.md",
            "docs/concepts.md",
        ]
        .map(Into::into),
    );
    pages
}

/// The targets of a page's links within the repository.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let starts = text.split("](").skip(1);
    let targets = starts.filter_map(|rest| rest.split(')').next());
    targets.filter(|link| !link.contains([':', ' ']))
}

/// The anchors of a page's headings, as GitHub derives them.
fn anchors(text: &str) -> Vec<String> {
    let headings = text.lines().filter(|line| line.starts_with('#'));
    let anchor = |line: &str| {
        let title = line.trim_start_matches('#').trim().to_lowercase();
        title
            .replace(' ', "-")
            .replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
    };
    headings.map(anchor).collect()
}

#[test]
fn links_resolve() {
    let (mut dead, mut count) = (Vec::new(), 0);
    let directories = [
        ".",
        "contributing",
        "docs",
        "docs/changelog",
        "docs/guides",
        "docs/reference",
        "docs/start",
        "src",
    ];
    for page in pages(&directories) {
        for link in links(&read(&page)) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() {
                page.clone()
            } else {
                page.with_file_name(file)
            };
            count += 1;
            if !root().join(&target).exists()
                || !anchor.is_empty()
                    && !anchors(&read(&target)).iter().any(|known| known == anchor)
            {
                dead.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(count > 300, "found only {count} links");
    assert_eq!(dead, [""; 0]);
}

#[test]
fn the_index_lists_every_page() {
    let index = read("docs/README.md");
    let listed = Vec::from_iter(links(&index).map(|link| Path::new("docs").join(link)));
    let mut missing = pages(&["docs/start", "docs/guides", "docs/reference"]);
    missing.retain(|page| !listed.contains(page));
    assert_eq!(missing, Vec::<PathBuf>::new());
}

#[test]
fn pages_keep_their_word_limits() {
    let single = [
        ("README.md", 450),
        ("docs/concepts.md", 600),
        ("docs/upgrading.md", 600),
    ];
    let mut limits = Vec::from(single.map(|(page, limit)| (PathBuf::from(page), limit)));
    for (directory, limit) in [("docs/start", 900), ("docs/guides", 1500)] {
        limits.extend(pages(&[directory]).into_iter().map(|page| (page, limit)));
    }
    let mut total = 0;
    for (page, limit) in limits {
        let words = read(&page).split_whitespace().count();
        assert!(
            words <= limit,
            "{} has {words} words, over {limit}",
            page.display()
        );
        total += words;
    }
    assert!(total <= 25_000, "the guides have {total} words");
    assert_eq!(pages(&["docs/start"]).len(), 8);
}

#[test]
fn the_changelog_has_one_short_release() {
    let text = read("CHANGELOG.md");
    let releases = Vec::from_iter(text.split("\n## ").skip(1));
    assert_eq!(releases.len(), 1, "move older releases to docs/changelog");
    let lines = releases[0].lines().filter(|line| !line.is_empty()).count();
    assert!(lines <= 40, "the release has {lines} lines");
}

#[test]
fn only_the_history_names_earlier_releases() {
    let files = pages(&["docs/changelog"]);
    let earlier = Vec::from_iter(files.iter().filter_map(|file| file.file_stem()?.to_str()));
    assert!(earlier.contains(&"0.4.0"));
    for page in manual() {
        let mut text = read(&page);
        for version in &earlier {
            text = text.replace(&format!("changelog/{version}.md"), "");
        }
        let mut numbers = text.split(|c: char| !c.is_ascii_digit() && c != '.');
        let found = numbers.find(|number| earlier.contains(&number.trim_matches('.')));
        assert_eq!(found, None, "in {}", page.display());
    }
}

/// The reference includes the help of every command.
#[test]
fn the_manual_uses_the_terms_of_the_concepts_page() {
    const MAX_TERMS: usize = 12;
    const REPLACED: [(&str, &str); 5] = [
        ("handover", "move"),
        ("takeover", "move or failover"),
        ("verdict", "status"),
        ("good release", "good revision"),
        ("failed release", "failed revision"),
    ];
    let concepts = read("docs/concepts.md");
    let terms = concepts.lines().filter(|line| line.starts_with("| ["));
    assert!((1..=MAX_TERMS).contains(&terms.count()));
    for page in manual() {
        let text = read(&page).to_lowercase();
        // Names in code, such as a metric or a status, stay as they are.
        let prose = Vec::from_iter(text.split('`').step_by(2)).join(" ");
        let prose = if page.ends_with("cli.md") {
            &text
        } else {
            &prose
        };
        for (word, term) in REPLACED {
            assert!(
                !prose.contains(word),
                "{}: write {term}, not {word}",
                page.display()
            );
        }
    }
}
