//! Renders a graph in Graphviz DOT, <https://graphviz.org/doc/info/lang.html>.

use crate::graph::model::{EdgeKind, Graph, NodeKind};

pub(crate) fn render(graph: &Graph) -> String {
    let mut text = format!(
        "digraph {} {{\n  node [fontname=\"sans-serif\"];\n  edge [fontname=\"sans-serif\", fontsize=10];\n",
        quoted(&graph.project)
    );
    for (index, node) in graph.nodes.iter().enumerate() {
        let lines: Vec<&str> = std::iter::once(&node.name)
            .chain(&node.details)
            .map(String::as_str)
            .collect();
        let shape = match node.kind {
            NodeKind::Service => "box",
            NodeKind::Network => "ellipse",
            NodeKind::Volume => "cylinder",
        };
        text += &format!(
            "  n{index} [label={}, shape={shape}];\n",
            quoted(&lines.join("\n"))
        );
    }
    for edge in &graph.edges {
        let style = match &edge.kind {
            EdgeKind::DependsOn { required: true, .. } => "",
            EdgeKind::DependsOn { .. } => ", style=dashed",
            EdgeKind::Network => ", style=dotted, dir=none",
            EdgeKind::Mount { .. } => ", style=dotted",
        };
        let label = quoted(&edge.kind.label());
        text += &format!("  n{} -> n{} [label={label}{style}];\n", edge.from, edge.to);
    }
    text + "}\n"
}

fn quoted(text: &str) -> String {
    let text = text.replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{}\"", text.replace('\n', "\\n"))
}
