//! The checks that Go makes while parsing and `gotmpl` does not: functions and variables must exist.

use std::collections::BTreeSet;

use gotmpl::parse::{Expr, ListNode, Node, PipeNode, SmolStr};
use orc_base::{Error, Result};

use crate::template::functions;

/// Checks each tree, and returns the names of the fields that they mention. The dot itself is `.`.
pub(super) fn fields<'a>(trees: impl Iterator<Item = &'a ListNode>) -> Result<BTreeSet<String>> {
    let mut checker = Checker {
        variables: vec!["$".into()],
        fields: BTreeSet::new(),
    };
    for tree in trees {
        checker.list(tree)?;
    }
    Ok(checker.fields)
}

struct Checker {
    variables: Vec<SmolStr>,
    fields: BTreeSet<String>,
}

impl Checker {
    fn list(&mut self, list: &ListNode) -> Result<()> {
        let scope = self.variables.len();
        for node in &list.nodes {
            match node {
                Node::List(list) => self.list(list)?,
                Node::Action(action) => self.pipeline(&action.pipe)?,
                Node::Template(call) => {
                    call.pipe.iter().try_for_each(|pipe| self.pipeline(pipe))?;
                }
                Node::If(branch) | Node::With(branch) | Node::Range(branch) => {
                    let outer = self.variables.len();
                    self.pipeline(&branch.pipe)?;
                    self.list(&branch.body)?;
                    branch
                        .else_body
                        .iter()
                        .try_for_each(|list| self.list(list))?;
                    self.variables.truncate(outer);
                }
                Node::Text(_) | Node::Define(_) | Node::Break(_) | Node::Continue(_) => {}
            }
        }
        self.variables.truncate(scope);
        Ok(())
    }

    fn pipeline(&mut self, pipe: &PipeNode) -> Result<()> {
        for argument in pipe.commands.iter().flat_map(|command| &command.args) {
            self.expression(argument)?;
        }
        if pipe.is_assign {
            return pipe.decl.iter().try_for_each(|name| self.variable(name));
        }
        self.variables.extend(pipe.decl.iter().cloned());
        Ok(())
    }

    fn expression(&mut self, expression: &Expr) -> Result<()> {
        let path = match expression {
            Expr::Dot(_) => &Vec::new(),
            Expr::Field(_, path) => path,
            Expr::Variable(_, name, path) => {
                self.variable(name)?;
                path
            }
            Expr::Chain(_, inner, path) => {
                self.expression(inner)?;
                path
            }
            Expr::Pipe(_, pipe) => return self.pipeline(pipe),
            Expr::Identifier(_, name) => return functions::check_defined(name),
            Expr::String(..) | Expr::Number(..) | Expr::Bool(..) | Expr::Nil(_) => return Ok(()),
        };
        if path.is_empty() {
            self.fields.insert(".".into());
        }
        self.fields.extend(path.iter().map(ToString::to_string));
        Ok(())
    }

    fn variable(&self, name: &SmolStr) -> Result<()> {
        if self.variables.contains(name) {
            Ok(())
        } else {
            Err(Error::invalid(format!("undefined variable `{name}`")))
        }
    }
}
