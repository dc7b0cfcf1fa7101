//! Renders a project as a graph of services, dependencies, networks and volumes.
//!
//! Rendering is pure and deterministic. The graph contains the enabled services and the networks and volumes
//! they use. `model.rs` builds the graph; the other modules lay it out and render it.

pub(crate) mod dot;
pub(crate) mod layers;
pub(crate) mod mermaid;
pub(crate) mod model;
pub(crate) mod svg;
pub(crate) mod tree;

use crate::graph::model::Graph;
use crate::model::Project;

/// Output format of a graph.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum GraphFormat {
    /// A text tree for the terminal.
    #[default]
    Text,
    /// Graphviz DOT.
    Dot,
    /// A Mermaid flowchart, for embedding in Markdown.
    Mermaid,
    /// A standalone SVG image.
    Svg,
}

/// Renders the graph of a project's enabled services.
pub fn render(project: &Project, format: GraphFormat) -> String {
    let graph = Graph::from_project(project);
    match format {
        GraphFormat::Text => tree::render(&graph),
        GraphFormat::Dot => dot::render(&graph),
        GraphFormat::Mermaid => mermaid::render(&graph),
        GraphFormat::Svg => svg::render(&graph),
    }
}
