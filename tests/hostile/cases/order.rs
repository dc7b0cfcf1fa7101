//! Cases with duplicate, conflicting or out-of-order entries.

use crate::cases::Case;
use crate::entry::{Entry, Kind};

pub(super) fn cases() -> Vec<Case> {
    [replacements(), orders()].concat()
}

/// A directory's mtime is set last, when the path of its entry may lead elsewhere.
pub fn redirected_directories() -> Vec<Case> {
    let other = || Entry::directory("other/d").mtime(11);
    let entry = || Entry::directory("e/d").mtime(12);
    let link = |target| Entry::symlink("e", target);
    vec![
        Case::single_layer(
            "directory through a symlink that then changes",
            vec![
                other(),
                Entry::directory("real"),
                link("real"),
                entry(),
                link("other"),
            ],
        ),
        Case::single_layer(
            "directory whose parent becomes a symlink",
            vec![
                other(),
                Entry::directory("z/d").mtime(12),
                entry(),
                link("other"),
                Entry::symlink("z", "other"),
            ],
        ),
        Case::single_layer(
            "directory over the symlink that leads to it",
            vec![link("."), Entry::directory("e/e").mtime(12)],
        ),
        super::random(519, 2),
    ]
}

fn kinds(name: &str) -> Vec<(&'static str, Vec<Entry>)> {
    vec![
        ("file", vec![Entry::file(name, "x").mode(0o600).mtime(11)]),
        (
            "directory",
            vec![Entry::directory(name).mode(0o700).mtime(12)],
        ),
        (
            "full directory",
            vec![
                Entry::directory(name).mtime(13),
                Entry::file(format!("{name}/in"), "x"),
                Entry::directory(format!("{name}/sub")),
            ],
        ),
        ("symlink", vec![Entry::symlink(name, "other").mtime(14)]),
        ("link to a directory", vec![Entry::symlink(name, "other/d")]),
        ("hard link", vec![Entry::hard_link(name, "other/f")]),
        ("fifo", vec![Entry::new(name, Kind::Fifo)]),
        ("device", vec![Entry::new(name, Kind::Char(1, 3))]),
        ("whiteout", vec![Entry::file(format!(".wh.{name}"), "")]),
    ]
}

/// Replaces every kind of entry with every other kind, within one layer and across two.
fn replacements() -> Vec<Case> {
    let base = [Entry::file("other/f", "other"), Entry::directory("other/d")];
    let mut cases = Vec::new();
    for (first, lower) in kinds("e") {
        for (second, upper) in kinds("e") {
            let single_layer = [&base[..], &lower, &upper].concat();
            cases.push(Case::single_layer(
                format!("{second} over a {first}"),
                single_layer,
            ));
            let two_layers = [[&base[..], &lower].concat(), [&base[..], &upper].concat()];
            cases.push(Case::from_layers(
                format!("{second} over a {first} of the layer below"),
                &two_layers,
            ));
            let again = [&base[..], &lower, &upper, &lower].concat();
            cases.push(Case::single_layer(
                format!("{first}, {second} and {first} again"),
                again,
            ));
        }
    }
    cases
}

fn orders() -> Vec<Case> {
    let mut cases = vec![
        Case::single_layer(
            "child before its parent",
            vec![
                Entry::file("p/c", "x"),
                Entry::directory("p").mode(0o700).mtime(5),
            ],
        ),
        Case::single_layer(
            "hard link before its file",
            vec![Entry::hard_link("h", "f"), Entry::file("f", "x")],
        ),
        Case::single_layer("hard link to itself", vec![Entry::hard_link("h", "h")]),
        Case::single_layer(
            "hard link to its own file again",
            vec![Entry::file("f", "x"), Entry::hard_link("./f", "f")],
        ),
        Case::single_layer(
            "hard link to a directory",
            vec![Entry::directory("d"), Entry::hard_link("h", "d")],
        ),
        Case::single_layer(
            "hard link that removes its file",
            vec![Entry::file("d/f", "x"), Entry::hard_link("d", "d/f")],
        ),
        Case::single_layer(
            "hard link that removes its file deeply",
            vec![Entry::file("d/e/f", "x"), Entry::hard_link("d", "d/e/f")],
        ),
        Case::single_layer(
            "hard link, then its file again",
            vec![
                Entry::file("f", "x"),
                Entry::hard_link("h", "f"),
                Entry::file("f", "y"),
            ],
        ),
        Case::single_layer(
            "hard link through a link",
            vec![
                Entry::file("d/f", "x"),
                Entry::symlink("l", "d"),
                Entry::hard_link("h", "l/f"),
            ],
        ),
        Case::single_layer(
            "hard link to a dangling link",
            vec![Entry::symlink("l", "nowhere"), Entry::hard_link("h", "l")],
        ),
        Case::single_layer(
            "ten hard links",
            (0..10)
                .map(|n| match n {
                    0 => Entry::file("0", "x"),
                    _ => Entry::hard_link(n.to_string(), (n - 1).to_string()),
                })
                .collect(),
        ),
        Case::single_layer(
            "names that differ in case",
            vec![
                Entry::file("a", "lower"),
                Entry::file("A", "upper"),
                Entry::directory("D"),
                Entry::file("d", "x"),
            ],
        ),
        Case::single_layer(
            "names that look alike",
            vec![Entry::file("\u{e9}", "one"), Entry::file("e\u{301}", "two")],
        ),
        Case::single_layer(
            "one file under many spellings",
            ["f", "./f", "/f", "//f", "././f"]
                .iter()
                .map(|name| Entry::file(*name, *name))
                .collect(),
        ),
        Case::single_layer(
            "one file a hundred times",
            (0..100).map(|n| Entry::file("f", n.to_string())).collect(),
        ),
        Case::single_layer(
            "one directory with two times",
            vec![
                Entry::directory("d").mtime(1),
                Entry::directory("d").mtime(2),
            ],
        ),
        Case::single_layer(
            "directory with a time, then a directory of the same name without",
            vec![
                Entry::directory("d").mtime(1),
                Entry::file("d", "x"),
                Entry::directory("d").mtime(3),
            ],
        ),
        Case::single_layer(
            "time of a directory behind a link",
            vec![
                Entry::directory("d").mtime(1),
                Entry::symlink("d", "e"),
                Entry::directory("e").mtime(9),
            ],
        ),
        Case::single_layer(
            "file in a file",
            vec![Entry::file("f", "x"), Entry::file("f/x", "y")],
        ),
        Case::single_layer(
            "file below a fifo",
            vec![Entry::new("f", Kind::Fifo), Entry::file("f/x", "y")],
        ),
        Case::single_layer(
            "file below a device",
            vec![Entry::new("f", Kind::Char(1, 3)), Entry::file("f/x", "y")],
        ),
        Case::single_layer(
            "link to itself",
            vec![Entry::symlink("l", "l"), Entry::file("l/x", "y")],
        ),
        Case::single_layer(
            "links in a ring",
            vec![
                Entry::symlink("k", "l"),
                Entry::symlink("l", "k"),
                Entry::file("l/x", "y"),
            ],
        ),
        Case::single_layer(
            "directory replaced by a link while open",
            vec![
                Entry::file("d/a", "x"),
                Entry::symlink("d", ".."),
                Entry::file("d/b", "y"),
            ],
        ),
        Case::single_layer(
            "directory replaced by a link inside while open",
            vec![
                Entry::directory("e"),
                Entry::file("d/a", "x"),
                Entry::symlink("d", "e"),
                Entry::file("d/b", "y"),
            ],
        ),
        Case::single_layer(
            "directory above replaced while open",
            vec![
                Entry::file("d/e/a", "x"),
                Entry::file("d", "y"),
                Entry::file("d/e/b", "z"),
            ],
        ),
        Case::single_layer(
            "directory that loses its mode",
            vec![Entry::directory("d").mode(0), Entry::file("d/f", "x")],
        ),
    ];
    for length in [39, 40, 41, 100] {
        let mut entries = vec![Entry::directory("end")];
        let target = |n: usize| match n {
            0 => "end".to_owned(),
            _ => format!("l{}", n - 1),
        };
        entries.extend((0..length).map(|n| Entry::symlink(format!("l{n}"), target(n))));
        entries.push(Entry::file(format!("l{}/f", length - 1), "x"));
        cases.push(Case::single_layer(
            format!("chain of {length} links"),
            entries,
        ));
    }
    cases
}
