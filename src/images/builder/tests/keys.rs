//! Tests of which changes invalidate the build cache.

use orc_host::image::build::BuildSpec;

use super::support::{Fixture, new_fixture};
use orc_hostile::builder::tar_builder;

const DOCKERFILE: &str = "FROM base
ARG V=1
ENV E=e
WORKDIR /w
COPY dir /d
RUN --mount=type=bind,source=m,target=/m say hello
";

async fn warm_cache() -> Fixture {
    let fixture = new_fixture();
    fixture
        .write("dir/f", "f")
        .write("dir/g", "g")
        .write("m", "m");
    fixture.write("unused", "x").chmod("dir/f", 0o644);
    fixture.import_base().await;
    fixture.build(DOCKERFILE).await.unwrap();
    fixture
}

/// Builds, and returns the keywords of the steps that were not cached.
async fn rerun_steps(fixture: &Fixture, options: BuildSpec) -> Vec<String> {
    fixture.build_spec(options).await.unwrap();
    let cached = fixture.cached_steps();
    let steps = fixture.step_states().into_iter().map(|(text, _)| text);
    let keyword = |text: &String| text.split(' ').next().unwrap_or_default().to_owned();
    steps
        .filter(|text| !cached.contains(text) && text.starts_with(char::is_uppercase))
        .map(|text| keyword(&text))
        .filter(|keyword| ["WORKDIR", "COPY", "RUN", "ADD"].contains(&keyword.as_str()))
        .collect()
}

fn touch(fixture: &Fixture, path: &str, seconds: i64) {
    let time = orc_base::Time::from_secs(seconds);
    crate::copy::copy_input::set_time(&fixture.context_path(path), time).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_build_is_cached_and_gives_the_same_image() {
    let fixture = warm_cache().await;
    let first = fixture.build(DOCKERFILE).await.unwrap();
    let started = std::time::Instant::now();
    let again = fixture.build(DOCKERFILE).await.unwrap();
    eprintln!("a cached build took {:?}", started.elapsed());
    assert_eq!((first.id, fixture.run_count()), (again.id, 0));
    assert!(
        rerun_steps(&fixture, fixture.spec(DOCKERFILE))
            .await
            .is_empty()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn irrelevant_changes_keep_the_cache() {
    let fixture = warm_cache().await;
    touch(&fixture, "dir/f", 77);
    touch(&fixture, "dir", 78);
    std::os::unix::fs::chown(fixture.context_path("dir/f"), Some(5), Some(6)).unwrap();
    fixture.write("unused", "changed").write("new", "file");
    fixture.write("dir/g", "g");
    fixture.chmod("dir", 0o700);
    assert!(
        rerun_steps(&fixture, fixture.spec(DOCKERFILE))
            .await
            .is_empty()
    );
    let mut options = fixture.spec(DOCKERFILE);
    options.labels.insert("a".into(), "b".into());
    options.tags = vec!["x:1".into()];
    assert!(rerun_steps(&fixture, options).await.is_empty());
    let mut options = fixture.spec(DOCKERFILE);
    options.args.insert("HTTP_PROXY".into(), "http://p".into());
    assert!(
        rerun_steps(&fixture, options).await.is_empty(),
        "a proxy argument must not invalidate the cache"
    );
    let comment = DOCKERFILE.replace("ENV", "# a comment\nENV");
    assert!(
        rerun_steps(&fixture, fixture.spec(&comment))
            .await
            .is_empty()
    );
    let after = format!("{DOCKERFILE}LABEL x=y\nCMD [\"z\"]\n");
    assert!(rerun_steps(&fixture, fixture.spec(&after)).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn source_file_changes_invalidate_copy() {
    type Change = fn(&Fixture);
    let changes: &[(&str, Change)] = &[
        ("contents", |fixture| {
            fixture.write("dir/f", "F");
        }),
        ("mode", |fixture| {
            fixture.chmod("dir/f", 0o600);
        }),
        ("one more", |fixture| {
            fixture.write("dir/h", "h");
        }),
        ("an empty directory", |fixture| {
            fixture.write("dir/e/", "");
        }),
        ("one less", |fixture| {
            std::fs::remove_file(fixture.context_path("dir/g")).unwrap();
        }),
        ("another name", |fixture| {
            std::fs::rename(fixture.context_path("dir/g"), fixture.context_path("dir/h")).unwrap();
        }),
        ("a link", |fixture| {
            std::fs::remove_file(fixture.context_path("dir/g")).unwrap();
            fixture.symlink("dir/g", "f");
        }),
        ("swapped", |fixture| {
            fixture.write("dir/f", "g").write("dir/g", "f");
        }),
        ("an attribute", |fixture| {
            let file = std::fs::File::open(fixture.context_path("dir/f")).unwrap();
            let flags = rustix::fs::XattrFlags::empty();
            rustix::fs::fsetxattr(&file, "user.x", b"y", flags).unwrap();
        }),
    ];
    for (case, change) in changes {
        let fixture = warm_cache().await;
        change(&fixture);
        let rerun = rerun_steps(&fixture, fixture.spec(DOCKERFILE)).await;
        assert_eq!(rerun, ["COPY", "RUN"], "{case}");
        assert!(
            rerun_steps(&fixture, fixture.spec(DOCKERFILE))
                .await
                .is_empty(),
            "{case}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_xattr_invalidates_copy() {
    let fixture = warm_cache().await;
    fixture.write("dir/e/", "");
    fixture.build(DOCKERFILE).await.unwrap();
    let directory = std::fs::File::open(fixture.context_path("dir/e")).unwrap();
    let flags = rustix::fs::XattrFlags::empty();
    rustix::fs::fsetxattr(&directory, "user.x", b"y", flags).unwrap();
    let rerun = rerun_steps(&fixture, fixture.spec(DOCKERFILE)).await;
    assert_eq!(rerun, ["COPY", "RUN"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn instruction_changes_invalidate_the_step() {
    for (from, to, expected) in [
        ("COPY dir /d", "COPY dir /e", &["COPY", "RUN"][..]),
        ("COPY dir", "COPY --chown=1 dir", &["COPY", "RUN"]),
        ("COPY dir", "COPY --chmod=755 dir", &["COPY", "RUN"]),
        ("COPY dir", "COPY --exclude=g dir", &["COPY", "RUN"]),
        ("COPY dir /d", "COPY dir/f /d/", &["COPY", "RUN"]),
        ("say hello", "say other", &["RUN"]),
        ("target=/m", "target=/n", &["RUN"]),
        ("target=/m", "target=/m,rw", &["RUN"]),
        ("source=m", "source=unused", &["RUN"]),
        ("type=bind,source=m", "type=cache", &["RUN"]),
        ("ENV E=e", "ENV E=f", &["RUN"]),
        ("ENV E=e", "ENV E=e F=f", &["RUN"]),
        ("ARG V=1", "ARG V=2", &["RUN"]),
        ("WORKDIR /w\n", "WORKDIR /v\n", &["WORKDIR", "COPY", "RUN"]),
        ("ENV E=e", "ENV E=e\nUSER app", &["WORKDIR", "COPY", "RUN"]),
        ("RUN --mount", "RUN --network=none --mount", &["RUN"]),
        (
            "RUN --mount=type=bind,source=m,target=/m say",
            "SHELL [\"/bin/other\"]\nRUN say",
            &["RUN"],
        ),
    ] {
        let fixture = warm_cache().await;
        let changed = DOCKERFILE.replace(from, to);
        assert_ne!(changed, DOCKERFILE);
        let rerun = rerun_steps(&fixture, fixture.spec(&changed)).await;
        assert_eq!(rerun, expected, "{to}");
        assert!(
            rerun_steps(&fixture, fixture.spec(DOCKERFILE))
                .await
                .is_empty(),
            "{to}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn link_repeats_the_copy_and_keeps_run_if_the_layer_is_identical() {
    let fixture = warm_cache().await;
    // COPY creates `/d` with the current time, so only a fixed time makes the layers identical.
    let options = |dockerfile: &str| {
        let mut options = fixture.spec(dockerfile);
        options.args.insert("SOURCE_DATE_EPOCH".into(), "5".into());
        options
    };
    fixture.build_spec(options(DOCKERFILE)).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_millis(1100)).await;
    let linked = DOCKERFILE.replace("COPY dir", "COPY --link dir");
    assert_eq!(rerun_steps(&fixture, options(&linked)).await, ["COPY"]);
    assert!(rerun_steps(&fixture, options(DOCKERFILE)).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn args_base_image_settings_and_epoch_invalidate_the_cache() {
    let fixture = warm_cache().await;
    let mut options = fixture.spec(DOCKERFILE);
    options.args.insert("V".into(), "9".into());
    assert_eq!(rerun_steps(&fixture, options).await, ["RUN"]);
    fixture.write("m", "other");
    assert_eq!(
        rerun_steps(&fixture, fixture.spec(DOCKERFILE)).await,
        ["RUN"]
    );
    *fixture.runner.settings.lock() = "more memory".into();
    assert_eq!(
        rerun_steps(&fixture, fixture.spec(DOCKERFILE)).await,
        ["RUN"]
    );
    let mut options = fixture.spec(DOCKERFILE);
    options.args.insert("SOURCE_DATE_EPOCH".into(), "5".into());
    assert_eq!(
        rerun_steps(&fixture, options).await,
        ["WORKDIR", "COPY", "RUN"]
    );
    fixture
        .import_image(
            "base",
            tar_builder().directory("etc").file("other", b"base"),
        )
        .await;
    let all = ["WORKDIR", "COPY", "RUN"];
    assert_eq!(rerun_steps(&fixture, fixture.spec(DOCKERFILE)).await, all);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_cache_and_no_cache_filter_rerun_steps() {
    let fixture = warm_cache().await;
    let mut options = fixture.spec(DOCKERFILE);
    options.no_cache = true;
    assert_eq!(
        rerun_steps(&fixture, options).await,
        ["WORKDIR", "COPY", "RUN"]
    );
    let two =
        "FROM base AS one\nRUN write /a a\nFROM base AS two\nRUN write /b b\nCOPY --from=one /a /c";
    fixture.build(two).await.unwrap();
    let mut options = fixture.spec(two);
    options.no_cache_filter = vec!["two".into()];
    let rerun = rerun_steps(&fixture, options).await;
    assert_eq!(
        rerun.iter().filter(|keyword| *keyword == "RUN").count(),
        1,
        "{rerun:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn detects_change_with_same_size_and_mtime() {
    let fixture = warm_cache().await;
    let meta = std::fs::metadata(fixture.context_path("dir/f")).unwrap();
    fixture.write("dir/f", "F");
    // Size and mtime are unchanged, so only ctime reveals the modification.
    let file = std::fs::File::open(fixture.context_path("dir/f")).unwrap();
    file.set_modified(meta.modified().unwrap()).unwrap();
    assert_eq!(
        rerun_steps(&fixture, fixture.spec(DOCKERFILE)).await,
        ["COPY", "RUN"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_link_is_independent_of_the_base_image() {
    let fixture = warm_cache().await;
    let linked = "FROM base\nCOPY --link --chown=app dir /d";
    fixture.build(linked).await.unwrap();
    let passwd = b"app:x:1001:1002::/:\n";
    let other = tar_builder().directory("etc").file("etc/passwd", passwd);
    fixture.import_image("base", other).await;
    assert!(rerun_steps(&fixture, fixture.spec(linked)).await.is_empty());
    let moved = tar_builder()
        .directory("etc")
        .file("etc/passwd", b"app:x:5:5::/:\n");
    fixture.import_image("base", moved).await;
    assert_eq!(rerun_steps(&fixture, fixture.spec(linked)).await, ["COPY"]);
}
