//! Reads manifests from files, directories, URLs and standard input.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result, fs, text};
use orc_compose::load::files::member_override;
use orc_compose::yaml::documents::{self, Document};

/// Size limit per file.
const MAX_BYTES: u64 = 16 << 20;
/// Limit on directory recursion.
const MAX_DEPTH: usize = 32;
const MAX_FILES: usize = 10_000;
/// The files that kubectl picks from a directory.
const EXTENSIONS: [&str; 3] = ["json", "yaml", "yml"];

/// Returns the documents of all sources, or every error that occurred.
pub async fn read(sources: &[String], recursive: bool) -> Result<Vec<Document>, Vec<Error>> {
    let mut all = Vec::new();
    let mut errors = Vec::new();
    for name in sources {
        match read_source(name, recursive).await {
            Ok(texts) => {
                for (name, text) in texts {
                    match documents::read(&name, &text) {
                        Ok(documents) => all.extend(documents),
                        Err(error) => errors.push(error),
                    }
                }
            }
            Err(error) => errors.push(error),
        }
    }
    match errors.is_empty() {
        true => Ok(all),
        false => Err(errors),
    }
}

/// Splits the sources into those for all `members` of a context group, and the override files of `member`.
pub fn for_member(
    sources: &[String],
    recursive: bool,
    member: &str,
    members: &[String],
) -> Result<[Vec<String>; 2]> {
    let mut files = Vec::new();
    for source in sources {
        match Path::new(source) {
            _ if source == "-" => {
                return Err(Error::invalid(
                    "a context group cannot read standard input: use a file",
                ));
            }
            path if path.is_dir() => {
                collect_files(path, if recursive { MAX_DEPTH } else { 0 }, &mut files)?;
            }
            path => files.push(path.to_owned()),
        }
    }
    let all_overrides = BTreeSet::from_iter(
        files
            .iter()
            .flat_map(|file| members.iter().map(|name| member_override(file, name))),
    );
    files.retain(|file| !all_overrides.contains(file));
    let own = Vec::from_iter(
        files
            .iter()
            .map(|file| member_override(file, member))
            .filter(|file| file.is_file()),
    );
    Ok([files, own].map(|files| {
        files
            .iter()
            .map(|file| file.display().to_string())
            .collect()
    }))
}

/// Returns the name and content of each file in one source.
async fn read_source(name: &str, recursive: bool) -> Result<Vec<(String, String)>> {
    if name == "-" {
        return Ok(vec![("standard input".to_owned(), read_stdin()?)]);
    }
    if name.starts_with("http://") || name.starts_with("https://") {
        let bytes = orc_registry::download::download(name, MAX_BYTES).await?;
        return Ok(vec![(name.to_owned(), text::decode(name, &bytes)?)]);
    }
    let path = Path::new(name);
    let mut files = Vec::new();
    match path.is_dir() {
        true => {
            let depth = if recursive { MAX_DEPTH } else { 0 };
            collect_files(path, depth, &mut files)?;
            if files.is_empty() {
                return Err(Error::not_found(format!(
                    "{name} contains no .json, .yaml or .yml files{}",
                    if recursive {
                        ""
                    } else {
                        ": use `-R` to include subdirectories"
                    }
                )));
            }
        }
        false => files.push(path.to_owned()),
    }
    let read = |path: PathBuf| {
        let name = path.display().to_string();
        let text = text::decode(&name, &fs::read_limited(&path, MAX_BYTES)?)?;
        Ok((name, text))
    };
    files.into_iter().map(read).collect()
}

/// Appends the manifest files of a directory, sorted by name.
fn collect_files(directory: &Path, depth: usize, files: &mut Vec<PathBuf>) -> Result<()> {
    for path in fs::list(directory)? {
        // Symlinks to directories are not followed, because they could form a cycle.
        if path
            .symlink_metadata()
            .is_ok_and(|metadata| metadata.is_dir())
        {
            if depth > 0 {
                collect_files(&path, depth - 1, files)?;
            }
            continue;
        }
        let extension = path.extension().and_then(|extension| extension.to_str());
        if path.is_file() && extension.is_some_and(|extension| EXTENSIONS.contains(&extension)) {
            files.push(path);
        }
        if files.len() > MAX_FILES {
            let directory = directory.display();
            return Err(Error::exhausted(format!(
                "{directory} contains more than {MAX_FILES} files"
            )));
        }
    }
    Ok(())
}

fn read_stdin() -> Result<String> {
    let mut bytes = Vec::new();
    let read = std::io::stdin()
        .lock()
        .take(MAX_BYTES + 1)
        .read_to_end(&mut bytes);
    read.context(|| "read standard input")?;
    match bytes.len() as u64 > MAX_BYTES {
        true => Err(Error::exhausted(format!(
            "standard input exceeds {} MiB",
            MAX_BYTES >> 20
        ))),
        false => text::decode("standard input", &bytes),
    }
}
