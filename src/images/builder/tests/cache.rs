//! Tests of `--cache-to` and `--cache-from`.

use orc_host::image::build::BuildEvent;

use super::support::{new_fixture, open_store};
use orc_host::progress::Silent;
use orc_image::serve::options::ServeOptions;

const DOCKERFILE: &str = "FROM base AS one\nRUN write /a a\nFROM base\nCOPY --from=one /a /b\nRUN write /c c\nWORKDIR /usr";

#[tokio::test(flavor = "multi_thread")]
async fn local_cache_round_trips() {
    let (first, second) = (new_fixture(), new_fixture());
    let base = first.import_base().await;
    let mut archive = Vec::new();
    first
        .images
        .save(&["base".into()], &mut archive)
        .await
        .unwrap();
    second.images.load(&archive[..], &Silent).await.unwrap();
    assert_eq!(second.images.find("base").unwrap().id, base.id);
    let cache_dir = first.dir.path().join("cache");
    for (mode, expected_runs) in [("min", 1), ("max", 0)] {
        let mut options = first.spec(DOCKERFILE);
        options.cache_to = vec![format!(
            "type=local,dest={},mode={mode}",
            cache_dir.display()
        )];
        let original = first.build_spec(options).await.unwrap();
        let fresh = second.dir.path().join(mode);
        let images = open_store(&fresh);
        images.load(&archive[..], &Silent).await.unwrap();
        let mut options = second.spec(DOCKERFILE);
        options.cache_from = vec![format!("type=local,src={}", cache_dir.display())];
        let (runner, events) = (second.runner.clone(), second.events.clone());
        second.runner.steps.lock().clear();
        let image = images
            .build(options, None, runner, events)
            .await
            .unwrap()
            .unwrap();
        // With `min` the first stage runs again, and its output differs only in timestamps.
        assert_eq!(
            second.run_count(),
            expected_runs,
            "{mode}: {:?}",
            second.events()
        );
        assert_eq!(image.id, original.id, "{mode}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_or_corrupt_cache_is_a_warning() {
    let fixture = new_fixture();
    fixture.import_base().await;
    let cache_dir = fixture.dir.path().join("nothing");
    std::fs::create_dir(&cache_dir).unwrap();
    std::fs::write(cache_dir.join("index.json"), "nonsense").unwrap();
    for from in [
        format!("type=local,src={}", cache_dir.display()),
        "type=local,src=/missing/cache".into(),
        "type=registry,ref=127.0.0.1:1/x/y".into(),
    ] {
        let mut options = fixture.spec("FROM base\nRUN write /a a");
        options.cache_from = vec![from.clone()];
        let built = tokio::time::timeout(
            std::time::Duration::from_secs(100),
            fixture.build_spec(options),
        );
        built.await.unwrap().unwrap();
        let warned = fixture.events().iter().any(
            |event| matches!(event, BuildEvent::Warning(text) if text.contains("skipping cache import")),
        );
        assert!(warned, "{from}");
    }
    let mut options = fixture.spec("FROM base");
    options.cache_from = vec!["type=gha".into()];
    assert!(fixture.build_spec(options).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn inline_cache_holds_final_stage_records() {
    let fixture = new_fixture();
    fixture.import_base().await;
    let mut options = fixture.spec(DOCKERFILE);
    options.cache_to = vec!["type=inline".into()];
    let image = fixture.build_spec(options).await.unwrap();
    let label = &image.config.labels[crate::cache::remote::CACHE_LABEL];
    assert!(
        label.contains("RUN write /c c") && !label.contains("RUN write /a a"),
        "{label}"
    );
}

/// Uses orc's built-in registry.
#[tokio::test(flavor = "multi_thread")]
async fn registry_cache_round_trips() {
    let fixture = new_fixture();
    fixture.import_base().await;
    let registry_store = open_store(&fixture.dir.path().join("keeper"));
    let options = ServeOptions {
        listen: "127.0.0.1:0".parse().unwrap(),
        writable: true,
        tls: None,
        api_socket: Default::default(),
        in_use: std::sync::Arc::new(|_| None),
    };
    let mut server = registry_store.serve_registry(options).await.unwrap();
    let registry = format!("127.0.0.1:{}", server.address().port());
    tokio::spawn(async move { while server.next_request().await.is_some() {} });
    let mut archive = Vec::new();
    fixture
        .images
        .save(&["base".into()], &mut archive)
        .await
        .unwrap();
    let name = format!("{registry}/app/image:1");
    let tag = orc_notation::reference::Reference::parse(&name).unwrap();
    let mut options = fixture.spec(DOCKERFILE);
    options.tags = vec![name.clone()];
    options.cache_to = vec![
        format!("type=registry,ref={registry}/app/cache:1,mode=max"),
        "type=inline".into(),
    ];
    let original = fixture.build_spec(options).await.unwrap();
    fixture.images.push(&tag, None, &Silent).await.unwrap();
    for (from, expected_runs) in [(format!("{registry}/app/cache:1"), 0), (name, 1)] {
        let images = open_store(&fixture.dir.path().join(format!("fresh-{expected_runs}")));
        images.load(&archive[..], &Silent).await.unwrap();
        let mut options = fixture.spec(DOCKERFILE);
        options.cache_from = vec![format!("type=registry,ref={from}")];
        options.cache_to = vec!["type=inline".into()];
        fixture.runner.steps.lock().clear();
        let (runner, events) = (fixture.runner.clone(), fixture.events.clone());
        let built = images.build(options, None, runner, events).await.unwrap();
        assert_eq!(
            fixture.run_count(),
            expected_runs,
            "{from}: {:?}",
            fixture.events()
        );
        assert_eq!(built.unwrap().layers, original.layers, "{from}");
    }
}
