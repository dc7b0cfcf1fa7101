//! The environment as which a project is deployed.

/// An entry of `x-orc-environments`, as the project's record keeps it.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct Environment {
    pub name: String,
    /// Commands that destroy its data ask first.
    pub protected: bool,
}
