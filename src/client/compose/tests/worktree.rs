//! The copy of a project in a linked Git worktree.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use orc_base::Result;
use serde_json::{Value, json};

use crate::load::files::MemoryFiles;
use crate::load::{LoadOptions, load_from, project_name_from};
use crate::model::Project;
use crate::output::render;
use crate::worktree::{Lookup, Stored};

/// The copy `shop-search`, with 25432 and 28080 in place of 5432 and 8080.
const STORED: &str = include_str!("../../../../tests/fixtures/worktree-1/orc.json");
const MAIN: &str = "/code/shop";
const SEARCH: &str = "/code/shop-search";
/// It has no copy yet.
const LOGIN: &str = "/trees/login/shop";

fn repository(text: &str, stored: &str) -> MemoryFiles {
    let mut files = BTreeMap::<PathBuf, String>::new();
    let mut add = |path: String, text: &str| files.insert(path.into(), text.into());
    for (root, id) in [(SEARCH, "shop-search"), (LOGIN, "shop")] {
        let own = format!("{MAIN}/.git/worktrees/{id}");
        add(format!("{root}/.git"), &format!("gitdir: {own}\r\n"));
        add(format!("{own}/commondir"), "../..\n");
        add(format!("{own}/HEAD"), "ref: refs/heads/Fix/login\n");
    }
    add(
        format!("{MAIN}/.git/worktrees/shop-search/orc.json"),
        stored,
    );
    for root in [MAIN, SEARCH, LOGIN] {
        add(format!("{root}/compose.yaml"), text);
        add(format!("{root}/ci/compose.yaml"), text);
    }
    MemoryFiles(files)
}

fn options(directory: &str, creates: bool) -> LoadOptions {
    LoadOptions {
        working_dir: directory.into(),
        active_profiles: vec!["*".into()],
        worktree: Some(Lookup {
            daemon: String::new(),
            creates,
        }),
        ..LoadOptions::default()
    }
}

fn load(text: &str, options: &LoadOptions) -> Result<Project> {
    Ok(load_from(options, &repository(text, STORED))?.project)
}

fn copy(text: &str) -> Value {
    render::json(&load(text, &options(SEARCH, false)).unwrap().tree)
}

#[test]
fn the_name_is_the_copys_wherever_it_would_be_the_originals() {
    let ci = format!("{SEARCH}/ci");
    for (directory, creates, top, flag, variable, expected) in [
        (MAIN, false, "", None, None, "shop"),
        (SEARCH, false, "", None, None, "shop-search"),
        (SEARCH, false, "name: store", None, None, "store-search"),
        (SEARCH, false, "", Some("shop"), None, "shop-search"),
        (SEARCH, false, "", Some("shop-search"), None, "shop-search"),
        (SEARCH, false, "", Some("other"), None, "other"),
        (SEARCH, true, "", Some("other"), None, "other-search"),
        (SEARCH, false, "", None, Some("shop-search"), "shop-search"),
        (SEARCH, false, "", None, Some("store"), "store-search"),
        (&ci, false, "", None, None, "ci"),
        (&ci, false, "name: shop", None, None, "shop-search"),
        (&ci, true, "", None, None, "ci-search"),
        (LOGIN, false, "", None, None, "shop"),
        (LOGIN, true, "", None, None, "shop-fix-login"),
    ] {
        let text = format!("{top}\nservices: {{web: {{image: web}}}}");
        let mut options = options(directory, creates);
        options.project_name = flag.map(String::from);
        let variable = variable.map(|name: &str| ("COMPOSE_PROJECT_NAME".into(), name.into()));
        options.environment.extend(variable);
        assert_eq!(load(&text, &options).unwrap().name, expected, "{options:?}");
        let name = project_name_from(&options, &repository(&text, STORED));
        assert_eq!(name.unwrap(), expected, "{options:?}");
    }
}

#[test]
fn another_daemon_gets_the_project_as_it_is_written() {
    let mut options = options(SEARCH, false);
    options.worktree.as_mut().unwrap().daemon = "ssh://server".into();
    let project = load("name: shop\nservices: {web: {image: web}}", &options).unwrap();
    assert!(project.name == "shop" && project.worktree.is_none());
}

#[test]
fn doubt_never_selects_the_original() {
    let text = "name: shop\nservices: {web: {image: web}}";
    for (stored, expected) in [
        ("", "remove it, and run `orc up --worktree`"),
        (&STORED[..90], "remove it, and run `orc up --worktree`"),
        (r#"{"format": 2}"#, "format 2, which is newer"),
    ] {
        let error = project_name_from(&options(SEARCH, false), &repository(text, stored));
        let error = error.unwrap_err().to_string();
        assert!(
            error.contains(expected) && error.contains("orc.json"),
            "{error}"
        );
    }
    let error = load(text, &options(MAIN, true)).unwrap_err().to_string();
    assert!(error.contains("needs a linked Git worktree"), "{error}");
}

#[test]
fn the_stored_format_is_unchanged() {
    let stored: Stored = serde_json::from_str(STORED).unwrap();
    assert_eq!(
        serde_json::to_string_pretty(&stored).unwrap() + "\n",
        STORED
    );
}

#[test]
fn addresses_lead_to_the_copy() {
    let file = copy(
        r#"
services:
  db: {image: db, ports: ["127.0.0.1:5432:5432"]}
  api:
    image: api
    ports: ["8080:80"]
    x-orc-route: {host: [api.localhost, example.com], port: 80}
    environment: {APP_URL: "http://localhost:8080/a"}
  dev: {image: dev, network_mode: "service:db", environment: {DB: "localhost:5432"}}
  tool: {image: tool, network_mode: host, environment: {PGHOST: localhost, PGPORT: 5432, API: "127.0.0.1:8080"}}
  web:
    build: {context: ., args: {API: "http://localhost:8080"}}
    command: serve --api=http://localhost:8080
    extra_hosts: ["laptop:host-gateway"]
    environment:
      DB: postgres://u:p@host.docker.internal:5432/shop
      DB_HOST: laptop
      DB_PORT: 5432
      URLS: https://example.com/a,api.localhost,http://www.example.com
      NAMES: "http://api.shop.localhost/ [http://[::1]:8080] localhost:8080."
      DSN: Host=laptop;Port=5432
      SAME: me@example.com example.com db:5432 localhost:80800 localhost:9000 é
"#,
    );
    let services = &file["services"];
    let port = &services["db"]["ports"][0];
    assert_eq!(
        [&port["host_ip"], &port["published"]],
        ["127.0.0.1", "25432"]
    );
    assert_eq!(
        services["api"]["x-orc-route"]["host"],
        json!([
            "api.shop-search.localhost",
            "example.com.shop-search.localhost"
        ])
    );
    assert_eq!(
        services["api"]["environment"]["APP_URL"],
        "http://localhost:28080/a"
    );
    assert_eq!(services["dev"]["environment"]["DB"], "localhost:5432");
    assert_eq!(
        services["tool"]["environment"],
        json!({"PGHOST": "db", "PGPORT": "5432", "API": "api:80"})
    );
    assert_eq!(
        services["web"]["build"]["args"]["API"],
        "http://localhost:28080"
    );
    assert_eq!(
        services["web"]["command"][1],
        "--api=http://localhost:28080"
    );
    assert_eq!(
        services["web"]["environment"],
        json!({
            "DB": "postgres://u:p@host.docker.internal:25432/shop",
            "DB_HOST": "laptop",
            "DB_PORT": "25432",
            "URLS": "https://example.com.shop-search.localhost/a,api.shop-search.localhost,http://www.example.com",
            "NAMES": "http://api.shop-search.localhost/ [http://[::1]:28080] localhost:28080.",
            "DSN": "Host=laptop;Port=25432",
            "SAME": "me@example.com example.com db:5432 localhost:80800 localhost:9000 é",
        })
    );
}

/// Services and top-level sections as people write them. `N` becomes a number that differs between the parts of one file.
const PARTS: [(&str, &str); 18] = [
    (
        "sN: {image: a, ports: ['82N0:80'], configs: [cN], post_start: [{command: 'get host.docker.internal:82N0'}]}",
        "configs: {cN: {content: 'host=172.17.0.1 port=82N0'}}",
    ),
    (
        "sN: {image: a, ports: ['81N0:80']}\n  wN: {image: a, environment: {A: 'http://sN.shop.localhost/', B: 'http://[::1]:81N0.', C: 'host.docker.internal:81N0'}}",
        "",
    ),
    (
        "sN: {image: db, container_name: dbN, ports: ['543N:5432', '543N:5432/udp']}",
        "",
    ),
    (
        "sN: {image: a, ports: ['7N00-7N02:7000-7002', '9N00-9N10:80', '81', '0:82']}",
        "",
    ),
    (
        "sN: {image: a, ports: [{target: 80, published: 80N0}, '180N0:81']}",
        "",
    ),
    (
        "sN: {build: {context: ., tags: [extraN], cache_to: [cacheN]}, image: 'team/appN:dev'}\n  wN: {image: 'docker.io/team/appN:dev', pull_policy: always}",
        "",
    ),
    (
        "sN: {build: .}\n  wN: {image: shop-sN, profiles: [tools]}",
        "",
    ),
    ("SN: {build: ., image: upperN}", ""),
    (
        "sN: {image: a, volumes: ['vN:/a', 'uN:/b']}",
        "volumes: {vN: {name: fixedN, x-orc-standby: {interval: 1m}}, uN: }",
    ),
    (
        "sN: {image: a, networks: {nN: {ipv4_address: 10.9.N.5}}}",
        "networks: {nN: {name: netN, ipam: {config: [{subnet: 10.9.N.0/24}]}, driver_opts: {com.docker.network.bridge.name: brN}}}",
    ),
    (
        "sN: {image: a, networks: [eN]}",
        "networks: {eN: {external: true}}",
    ),
    (
        "sN: {image: a, network_mode: host, container_name: hostN}",
        "",
    ),
    (
        "sN: {image: a, container_name: vpnN}\n  wN: {image: a, network_mode: 'container:vpnN', volumes_from: ['container:vpnN:ro']}",
        "",
    ),
    (
        "sN: {image: a, x-orc-route: {host: aN.localhost, redirect_from: bN.example.com, port: 80}}",
        "",
    ),
    (
        "sN: {image: a, x-orc-route: [{host: ['*.cN.test', cN.test], port: 80, tls: auto}]}",
        "",
    ),
    (
        "sN: {image: a, labels: ['traefik.http.routers.rN.rule=Host(`tN.test`)'], environment: [VIRTUAL_HOST=vN.test]}",
        "",
    ),
    (
        "sN: {image: a, secrets: [kN]}",
        "secrets: {kN: {file: key, name: keyN}}",
    ),
    (
        "sN: {image: a}",
        "x-orc-backup: {repository: /backups, password_file: key}",
    ),
];

/// All that only one project of a host can have, and all through which a project changes or reaches another.
fn claims(project: &Project) -> BTreeSet<String> {
    let mut claims = BTreeSet::from([format!("project {}", project.name)]);
    let mut claim = |kind: &str, name: &str| claims.insert(format!("{kind} {name}"));
    let short = |image: &str| image.trim_start_matches("docker.io/").to_owned();
    for service in project.services.values() {
        let image = short(&service.image_name(&project.name));
        if !["a", "db"].contains(&&*image) {
            claim("image", &image);
        }
        for tag in service
            .build
            .iter()
            .flat_map(|build| build.tags.iter().chain(&build.cache_to))
        {
            claim("image", tag);
        }
        let modes = service.network_mode.iter().chain(&service.volumes_from);
        for mode in modes.filter(|mode| *mode == "host" || mode.starts_with("container:")) {
            claim("namespace", mode);
        }
        if let Some(name) = &service.container_name {
            claim("container", name);
        }
        let ports = service
            .ports
            .iter()
            .filter_map(|port| port.published.as_ref());
        for port in ports.filter(|port| *port != "0") {
            claim("port", port);
        }
        for (_, address) in service.static_addresses() {
            claim("address", &address.to_string());
        }
        for text in service
            .labels
            .values()
            .chain(service.environment.values().flatten())
        {
            claim("address", text);
        }
        let routes = service
            .route
            .iter()
            .map(Value::to_string)
            .collect::<String>();
        for host in routes.split('"').filter(|word| word.contains('.')) {
            claim("host", host);
        }
    }
    for network in project.networks.values() {
        claim("network", &network.name);
        let pools = network.ipam.iter().flat_map(|ipam| &ipam.config);
        let subnets = pools.filter_map(|pool| pool.subnet.as_ref());
        for name in subnets.chain(network.driver_opts.values()) {
            claim("network", name);
        }
    }
    for volume in project.volumes.values() {
        claim("volume", &volume.name);
    }
    for text in project.configs.values().flat_map(|config| &config.content) {
        claim("address", text);
    }
    for hook in project
        .services
        .values()
        .flat_map(|service| &service.post_start)
    {
        claim("address", &format!("{hook:?}"));
    }
    for name in project.secrets.values().flat_map(|secret| &secret.name) {
        claim("secret", name);
    }
    let text = render::json(&project.tree).to_string();
    for key in ["x-orc-backup", "x-orc-standby"] {
        if text.contains(key) {
            claim("protection", key);
        }
    }
    claims
}

#[test]
fn no_two_checkouts_claim_the_same() {
    let part = |(services, top): (&str, &str), number: &str| {
        format!("services:\n  {services}\n{top}\n").replace('N', number)
    };
    for (index, first) in PARTS.into_iter().enumerate() {
        for second in &PARTS[index..] {
            let text = format!(
                "name: shop\n{}---\n{}",
                part(first, "1"),
                part(*second, "2")
            );
            let projects =
                [(MAIN, false), (SEARCH, false), (LOGIN, true)].map(|(root, creates)| {
                    load(&text, &options(root, creates))
                        .unwrap_or_else(|error| panic!("{text}{error}"))
                });
            let all = projects.each_ref().map(claims);
            for (one, other) in [(0, 1), (0, 2), (1, 2)] {
                let shared = &all[one] & &all[other];
                assert!(shared.is_empty(), "{text}{shared:?}");
            }
            let count = |claims: &BTreeSet<String>, kind: &str| {
                claims
                    .iter()
                    .filter(|claim| claim.starts_with(kind) && !claim.contains('-'))
                    .count()
            };
            assert_eq!(count(&all[0], "port"), count(&all[1], "port"), "{text}");
            assert!(projects[0].services.keys().eq(projects[1].services.keys()));
        }
    }
}
