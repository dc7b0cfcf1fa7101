//! Tables as Docker prints them: no borders, with columns at least ten characters wide and three spaces
//! apart.

use crate::{escape, hints};

/// Includes the gap after the column.
const MIN_COLUMN_WIDTH: usize = 10;
const COLUMN_GAP: usize = 3;

/// The length of the longest line, if the columns' widest cells have these widths.
pub(crate) fn line_width(widths: &[usize]) -> usize {
    let padded = |width: &usize| (width + COLUMN_GAP).max(MIN_COLUMN_WIDTH);
    widths.split_last().map_or(0, |(last, others)| {
        last + others.iter().map(padded).sum::<usize>()
    })
}

#[derive(Debug, Default)]
pub struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table with a header row.
    pub fn new(titles: &[&str]) -> Self {
        Self {
            rows: vec![titles.iter().map(|title| (*title).to_owned()).collect()],
        }
    }

    /// Adds a row. The cells are untrusted and are escaped.
    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let cells = cells.into_iter();
        self.rows.push(
            cells
                .map(|cell| escape::line(&hints::complete(&cell)).into_owned())
                .collect(),
        );
    }

    /// Returns the text, with a newline after each row.
    pub fn render(&self) -> String {
        let widths = self.widths();
        let mut text = String::new();
        for row in &self.rows {
            for (index, cell) in row.iter().enumerate() {
                text.push_str(cell);
                if index + 1 < row.len() {
                    let padding = widths[index].saturating_sub(cell.chars().count());
                    text.extend(std::iter::repeat_n(' ', padding));
                }
            }
            text.push('\n');
        }
        text
    }

    fn widths(&self) -> Vec<usize> {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let mut widths = vec![MIN_COLUMN_WIDTH; columns];
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = (*width).max(cell.chars().count() + COLUMN_GAP);
            }
        }
        widths
    }
}

/// Truncates `text` to `width` characters, ending in an ellipsis if it was too long.
pub fn truncate(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    let mut truncated: String = text.chars().take(width.saturating_sub(1)).collect();
    truncated.push('…');
    truncated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pads_like_docker() {
        let mut table = Table::new(&["ID", "IMAGE", "NAMES"]);
        table.row(["0123456789ab".into(), "busybox".into(), "web".into()]);
        table.row(["b".into(), "a-longer-image:tag".into(), "x\u{1b}[2J".into()]);
        assert_eq!(
            table.render(),
            "ID             IMAGE                NAMES\n\
             0123456789ab   busybox              web\n\
             b              a-longer-image:tag   x\\u{1b}[2J\n"
        );
    }

    #[test]
    fn truncates_with_an_ellipsis() {
        assert_eq!(truncate("\"sleep 100\"", 20), "\"sleep 100\"");
        assert_eq!(truncate("abcdefgh", 4), "abc…");
    }
}
