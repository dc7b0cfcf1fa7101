//! Formats the details of one object as aligned `Name: value` lines, as in `inspect --pretty`.

use crate::escape;

/// Fields in insertion order. Empty values are omitted.
#[derive(Debug, Default)]
pub struct Outline {
    lines: Vec<(String, String)>,
}

impl Outline {
    /// Adds a section heading.
    pub fn heading(&mut self, title: &str) -> &mut Self {
        self.lines.push((format!("{title}:"), String::new()));
        self
    }

    /// Adds a field. The value is untrusted and is escaped.
    pub fn field(&mut self, name: &str, text: &str) -> &mut Self {
        if !text.is_empty() {
            let text = escape::line(text).into_owned();
            self.lines.push((format!("{name}:"), text));
        }
        self
    }

    /// Adds a field with one value per line.
    pub fn list(&mut self, name: &str, items: impl IntoIterator<Item = String>) -> &mut Self {
        let mut name = format!("{name}:");
        for item in items {
            let item = escape::line(&item).into_owned();
            self.lines.push((std::mem::take(&mut name), item));
        }
        self
    }

    /// Returns the text without a trailing newline.
    pub fn render(&self) -> String {
        let width = self.lines.iter().map(|(name, _)| name.chars().count());
        let width = width.max().unwrap_or(0);
        let line = |(name, text): &(String, String)| match text.as_str() {
            "" => name.clone(),
            text => format!("{name:width$}  {text}"),
        };
        self.lines.iter().map(line).collect::<Vec<_>>().join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aligns_fields_and_stacks_list_items() {
        let mut page = Outline::default();
        page.field("Name", "web").field("User", "");
        page.heading("Placement");
        page.list(" Constraints", ["a".into(), "b\u{1b}".into()]);
        page.list("Labels", []);
        assert_eq!(
            page.render(),
            "Name:          web\nPlacement:\n Constraints:  a\n               b\\u{1b}"
        );
    }
}
