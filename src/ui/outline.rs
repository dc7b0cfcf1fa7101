//! What is known of one thing, for people: a line a fact, aligned, and lists below their titles.

use crate::escape;

/// Facts in the order they are told. What is empty is left out.
#[derive(Debug, Default)]
pub struct Outline {
    lines: Vec<(String, String)>,
}

impl Outline {
    /// A title of what follows.
    pub fn head(&mut self, title: &str) -> &mut Self {
        self.lines.push((format!("{title}:"), String::new()));
        self
    }

    /// A fact. Its text is foreign and is escaped.
    pub fn say(&mut self, name: &str, text: &str) -> &mut Self {
        if !text.is_empty() {
            let text = escape::line(text).into_owned();
            self.lines.push((format!("{name}:"), text));
        }
        self
    }

    /// Several of one kind.
    pub fn list(&mut self, name: &str, items: impl IntoIterator<Item = String>) -> &mut Self {
        let mut name = format!("{name}:");
        for item in items {
            let item = escape::line(&item).into_owned();
            self.lines.push((std::mem::take(&mut name), item));
        }
        self
    }

    /// The text, without a line feed at its end.
    pub fn text(&self) -> String {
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
    fn facts_are_aligned_and_lists_below_each_other() {
        let mut page = Outline::default();
        page.say("Name", "web").say("User", "");
        page.head("Placement");
        page.list(" Constraints", ["a".into(), "b\u{1b}".into()]);
        page.list("Labels", []);
        assert_eq!(
            page.text(),
            "Name:          web\nPlacement:\n Constraints:  a\n               b\\u{1b}"
        );
    }
}
