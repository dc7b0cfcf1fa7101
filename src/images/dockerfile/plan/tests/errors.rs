//! Golden tests of the exact error messages for invalid Dockerfiles.

use super::golden;

const SEPARATOR: &str = "\n>>>\n";

/// Each case is `=== name`, option lines that start with `%`, the Dockerfile, `>>>`, and the expected error.
#[test]
fn error_messages_match_golden_file() {
    let path = golden::directory("bad").join("messages.txt");
    let text = std::fs::read_to_string(&path).unwrap();
    let mut result = String::new();
    let mut count = 0;
    for case in text.split("=== ").skip(1) {
        let (name, rest) = case.split_once('\n').unwrap();
        let (body, _) = rest.split_once(SEPARATOR).unwrap_or((rest.trim_end(), ""));
        let (options, file): (Vec<&str>, Vec<&str>) =
            body.lines().partition(|line| line.starts_with('%'));
        let options = options.join("\n").replace('%', "");
        let file = file.join("\n");
        let error = golden::plan(&file, &golden::options(&options))
            .expect_err(&format!("{name} is not refused"));
        result.push_str(&format!("=== {name}\n{body}{SEPARATOR}{error}\n\n"));
        count += 1;
    }
    assert!(count >= 40, "only {count} cases found");
    golden::check(&path, &result);
}
