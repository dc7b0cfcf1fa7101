//! Type-checks the rule of a custom resource against its schema, and the expressions of admission.
//!
//! The check is gradual: what it cannot infer, such as the result of most library functions, is `dyn` and fits
//! everywhere. So it can miss an error that kube-apiserver finds, which then shows when the rule runs.

use std::fmt;

use cel::IdedExpr;
use cel::common::ast::{CallExpr, Expr, LiteralValue};
use orc_kube::json::text;
use serde_json::Value;

use crate::cel::compile::{parse, unescape};
use crate::go_regex;

/// Type names, and the namespaces of functions.
const GLOBALS: &str = "base64 bool bytes cel double dyn format google int ip jsonpatch list lists map math null_type optional optional_type sets string strings type uint";
/// Macros that the parser may leave unexpanded. Their arguments declare variables.
const MACROS: &str = "all bind exists existsOne exists_one optFlatMap optMap sortBy transformList transformMap transformMapEntry";
/// Kubernetes' other functions.
const FUNCTIONS: &str = "add allowed asApproximateFloat asInteger bool byte bytes check cidr compareTo containsCIDR containsIP date datetime distinct dns1035Label dns1035LabelPrefix dns1123Label dns1123LabelPrefix dns1123Subdomain dns1123SubdomainPrefix double duration dyn equivalent error errored escapeKey family fieldSelector findAll first flatten format getDate getDayOfMonth getDayOfWeek getDayOfYear getEscapedPath getFullYear getHost getHostname getHours getMilliseconds getMinutes getMonth getPort getQuery getScheme getSeconds group hasValue intersects ip isCIDR isCanonical isGlobalUnicast isGreaterThan isIP isInteger isLessThan isLinkLocalMulticast isLinkLocalUnicast isLoopback isQuantity isSemver isSorted isURL isUnspecified join labelSelector labelValue last major masked max min minor name named namespace none of ofNonZeroValue or orValue patch path prefixLength qualifiedName quantity quote range reason resource reverse semver serviceAccount sign slice sort sub subresource sum timestamp type uint unwrap unwrapOpt uri url uuid validate value";

#[derive(Clone, PartialEq)]
enum Type<'s> {
    Dyn,
    Scalar(&'static str),
    List(Box<Self>),
    Map(Box<Self>),
    Object {
        schema: &'s Value,
        is_resource: bool,
    },
}

const BOOL: Type<'_> = Type::Scalar("bool");
const INT: Type<'_> = Type::Scalar("int");
const STRING: Type<'_> = Type::Scalar("string");

fn is_listed(list: &str, name: &str) -> bool {
    list.split(' ').any(|known| known == name)
}

impl<'s> Type<'s> {
    fn new(schema: &'s Value, is_root: bool) -> Self {
        let inner = |keyword: &str| Box::new(Self::new(&schema[keyword], false));
        match text(schema, "type") {
            _ if schema["x-kubernetes-int-or-string"] == true => Self::Dyn,
            "boolean" => BOOL,
            "integer" => INT,
            "number" => Self::Scalar("double"),
            "string" if !is_listed("byte date date-time duration", text(schema, "format")) => {
                STRING
            }
            "array" => Self::List(inner("items")),
            "object" if schema["additionalProperties"].is_object() => {
                Self::Map(inner("additionalProperties"))
            }
            "object" => Self::Object {
                schema,
                is_resource: is_root || schema["x-kubernetes-embedded-resource"] == true,
            },
            _ => Self::Dyn,
        }
    }

    fn fits(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Dyn, _) | (_, Self::Dyn) | (Self::Object { .. }, Self::Object { .. }) => true,
            (Self::List(a), Self::List(b)) | (Self::Map(a), Self::Map(b)) => a.fits(b),
            _ => self == other,
        }
    }

    fn is_number(&self) -> bool {
        matches!(self, Self::Scalar("int" | "uint" | "double"))
    }

    /// The type that `in` and loops see.
    fn element(&self) -> Option<Self> {
        match self {
            Self::Dyn => Some(Self::Dyn),
            Self::List(item) => Some((**item).clone()),
            Self::Map(_) => Some(STRING),
            Self::Scalar(_) | Self::Object { .. } => None,
        }
    }

    fn field(self, name: &str) -> Result<Self, String> {
        match self {
            Self::Dyn => Ok(Self::Dyn),
            Self::Map(value) => Ok(*value),
            Self::Object {
                is_resource: true, ..
            } if is_listed("apiVersion kind metadata", name) => Ok(Self::Dyn),
            Self::Object { schema, .. } => {
                let field = schema["properties"].get(unescape(name));
                field
                    .map(|field| Self::new(field, false))
                    .ok_or_else(|| format!("undefined field '{name}'"))
            }
            other => Err(format!("type '{other}' does not support field selection")),
        }
    }
}

impl fmt::Display for Type<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dyn => f.write_str("dyn"),
            Self::Scalar(name) => f.write_str(name),
            Self::List(item) => write!(f, "list({item})"),
            Self::Map(value) => write!(f, "map(string, {value})"),
            Self::Object { .. } => f.write_str("object"),
        }
    }
}

/// Checks the `rule` or `messageExpression` of a rule, which must have compiled. Needs a large stack.
pub(crate) fn check_rule(
    rule: &Value,
    field: &str,
    schema: &Value,
    is_root: bool,
) -> Result<(), String> {
    let this = Type::new(schema, is_root);
    let old = if rule["optionalOldSelf"] == true {
        Type::Dyn
    } else {
        this.clone()
    };
    let tree = parse(text(rule, field))?;
    let result = Variables(vec![("self", this), ("oldSelf", old)]).infer(&tree)?;
    let expected = if field == "rule" { BOOL } else { STRING };
    if !result.fits(&expected) {
        return Err(format!("cel expression must evaluate to a {expected}"));
    }
    Ok(())
}

/// Checks an expression of an admission policy or webhook, which must have compiled. `object` is the schema
/// of the objects that it sees, or `null`. Needs a large stack.
pub(crate) fn check_admission(source: &str, object: &Value) -> Result<(), String> {
    let untyped = [
        "authorizer",
        "namespaceObject",
        "params",
        "request",
        "variables",
    ]
    .map(|name| (name, Type::Dyn));
    let objects = ["object", "oldObject"].map(|name| (name, Type::new(object, true)));
    Variables(untyped.into_iter().chain(objects).collect())
        .infer(&parse(source)?)
        .map(drop)
}

/// Later ones shadow earlier ones.
#[derive(Clone)]
struct Variables<'s>(Vec<(&'s str, Type<'s>)>);

impl<'s> Variables<'s> {
    fn infer(&self, node: &'s IdedExpr) -> Result<Type<'s>, String> {
        Ok(match &node.expr {
            Expr::Literal(LiteralValue::Boolean(_)) => BOOL,
            Expr::Literal(LiteralValue::Int(_)) => INT,
            Expr::Literal(LiteralValue::UInt(_)) => Type::Scalar("uint"),
            Expr::Literal(LiteralValue::Double(_)) => Type::Scalar("double"),
            Expr::Literal(LiteralValue::String(_)) => STRING,
            Expr::Ident(name) => match self.0.iter().rfind(|(known, _)| known == name) {
                Some((_, found)) => found.clone(),
                None if is_listed(GLOBALS, name) => Type::Dyn,
                None => return Err(format!("undeclared reference to '{name}'")),
            },
            Expr::Select(select) => {
                let field = self.infer(&select.operand)?.field(&select.field)?;
                if select.test { BOOL } else { field }
            }
            Expr::List(list) => {
                let items: Vec<_> = list
                    .elements
                    .iter()
                    .map(|item| self.infer(item))
                    .collect::<Result<_, _>>()?;
                let common = items
                    .first()
                    .filter(|first| items.iter().all(|item| item == *first));
                Type::List(Box::new(common.cloned().unwrap_or(Type::Dyn)))
            }
            Expr::Comprehension(each) => {
                let (range, mut inner) = (self.infer(&each.iter_range)?, self.clone());
                let element = range.element().ok_or_else(|| {
                    format!("expression of type '{range}' cannot be the range of a comprehension")
                })?;
                match &each.iter_var2 {
                    Some(second) => inner
                        .0
                        .extend([(&*each.iter_var, Type::Dyn), (&**second, Type::Dyn)]),
                    None => inner.0.push((&each.iter_var, element)),
                }
                inner.0.push((&each.accu_var, self.infer(&each.accu_init)?));
                inner.infer(&each.loop_step)?;
                inner.infer(&each.result)?
            }
            Expr::Call(call) if !is_listed(MACROS, &call.func_name) => self.call(call)?,
            _ => Type::Dyn,
        })
    }

    fn call(&self, call: &'s CallExpr) -> Result<Type<'s>, String> {
        let name = call.func_name.as_str();
        let operands = call.target.as_deref().into_iter().chain(&call.args);
        let types: Vec<_> = operands
            .clone()
            .map(|operand| self.infer(operand))
            .collect::<Result<_, _>>()?;
        if let Some(Expr::Literal(LiteralValue::String(constant))) =
            operands.map(|operand| &operand.expr).nth(1)
        {
            match name {
                "matches" | "find" | "findAll" => drop(go_regex::compile(constant)?),
                "_?._" => drop(types[0].clone().field(constant)?),
                _ => {}
            }
        }
        let all = |expected: Type<'s>| types.iter().all(|found| found.fits(&expected));
        let common = |a: &Type<'s>, b| if a == b { a.clone() } else { Type::Dyn };
        let (is_valid, result) = match (name, &types[..]) {
            ("_&&_" | "_||_" | "!_", _) => (all(BOOL), BOOL),
            ("_?_:_", [condition, a, b]) => (condition.fits(&BOOL) && a.fits(b), common(a, b)),
            ("_==_" | "_!=_", [a, b]) => (a.fits(b), BOOL),
            ("_<_" | "_<=_" | "_>_" | "_>=_", [a, b]) => {
                (a.fits(b) || a.is_number() && b.is_number(), BOOL)
            }
            ("_+_" | "_-_" | "_*_" | "_/_" | "_%_", [a, b]) => (a.fits(b), common(a, b)),
            ("@in", [item, range]) => (
                range.element().is_some_and(|element| element.fits(item)),
                BOOL,
            ),
            ("_[_]", [Type::List(item), index]) => (index.fits(&INT), (**item).clone()),
            ("_[_]", [Type::Map(value), key]) => (key.fits(&STRING), (**value).clone()),
            ("_[_]", [other, _]) => (*other == Type::Dyn, Type::Dyn),
            ("size", [value]) => (*value == STRING || value.element().is_some(), INT),
            ("contains" | "endsWith" | "matches" | "startsWith", [_, _]) => (all(STRING), BOOL),
            (
                "charAt" | "find" | "lowerAscii" | "replace" | "substring" | "trim" | "upperAscii",
                [value, ..],
            ) => (value.fits(&STRING), STRING),
            ("split", [value, ..]) => (value.fits(&STRING), Type::List(Box::new(STRING))),
            ("int" | "indexOf" | "lastIndexOf", _) => (true, INT),
            ("string", _) => (true, STRING),
            ("contains", [_, _, _]) => (true, BOOL),
            _ => {
                let is_math = call
                    .target
                    .as_ref()
                    .is_some_and(|target| target.expr == Expr::Ident("math".to_owned()));
                let is_operator = name.contains(|c: char| !c.is_alphanumeric());
                (
                    is_operator || is_math || is_listed(FUNCTIONS, name),
                    Type::Dyn,
                )
            }
        };
        if !is_valid {
            let types = Vec::from_iter(types.iter().map(Type::to_string)).join(", ");
            return Err(format!(
                "found no matching overload for '{name}' applied to '({types})'"
            ));
        }
        Ok(result)
    }
}
