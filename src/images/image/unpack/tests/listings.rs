//! Differential fuzzing: for each mutated archive that orc accepts, GNU tar and Python's tarfile must list
//! the same entries or reject it.
//!
//! When parsers disagree, an entry can be hidden from one of them (CVE-2025-62518). orc may reject archives
//! that the others accept. The seed is fixed; `make test` runs a sample and `make corpus` the full set.

use std::io::Write;
use std::path::Path;
use std::process::Command;

use orc_hostile::random::Random;

use orc_archive::entry::EntryKind;
use orc_archive::reader::Reader;
use orc_hostile::builder::{TarBuilder, fix_checksum, tar_builder};

/// The fields on which all parsers must agree.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ListedEntry {
    /// Without trailing slashes, which some parsers keep and others drop.
    name: Vec<u8>,
    kind: char,
    /// The size, or a device's major and minor numbers.
    size: String,
    link: Vec<u8>,
}

/// `None` if the parser rejects the archive.
type Listing = Option<Vec<ListedEntry>>;

fn trim_trailing_slashes(name: &[u8]) -> Vec<u8> {
    let end = name.iter().rposition(|byte| *byte != b'/');
    name[..end.map_or(0, |end| end + 1)].to_vec()
}

fn list_with_orc(bytes: &[u8]) -> Listing {
    let mut reader = Reader::new(bytes);
    let mut listed = Vec::new();
    while let Some(entry) = reader.next_entry().ok()? {
        let (kind, size, link) = match entry.kind {
            EntryKind::File(size) => ('-', size.to_string(), Vec::new()),
            EntryKind::Sparse(map) => ('-', map.size.to_string(), Vec::new()),
            EntryKind::Directory => ('d', "0".into(), Vec::new()),
            EntryKind::Symlink(target) => ('l', "0".into(), target),
            EntryKind::HardLink(target) => ('h', "0".into(), target),
            EntryKind::Char(device) => (
                'c',
                format!("{},{}", device.major, device.minor),
                Vec::new(),
            ),
            EntryKind::Block(device) => (
                'b',
                format!("{},{}", device.major, device.minor),
                Vec::new(),
            ),
            EntryKind::Fifo => ('p', "0".into(), Vec::new()),
        };
        listed.push(ListedEntry {
            name: trim_trailing_slashes(&entry.name),
            kind,
            size,
            link,
        });
    }
    Some(listed)
}

/// Lists the archives named `0`, `1`, … in `directory`, with one process each.
fn list_with_gnu_tar(directory: &Path, count: usize) -> Vec<Listing> {
    let script = r#"for n in $(seq 0 $(($1 - 1))); do
        tar --list --verbose --absolute-names --numeric-owner --quoting-style=escape \
            --file "$n" 2>/dev/null
        printf '\001%d\n' $?
    done"#;
    let out = Command::new("sh")
        .args(["-c", script, "sh", &count.to_string()])
        .current_dir(directory)
        .env("LC_ALL", "C")
        .env("TZ", "UTC")
        .output()
        .expect("run the shell");
    let mut all = Vec::new();
    let mut listed = Some(Vec::new());
    let mut width = TIME_WIDTH;
    for line in out.stdout.split(|byte| *byte == b'\n') {
        match line.strip_prefix(b"\x01") {
            // Status 2 is an error. Status 1 means that files differ, which cannot happen with `--list`.
            Some(status) => {
                let listing = listed.replace(Vec::new());
                all.push(listing.filter(|_| status == b"0"));
                width = TIME_WIDTH;
            }
            None if line.is_empty() => {}
            None => match (parse_gnu_line(line, &mut width), &mut listed) {
                (Some(entry), Some(listed)) => listed.push(entry),
                _ => listed = None,
            },
        }
    }
    assert_eq!(all.len(), count);
    all
}

/// The initial width of the time column. GNU tar widens it to the widest value seen so far.
const TIME_WIDTH: usize = "2021-01-14 08:25".len();

/// Parses `-rw-r--r-- 0/0  5 2021-01-14 08:25 name`, optionally followed by a link target.
fn parse_gnu_line(line: &[u8], width: &mut usize) -> Option<ListedEntry> {
    let mut rest = line;
    let mut next_field = || {
        let start = rest.iter().position(|byte| *byte != b' ')?;
        let end = start + rest[start..].iter().position(|byte| *byte == b' ')?;
        let (next_field, after) = (&rest[start..end], &rest[end..]);
        rest = after;
        Some(String::from_utf8_lossy(next_field).into_owned())
    };
    let (mode, _owner, size) = (next_field()?, next_field()?, next_field()?);
    let (date, time) = (next_field()?, next_field()?);
    let wide = date.len() + 1 + time.len();
    *width = wide.max(*width);
    let rest = rest.get(*width - wide..)?.strip_prefix(b" ")?;
    let kind = match mode.chars().next()? {
        'C' => '-',
        kind => kind,
    };
    let separator: &[u8] = match kind {
        'l' => b" -> ",
        'h' => b" link to ",
        _ => b"",
    };
    let at = match separator {
        b"" => rest.len(),
        _ => rest
            .windows(separator.len())
            .position(|part| part == separator)?,
    };
    let link = rest.get(at + separator.len()..).unwrap_or_default();
    Some(ListedEntry {
        name: trim_trailing_slashes(&unescape(&rest[..at])),
        kind,
        size,
        // GNU tar prints an empty link target as `.`.
        link: unescape(
            link.strip_prefix(b".")
                .filter(|rest| rest.is_empty())
                .unwrap_or(link),
        ),
    })
}

/// Reverses `--quoting-style=escape`.
fn unescape(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut bytes = text.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        if byte != b'\\' {
            out.push(byte);
            continue;
        }
        let escaped = bytes.next().unwrap_or(b'\\');
        out.push(match escaped {
            b'a' => 7,
            b'b' => 8,
            b'f' => 12,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'v' => 11,
            b'0'..=b'7' => {
                let mut value = u32::from(escaped - b'0');
                for _ in 0..2 {
                    let digit = bytes.next_if(|byte| matches!(byte, b'0'..=b'7'));
                    value = value * 8 + u32::from(digit.unwrap_or(b'0') - b'0');
                }
                value as u8
            }
            other => other,
        });
    }
    out
}

/// Like `list_with_gnu_tar`, but with one Python process for all archives.
fn list_with_python(directory: &Path, count: usize) -> Vec<Listing> {
    let script = r"
import sys, tarfile
kinds = {b'0': '-', b'\0': '-', b'7': '-', b'S': '-', b'1': 'h', b'2': 'l', b'3': 'c', b'4': 'b', b'5': 'd', b'6': 'p'}
raw = lambda text: text.encode('utf-8', 'surrogateescape').hex() or '.'
for n in range(int(sys.argv[1])):
    try:
        with tarfile.open(str(n), 'r:', errors='surrogateescape', encoding='utf-8', errorlevel=2) as archive:
            lines = []
            for one in archive:
                kind = kinds.get(one.type, '?')
                size = str(one.size) if kind == '-' else '%d,%d' % (one.devmajor, one.devminor) if kind in 'cb' else '0'
                link = raw(one.linkname) if kind in 'lh' else '.'
                lines.append(' '.join([kind, size, raw(one.name), link]))
        print('\n'.join(lines + ['ok']))
    except Exception as error:
        print('refused')
";
    let out = Command::new("python3")
        .args(["-c", script, &count.to_string()])
        .current_dir(directory)
        .output()
        .expect("run Python");
    assert!(
        out.status.success(),
        "{}",
        String::from_utf8_lossy(&out.stderr)
    );
    let mut all = Vec::new();
    let mut listed = Vec::new();
    for line in String::from_utf8(out.stdout).unwrap().lines() {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["ok"] => all.push(Some(std::mem::take(&mut listed))),
            ["refused"] => {
                listed.clear();
                all.push(None);
            }
            [kind, size, name, link] => listed.push(ListedEntry {
                name: trim_trailing_slashes(&from_hex(name)),
                kind: kind.chars().next().unwrap(),
                size: size.into(),
                link: from_hex(link),
            }),
            _ => {}
        }
    }
    assert_eq!(all.len(), count);
    all
}

fn from_hex(text: &str) -> Vec<u8> {
    let digits = text.as_bytes().as_chunks().0.iter();
    let byte = |pair: &[u8; 2]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.map(byte).collect()
}

/// Archives that together cover every entry type and header format.
fn seed_archives() -> Vec<Vec<u8>> {
    let inner = tar_builder().file("smuggled", b"x").into_bytes();
    let long = "n/".repeat(70) + "f";
    let sparse: &[(&str, &[u8])] = &[
        ("GNU.sparse.size", b"5000"),
        ("GNU.sparse.map", b"0,3,1000,2"),
        ("GNU.sparse.name", b"real-name"),
    ];
    let v7 = |tape: TarBuilder, name: &'static str| {
        tape.raw(|header| {
            header[..100].fill(0);
            header[..name.len()].copy_from_slice(name.as_bytes());
            header[156] = 0;
            header[257..].fill(0);
        })
    };
    let gnu = |tape: TarBuilder| {
        tape.raw_with_data(&inner, |header| {
            header[257..265].copy_from_slice(b"ustar  \0");
            header[124] = 0x80;
            header[125..128].fill(0);
            header[128..136].copy_from_slice(&(inner.len() as u64).to_be_bytes());
        })
    };
    let special = |tape: TarBuilder, kind: u8| {
        tape.raw(|header| {
            header[156] = kind;
            header[329..336].copy_from_slice(b"0000001");
            header[337..344].copy_from_slice(b"0000003");
        })
    };
    let posix = tar_builder()
        .directory("d/")
        .pax(&[
            ("path", b"d/pax-name"),
            ("size", b"1024"),
            ("mtime", b"1.5"),
        ])
        .raw_file("d/short", 0, &inner)
        .pax(&[("linkpath", b"d/pax-name")])
        .link(b'1', "d/h", "x")
        .link(b'2', "d/s", "target")
        .file("last", b"data");
    let long_names = tar_builder()
        .extension(b'L', [long.as_bytes(), b"\0"].concat().as_slice())
        .file("d/gnu", &inner)
        .extension(b'K', b"d/some/where/else\0")
        .link(b'2', "d/s", "target")
        .file("after", &inner);
    let holes = tar_builder()
        .pax(sparse)
        .file("GNUSparseFile.0/s", b"abcde")
        .file("after", &inner);
    let old = special(special(v7(gnu(tar_builder()), "old-file"), b'3'), b'6');
    let old = v7(old, "old-directory/").file("after", &inner);
    let global = orc_hostile::builder::tar_builder()
        .extension(b'g', b"20 comment=anything\n")
        .file("one", &inner)
        .pax(&[("uid", b"1000"), ("SCHILY.xattr.user.x", b"y")])
        .file("two", b"");
    [posix, long_names, holes, old, global]
        .map(TarBuilder::finish)
        .to_vec()
}

/// Bytes that are significant in tar headers and PAX records.
const INTERESTING_BYTES: &[u8] = b"01234567\0 /\n=xgLKS5\x80\xff.-";

fn mutate(mut bytes: Vec<u8>, random: &mut Random) -> Vec<u8> {
    for _ in 0..1 + random.below(2) {
        let blocks = bytes.len() / 512;
        let block = random.below(blocks.max(1)) * 512;
        match random.below(12) {
            0 => {
                let copy = bytes[block..block + 512].to_vec();
                let to = random.below(blocks) * 512;
                bytes.splice(to..to, copy);
            }
            1 => drop(bytes.drain(block..block + 512)),
            2 => bytes.truncate(random.below(bytes.len().max(1))),
            3..6 => {
                // Header fields that determine where entries begin and end.
                let field = *random.pick(&[0, 124, 130, 134, 135, 156, 157, 257, 345]);
                bytes[block + field] = *random.pick(INTERESTING_BYTES);
                fix_checksum(&mut bytes, block);
            }
            _ => {
                let at = random.below(bytes.len().max(1));
                bytes[at] = *random.pick(INTERESTING_BYTES);
                // Only header blocks have a checksum to fix up.
                if bytes.get(at / 512 * 512 + 257..at / 512 * 512 + 262) == Some(b"ustar") {
                    fix_checksum(&mut bytes, at / 512 * 512);
                }
            }
        }
        if bytes.len() < 512 {
            break;
        }
        let whole = bytes.len() / 512 * 512;
        if bytes.len() < whole + 512 {
            bytes.truncate(whole.max(512));
        }
    }
    bytes
}

#[derive(Debug, Default)]
struct Stats {
    accepted: usize,
    rejected: usize,
    /// Counted once for each other parser that fails on the archive.
    accepted_only_by_orc: usize,
}

/// Compares one batch and returns a description of each disagreement.
fn compare(directory: &Path, archives: &[Vec<u8>], stats: &mut Stats) -> Vec<String> {
    for (index, bytes) in archives.iter().enumerate() {
        let mut file = std::fs::File::create(directory.join(index.to_string())).unwrap();
        file.write_all(bytes).unwrap();
    }
    let gnu = list_with_gnu_tar(directory, archives.len());
    let python = list_with_python(directory, archives.len());
    let mut mismatches = Vec::new();
    for (index, bytes) in archives.iter().enumerate() {
        let Some(orc_entries) = list_with_orc(bytes) else {
            stats.rejected += 1;
            continue;
        };
        stats.accepted += 1;
        for (reader, peer_entries) in [("GNU tar", &gnu[index]), ("Python", &python[index])] {
            match peer_entries {
                None => stats.accepted_only_by_orc += 1,
                // Python stops silently at a header that it does not understand.
                Some(peer_entries)
                    if reader == "Python" && stops_early(&orc_entries, peer_entries) =>
                {
                    stats.accepted_only_by_orc += 1;
                }
                Some(_) if reader == "Python" && confuses_python(bytes) => {
                    stats.accepted_only_by_orc += 1;
                }
                Some(peer_entries) if *peer_entries != orc_entries => {
                    mismatches.push(format!(
                        "{index}: orc {orc_entries:?}\n  {reader} {peer_entries:?}\n{}",
                        dump_headers(bytes)
                    ));
                }
                Some(_) => {}
            }
        }
    }
    mismatches
}

/// Formats the header fields of each block, for debugging a failure.
fn dump_headers(bytes: &[u8]) -> String {
    let line = |block: &[u8]| {
        let fields = [0..30, 100..108, 124..136, 156..157, 157..180, 257..265];
        let fields = fields.map(|field| block[field].escape_ascii().to_string());
        format!("    {}\n", fields.join(" | ").replace("\\x00", ""))
    };
    bytes
        .as_chunks::<512>()
        .0
        .iter()
        .map(|block| line(block))
        .collect()
}

fn stops_early(orc_entries: &[ListedEntry], peer_entries: &[ListedEntry]) -> bool {
    peer_entries.len() < orc_entries.len() && orc_entries.starts_with(peer_entries)
}

/// Python misreads the time fields of a GNU header as the POSIX name prefix.
fn confuses_python(bytes: &[u8]) -> bool {
    let confuses =
        |header: &[u8]| &header[257..265] == b"ustar  \0" && header[345..500] != [0; 155];
    bytes
        .as_chunks::<512>()
        .0
        .iter()
        .any(|block| confuses(block))
}

fn run(count: usize) {
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    let directory = directory.unwrap();
    let seeds = seed_archives();
    let mut stats = Stats::default();
    let mismatches = compare(directory.path(), &seeds, &mut stats);
    assert!(
        mismatches.is_empty() && stats.accepted == seeds.len(),
        "{mismatches:?} {stats:?}"
    );
    let mut stats = Stats::default();
    let mut random = Random::new(3);
    for batch in 0..count.div_ceil(500) {
        let archives: Vec<_> = (0..500)
            .map(|_| mutate(random.pick(&seeds).clone(), &mut random))
            .collect();
        let mismatches = compare(directory.path(), &archives, &mut stats);
        assert!(
            mismatches.is_empty(),
            "batch {batch}, {} archives:\n{}",
            mismatches.len(),
            mismatches
                .iter()
                .take(5)
                .cloned()
                .collect::<Vec<_>>()
                .join("\n")
        );
    }
    println!("{stats:?}");
    assert!(
        stats.accepted > count / 10 && stats.rejected > count / 10,
        "{stats:?}"
    );
    assert!(stats.accepted_only_by_orc < stats.accepted / 3, "{stats:?}");
}

#[test]
fn parsers_agree_on_mutated_archives() {
    run(1_000);
}

#[test]
#[ignore = "takes minutes: `make corpus` runs it"]
fn parsers_agree_on_many_mutated_archives() {
    run(12_000);
}
