//! Decides which files under a watch rule's path are watched.
//!
//! A file is excluded if it matches the rule's `ignore`, the build context's ignore file, or the built-in
//! patterns for Git and editor files, or if it is one of orc's key files. If the rule has `include`, the file must also match that.

use std::path::{Path, PathBuf};

use orc_base::{Context, Kind, Result, fs, os};
use orc_compose::watch::rule::Rule;
use orc_dockerfile::syntax::ignore::{self, Ignore};

/// Git's directory, and the temporary files that JetBrains IDEs, Emacs and Vim write while saving. The same
/// list as docker compose's.
pub(crate) const ALWAYS_IGNORED: [&str; 11] = [
    "**/.git",
    "**/.idea",
    "**/*___jb_old___",
    "**/*___jb_tmp___",
    "**/.#*",
    "**/4913",
    "**/*~",
    "**/.*.swp",
    "**/.*.swx",
    "**/.*.swo",
    "**/.*.swn",
];

/// The patterns of one rule.
pub(crate) struct Patterns {
    root: PathBuf,
    /// The rule's patterns, [`ALWAYS_IGNORED`] and the key files, relative to `root`.
    ignore: Ignore,
    include: Option<Ignore>,
    /// A build context and its ignore file.
    context: Option<(PathBuf, Ignore)>,
}

impl Patterns {
    /// Also reads the ignore file of the rule's build context from disk.
    pub(crate) fn for_rule(rule: &Rule) -> Result<Self> {
        let ignored: Vec<String> = ALWAYS_IGNORED
            .iter()
            .map(|pattern| (*pattern).to_owned())
            .chain(rule.ignore.iter().cloned())
            .collect();
        let describe = || {
            format!(
                "watch rule of service {}: {}",
                rule.service,
                rule.path.display()
            )
        };
        let context = match &rule.context {
            Some(context) => ignore_file(&context.directory, &context.dockerfile)?
                .map(|ignore| (context.directory.clone(), ignore)),
            None => None,
        };
        let mut ignore = Ignore::from_patterns(&ignored).context(describe)?;
        let keys = rule.key_files.find_near([rule.path.as_path()].into_iter());
        ignore.add_files(&rule.path, &keys).context(describe)?;
        Ok(Self {
            root: rule.path.clone(),
            ignore,
            include: match rule.include.is_empty() {
                true => None,
                false => Some(Ignore::from_patterns(&rule.include).context(describe)?),
            },
            context,
        })
    }

    /// Whether `relative`, a path relative to the rule's path, is watched.
    pub(crate) fn matches(&self, relative: &Path) -> bool {
        let Some(name) = &self.name(relative) else {
            return false;
        };
        let included = self
            .include
            .as_ref()
            .is_none_or(|include| include.excludes(name));
        included && !self.ignore.excludes(name) && !self.is_ignored_by_context(relative)
    }

    /// Whether the directory `relative` may contain a watched file.
    pub(crate) fn may_enter(&self, relative: &Path) -> bool {
        let Some(name) = &relative.to_str().map(os::to_slash) else {
            return false;
        };
        let is_allowed_by_rule =
            !self.ignore.excludes(name) || self.ignore.may_contain_included(name);
        is_allowed_by_rule
            && match self.in_context(relative) {
                Some((name, ignore)) => {
                    !ignore.excludes(&name) || ignore.may_contain_included(&name)
                }
                None => true,
            }
    }

    /// Whether the patterns exclude every file.
    pub(crate) fn excludes_all(&self) -> bool {
        match self.root.is_dir() {
            true => !self.may_enter(Path::new("")),
            false => !self.matches(Path::new("")),
        }
    }

    /// The name that the rule's patterns are matched against. If the rule's path is itself a file, that is
    /// its file name.
    fn name(&self, relative: &Path) -> Option<String> {
        match relative.as_os_str().is_empty() {
            true => self.root.file_name()?.to_str().map(String::from),
            false => relative.to_str().map(os::to_slash),
        }
    }

    fn is_ignored_by_context(&self, relative: &Path) -> bool {
        self.in_context(relative)
            .is_some_and(|(name, ignore)| ignore.excludes(&name))
    }

    /// The path relative to the build context, and the context's patterns.
    fn in_context(&self, relative: &Path) -> Option<(String, &Ignore)> {
        let (directory, ignore) = self.context.as_ref()?;
        let whole = self.root.join(relative);
        let inside = whole.strip_prefix(directory).ok()?.to_str()?;
        Some((
            os::to_slash(inside).trim_end_matches('/').to_owned(),
            ignore,
        ))
    }
}

/// A warning if the rule matches nothing, or if its path does not exist yet.
pub(crate) fn warning(rule: &Rule) -> Result<Option<String>> {
    let format_warning = |text: &str| {
        let (service, path, action) = (&rule.service, rule.path.display(), rule.action.as_str());
        Some(format!(
            "watch rule of service {service}: {path} ({action}): {text}"
        ))
    };
    Ok(if Patterns::for_rule(rule)?.excludes_all() {
        format_warning(
            "no files are watched: `ignore`, `include` or the build context's ignore file excludes them all",
        )
    } else if !rule.path.exists() {
        format_warning("the path does not exist; it will be watched once it is created")
    } else {
        None
    })
}

/// The ignore file of a build context: `<Dockerfile>.dockerignore`, or else `.dockerignore`.
fn ignore_file(directory: &Path, dockerfile: &str) -> Result<Option<Ignore>> {
    for name in ignore::file_names(dockerfile) {
        let path = directory.join(name);
        let bytes = match fs::read_limited(&path, ignore::MAX_BYTES as u64) {
            Err(error) if error.kind() == Kind::NotFound => continue,
            other => other?,
        };
        let text = orc_base::text::decode(&path.to_string_lossy(), &bytes)?;
        return Ignore::parse(&text)
            .map(Some)
            .context(|| path.display().to_string());
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use orc_compose::model::develop::WatchAction;
    use orc_compose::watch::rule;

    use super::*;

    fn rule(path: &Path, ignore: &[&str], include: &[&str]) -> Rule {
        let all = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        Rule {
            service: "web".into(),
            path: path.to_owned(),
            action: WatchAction::Sync,
            target: Some("/app".into()),
            exec: None,
            initial_sync: false,
            ignore: all(ignore),
            include: all(include),
            context: None,
            definition_files: Vec::new(),
            key_files: Default::default(),
        }
    }

    fn check(patterns: &Patterns, expected: &[(&str, bool)]) {
        for (relative, is_watched) in expected {
            assert_eq!(
                patterns.matches(Path::new(relative)),
                *is_watched,
                "{relative}"
            );
        }
    }

    #[test]
    fn applies_ignore_and_builtin_patterns() {
        let patterns = Patterns::for_rule(&rule(
            Path::new("/p/src"),
            &["node_modules/", "*.log", "!keep.log"],
            &[],
        ))
        .unwrap();
        check(
            &patterns,
            &[
                ("app.py", true),
                ("node_modules", false),
                ("node_modules/x/y.js", false),
                ("deep/node_modules/x", true),
                ("x.log", false),
                ("keep.log", true),
                ("deep/x.log", true),
                ("deep/.git/HEAD", false),
                (".app.py.swp", false),
                ("app.py~", false),
                ("deep/4913", false),
                (".#app.py", false),
                (".gitignore", true),
            ],
        );
        assert!(!patterns.may_enter(Path::new("node_modules")));
        assert!(!patterns.may_enter(Path::new(".git")));
        assert!(patterns.may_enter(Path::new("deep")) && patterns.may_enter(Path::new("")));
    }

    #[test]
    fn include_limits_watched_files() {
        let patterns =
            Patterns::for_rule(&rule(Path::new("/p"), &["test/"], &["**/*.py", "static"])).unwrap();
        check(
            &patterns,
            &[
                ("app.py", true),
                ("deep/er/app.py", true),
                ("README.md", false),
                ("static/a/b.css", true),
                ("test/app.py", false),
                ("deep", false),
            ],
        );
        assert!(patterns.may_enter(Path::new("deep")));
        let file = Patterns::for_rule(&rule(Path::new("/p/app.py"), &[], &["*.py"])).unwrap();
        assert!(file.matches(Path::new("")));
        let file = Patterns::for_rule(&rule(Path::new("/p/app.py"), &["app.*"], &[])).unwrap();
        assert!(!file.matches(Path::new("")) && file.excludes_all());
    }

    #[test]
    fn honours_dockerignore() {
        let dir = tempfile::tempdir().unwrap();
        let context = dir.path().join("web");
        std::fs::create_dir(&context).unwrap();
        std::fs::write(context.join(".dockerignore"), "tmp\n*\n!src\n").unwrap();
        let with = |path: &Path, dockerfile: &str| {
            let mut rule = rule(path, &[], &[]);
            rule.context = Some(rule::BuildContext {
                directory: context.clone(),
                dockerfile: dockerfile.into(),
            });
            Patterns::for_rule(&rule).unwrap()
        };
        let whole = with(&context, "Dockerfile");
        check(
            &whole,
            &[("src/a", true), ("tmp/a", false), ("other", false)],
        );
        // Rules whose path is above or below the context.
        let above = with(dir.path(), "Dockerfile");
        check(
            &above,
            &[
                ("web/src/a", true),
                ("web/other", false),
                ("elsewhere", true),
            ],
        );
        assert!(!above.may_enter(Path::new("web/tmp")) && above.may_enter(Path::new("web")));
        assert!(with(&context.join("tmp"), "Dockerfile").excludes_all());
        assert!(!with(&context.join("src"), "Dockerfile").excludes_all());
        // The Dockerfile's own ignore file takes precedence.
        std::fs::write(context.join("dev.dockerignore"), "src\n").unwrap();
        let mut hidden = rule(&context.join("tmp"), &[], &[]);
        hidden.context = Some(rule::BuildContext {
            directory: context.clone(),
            dockerfile: "Dockerfile".into(),
        });
        let text = warning(&hidden).unwrap().unwrap();
        assert!(text.contains("(sync): no files are watched"), "{text}");
        let text = warning(&rule(&context.join("later"), &[], &[])).unwrap();
        assert!(text.is_some_and(|text| text.contains("does not exist")));
        assert_eq!(warning(&rule(&context, &[], &[])).unwrap(), None);
        check(&with(&context, "dev"), &[("src/a", false), ("other", true)]);
        std::fs::write(context.join("bad.dockerignore"), "[a\n").unwrap();
        let mut bad = rule(&context, &[], &[]);
        bad.context = Some(rule::BuildContext {
            directory: context.clone(),
            dockerfile: "bad".into(),
        });
        assert!(Patterns::for_rule(&bad).is_err());
    }
}
