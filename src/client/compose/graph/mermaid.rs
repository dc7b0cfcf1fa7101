//! Renders a graph as a Mermaid flowchart, <https://mermaid.js.org/syntax/flowchart.html>.

use crate::graph::model::{EdgeKind, Graph, NodeKind};

pub(crate) fn render(graph: &Graph) -> String {
    let mut text = String::from("flowchart TD\n");
    for (index, node) in graph.nodes.iter().enumerate() {
        let lines: Vec<String> = std::iter::once(&node.name)
            .chain(&node.details)
            .map(|edge| escape(edge))
            .collect();
        let (open, close) = match node.kind {
            NodeKind::Service => ("[", "]"),
            NodeKind::Network => ("([", "])"),
            NodeKind::Volume => ("[(", ")]"),
        };
        text += &format!("  n{index}{open}\"{}\"{close}\n", lines.join("<br>"));
    }
    for edge in &graph.edges {
        let arrow = match &edge.kind {
            EdgeKind::DependsOn { required: true, .. } => "-->",
            EdgeKind::DependsOn { .. } | EdgeKind::Mount { .. } => "-.->",
            EdgeKind::Network => "-.-",
        };
        let label = match edge.kind.label() {
            label if label.is_empty() => label,
            label => format!("|\"{}\"|", escape(&label)),
        };
        text += &format!("  n{} {arrow}{label} n{}\n", edge.from, edge.to);
    }
    text
}

/// Inside quotes, Mermaid accepts HTML entities written with `#` instead of `&`.
fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '#' => out.push_str("#35;"),
            '"' => out.push_str("#quot;"),
            '<' => out.push_str("#lt;"),
            '>' => out.push_str("#gt;"),
            '&' => out.push_str("#amp;"),
            c if c.is_control() => out.push(' '),
            c => out.push(c),
        }
    }
    out
}
