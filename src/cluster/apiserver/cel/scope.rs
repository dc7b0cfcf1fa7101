//! Evaluates expressions with a set of variables.

use cel::{Context, ExecutionError, Value};

use crate::cel::compile::compile;
use crate::cel::library::ROOT_CONTEXT;

/// The parser and interpreter are recursive, with large frames. Only the pages that are touched use memory.
const STACK_SIZE: usize = 256 << 20;

/// Variable bindings. All expressions evaluated in one scope share a cost budget.
pub(crate) struct Scope(Context<'static, 'static>);

/// Runs `work` with an empty scope, on a thread with a large stack.
pub(crate) fn run<T: Send>(work: impl FnOnce(&mut Scope) -> T + Send) -> orc_base::Result<T> {
    std::thread::scope(|threads| {
        let builder = std::thread::Builder::new()
            .name("cel".to_owned())
            .stack_size(STACK_SIZE);
        let thread =
            builder.spawn_scoped(threads, || work(&mut Scope(ROOT_CONTEXT.new_inner_scope())))?;
        thread
            .join()
            .map_err(|_| orc_base::Error::internal("the CEL interpreter panicked"))
    })
}

impl Scope {
    pub(crate) fn set(&mut self, name: &str, value: Value) {
        self.0.add_variable_from_value(name, value);
    }

    /// Whether an expression references `variable`. Fails if it does not compile.
    pub(crate) fn uses(&self, source: &str, variable: &str) -> Result<bool, String> {
        Ok(compile(source)?
            .variables
            .iter()
            .any(|name| name == variable))
    }

    pub(crate) fn eval(&self, source: &str) -> Result<Value, String> {
        self.0
            .resolve(&compile(source)?.tree)
            .map_err(|error| match error {
                ExecutionError::NoSuchKey(key) => format!("no such key: {key}"),
                other => other.to_string(),
            })
    }

    pub(crate) fn eval_bool(&self, source: &str) -> Result<bool, String> {
        match self.eval(source)? {
            Value::Bool(result) => Ok(result),
            _ => Err("the expression must evaluate to a bool".to_owned()),
        }
    }

    /// The message of a failed rule: its `messageExpression`, or else its `message`.
    pub(crate) fn message(&self, rule: &serde_json::Value) -> Option<String> {
        match rule["messageExpression"]
            .as_str()
            .map(|source| self.eval(source))
        {
            Some(Ok(Value::String(text))) if !text.trim().is_empty() => Some(text.to_string()),
            _ => rule["message"].as_str().map(str::to_owned),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cel::value::from_json;

    fn test(source: &str) -> Result<bool, String> {
        let schema = json!({ "properties": { "ttl": { "format": "duration" }, "ratio": { "type": "number" } } });
        let object =
            json!({ "x-y": 1, "namespace": "a", "ttl": "90s", "ratio": 1, "list": [3, 1, 2] });
        let work = |scope: &mut Scope| {
            scope.set("self", from_json(&object, &schema));
            scope.eval_bool(source)
        };
        run(work).unwrap()
    }

    /// Mostly the examples of "Common Expression Language in Kubernetes".
    #[test]
    fn has_the_kubernetes_libraries() {
        for source in [
            "self.x__dash__y == 1 && self.__namespace__ == 'a' && !has(self.other)",
            "self.ttl > duration('1m') && self.ratio / 2.0 == 0.5",
            "self.?other.orValue(7) == 7",
            "self.list.sum() == 6 && self.list.min() == 1 && self.list.max() == 3 && !self.list.isSorted()",
            "self.list.map(n, n * 2).filter(n, n > 2) == [6, 4] && self.list.exists_one(n, n == 1)",
            "'abc 123'.find('[0-9]+') == '123' && '1, 2'.findAll('[0-9]').map(n, int(n)).sum() == 3",
            "'a-b-c'.replace('-', '_', 1) == 'a_b-c' && 'a,b'.split(',').join('+') == 'a+b'",
            "sets.contains([1, 2, 3], [2]) && sets.equivalent([1, 1], [1]) && !sets.intersects([1], [2])",
            "quantity('150Mi').isGreaterThan(quantity('100Mi')) && quantity('50k').add(20).asInteger() == 50020",
            "quantity('200M').compareTo(quantity('0.2G')) == 0 && !isQuantity('1,3G')",
            "cidr('192.168.0.0/24').containsIP('192.168.0.1') && ip('::1').family() == 6 && !isIP('1.2.3')",
            "url('https://example.com:80/').getHost() == 'example.com:80'",
            "self.list.all(i, n, i < 3 && n > 0) && self.list.exists(i, n, i == 2 && n == 2) && !self.list.existsOne(i, n, n > 1)",
            "{'a': 1, 'b': 2}.all(k, v, {'a': 1, 'b': 2}.exists(l, w, k == l && v == w))",
            "self.list.transformList(i, n, n > 1, i * n) == [0, 4] && {'a': 1}.transformMap(k, v, v + 1) == {'a': 2}",
            "{'a': 'b'}.transformMapEntry(k, v, {v: k}) == {'b': 'a'}",
            "[1, 2, 1].indexOf(1) == 0 && [1, 2, 1].lastIndexOf(1) == 2 && [1].indexOf(5) == -1 && 'äbc'.indexOf('c') == 2",
            "self.list.first().value() == 3 && self.list.last().value() == 2 && ![].first().hasValue()",
            "[optional.of(1), optional.none()].unwrapOpt() == [1] && '1 2 3'.findAll('[0-9]', 2) == ['1', '2']",
            "!format.dns1123Label().validate('a-b').hasValue() && format.dns1123Label().validate('A').value().size() == 1",
            "!format.named('dns1123LabelPrefix').value().validate('a-').hasValue() && format.uuid().validate('x').hasValue()",
            "semver('1.2.3').minor() == 2 && semver('1.0.0').isGreaterThan(semver('1.0.0-rc.1')) && !isSemver('v1.0') && isSemver('v1.0', true)",
            "ip('169.254.1.1').isLinkLocalUnicast() && ip('ff02::1').isLinkLocalMulticast() && ip('10.0.0.1').isGlobalUnicast()",
            "!ip.isCanonical('2001:DB8::1') && string(cidr('10.0.0.0/8').ip()) == '10.0.0.0' && string(1) == '1' && sign(quantity('-1')) == -1",
            "url('https://a:443/?k=1&k=2').getQuery() == {'k': ['1', '2']} && url('https://a:443/').getPort() == '443' && url('/a').getScheme() == ''",
            "Object{spec: Object.spec{replicas: 1}}.spec.replicas == 1 && jsonpatch.escapeKey('a/b') == 'a~1b'",
        ] {
            assert_eq!(test(source), Ok(true), "{source}");
        }
    }

    #[test]
    fn bounds_cost_and_depth() {
        let doubled = format!("['0123456789']{}.size() > 0", ".map(s, s + s)".repeat(40));
        let nested = format!("[[1]]{}.size() > 0", ".map(s, [s, s])".repeat(40));
        let squared = "['0123456789'].map(s, s.replace('', s)).map(s, s.replace('', s)).map(s, s.replace('', s)).map(s, s.replace('', s)) != []";
        let loops = "lists.range(3000).all(a, lists.range(3000).all(b, lists.range(3000).all(c, a + b + c >= 0)))";
        for source in [&doubled, squared, loops, &nested] {
            assert!(test(source).unwrap_err().contains("cost limit"), "{source}");
        }
        for deep in [
            format!("{}1", "1+".repeat(15_000)),
            format!("{}1{}", "(".repeat(5000), ")".repeat(5000)),
        ] {
            assert!(test(&deep).is_err());
        }
    }
}
