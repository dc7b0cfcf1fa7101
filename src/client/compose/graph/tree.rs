//! Renders a graph as a text tree: each service with its dependencies nested below it, then networks and
//! volumes.
//!
//! A shared dependency is printed in full once and only by name after that. A chain that is too deep continues at
//! the left margin, so the output and the stack stay proportional to the graph.

use std::collections::{BTreeSet, VecDeque};

use crate::graph::model::{EdgeKind, Graph, NodeKind};

/// The deepest level of indentation.
const MAX_DEPTH: usize = 16;

pub(crate) fn render(graph: &Graph) -> String {
    let dependencies: Vec<Vec<(usize, String)>> = dependency_lists(graph);
    let depended_on: BTreeSet<usize> = dependencies.iter().flatten().map(|(to, _)| *to).collect();
    let mut tree = Tree {
        graph,
        dependencies,
        printed: BTreeSet::new(),
        continued: VecDeque::new(),
        text: format!("{}\n", graph.project),
    };
    let roots: Vec<usize> = graph
        .of_kind(NodeKind::Service)
        .map(|(index, _)| index)
        .filter(|index| !depended_on.contains(index))
        .collect();
    for (position, index) in roots.iter().enumerate() {
        tree.write_service(*index, "", "", position + 1 == roots.len());
    }
    while let Some(index) = tree.continued.pop_front() {
        if !tree.printed.contains(&index) {
            tree.text += "continued\n";
            tree.write_service(index, "", "", true);
        }
    }
    for (kind, title) in [
        (NodeKind::Network, "networks"),
        (NodeKind::Volume, "volumes"),
    ] {
        tree.write_resources(kind, title);
    }
    tree.text
}

/// Returns the dependencies of each node, with their edge labels.
fn dependency_lists(graph: &Graph) -> Vec<Vec<(usize, String)>> {
    let mut dependencies = vec![Vec::new(); graph.nodes.len()];
    for edge in &graph.edges {
        if matches!(edge.kind, EdgeKind::DependsOn { .. }) {
            dependencies[edge.from].push((edge.to, edge.kind.label()));
        }
    }
    dependencies
}

struct Tree<'a> {
    graph: &'a Graph,
    dependencies: Vec<Vec<(usize, String)>>,
    printed: BTreeSet<usize>,
    /// The services that were too deep to be printed in full.
    continued: VecDeque<usize>,
    text: String,
}

impl Tree<'_> {
    fn write_service(&mut self, index: usize, indent: &str, condition: &str, last: bool) {
        let node = &self.graph.nodes[index];
        let branch = if last { "└── " } else { "├── " };
        let condition = match condition {
            "" => String::new(),
            condition => format!(" ({condition})"),
        };
        if indent.chars().count() >= 4 * MAX_DEPTH
            && !self.dependencies[index].is_empty()
            && !self.printed.contains(&index)
        {
            self.text += &format!("{indent}{branch}{}{condition}  see below\n", node.name);
            self.continued.push_back(index);
            return;
        }
        let already_printed = !self.printed.insert(index);
        let dependencies = match already_printed {
            true => Vec::new(),
            false => self.dependencies[index].clone(),
        };
        let details = match already_printed {
            true if self.dependencies[index].is_empty() => String::new(),
            true => "  see above".to_owned(),
            false => format!("  {}", node.details.join("  ")),
        };
        self.text += &format!("{indent}{branch}{}{condition}{details}\n", node.name);
        let indent = format!("{indent}{}", if last { "    " } else { "│   " });
        for (position, (to, condition)) in dependencies.iter().enumerate() {
            self.write_service(*to, &indent, condition, position + 1 == dependencies.len());
        }
    }

    /// Lists the networks or volumes, each with the services that use it.
    fn write_resources(&mut self, kind: NodeKind, title: &str) {
        let graph = self.graph;
        let all: Vec<_> = graph.of_kind(kind).collect();
        if all.is_empty() {
            return;
        }
        self.text += &format!("{title}\n");
        for (position, (index, node)) in all.iter().enumerate() {
            let users: Vec<String> = graph
                .edges
                .iter()
                .filter(|edge| edge.to == *index)
                .map(|edge| match edge.kind.label() {
                    label if label.is_empty() => graph.nodes[edge.from].name.clone(),
                    label => format!("{} at {label}", graph.nodes[edge.from].name),
                })
                .collect();
            let branch = if position + 1 == all.len() {
                "└── "
            } else {
                "├── "
            };
            let details = match node.details.is_empty() {
                true => String::new(),
                false => format!(" ({})", node.details.join(", ")),
            };
            self.text += &format!("{branch}{}{details}: {}\n", node.name, users.join(", "));
        }
    }
}
