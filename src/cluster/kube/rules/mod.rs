//! The rules for single fields: required ones, enumerations, ranges, names and defaults. `rules.txt` lists them by
//! Go type. Relations between fields that it cannot express are in [`crate::kinds`].

mod rule;
mod walk;

pub use rule::{RULES, Rule, rules_of, short_name};
pub use walk::{content, descend, drop_zero_values, is_content, is_omitted, visit_content};

use crate::field::Causes;
use crate::{Object, ObjectKind};

/// Checks the rules that bind every writer, including controllers.
pub fn check(kind: &ObjectKind, object: &Object, causes: &mut Causes) {
    if kind.custom {
        return;
    }
    let mut content = visit_content(kind, object, &mut |name, value, _| {
        drop_zero_values(name, value);
    });
    walk::visit(kind, &mut content, &mut |name, value, path| {
        for rule in rules_of(name).filter(|rule| rule.binds_controllers) {
            descend(value, &rule.parents, path, &mut |parent, path| {
                rule.check(parent, path, causes);
            });
        }
    });
}
