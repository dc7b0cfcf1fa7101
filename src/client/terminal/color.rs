//! Whether and how output is coloured. Colour never carries meaning alone.

use std::io::IsTerminal;

/// When to use colour (`--ansi`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Ansi {
    /// Never use colour.
    Never,
    /// Always use colour, even when output is not a terminal.
    Always,
    /// Use colour on a terminal, unless `NO_COLOR` is set.
    #[default]
    Auto,
}

impl Ansi {
    /// Whether standard output is coloured.
    pub fn stdout(self) -> bool {
        self.is_enabled(std::io::stdout().is_terminal())
    }

    /// Whether standard error is coloured.
    pub fn stderr(self) -> bool {
        self.is_enabled(std::io::stderr().is_terminal())
    }

    fn is_enabled(self, is_terminal: bool) -> bool {
        match self {
            Self::Never => false,
            Self::Always => true,
            Self::Auto => {
                is_terminal
                    && !is_env_set("NO_COLOR")
                    && std::env::var_os("TERM").is_none_or(|t| t != "dumb")
            }
        }
    }
}

/// As in <https://no-color.org>, an empty value counts as unset.
fn is_env_set(name: &str) -> bool {
    std::env::var_os(name).is_some_and(|value| !value.is_empty())
}

/// A colour of the terminal's own palette.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Color(u8);

pub(crate) const GREEN: Color = Color(32);
pub(crate) const RED: Color = Color(31);
pub(crate) const YELLOW: Color = Color(33);

/// The colours of log prefixes, in Docker Compose's order.
pub(crate) const PREFIX_COLORS: [Color; 10] = [
    Color(36),
    Color(33),
    Color(32),
    Color(35),
    Color(34),
    Color(96),
    Color(93),
    Color(92),
    Color(95),
    Color(94),
];

impl Color {
    /// Wraps `text` in this colour's escape sequence if `enabled`.
    pub(crate) fn paint(self, text: &str, enabled: bool) -> String {
        match enabled {
            true => format!("\u{1b}[{}m{text}\u{1b}[0m", self.0),
            false => text.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paints_only_when_enabled() {
        assert_eq!(GREEN.paint("ok", false), "ok");
        assert_eq!(GREEN.paint("ok", true), "\u{1b}[32mok\u{1b}[0m");
        assert!(Ansi::Always.is_enabled(false));
        assert!(!Ansi::Never.is_enabled(true));
        assert!(!Ansi::Auto.is_enabled(false));
    }
}
