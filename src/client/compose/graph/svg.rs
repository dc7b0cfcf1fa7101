//! Renders a graph as standalone SVG 1.1. Colours follow the browser's light or dark mode.

use crate::graph::layers::{Layers, Vertex};
use crate::graph::model::{Edge, EdgeKind, Graph, Node, NodeKind};

/// Generous estimate of a character's width in a 13 px font.
const CHAR_WIDTH: f64 = 7.4;
const LINE_HEIGHT: f64 = 17.0;
const PADDING: f64 = 12.0;
/// Horizontal gap between nodes.
const NODE_GAP: f64 = 36.0;
/// Vertical gap between rows.
const ROW_GAP: f64 = 72.0;
const MARGIN: f64 = 24.0;
/// Width reserved for an edge that passes through a row.
const BEND_WIDTH: f64 = 12.0;
/// Longer label lines are truncated.
const MAX_LINE_CHARS: usize = 48;

const STYLE: &str = "\
text{font:13px sans-serif;fill:#1f2328}.name{font-weight:bold}.label{font-size:11px;fill:#59636e}\
.service{fill:#ddf4ff;stroke:#0969da}.network{fill:#dafbe1;stroke:#1a7f37}.volume{fill:#fff8c5;stroke:#9a6700}\
path{fill:none;stroke:#59636e}.needs{marker-end:url(#arrow)}.optional{stroke-dasharray:6 4}.joins,.mounts{stroke-dasharray:2 3}\
@media (prefers-color-scheme:dark){text{fill:#f0f6fc}.label{fill:#9198a1}.service{fill:#0d2d4f}.network{fill:#0f3320}.volume{fill:#3b2e0a}path{stroke:#9198a1}}";

#[derive(Debug, Clone, Copy, Default)]
struct Rect {
    x: f64,
    y: f64,
    width: f64,
    height: f64,
}

pub(crate) fn render(graph: &Graph) -> String {
    let layers = Layers::new(graph);
    let (rects, width, height) = layout(graph, &layers);
    let mut text = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width:.0}\" height=\"{height:.0}\" viewBox=\"0 0 {width:.0} {height:.0}\">\n<title>{}</title>\n<style>{STYLE}</style>\n<defs><marker id=\"arrow\" viewBox=\"0 0 8 8\" refX=\"8\" refY=\"4\" markerWidth=\"8\" markerHeight=\"8\" orient=\"auto\"><path d=\"M0 0L8 4L0 8\"/></marker></defs>\n",
        escape(&graph.project)
    );
    for (edge, path) in graph.edges.iter().zip(&layers.paths) {
        text += &render_edge(edge, path, &rects);
    }
    for (node, rect) in graph.nodes.iter().zip(&rects) {
        text += &render_node(node, rect);
    }
    for (edge, path) in graph.edges.iter().zip(&layers.paths) {
        text += &render_edge_label(edge, path, &rects);
    }
    text + "</svg>\n"
}

/// Returns the rectangle of each vertex, and the total width and height.
fn layout(graph: &Graph, layers: &Layers) -> (Vec<Rect>, f64, f64) {
    let mut rects: Vec<Rect> = layers
        .vertices
        .iter()
        .map(|vertex| size(graph, *vertex))
        .collect();
    let row_width = |row: &Vec<usize>, rects: &[Rect]| {
        let boxes: f64 = row.iter().map(|vertex| rects[*vertex].width).sum();
        boxes + NODE_GAP * row.len().saturating_sub(1) as f64
    };
    let widest = layers
        .rows
        .iter()
        .map(|row| row_width(row, &rects))
        .fold(0.0, f64::max);
    let mut y = MARGIN;
    for row in &layers.rows {
        let height = row
            .iter()
            .map(|vertex| rects[*vertex].height)
            .fold(0.0, f64::max);
        let mut x = MARGIN + (widest - row_width(row, &rects)) / 2.0;
        for vertex in row {
            let rect = &mut rects[*vertex];
            (rect.x, rect.y) = (x, y + (height - rect.height) / 2.0);
            x += rect.width + NODE_GAP;
        }
        y += height + ROW_GAP;
    }
    let height = if layers.rows.is_empty() {
        y
    } else {
        y - ROW_GAP
    };
    (rects, widest + 2.0 * MARGIN, height + MARGIN)
}

fn size(graph: &Graph, vertex: Vertex) -> Rect {
    let Vertex::Node(index) = vertex else {
        return Rect {
            width: BEND_WIDTH,
            ..Rect::default()
        };
    };
    let lines = label_lines(&graph.nodes[index]);
    let longest = lines.iter().map(|line| line.chars().count()).max();
    Rect {
        width: longest.unwrap_or(0) as f64 * CHAR_WIDTH + 2.0 * PADDING,
        height: lines.len() as f64 * LINE_HEIGHT + 2.0 * PADDING,
        ..Rect::default()
    }
}

fn label_lines(node: &Node) -> Vec<String> {
    std::iter::once(&node.name)
        .chain(&node.details)
        .map(|line| truncate(line))
        .collect()
}

fn truncate(line: &str) -> String {
    match line.chars().count() > MAX_LINE_CHARS {
        true => line.chars().take(MAX_LINE_CHARS - 1).chain(['…']).collect(),
        false => line.to_owned(),
    }
}

fn render_node(node: &Node, rect: &Rect) -> String {
    let (class, radius) = match node.kind {
        NodeKind::Service => ("service", 6.0),
        NodeKind::Network => ("network", rect.height / 2.0),
        NodeKind::Volume => ("volume", 0.0),
    };
    let Rect {
        x,
        y,
        width,
        height,
    } = rect;
    let mut text = format!(
        "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\" rx=\"{radius:.1}\"/>\n"
    );
    for (index, line) in label_lines(node).iter().enumerate() {
        let class = if index == 0 { " class=\"name\"" } else { "" };
        let y = y + PADDING + LINE_HEIGHT * index as f64 + 13.0;
        text += &format!(
            "<text{class} x=\"{:.1}\" y=\"{y:.1}\" text-anchor=\"middle\">{}</text>\n",
            x + width / 2.0,
            escape(line)
        );
    }
    text
}

/// Draws an edge as Bézier curves that leave and enter each vertex vertically.
fn render_edge(edge: &Edge, path: &[usize], rects: &[Rect]) -> String {
    let class = match &edge.kind {
        EdgeKind::DependsOn { required: true, .. } => "needs",
        EdgeKind::DependsOn { .. } => "needs optional",
        EdgeKind::Network => "joins",
        EdgeKind::Mount { .. } => "mounts",
    };
    let mut data = String::new();
    for pair in path.windows(2) {
        let (from, to) = (&rects[pair[0]], &rects[pair[1]]);
        let (x1, y1) = (from.x + from.width / 2.0, from.y + from.height);
        let (x2, y2) = (to.x + to.width / 2.0, to.y);
        let middle = (y1 + y2) / 2.0;
        if data.is_empty() {
            data = format!("M{x1:.1} {y1:.1}");
        }
        data += &format!("C{x1:.1} {middle:.1} {x2:.1} {middle:.1} {x2:.1} {y2:.1}");
    }
    format!("<path class=\"{class}\" d=\"{data}\"/>\n")
}

/// Places the edge label at the midpoint of the first segment.
fn render_edge_label(edge: &Edge, path: &[usize], rects: &[Rect]) -> String {
    let text = edge.kind.label();
    let (Some(from), Some(to)) = (path.first(), path.get(1)) else {
        return String::new();
    };
    if text.is_empty() {
        return text;
    }
    let (from, to) = (&rects[*from], &rects[*to]);
    let x = (from.x + from.width / 2.0 + to.x + to.width / 2.0) / 2.0;
    let y = (from.y + from.height + to.y) / 2.0;
    format!(
        "<text class=\"label\" x=\"{:.1}\" y=\"{:.1}\">{}</text>\n",
        x + 4.0,
        y + 4.0,
        escape(&truncate(&text))
    )
}

fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            // XML 1.0 forbids most control characters.
            c if c.is_control() => out.push(' '),
            c => out.push(c),
        }
    }
    out
}
