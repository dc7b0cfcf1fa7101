//! Executes a parsed template, following Go's `text/template`.

use std::collections::BTreeMap;

use gotmpl::Value as Plain;
use gotmpl::parse::{BranchNode, Expr, ListNode, Node, Number, PipeNode, SmolStr};
use orc_base::{Error, Result};

use crate::template::functions::{self, HEADER_PASSTHROUGH};
use crate::template::value::{Field, Value};

/// The deepest nesting of blocks and template calls.
const MAX_DEPTH: usize = 128;
/// The maximum number of blocks executed, counting each iteration.
const MAX_BLOCKS: usize = 1 << 20;

/// The kind of data that the template runs on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Struct,
    /// Untyped JSON, in which a missing key is an error.
    Json,
    /// The titles of a table.
    Header,
}

#[derive(PartialEq, Eq)]
enum Flow {
    Next,
    Break,
    Continue,
}

pub(super) struct Executor<'a> {
    mode: Mode,
    definitions: &'a BTreeMap<String, ListNode>,
    labels: &'a BTreeMap<String, String>,
    variables: Vec<(SmolStr, Value)>,
    depth: usize,
    blocks: usize,
    pub(super) output: String,
}

impl<'a> Executor<'a> {
    pub(super) fn new(
        mode: Mode,
        definitions: &'a BTreeMap<String, ListNode>,
        labels: &'a BTreeMap<String, String>,
    ) -> Self {
        Self {
            mode,
            definitions,
            labels,
            variables: Vec::new(),
            depth: 0,
            blocks: 0,
            output: String::new(),
        }
    }

    /// Runs a template, which sees none of its caller's variables.
    pub(super) fn template(&mut self, tree: &ListNode, dot: &Value) -> Result<()> {
        let outer = std::mem::replace(&mut self.variables, vec![("$".into(), dot.clone())]);
        self.block(tree, dot)?;
        self.variables = outer;
        Ok(())
    }

    fn block(&mut self, list: &ListNode, dot: &Value) -> Result<Flow> {
        self.depth += 1;
        self.blocks += 1;
        if self.depth > MAX_DEPTH || self.blocks > MAX_BLOCKS {
            return Err(Error::exhausted(format!(
                "more than {MAX_DEPTH} nested blocks or {MAX_BLOCKS} iterations"
            )));
        }
        let (scope, mut flow) = (self.variables.len(), Flow::Next);
        for node in &list.nodes {
            flow = self.node(node, dot)?;
            functions::check_length(self.output.len())?;
            if flow != Flow::Next {
                break;
            }
        }
        self.variables.truncate(scope);
        self.depth -= 1;
        Ok(flow)
    }

    fn node(&mut self, node: &Node, dot: &Value) -> Result<Flow> {
        match node {
            Node::Text(text) => self.output.push_str(&text.text),
            Node::Action(action) => match self.pipeline(&action.pipe, dot)? {
                value if !action.pipe.decl.is_empty() => self.bind(&action.pipe, &[value]),
                Value::Missing => self.output.push_str("<no value>"),
                value => self.output.push_str(&value.to_string()),
            },
            Node::If(branch) | Node::With(branch) => {
                let (scope, value) = (self.variables.len(), self.pipeline(&branch.pipe, dot)?);
                self.bind(&branch.pipe, std::slice::from_ref(&value));
                let flow = match node {
                    _ if !value.is_true() => self.else_branch(branch, dot),
                    Node::With(_) => self.block(&branch.body, &value),
                    _ => self.block(&branch.body, dot),
                };
                self.variables.truncate(scope);
                return flow;
            }
            Node::Range(branch) => return self.range(branch, dot),
            Node::Template(call) => {
                let definitions = self.definitions;
                let tree = definitions.get(call.name.as_str());
                let tree = tree
                    .ok_or_else(|| Error::invalid(format!("undefined template `{}`", call.name)))?;
                let data = call.pipe.as_ref().map(|pipe| self.pipeline(pipe, dot));
                self.template(tree, &data.transpose()?.unwrap_or(Value::Missing))?;
            }
            Node::List(list) => return self.block(list, dot),
            Node::Break(_) => return Ok(Flow::Break),
            Node::Continue(_) => return Ok(Flow::Continue),
            Node::Define(_) => {}
        }
        Ok(Flow::Next)
    }

    fn else_branch(&mut self, branch: &BranchNode, dot: &Value) -> Result<Flow> {
        match &branch.else_body {
            Some(list) => self.block(list, dot),
            None => Ok(Flow::Next),
        }
    }

    fn range(&mut self, branch: &BranchNode, dot: &Value) -> Result<Flow> {
        let value = self.pipeline(&branch.pipe, dot)?;
        let items: Box<dyn Iterator<Item = [Value; 2]>> = match &value {
            Value::List(Some(items)) => Box::new(
                (0..)
                    .zip(items.iter())
                    .map(|(at, item)| [Value::int(at), item.clone()]),
            ),
            Value::Map {
                entries: Some(entries),
                has_ports,
                ..
            } => {
                let key_of: fn(&str) -> Value = if *has_ports {
                    |key| Value::Port(key.into())
                } else {
                    Value::text
                };
                Box::new(
                    entries
                        .iter()
                        .map(move |(key, item)| [key_of(key), item.clone()]),
                )
            }
            Value::Scalar(Plain::Int(end)) => {
                Box::new((0..*end).map(|at| [Value::int(at), Value::int(at)]))
            }
            Value::Missing | Value::List(None) | Value::Map { entries: None, .. } => {
                Box::new(std::iter::empty())
            }
            other => return Err(functions::type_error("range over", other)),
        };
        let mut items = items.peekable();
        if items.peek().is_none() {
            return self.else_branch(branch, dot);
        }
        for key_and_item in items {
            let scope = self.variables.len();
            self.bind(&branch.pipe, &key_and_item);
            let flow = self.block(&branch.body, &key_and_item[1])?;
            self.variables.truncate(scope);
            if flow == Flow::Break {
                break;
            }
        }
        Ok(Flow::Next)
    }

    /// Declares or assigns the variables of a pipeline. The last one gets the last value.
    fn bind(&mut self, pipe: &PipeNode, values: &[Value]) {
        for (name, value) in pipe.decl.iter().rev().zip(values.iter().rev()) {
            match self.variables.iter().rposition(|(known, _)| known == name) {
                Some(at) if pipe.is_assign => self.variables[at].1 = value.clone(),
                _ => self.variables.push((name.clone(), value.clone())),
            }
        }
    }

    fn pipeline(&mut self, pipe: &PipeNode, dot: &Value) -> Result<Value> {
        let mut result = None;
        for command in &pipe.commands {
            if let Some((first, rest)) = command.args.split_first() {
                result = Some(self.command(first, rest, result, dot)?);
            }
        }
        Ok(result.unwrap_or(Value::Missing))
    }

    /// Evaluates `first` with its arguments, of which `piped` is the last.
    fn command(
        &mut self,
        first: &Expr,
        rest: &[Expr],
        piped: Option<Value>,
        dot: &Value,
    ) -> Result<Value> {
        let function = match first {
            Expr::Identifier(_, name) => name.as_str(),
            _ => "",
        };
        let is_logical = matches!(function, "and" | "or");
        let mut arguments = Vec::new();
        for argument in rest {
            let value = self.command(argument, &[], None, dot)?;
            if is_logical && value.is_true() == (function == "or") {
                return Ok(value);
            }
            arguments.push(value);
        }
        arguments.extend(piped);
        let keeps_title = self.mode == Mode::Header && HEADER_PASSTHROUGH.contains(&function);
        let (receiver, path) = match first {
            Expr::Identifier(..) => {
                return match arguments.as_slice() {
                    [.., last] if is_logical => Ok(last.clone()),
                    [title, ..] if keeps_title => Ok(title.clone()),
                    _ => functions::call(function, &arguments),
                };
            }
            Expr::Field(_, path) => (dot.clone(), path.as_slice()),
            Expr::Variable(_, name, path) => {
                let found = self.variables.iter().rfind(|(known, _)| known == name);
                let value = found.map_or(Value::Missing, |(_, value)| value.clone());
                (value, path.as_slice())
            }
            Expr::Chain(_, inner, path) => (self.command(inner, &[], None, dot)?, path.as_slice()),
            Expr::Pipe(_, pipe) => (self.pipeline(pipe, dot)?, &[][..]),
            Expr::Dot(_) => (dot.clone(), &[][..]),
            Expr::String(_, text) => (Value::text(text), &[][..]),
            Expr::Number(_, number) => (literal(*number), &[][..]),
            Expr::Bool(_, value) => (Value::bool(*value), &[][..]),
            Expr::Nil(_) => (Value::NIL, &[][..]),
        };
        match path.split_last() {
            Some((last, parents)) => {
                let step = |value: Value, name: &SmolStr| self.field(&value, name, &[]);
                self.field(&parents.iter().try_fold(receiver, step)?, last, &arguments)
            }
            None if arguments.is_empty() => Ok(receiver),
            None => Err(functions::type_error("pass arguments to", &receiver)),
        }
    }

    fn field(&self, value: &Value, name: &str, arguments: &[Value]) -> Result<Value> {
        if let Some(result) = functions::call_method(value, name, arguments) {
            return Ok(result);
        }
        match (value, arguments) {
            (_, [key]) if name == "Label" => Ok(Value::text(&self.label(&key.to_string()))),
            (_, [_, ..]) => Err(Error::invalid(format!(
                "`.{name}` takes no arguments, or not these"
            ))),
            (Value::Struct(fields), []) => {
                let fields = Field::flatten(fields);
                match fields.iter().find(|field| field.name == name) {
                    Some(field) => Ok(field.value.clone()),
                    None => Err(unknown_field(name, fields.iter().map(|field| field.name))),
                }
            }
            (Value::Map { entries, .. }, []) => {
                let get = |key: &str| entries.as_ref()?.get(key).cloned();
                if self.mode != Mode::Json {
                    return Ok(get(name).unwrap_or(Value::Missing));
                }
                let keys = entries.iter().flat_map(|entries| entries.keys());
                get(name).ok_or_else(|| unknown_field(name, keys.map(String::as_str)))
            }
            (Value::Missing, []) if self.mode != Mode::Json => Ok(Value::Missing),
            _ => Err(functions::type_error(
                &format!("evaluate field `.{name}` of"),
                value,
            )),
        }
    }

    fn label(&self, key: &str) -> String {
        if self.mode == Mode::Header {
            key.rsplit('.')
                .next()
                .unwrap_or(key)
                .replace(['-', '_'], " ")
        } else {
            self.labels.get(key).cloned().unwrap_or_default()
        }
    }
}

fn literal(number: Number) -> Value {
    Value::Scalar(match number {
        Number::Int(number) => Plain::Int(number),
        Number::Uint(number) => Plain::Uint(number),
        Number::Float(number) => Plain::Float(number),
    })
}

fn unknown_field<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Error {
    let known = Vec::from_iter(known);
    Error::invalid(
        match known.iter().find(|known| known.eq_ignore_ascii_case(name)) {
            Some(nearest) => format!("unknown field `.{name}`: did you mean `.{nearest}`?"),
            None => format!("unknown field `.{name}` (available: {})", known.join(", ")),
        },
    )
}
