//! Follows a file of a build context through the steps of a build, to tell whether a container depends on the version
//! that the build has read. No I/O.
//!
//! What a `RUN` step opens is not known. It is taken to consume the files that are copied or mounted by name, that its
//! command names, and the manifests of package managers.

use std::collections::{BTreeMap, BTreeSet};

use orc_dockerfile::graph::{CopyFrom, Mount, Op, Plan, Run, Source};
use orc_dockerfile::syntax::ignore::Ignore;
use orc_dockerfile::syntax::paths::{absolute, base_name};
use orc_notation::glob::{self, Glob};
use serde::{Deserialize, Serialize};

/// The files that package managers read without being told to.
const MANIFESTS: &str = "package.json package-lock.json npm-shrinkwrap.json pnpm-lock.yaml bun.lockb deno.json *.lock \
    requirements*.txt requirements*.in pyproject.toml setup.py setup.cfg Pipfile environment.yml Gemfile *.gemspec \
    composer.json go.mod go.sum Cargo.toml pom.xml *.gradle *.gradle.kts build.sbt mix.exs *.csproj *.fsproj";

/// Programs that open none of the files that they are given.
const BLIND_PROGRAMS: [&str; 8] = [
    "chmod", "chown", "chgrp", "mkdir", "useradd", "adduser", "groupadd", "addgroup",
];

/// Stages that copy each other can double the copies of a file with each step.
const MAX_COPIES: usize = 64;

/// What the steps of a [`Plan`] do with files.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Flow {
    steps: Vec<Step>,
    result: Option<usize>,
}

#[derive(Default, Serialize, Deserialize)]
struct Step {
    /// Set if the step is a build context. The name of the main one is empty.
    context: Option<String>,
    parent: Option<usize>,
    reads: Vec<Read>,
    /// The last component of each word of a `RUN` step. Empty if it opens no file.
    words: BTreeSet<String>,
}

/// A source of `COPY` or `ADD`, or a bind mount.
#[derive(Default, Serialize, Deserialize)]
struct Read {
    from: usize,
    /// As in [`CopyFrom::Tree`].
    path: String,
    /// `None` for a mount.
    target: Option<String>,
    exclude: Vec<String>,
}

/// What has become of a file.
#[derive(Debug, Default)]
pub struct Fate {
    /// Its paths in the image.
    pub copies: Vec<String>,
    /// Something else in the image was made from it.
    pub is_consumed: bool,
    /// An instruction has its name, rather than a directory or a pattern.
    pub is_named: bool,
}

impl Flow {
    pub(super) fn of(plan: &Plan) -> Self {
        let steps = plan.steps.iter().map(|planned| {
            let mut step = Step {
                parent: planned.op.parent(),
                ..Step::default()
            };
            match &planned.op {
                Op::Source(Source::Context(name)) => {
                    step.context = Some(name.clone().unwrap_or_default());
                }
                Op::Copy(copy) => {
                    for from in &copy.from {
                        if let CopyFrom::Tree { step: from, paths } = from {
                            step.reads.extend(paths.iter().map(|path| Read {
                                from: *from,
                                path: path.clone(),
                                target: Some(copy.target.clone()),
                                exclude: copy.exclude.clone(),
                            }));
                        }
                    }
                }
                Op::Run(run) => {
                    step.words = words(run);
                    for mount in &run.mounts {
                        if let Mount::Bind { from, source, .. } = mount {
                            step.reads.extend(from.map(|from| Read {
                                from,
                                path: absolute("/", source),
                                ..Read::default()
                            }));
                        }
                    }
                }
                Op::Source(Source::Image { .. }) | Op::MakeDirectory { .. } => {}
            }
            step
        });
        Self {
            steps: steps.collect(),
            result: plan.result,
        }
    }

    /// The patterns that the build reads from a context, relative to it. An empty one stands for everything.
    pub(super) fn patterns(&self, context: &str) -> BTreeSet<String> {
        let is_context = |id: usize| {
            let name = self.steps.get(id).and_then(|step| step.context.as_deref());
            name == Some(context)
        };
        let reads = self.steps.iter().flat_map(|step| &step.reads);
        let bases = self.steps.iter().map(|step| step.parent);
        let is_base = bases.chain([self.result]).flatten().any(is_context);
        reads
            .filter(|read| is_context(read.from))
            .map(Read::pattern)
            .chain(is_base.then(String::new))
            .collect()
    }

    /// `name` is relative to the context. `is_new` if the build did not have the file.
    pub(super) fn fate(&self, context: &str, name: &str, is_new: bool) -> Fate {
        let file_name = base_name(name);
        // Tools keep adding directories with manifests of their own, such as `node_modules`.
        let is_recognized = !is_new || file_name == name;
        let (mut fate, mut is_selected, mut is_seen) = (Fate::default(), false, false);
        // For each step, the file's paths, and whether each was copied by name.
        let mut copies: Vec<BTreeMap<String, bool>> = Vec::new();
        for step in &self.steps {
            let is_context = |id: usize| self.steps[id].context.is_some();
            let inherited = step.parent.and_then(|parent| copies.get(parent));
            is_selected |= inherited.is_some_and(|inherited| !inherited.is_empty());
            let mut own = inherited.cloned().unwrap_or_default();
            if step.context.as_deref() == Some(context) {
                own.insert(format!("/{name}"), false);
            }
            let mut mounted = Vec::new();
            for read in &step.reads {
                for (path, was_named) in copies.get(read.from).into_iter().flatten() {
                    let Some(rest) = read.select(path) else {
                        continue;
                    };
                    is_selected = true;
                    let is_named = *was_named || is_context(read.from) && read.pattern() == name;
                    fate.is_named |= is_named;
                    if read.target.is_none() {
                        mounted.push(is_named);
                    } else if let Some(copy) = read.destination(path, rest)
                        && own.len() < MAX_COPIES
                    {
                        *own.entry(copy).or_default() |= is_named;
                    }
                }
            }
            if let Some(is_named) = own.values().chain(&mounted).max()
                && !step.words.is_empty()
            {
                is_seen = true;
                fate.is_consumed |= *is_named
                    || is_recognized && (step.words.contains(file_name) || is_manifest(name));
            }
            copies.push(own);
        }
        let last = self.result.and_then(|result| copies.get(result));
        fate.copies = Vec::from_iter(last.into_iter().flat_map(|last| last.keys().cloned()));
        // A file that no pattern selects was reached through a symlink. One that is not in the image was compiled.
        fate.is_consumed |= !is_selected || is_seen && fate.copies.is_empty();
        fate
    }
}

impl Read {
    fn pattern(&self) -> String {
        let path = self.path.replacen("/./", "/", 1);
        path.trim_matches('/').to_owned()
    }

    /// If this selects the absolute `path`, returns the part of it that is kept below the target.
    fn select<'p>(&self, path: &'p str) -> Option<&'p str> {
        let (pattern, path) = (self.pattern(), path.trim_start_matches('/'));
        let (base, glob) = match self.path.split_once("/./") {
            Some((pivot, _)) => (pivot, Glob::parse_recursive(&pattern)),
            None => (self.path.as_str(), Glob::parse(&pattern)),
        };
        let is_literal = std::path::Path::new(path).starts_with(&pattern);
        let depth = base.split('/').filter(|part| !part.is_empty()).count();
        (is_literal || glob.is_ok_and(|glob| glob.matches_or_parent(path)))
            .then(|| path.splitn(depth + 1, '/').nth(depth).unwrap_or_default())
    }

    /// `None` if `--exclude` leaves it out.
    fn destination(&self, path: &str, rest: &str) -> Option<String> {
        let target = self.target.as_ref()?;
        let name = if rest.is_empty() {
            base_name(path)
        } else {
            rest
        };
        if Ignore::from_patterns(&self.exclude).is_ok_and(|exclude| exclude.excludes(name)) {
            None
        } else if rest.is_empty() && !target.ends_with('/') {
            Some(target.clone())
        } else {
            Some(absolute(target, name))
        }
    }
}

fn words(run: &Run) -> BTreeSet<String> {
    let script = match run.argv.iter().position(|argument| argument == "-c") {
        Some(flag) => &run.argv[flag + 1..],
        None => &run.argv[..],
    };
    let mut text = script.join(" ");
    for file in &run.files {
        text.extend(["\n", &String::from_utf8_lossy(&file.bytes)]);
    }
    let mut all = BTreeSet::new();
    for command in text.split(['&', '|', ';', '\n']) {
        let words = command.split(|c: char| c.is_whitespace() || "\"'`=()<>".contains(c));
        let words = Vec::from_iter(words.map(base_name).filter(|word| !word.is_empty()));
        if words.first().is_some_and(|it| !BLIND_PROGRAMS.contains(it)) {
            all.extend(words.into_iter().map(str::to_owned));
        }
    }
    all
}

fn is_manifest(name: &str) -> bool {
    // pip's files are also kept as `requirements/dev.txt`.
    let flat = name.replace("requirements/", "requirements-");
    let mut patterns = MANIFESTS.split_whitespace();
    patterns.any(|pattern| match pattern.contains('*') {
        true => glob::matches(pattern, base_name(&flat)),
        false => pattern == base_name(name),
    })
}

#[cfg(test)]
mod tests {
    use orc_dockerfile::plan::options::PlanOptions;
    use orc_dockerfile::plan::planner;
    use orc_dockerfile::syntax::ast::Dockerfile;
    use orc_registry::oci::platform::Platform;

    use super::*;

    /// The copies of `name`, followed by `consumed` if it is.
    fn fate(instructions: &str, name: &str) -> String {
        let text = format!("FROM scratch AS a\nWORKDIR /app\n{instructions}\n");
        let dockerfile = Dockerfile::parse("Dockerfile", text.as_bytes()).unwrap();
        let options = PlanOptions::new(Platform::new("linux", "amd64", ""));
        let plan = planner::plan(&dockerfile, &options, &BTreeMap::new()).unwrap();
        let mut fate = Flow::of(&plan).fate("", name, false);
        fate.copies
            .extend(fate.is_consumed.then(|| "consumed".to_owned()));
        fate.copies.join(" ")
    }

    #[test]
    fn follows_files_through_copies_and_stages() {
        let stage = "COPY . .\nFROM scratch\nCOPY --from=a /app/src /srv";
        for (instructions, name, expected) in [
            ("COPY . .", "src/a.py", "/app/src/a.py"),
            ("COPY src lib", "src/x/a.py", "/app/lib/x/a.py"),
            ("COPY s*/ /lib/", "src/a.py", "/lib/a.py"),
            ("COPY src/*.py ./", "src/a.py", "/app/a.py"),
            ("COPY a /etc/b\nCOPY . .", "a", "/app/a /etc/b"),
            ("COPY --parents src/./**/*.py /l", "src/x/a.py", "/l/x/a.py"),
            ("COPY --parents src/a.py /l", "src/a.py", "/l/src/a.py"),
            ("COPY --exclude=*.md . .", "a.md", ""),
            (stage, "src/a.py", "/srv/a.py"),
            (stage, "README", ""),
            ("COPY link .", "target/of/link", "consumed"),
        ] {
            assert_eq!(fate(instructions, name), expected, "{instructions}");
        }
    }

    #[test]
    fn tells_what_a_command_consumes() {
        let early = "COPY deps.edn .\nRUN clj -P\nCOPY . .";
        let late = "COPY . .\nRUN pip install -r pins.txt && npm ci";
        let compiled = "COPY . .\nRUN make\nFROM scratch\nCOPY --from=a /out /";
        let mounted = "RUN --mount=source=uv.cfg,target=/c uv sync\nCOPY . .";
        for (instructions, name, expected) in [
            (early, "deps.edn", "/app/deps.edn consumed"),
            (early, "package.json", "/app/package.json"),
            (late, "pins.txt", "/app/pins.txt consumed"),
            (late, "ui/package.json", "/app/ui/package.json consumed"),
            (
                late,
                "requirements/a.txt",
                "/app/requirements/a.txt consumed",
            ),
            (late, "app.py", "/app/app.py"),
            (compiled, "main.c", "consumed"),
            (mounted, "uv.cfg", "/app/uv.cfg consumed"),
            ("COPY go.sh .\nRUN chmod +x go.sh", "go.sh", "/app/go.sh"),
        ] {
            assert_eq!(fate(instructions, name), expected, "{instructions}");
        }
    }
}
