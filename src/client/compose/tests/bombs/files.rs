//! Projects that are small on disk but would exhaust memory or never finish loading.
//! `src/client/compose/tests/bombs.rs` loads them; `tests/e2e/bombs.rs` runs the binary on them and measures its
//! resource use.

use std::fmt::Write as _;

/// A project that must be rejected.
pub(crate) struct Bomb {
    pub(crate) name: &'static str,
    /// Pairs of name and content. The first is `compose.yaml`.
    pub(crate) files: Vec<(String, String)>,
    /// The expected end of the error's first line.
    pub(crate) expected_error: &'static str,
}

const VALUE_LIMIT: &str = "project exceeds the limit of 64000 values";
const ALIAS_LIMIT: &str = "excessive aliasing: project exceeds the limit of 64000 values";
const DEPTH_LIMIT: &str = "recursion limit exceeded: values are nested more than 200 levels deep";
const TEXT_LIMIT: &str = "project exceeds the limit of 16 MiB of text";

pub(crate) fn all() -> Vec<Bomb> {
    let mut bombs = alias_bombs();
    bombs.extend(size_bombs());
    bombs.extend(variable_bombs());
    bombs.extend(service_bombs());
    bombs.extend(include_bombs());
    bombs
}

fn single_file(name: &'static str, text: String, expected_error: &'static str) -> Bomb {
    Bomb {
        name,
        files: vec![("compose.yaml".to_owned(), text)],
        expected_error,
    }
}

/// `count` copies of `item`, separated by commas.
fn items(item: &str, count: usize) -> String {
    vec![item; count].join(",")
}

/// One line for each index below `count`.
fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (0..count).fold(String::new(), |mut text, index| {
        writeln!(text, "{}", line(index)).expect("writing to a String cannot fail");
        text
    })
}

fn alias_bombs() -> Vec<Bomb> {
    let ladder = lines(9, |level| {
        let below = items(&format!("*a{level}"), 9);
        format!("x-{0}: &a{0} [{below}]", level + 1)
    });
    let keys = lines(5_000, |index| format!("  k{index}: v"));
    let (long_list, long) = (items("x", 5_000), "x".repeat(1 << 20));
    let (many_aliases, fewer_aliases) = (items("*a", 5_000), items("*a", 1_000));
    vec![
        single_file(
            "aliases of aliases",
            format!("x-0: &a0 [{}]\n{ladder}", items("x", 9)),
            ALIAS_LIMIT,
        ),
        single_file(
            "many aliases of a long list",
            format!("x-a: &a [{long_list}]\nx-b: [{many_aliases}]\n"),
            ALIAS_LIMIT,
        ),
        single_file(
            "many aliases of a long text",
            format!("x-a: &a {long}\nx-b: [{fewer_aliases}]\n"),
            "excessive aliasing: project exceeds the limit of 16 MiB of text",
        ),
        single_file(
            "many merges of a large mapping",
            format!("x-a: &a\n{keys}x-b: {{<<: [{many_aliases}]}}\n"),
            ALIAS_LIMIT,
        ),
        single_file(
            "an alias inside its own anchor",
            "x-a: &a [*a]\n".to_owned(),
            "cycle detected: alias is used inside its own anchor",
        ),
    ]
}

fn size_bombs() -> Vec<Bomb> {
    let keys = lines(300_000, |index| format!("  k{index}: v"));
    let services = lines(100_000, |index| format!("  s{index}: {{image: x}}"));
    let unknown = lines(50_000, |index| format!("    key{index}: v"));
    let mut bombs = vec![
        single_file(
            "many items",
            format!("x-a: [{}]\n", items("x", 300_000)),
            VALUE_LIMIT,
        ),
        single_file("many keys", format!("x-a:\n{keys}"), VALUE_LIMIT),
        single_file(
            "many services",
            format!("services:\n{services}"),
            VALUE_LIMIT,
        ),
        single_file(
            "many documents",
            "a: 1\n---\n".repeat(300_000),
            "too many YAML documents in one file (limit 1000)",
        ),
        single_file(
            "many mistakes",
            format!("services:\n  a:\n{unknown}"),
            "services.a: additional properties 'key0' not allowed: extension keys must start with `x-`",
        ),
    ];
    let opens = [
        ("nested lists", "[", DEPTH_LIMIT),
        ("nested mappings", "{a: ", DEPTH_LIMIT),
        ("nested items", "- ", DEPTH_LIMIT),
    ];
    for (name, open, expected_error) in opens {
        let text = format!("x-a:\n  {}", open.repeat(100_000));
        bombs.push(single_file(name, text, expected_error));
    }
    bombs
}

fn variable_bombs() -> Vec<Bomb> {
    let with_env = |name, text: String, env: String, expected_error| Bomb {
        name,
        files: vec![("compose.yaml".to_owned(), text), (".env".to_owned(), env)],
        expected_error,
    };
    let plain = || "services: {a: {image: x}}\n".to_owned();
    let doubling = lines(60, |level| {
        format!("A{}=${{A{level}}}${{A{level}}}", level + 1)
    });
    let long = format!("A={}\n", "x".repeat(1 << 20));
    let (opened, closed) = ("${A:-".repeat(10_000), "}".repeat(10_000));
    let readers = lines(1_000, |index| {
        format!("  s{index}: {{image: x, env_file: a.env}}")
    });
    vec![
        with_env(
            "variables of variables",
            plain(),
            format!("A0=xxxxxxxxxxxxxxxx\n{doubling}"),
            "interpolated value exceeds 4 MiB",
        ),
        with_env(
            "many uses of a long variable",
            format!("x-a: [{}]\n", items("$A", 10_000)),
            long.clone(),
            TEXT_LIMIT,
        ),
        single_file(
            "nested variables",
            format!("x-a: \"{opened}x{closed}\"\n"),
            "variable interpolation is nested more than 64 levels deep",
        ),
        Bomb {
            name: "a long env_file for many services",
            files: vec![
                ("compose.yaml".to_owned(), format!("services:\n{readers}")),
                ("a.env".to_owned(), long),
            ],
            expected_error: TEXT_LIMIT,
        },
    ]
}

fn service_bombs() -> Vec<Bomb> {
    let chain = lines(5_000, |index| {
        format!("  s{index}: {{extends: s{}}}", index + 1)
    });
    let fan = lines(5_000, |index| format!("  s{index}: {{extends: base}}"));
    let long_list = items("x", 5_000);
    let ranges = items("'1-12000'", 100);
    vec![
        single_file(
            "extends in a long row",
            format!("services:\n{chain}  s5000: {{image: x}}\n"),
            "extends chain is longer than 100 services",
        ),
        single_file(
            "many services extend a large one",
            format!("services:\n{fan}  base: {{image: x, command: [{long_list}]}}\n"),
            VALUE_LIMIT,
        ),
        single_file(
            "extends in a circle",
            "services: {a: {extends: b}, b: {extends: a}}\n".to_owned(),
            "circular reference in extends: a -> b -> a",
        ),
        single_file(
            "all ports",
            "services: {a: {image: x, ports: ['1-65535:1-65535', '1-65535']}}\n".to_owned(),
            "too many ports (limit 12000): with `network_mode: host`, ports need not be published",
        ),
        single_file(
            "many ranges of ports",
            format!("services: {{a: {{image: x, ports: [{ranges}]}}}}\n"),
            VALUE_LIMIT,
        ),
    ]
}

fn include_bombs() -> Vec<Bomb> {
    let named = |index: usize| match index {
        0 => "compose.yaml".to_owned(),
        index => format!("f{index}.yaml"),
    };
    let chain = (0..200).map(|index| (named(index), format!("include: [f{}.yaml]\n", index + 1)));
    let tree = (0..40).flat_map(|level: usize| {
        let text = format!("include: [a{0}.yaml, b{0}.yaml]\n", level + 1);
        let names = match level {
            0 => vec![named(0)],
            level => vec![format!("a{level}.yaml"), format!("b{level}.yaml")],
        };
        names.into_iter().map(move |name| (name, text.clone()))
    });
    let large = format!("x-a: {}\n", "x".repeat(7 << 20));
    let large_files = (0..5).map(|index| (format!("f{index}.yaml"), large.clone()));
    let includes = "include: [f0.yaml, f1.yaml, f2.yaml, f3.yaml, f4.yaml]\n".to_owned();
    vec![
        Bomb {
            name: "includes in a long row",
            files: chain.collect(),
            expected_error: "includes are nested more than 50 levels deep",
        },
        Bomb {
            name: "includes of two, each of two",
            files: tree.collect(),
            expected_error: "too many Compose files (limit 1000)",
        },
        single_file(
            "an include of itself",
            "include: [compose.yaml]\n".to_owned(),
            "include cycle detected: compose.yaml includes compose.yaml",
        ),
        Bomb {
            name: "includes of large files",
            files: std::iter::once((named(0), includes))
                .chain(large_files)
                .collect(),
            expected_error: TEXT_LIMIT,
        },
    ]
}
