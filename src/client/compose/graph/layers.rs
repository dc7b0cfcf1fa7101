//! Layered graph layout with few edge crossings (Sugiyama's method).
//!
//! Each node is placed one layer below its lowest dependent. An edge that spans several layers gets a bend
//! (dummy vertex) in each. Layers are ordered by the barycenter of their neighbours in alternating downward
//! and upward sweeps. Networks and volumes form the last layer.

use crate::graph::model::{Graph, NodeKind};

/// Number of ordering passes.
const SWEEPS: usize = 8;
/// Limit on the total number of bends. Above it, all edges are drawn straight.
const MAX_BENDS: usize = 20_000;

/// An element of a layer: a graph node, or a dummy vertex where an edge bends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Vertex {
    Node(usize),
    Bend,
}

/// The layers from top to bottom, and the path of each edge through them.
pub(crate) struct Layers {
    /// Graph nodes come first and keep their index.
    pub(crate) vertices: Vec<Vertex>,
    /// Vertex indices of each layer, from left to right.
    pub(crate) rows: Vec<Vec<usize>>,
    /// The vertices along each edge, from source to target.
    pub(crate) paths: Vec<Vec<usize>>,
}

impl Layers {
    /// Lays out a graph.
    pub(crate) fn new(graph: &Graph) -> Self {
        let row_of = assign_rows(graph);
        let count = row_of.iter().max().map_or(0, |row| row + 1);
        let mut layers = Self {
            vertices: (0..graph.nodes.len()).map(Vertex::Node).collect(),
            rows: vec![Vec::new(); count],
            paths: Vec::new(),
        };
        for (index, row) in row_of.iter().enumerate() {
            layers.rows[*row].push(index);
        }
        let spans = graph
            .edges
            .iter()
            .map(|edge| row_of[edge.from].abs_diff(row_of[edge.to]));
        let use_bends = spans.map(|span| span.saturating_sub(1)).sum::<usize>() <= MAX_BENDS;
        for edge in &graph.edges {
            let (top, bottom) = (row_of[edge.from], row_of[edge.to]);
            let mut path = vec![edge.from];
            for row in (top + 1..bottom).take_while(|_| use_bends) {
                layers.vertices.push(Vertex::Bend);
                layers.rows[row].push(layers.vertices.len() - 1);
                path.push(layers.vertices.len() - 1);
            }
            path.push(edge.to);
            layers.paths.push(path);
        }
        layers.reduce_crossings();
        layers
    }

    /// Sorts each row by the barycenter of its neighbours, alternating between those above and below.
    fn reduce_crossings(&mut self) {
        let mut above: Vec<Vec<usize>> = vec![Vec::new(); self.vertices.len()];
        let mut below = above.clone();
        for path in &self.paths {
            for pair in path.windows(2) {
                above[pair[1]].push(pair[0]);
                below[pair[0]].push(pair[1]);
            }
        }
        let mut positions = vec![0.0; self.vertices.len()];
        for row in &self.rows {
            update_positions(row, &mut positions);
        }
        for sweep in 0..SWEEPS {
            let down = sweep % 2 == 0;
            let neighbours = if down { &above } else { &below };
            for index in 0..self.rows.len() {
                let index = if down {
                    index
                } else {
                    self.rows.len() - 1 - index
                };
                let row = &mut self.rows[index];
                let barycenter = |vertex: usize| {
                    let adjacent = &neighbours[vertex];
                    let sum: f64 = adjacent.iter().map(|other| positions[*other]).sum();
                    if adjacent.is_empty() {
                        positions[vertex]
                    } else {
                        sum / adjacent.len() as f64
                    }
                };
                row.sort_by(|a, b| barycenter(*a).total_cmp(&barycenter(*b)));
                update_positions(row, &mut positions);
            }
        }
    }
}

/// Records the horizontal position of each vertex in a row, from 0 to 1.
fn update_positions(row: &[usize], positions: &mut [f64]) {
    let width = row.len() as f64;
    for (index, vertex) in row.iter().enumerate() {
        positions[*vertex] = (index as f64 + 0.5) / width;
    }
}

/// Returns the row of each node: the length of the longest path to it from a service without dependents.
fn assign_rows(graph: &Graph) -> Vec<usize> {
    let count = graph.nodes.len();
    let mut row = vec![0; count];
    let mut in_degree = vec![0_usize; count];
    let mut successors: Vec<Vec<usize>> = vec![Vec::new(); count];
    for edge in &graph.edges {
        successors[edge.from].push(edge.to);
        in_degree[edge.to] += 1;
    }
    let mut ready: Vec<usize> = (0..count).filter(|index| in_degree[*index] == 0).collect();
    while let Some(index) = ready.pop() {
        for to in &successors[index] {
            row[*to] = row[*to].max(row[index] + 1);
            in_degree[*to] -= 1;
            if in_degree[*to] == 0 {
                ready.push(*to);
            }
        }
    }
    let services = graph
        .of_kind(NodeKind::Service)
        .map(|(index, _)| row[index]);
    let last = services.max().map_or(0, |row| row + 1);
    for (index, node) in graph.nodes.iter().enumerate() {
        if node.kind != NodeKind::Service {
            row[index] = last;
        }
    }
    row
}
