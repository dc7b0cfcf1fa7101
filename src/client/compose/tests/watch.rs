//! `develop.watch`: building a project's rules and planning operations for changes.

use std::path::PathBuf;

use super::support::{PROJECT_DIR, load, load_error, project};
use crate::watch::decide::{
    Action, Change, ChangeKind, Operation, Sync, initial_sync, plan_operations,
};
use crate::watch::rules::{WatchConfig, rules};

fn watch_config(text: &str) -> WatchConfig {
    rules(&project(text), &[]).unwrap()
}

/// Asserts the rules and warnings of a Compose file.
fn check(text: &str, expected_rules: &[&str], warnings: &[&str]) {
    let config = watch_config(text);
    let actual: Vec<String> = config
        .rules
        .iter()
        .map(|rule| rule.to_string().replace(PROJECT_DIR, "~"))
        .collect();
    assert_eq!(actual, expected_rules);
    let actual: Vec<String> = config
        .warnings
        .iter()
        .map(|note| note.replace(PROJECT_DIR, "~"))
        .collect();
    assert_eq!(actual, warnings);
}

#[test]
fn rules_are_read() {
    let text = "services:
  web:
    build: .
    develop:
      watch:
        - {path: src, action: sync, target: /app/src, ignore: [tmp, '*.log'], include: '*.py', initial_sync: true}
        - {path: ./conf/a.conf, action: sync+restart, target: /etc/a.conf}
        - path: .
          action: sync+exec
          target: /app
          exec: {command: make all, user: nobody, privileged: true, working_dir: /app, environment: {A: b, C: }}
        - {path: requirements.txt, action: rebuild}
        - {path: /etc/hosts, action: restart}
  db:
    image: busybox
";
    check(
        text,
        &[
            "sync web: ~/src to /app/src",
            "sync+restart web: ~/conf/a.conf to /etc/a.conf",
            "sync+exec web: ~ to /app",
            "rebuild web: ~/requirements.txt",
            "restart web: /etc/hosts",
        ],
        &[],
    );
    let rules = watch_config(text).rules;
    assert!(rules[0].initial_sync && !rules[1].initial_sync);
    assert_eq!(rules[0].ignore, ["tmp", "*.log"]);
    assert_eq!(rules[0].include, ["*.py"]);
    let exec = rules[2].exec.clone().unwrap();
    assert_eq!(exec.command, ["make", "all"]);
    assert_eq!(exec.env, ["A=b"]);
    assert_eq!(exec.user.as_deref(), Some("nobody"));
    assert!(exec.privileged && exec.stdout && exec.stderr);
    let context = rules[0].context.clone().unwrap();
    assert_eq!(context.directory, PathBuf::from(PROJECT_DIR));
    assert_eq!(context.dockerfile, "Dockerfile");
    assert_eq!(rules[0].definition_files.len(), 2);
}

/// Covers rules that are dropped and rules that are partly ignored.
#[test]
fn ineffective_rules_warn() {
    check(
        "services:
  web:
    image: busybox
    read_only: true
    tmpfs: /run/app:size=1m
    volumes:
      - ./src:/app
      - ./other:/other
      - data:/data
      - type: bind
        source: ./ro
        target: /ro
        read_only: true
    develop:
      watch:
        - {path: src/web, action: sync, target: /app/web}
        - {path: src, action: sync+restart, target: /app}
        - {path: src, action: sync, target: /other/x}
        - {path: src, action: sync, target: /ro}
        - {path: src, action: sync, target: /srv}
        - {path: src, action: sync, target: /data/x}
        - {path: src, action: sync, target: /run/app}
        - {path: src, action: restart, target: /x, initial_sync: true}
volumes:
  data:
",
        &[
            "sync+restart web: ~/src",
            "sync web: ~/src to /data/x",
            "sync web: ~/src to /run/app",
            "restart web: ~/src",
        ],
        &[
            "watch of web: ~/src/web (sync): not watched: ~/src is already bind-mounted at /app",
            "watch of web: ~/src (sync+restart): files are not synced: ~/src is already bind-mounted at /app",
            "watch of web: ~/src (sync): not watched: /other/x is a bind mount, so syncing would write to ~/other/x on the host",
            "watch of web: ~/src (sync): not watched: ~/ro is mounted read-only at /ro",
            "watch of web: ~/src (sync): not watched: the service is `read_only` and the target is not on a writable mount",
            "watch of web: ~/src (restart): `target` is ignored: this action does not sync files",
            "watch of web: ~/src (restart): `initial_sync` is ignored: this action does not sync files",
        ],
    );
    check(
        "services:
  web:
    build: {context: web, additional_contexts: {shared: ./shared, base: 'docker-image://busybox'}, dockerfile: ../Dockerfile.web}
    develop:
      watch:
        - {path: web/src, action: rebuild}
        - {path: shared, action: rebuild}
        - {path: Dockerfile.web, action: rebuild}
        - {path: ., action: rebuild}
        - {path: elsewhere, action: rebuild}
",
        &[
            "rebuild web: ~/web/src",
            "rebuild web: ~/shared",
            "rebuild web: ~/Dockerfile.web",
            "rebuild web: ~",
            "rebuild web: ~/elsewhere",
        ],
        &[
            "watch of web: ~/elsewhere (rebuild): path is outside the service's build contexts, so a rebuild will not change the image",
        ],
    );
}

#[test]
fn invalid_rules_are_rejected() {
    for (service, expected) in [
        (
            "{image: busybox, develop: {watch: [{path: ., action: rebuild}]}}",
            "watch of service web: action rebuild requires a `build` section",
        ),
        (
            "{build: ., develop: {watch: [{path: ., action: sync+exec, target: /app}]}}",
            "watch of service web: action sync+exec requires `exec` with a `command`",
        ),
        (
            "{build: .}",
            "none of the selected services is configured for watch: add a `develop` section with `watch`",
        ),
    ] {
        let project = project(&format!("services:\n  web: {service}\n"));
        let error = rules(&project, &[]).unwrap_err().to_string();
        assert!(error.ends_with(expected) || error == expected, "{error}");
    }
    let text = "services:\n  web: {build: ., develop: {watch: [{path: ., action: sync}]}}\n";
    assert!(load_error(text).contains("target is required"));
    let text = "services:\n  web: {build: ., develop: {watch: [{path: ., action: jump}]}}\n";
    assert!(load_error(text).contains("jump"));
}

/// Only the selected services and their dependencies are watched, and profiles apply.
#[test]
fn services_are_selected() {
    let text = "services:
  web: {build: ., depends_on: [api], develop: {watch: [{path: ., action: rebuild}]}}
  api: {build: ., develop: {watch: [{path: ., action: rebuild}]}}
  off: {build: ., profiles: [x], develop: {watch: [{path: ., action: rebuild}]}}
";
    let project = load(text).project;
    let watched_services = |names: &[&str]| {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let rules = rules(&project, &names).unwrap().rules;
        rules
            .into_iter()
            .map(|rule| rule.service)
            .collect::<Vec<_>>()
    };
    assert_eq!(watched_services(&[]), ["api", "web"]);
    assert_eq!(watched_services(&["api"]), ["api"]);
    assert_eq!(watched_services(&["web"]), ["api", "web"]);
    assert!(rules(&project, &["nope".into()]).is_err());
    assert!(load(text).warnings.is_empty() && project.findings.is_empty());
}

const RULES: &str = "services:
  web:
    build: .
    develop:
      watch:
        - {path: src, action: sync, target: /app/}
        - {path: conf, action: sync+restart, target: /etc/web}
        - {path: css, action: sync+exec, target: /app/css, exec: {command: [make, css]}}
        - {path: app.lock, action: rebuild}
        - {path: one.conf, action: sync, target: /etc/dir/, initial_sync: true}
        - {path: src, action: sync, target: /copy}
  worker:
    build: .
    develop:
      watch:
        - {path: app.lock, action: rebuild}
        - {path: src, action: restart}
";

fn change(rule: usize, relative: &str, kind: ChangeKind) -> Change {
    Change {
        rule,
        relative_path: relative.into(),
        kind,
    }
}

/// Parses changes written as rule index and path: `0 app.py` is modified, `-0 old.py` is removed.
fn changes(texts: &[&str]) -> Vec<Change> {
    let parse = |text: &&str| {
        let (rule, relative) = text.split_once(' ').unwrap();
        match rule.strip_prefix('-') {
            Some(rule) => change(rule.parse().unwrap(), relative, ChangeKind::Removed),
            None => change(rule.parse().unwrap(), relative, ChangeKind::Modified),
        }
    };
    texts.iter().map(parse).collect()
}

fn operations(texts: &[&str]) -> Vec<Operation> {
    plan_operations(&watch_config(RULES).rules, &changes(texts))
}

fn assert_operations(texts: &[&str], expected: &[&str]) {
    let actual: Vec<String> = operations(texts).iter().map(ToString::to_string).collect();
    assert_eq!(actual, expected, "{texts:?}");
}

#[test]
fn changes_lead_to_operations() {
    assert_operations(&[], &[]);
    assert_operations(&["0 app.py"], &["sync web: 1 file  (app.py changed)"]);
    assert_operations(
        &["-0 app.py"],
        &["sync web: 1 removed  (app.py was removed)"],
    );
    assert_operations(
        &["0 b", "0 a", "-0 c", "5 a"],
        &["sync web: 3 files, 1 removed  (a and 2 more changed)"],
    );
    assert_operations(
        &["1 web.conf"],
        &[
            "sync web: 1 file  (web.conf changed)",
            "restart web  (web.conf changed)",
        ],
    );
    assert_operations(
        &["2 a.css", "2 b.css"],
        &[
            "sync web: 2 files  (a.css and 1 more changed)",
            "exec web: make css  (a.css and 1 more changed)",
        ],
    );
    assert_operations(&["3 ", "6 "], &["rebuild web, worker  (app.lock changed)"]);
    // All actions in one batch. The worker needs no restart because it is rebuilt.
    assert_operations(
        &["0 a", "1 b", "2 c", "3 ", "6 ", "7 a"],
        &[
            "rebuild web, worker  (app.lock changed)",
            "sync web: 3 files  (a and 2 more changed)",
            "restart web  (b changed)",
            "exec web: make css  (c changed)",
        ],
    );
    assert_operations(&["7 a"], &["restart worker  (a changed)"]);
    assert_operations(&["99 a"], &[]);
}

fn sync_of(operation: &Operation) -> &Sync {
    match &operation.action {
        Action::Sync(sync) => sync,
        other => panic!("{other}"),
    }
}

#[test]
fn sync_maps_paths_to_rule_targets() {
    let all = operations(&["0 d/a.py", "5 d/a.py", "4 ", "1 x"]);
    let sync = sync_of(&all[0]);
    let actual: Vec<String> = sync
        .files
        .iter()
        .map(|(target, path)| format!("{target} < {}", path.display()).replace(PROJECT_DIR, "~"))
        .collect();
    assert_eq!(
        actual,
        [
            "/app/d/a.py < ~/src/d/a.py",
            "/copy/d/a.py < ~/src/d/a.py",
            "/etc/dir/one.conf < ~/one.conf",
            "/etc/web/x < ~/conf/x",
        ]
    );
    // Removing a directory covers its children, and the last change to a path wins.
    let all = operations(&[
        "-0 d/a", "-0 d/b", "-0 d", "-0 dd", "0 e", "-0 e", "-0 f", "0 f",
    ]);
    let sync = sync_of(&all[0]);
    let removed: Vec<&str> = sync.removed.iter().map(String::as_str).collect();
    assert_eq!(removed, ["/app/d", "/app/dd", "/app/e"]);
    assert_eq!(sync.files.keys().collect::<Vec<_>>(), ["/app/f"]);
}

/// A recreated container must be as current as its predecessor.
#[test]
fn earlier_syncs_are_replayed_to_new_containers() {
    let rules = watch_config(RULES).rules;
    let none = Sync::default();
    assert_eq!(initial_sync(&rules, "web", &[], &none), None);
    let existing = changes(&["4 ", "0 not-initial"]);
    let first = initial_sync(&rules, "web", &existing, &none).unwrap();
    assert_eq!(first.to_string(), "sync web: 1 file  (initial_sync)");
    assert_eq!(initial_sync(&rules, "worker", &existing, &none), None);
    let mut sent = Sync::default();
    for texts in [
        &["0 a", "0 d/b", "0 d/c"] as &[&str],
        &["-0 d", "0 e"],
        &["0 d/b", "-0 a"],
    ] {
        sent.merge(sync_of(&operations(texts)[0]));
    }
    assert_eq!(
        sent.files.keys().collect::<Vec<_>>(),
        ["/app/d/b", "/app/e"]
    );
    assert_eq!(
        sent.removed.iter().collect::<Vec<_>>(),
        ["/app/a", "/app/d"]
    );
    let again = initial_sync(&rules, "web", &[], &sent).unwrap();
    assert_eq!(
        again.to_string(),
        "sync web: 2 files, 2 removed  (new container, replaying earlier syncs)"
    );
    // The Compose file and the Dockerfile are synced when they change, but not initially.
    let rules = watch_config(
        "services:\n  web: {build: ., develop: {watch: [{path: ., action: sync, target: /app, initial_sync: true}]}}\n",
    )
    .rules;
    let existing = changes(&["0 compose.yaml", "0 Dockerfile", "0 app.py"]);
    let first = initial_sync(&rules, "web", &existing, &none).unwrap();
    assert_eq!(
        sync_of(&first).files.keys().collect::<Vec<_>>(),
        ["/app/app.py"]
    );
    assert_eq!(
        sync_of(&plan_operations(&rules, &existing)[0]).files.len(),
        3
    );
}
