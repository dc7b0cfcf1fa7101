//! Plans `COPY` and `ADD` instructions.

use orc_base::{Error, Result};
use orc_notation::digest::Digest;
use orc_notation::git::is_git_source;
use orc_notation::glob::{self, Glob};

use crate::chmod::Chmod;
use crate::graph::{Copy, CopyFrom, InlineFile, Op, Source};
use crate::plan::stages::{Origin, from_root, is_remote};
use crate::plan::walk::{Planner, StageState};
use crate::syntax::ast::{CopyArgs, Location};
use crate::syntax::checks::Rule;
use crate::syntax::ignore::Ignore;
use crate::syntax::paths;

/// Adds the step and the history entry of a `COPY` or `ADD`. Variables in `args` must already be expanded.
pub(crate) fn plan(
    planner: &mut Planner<'_, '_>,
    index: usize,
    state: &mut StageState,
    args: &CopyArgs,
    is_add: bool,
    location: &Location,
    text: String,
) -> Result<()> {
    validate(args, is_add)?;
    if args.from.is_none() {
        warn_if_ignored(planner, args, is_add, location);
    }
    let tree = source_step(planner, index, args, is_add, location)?;
    let copy = Copy {
        parent: state.result,
        from: sources(args, is_add, tree),
        target: paths::absolute_target(&state.metadata.config.working_dir, &args.target),
        owner: args.chown.clone(),
        mode: args.chmod.clone(),
        link: args.link,
        parents: args.parents,
        exclude: args.exclude.clone(),
        unpack: is_add && args.unpack.unwrap_or(true),
    };
    let history = planner.add_history(state, history_line(args, is_add), false)?;
    planner.add_step(index, state, location, text, history, Op::Copy(copy))
}

/// Rejects arguments that are invalid regardless of the source files.
fn validate(args: &CopyArgs, is_add: bool) -> Result<()> {
    if let Some(mode) = &args.chmod {
        Chmod::parse(mode)?;
    }
    Ignore::from_patterns(&args.exclude)?;
    for source in &args.sources {
        if is_remote(source) {
            if !is_add {
                return Err(Error::invalid(format!(
                    "COPY does not support URLs or Git repositories such as `{source}`: use ADD"
                )));
            }
            continue;
        }
        // The part before the `/./` pivot is a pattern too.
        source
            .split("/./")
            .try_for_each(|part| match args.parents {
                true => Glob::parse_recursive(part).map(drop),
                false => Glob::parse(part).map(drop),
            })?;
    }
    match &args.checksum {
        Some(checksum) => validate_checksum(args, checksum),
        None => Ok(()),
    }
}

fn validate_checksum(args: &CopyArgs, checksum: &str) -> Result<()> {
    let ([source], true) = (&args.sources[..], args.heredocs.is_empty()) else {
        return Err(Error::invalid("--checksum requires exactly one source"));
    };
    if is_git_source(source) {
        let hex = checksum.bytes().all(|byte| byte.is_ascii_hexdigit());
        let length = (7..=64).contains(&checksum.len());
        return match hex && length {
            true => Ok(()),
            false => Err(Error::invalid(format!(
                "invalid --checksum `{checksum}`: a Git source requires a hexadecimal commit hash"
            ))),
        };
    }
    if !is_remote(source) {
        return Err(Error::invalid(
            "--checksum requires a URL or Git source, not files from the build context",
        ));
    }
    Digest::parse(checksum)
        .map(drop)
        .map_err(|error| error.within("--checksum"))
}

/// The step whose filesystem contains the source paths. `None` if the instruction has no local paths, or the
/// stage no files.
fn source_step(
    planner: &mut Planner<'_, '_>,
    index: usize,
    args: &CopyArgs,
    is_add: bool,
    location: &Location,
) -> Result<Option<usize>> {
    let has_paths = args
        .sources
        .iter()
        .any(|source| !is_add || !is_remote(source));
    if !has_paths {
        return Ok(None);
    }
    let origin = match &args.from {
        Some(from) => planner.stages.resolve_from(index, from)?,
        None => Origin::External(Source::Context(None)),
    };
    let step = planner.step_for(&origin, location.line)?;
    let names_a_file = |source: &String| from_root(source) != "/" && !glob::has_wildcards(source);
    if step.is_none() && args.sources.iter().any(names_a_file) {
        return Err(Error::invalid(format!(
            "cannot copy from `{}`: it has no files",
            args.from.as_deref().unwrap_or("scratch")
        )));
    }
    Ok(step)
}

/// The sources in order, with consecutive paths grouped together.
fn sources(args: &CopyArgs, is_add: bool, tree: Option<usize>) -> Vec<CopyFrom> {
    let mut from: Vec<CopyFrom> = Vec::new();
    for source in &args.sources {
        if is_add && is_git_source(source) {
            from.push(CopyFrom::Git {
                url: source.clone(),
                checksum: args.checksum.clone(),
                keep_git_dir: args.keep_git_dir.unwrap_or(false),
            });
        } else if is_add && is_remote(source) {
            from.push(CopyFrom::Url {
                url: source.clone(),
                unpack: args.unpack.unwrap_or(false),
                checksum: args.checksum.clone(),
            });
        } else if let Some(step) = tree {
            let path = match args.parents {
                true => with_pivot(source),
                false => from_root(source),
            };
            match from.last_mut() {
                Some(CopyFrom::Tree { paths, .. }) => paths.push(path),
                _ => from.push(CopyFrom::Tree {
                    step,
                    paths: vec![path],
                }),
            }
        } else if from_root(source) == "/" {
            from.push(CopyFrom::Empty);
        }
    }
    if !args.heredocs.is_empty() {
        let file = |heredoc: &crate::syntax::ast::Heredoc| InlineFile {
            path: heredoc.name.clone(),
            bytes: heredoc.text.clone().into_bytes(),
        };
        from.push(CopyFrom::Inline(args.heredocs.iter().map(file).collect()));
    }
    from
}

/// Normalizes a `--parents` source: `a/./b*` becomes `/a/./b*`, and `b*` becomes `/./b*`.
fn with_pivot(source: &str) -> String {
    let (before, pattern) = source.split_once("/./").unwrap_or(("", source));
    let before = from_root(before);
    format!("{}/.{}", before.trim_end_matches('/'), from_root(pattern))
}

fn history_line(args: &CopyArgs, is_add: bool) -> String {
    let mut words = vec![if is_add {
        "ADD".to_owned()
    } else {
        "COPY".into()
    }];
    words.extend(args.parents.then(|| "--parents".into()));
    words.extend(args.chown.iter().map(|owner| format!("--chown={owner}")));
    words.extend(args.chmod.iter().map(|mode| format!("--chmod={mode}")));
    words.extend(args.sources.iter().cloned());
    words.extend(
        args.heredocs
            .iter()
            .map(|heredoc| format!("<<{}", heredoc.name)),
    );
    words.push(args.target.clone());
    words.push("# buildkit".into());
    words.join(" ")
}

/// Warns about sources that `.dockerignore` excludes.
fn warn_if_ignored(
    planner: &mut Planner<'_, '_>,
    args: &CopyArgs,
    is_add: bool,
    location: &Location,
) {
    let ignore = &planner.stages.options.ignore;
    // With exception patterns, the answer would depend on the actual files.
    if ignore.is_empty() || ignore.has_exceptions() {
        return;
    }
    for source in args.sources.iter().filter(|source| !is_remote(source)) {
        let path = from_root(source);
        let path = path.trim_start_matches('/');
        let is_excluded = match path {
            "" => ignore.excludes_all(),
            path => ignore.excludes(path),
        };
        if is_excluded {
            let verb = if is_add { "Add" } else { "Copy" };
            let message =
                format!("Attempting to {verb} file \"{source}\" that is excluded by .dockerignore");
            planner
                .findings
                .add(location, Rule::CopyIgnoredFile, message);
        }
    }
}
