//! Parses an expression, and rewrites its tree so that evaluation is metered.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use cel::IdedExpr;
use cel::common::ast::{
    CallExpr, EntryExpr, Expr, IdedEntryExpr, LiteralValue, MapEntryExpr, MapExpr,
};
use parking_lot::Mutex;

use crate::cel::authorizer::REQUEST_RESOURCE;
use crate::cel::library::{CHARGE, ENVIRONMENT};

const MAX_SOURCE: usize = 32 << 10;
const MAX_DEPTH: usize = 250;
const MAX_CACHED: usize = 4096;

pub(super) struct Compiled {
    pub(super) tree: IdedExpr,
    pub(super) variables: Vec<String>,
}

/// Needs a large stack.
pub(super) fn compile(source: &str) -> Result<Arc<Compiled>, String> {
    static CACHE: LazyLock<Mutex<HashMap<String, Arc<Compiled>>>> = LazyLock::new(Mutex::default);
    let cache = || CACHE.lock();
    if let Some(compiled) = cache().get(source) {
        return Ok(compiled.clone());
    }
    if source.len() > MAX_SOURCE {
        return Err(format!("the expression exceeds {MAX_SOURCE} bytes"));
    }
    let mut tree = parse(source)?;
    rewrite(&mut tree, 0)?;
    let variables = tree
        .references()
        .variables()
        .into_iter()
        .map(str::to_owned)
        .collect();
    let compiled = Arc::new(Compiled { tree, variables });
    let mut cache = cache();
    if cache.len() >= MAX_CACHED {
        cache.clear();
    }
    cache.insert(source.to_owned(), compiled.clone());
    Ok(compiled)
}

pub(super) fn parse(source: &str) -> Result<IdedExpr, String> {
    let parser = ENVIRONMENT.parser().enable_ident_escape_syntax(true);
    parser.parse(source).map_err(|errors| errors.to_string())
}

/// Adds cost metering and returns the number of nodes. Loops, and operations whose result can be larger than
/// their inputs, are charged by size.
fn rewrite(node: &mut IdedExpr, depth: usize) -> Result<i64, String> {
    if depth > MAX_DEPTH {
        return Err(format!(
            "the expression is nested more than {MAX_DEPTH} levels deep"
        ));
    }
    // The `Object{…}` and `JSONPatch{…}` literals of mutating policies become JSON objects.
    if let Expr::Struct(literal) = &mut node.expr {
        let entries = std::mem::take(&mut literal.entries)
            .into_iter()
            .map(as_map_entry)
            .collect();
        node.expr = Expr::Map(MapExpr { entries });
    }
    expand_two_variable_macro(node)?;
    let mut size = 1;
    for child in children(&mut node.expr) {
        size += rewrite(child, depth + 1)?;
    }
    match &mut node.expr {
        Expr::Select(select)
            if select.field == "requestResource"
                && select.operand.expr == Expr::Ident("authorizer".to_owned()) =>
        {
            node.expr = Expr::Ident(REQUEST_RESOURCE.to_owned());
        }
        Expr::Select(select) => select.field = unescape(&select.field),
        Expr::Comprehension(comprehension) => {
            charge(&mut comprehension.iter_range, size);
            charge(node, 1);
        }
        Expr::Call(call) => match call.func_name.as_str() {
            "_+_" if matches!(&call.args[0].expr, Expr::Ident(name) if name.starts_with('@')) => {
                // The loop step of `map`. Its shape must not change, or the interpreter would not append in
                // place.
                if let Expr::List(appended) = &mut call.args[1].expr {
                    appended
                        .elements
                        .iter_mut()
                        .for_each(|element| charge(element, 1));
                }
            }
            "replace" | "join" | "matches" => call.func_name.insert(0, '@'),
            "indexOf" | "lastIndexOf" if call.args.len() == 1 => call.func_name.insert(0, '@'),
            "ip" if call.args.is_empty() => call.func_name.insert(0, '@'),
            "string" if call.args.len() == 1 => {
                let args = vec![std::mem::take(&mut call.args[0])];
                call.args[0].expr = Expr::Call(CallExpr {
                    func_name: "@printable".to_owned(),
                    target: None,
                    args,
                });
            }
            "_+_" | "range" | "split" | "format" | "findAll" => charge(node, 1),
            _ => {}
        },
        _ => {}
    }
    Ok(size)
}

/// Rewrites a macro with a key and a value, which the interpreter lacks, to a loop over their pairs.
fn expand_two_variable_macro(node: &mut IdedExpr) -> Result<(), String> {
    let Expr::Call(CallExpr {
        func_name,
        target: Some(range),
        args,
    }) = &node.expr
    else {
        return Ok(());
    };
    let [key, value, rest @ ..] = &args[..] else {
        return Ok(());
    };
    let (Expr::Ident(key), Expr::Ident(value), [first, ..]) = (&key.expr, &value.expr, rest) else {
        return Ok(());
    };
    let bound =
        |body: &str| format!("[pair__[0]].map({key}, [pair__[1]].map({value}, {body})[0])[0]");
    let (body, mut pairs) = (bound("body__"), "pairs__(range__)".to_owned());
    if rest.len() == 2 {
        pairs = format!("{pairs}.filter(pair__, {})", bound("filter__"));
    }
    let template = match (func_name.as_str(), rest.len()) {
        ("all" | "exists" | "existsOne" | "exists_one", 1) => {
            format!("{pairs}.{func_name}(pair__, {body})")
        }
        ("transformList", 1 | 2) => format!("{pairs}.map(pair__, {body})"),
        ("transformMap", 1 | 2) => format!("merge__({pairs}.map(pair__, {{pair__[0]: {body}}}))"),
        ("transformMapEntry", 1 | 2) => format!("merge__({pairs}.map(pair__, {body}))"),
        _ => return Ok(()),
    };
    let mut tree = parse(&template)?;
    substitute(
        &mut tree,
        &[
            ("range__", range),
            ("filter__", first),
            ("body__", &rest[rest.len() - 1]),
        ],
    );
    *node = tree;
    Ok(())
}

fn substitute(node: &mut IdedExpr, values: &[(&str, &IdedExpr)]) {
    let found = values
        .iter()
        .find(|(name, _)| matches!(&node.expr, Expr::Ident(own) if own == name));
    match found {
        Some((_, value)) => node.clone_from(value),
        None => children(&mut node.expr)
            .into_iter()
            .for_each(|child| substitute(child, values)),
    }
}

fn children(expression: &mut Expr) -> Vec<&mut IdedExpr> {
    match expression {
        Expr::Call(call) => call
            .target
            .as_deref_mut()
            .into_iter()
            .chain(&mut call.args)
            .collect(),
        Expr::Comprehension(comprehension) => vec![
            &mut comprehension.iter_range,
            &mut comprehension.accu_init,
            &mut comprehension.loop_step,
            &mut comprehension.result,
        ],
        Expr::List(list) => list.elements.iter_mut().collect(),
        Expr::Map(map) => {
            let entries = map
                .entries
                .iter_mut()
                .flat_map(|entry| match &mut entry.expr {
                    EntryExpr::MapEntry(entry) => vec![&mut entry.key, &mut entry.value],
                    EntryExpr::StructField(field) => vec![&mut field.value],
                });
            entries.collect()
        }
        Expr::Select(select) => vec![&mut select.operand],
        Expr::Unspecified | Expr::Ident(_) | Expr::Literal(_) | Expr::Struct(_) => Vec::new(),
    }
}

fn literal(value: LiteralValue) -> IdedExpr {
    IdedExpr {
        id: 0,
        expr: Expr::Literal(value),
    }
}

fn charge(node: &mut IdedExpr, per_item: i64) {
    let args = vec![
        std::mem::take(node),
        literal(LiteralValue::Int(per_item.into())),
    ];
    node.expr = Expr::Call(CallExpr {
        func_name: CHARGE.to_owned(),
        target: None,
        args,
    });
}

fn as_map_entry(mut entry: IdedEntryExpr) -> IdedEntryExpr {
    if let EntryExpr::StructField(field) = entry.expr {
        entry.expr = EntryExpr::MapEntry(MapEntryExpr {
            key: literal(LiteralValue::String(unescape(&field.field).into())),
            value: field.value,
            optional: field.optional,
        });
    }
    entry
}

/// Kubernetes writes the properties `x-y` and `namespace` as `x__dash__y` and `__namespace__`.
pub(super) fn unescape(field: &str) -> String {
    let keyword = field
        .strip_prefix("__")
        .and_then(|rest| rest.strip_suffix("__"));
    let escapes = [
        ("__dash__", "-"),
        ("__dot__", "."),
        ("__slash__", "/"),
        ("__underscores__", "__"),
    ];
    let unescaped = escapes
        .iter()
        .fold(field.to_owned(), |field, (escape, text)| {
            field.replace(escape, text)
        });
    keyword
        .filter(|_| unescaped == field)
        .map_or(unescaped, str::to_owned)
}
