//! `graph`: one project rendered in each output format.

use super::support::project;
use crate::graph::{GraphFormat, render};

const SHOP: &str = "
name: shop
services:
  web:
    image: nginx:1.27
    scale: 2
    ports: ['127.0.0.1:8080:80', '443']
    networks: [front, back]
    depends_on:
      api: {condition: service_healthy}
      cache: {condition: service_started, required: false}
  api:
    build: /
    networks: [back]
    depends_on:
      db: {condition: service_healthy}
      migrate: {condition: service_completed_successfully}
  migrate: {image: 'app:1', networks: [back], depends_on: {db: {condition: service_healthy}}}
  db:
    image: postgres:16
    networks: [back]
    volumes: ['data:/var/lib/postgresql/data']
  cache: {image: 'redis:7', networks: [back]}
  tools: {image: tools, profiles: [dev], volumes: ['scratch:/x']}
networks: {front: {}, back: {external: true}, unused: {}}
volumes: {data: {}, scratch: {}}
";

#[test]
fn tree() {
    assert_eq!(
        render(&project(SHOP), GraphFormat::Text),
        "\
shop
└── web  nginx:1.27 ×2  127.0.0.1:8080->80/tcp, *->443/tcp
    ├── api (healthy)  shop-api (built)
    │   ├── db (healthy)  postgres:16
    │   └── migrate (completed)  app:1
    │       └── db (healthy)
    └── cache (started, optional)  redis:7
networks
├── back (external): api, cache, db, migrate, web
└── front: web
volumes
└── data: db at /var/lib/postgresql/data
"
    );
}

#[test]
fn dot() {
    assert_eq!(
        render(&project(SHOP), GraphFormat::Dot),
        r#"digraph "shop" {
  node [fontname="sans-serif"];
  edge [fontname="sans-serif", fontsize=10];
  n0 [label="api\nshop-api (built)", shape=box];
  n1 [label="cache\nredis:7", shape=box];
  n2 [label="db\npostgres:16", shape=box];
  n3 [label="migrate\napp:1", shape=box];
  n4 [label="web\nnginx:1.27 ×2\n127.0.0.1:8080->80/tcp, *->443/tcp", shape=box];
  n5 [label="back\nexternal", shape=ellipse];
  n6 [label="front", shape=ellipse];
  n7 [label="data", shape=cylinder];
  n0 -> n2 [label="healthy"];
  n0 -> n3 [label="completed"];
  n0 -> n5 [label="", style=dotted, dir=none];
  n1 -> n5 [label="", style=dotted, dir=none];
  n2 -> n5 [label="", style=dotted, dir=none];
  n2 -> n7 [label="/var/lib/postgresql/data", style=dotted];
  n3 -> n2 [label="healthy"];
  n3 -> n5 [label="", style=dotted, dir=none];
  n4 -> n0 [label="healthy"];
  n4 -> n1 [label="started, optional", style=dashed];
  n4 -> n5 [label="", style=dotted, dir=none];
  n4 -> n6 [label="", style=dotted, dir=none];
}
"#
    );
}

#[test]
fn mermaid() {
    let text = "services:\n  a: {image: 'x:1', ports: ['80:80'], volumes: ['v:/v'], depends_on: {b: {condition: service_healthy}, c: {condition: service_started, required: false}}}\n  b: {image: 'y:1'}\n  c: {image: 'z:1'}\nvolumes: {v: {}}\nname: p\n";
    assert_eq!(
        render(&project(text), GraphFormat::Mermaid),
        r#"flowchart TD
  n0["a<br>x:1<br>80-#gt;80/tcp"]
  n1["b<br>y:1"]
  n2["c<br>z:1"]
  n3(["default"])
  n4[("v")]
  n0 -->|"healthy"| n1
  n0 -.->|"started, optional"| n2
  n0 -.- n3
  n0 -.->|"/v"| n4
  n1 -.- n3
  n2 -.- n3
"#
    );
}

/// The rectangles of an SVG as `[x, y, width, height]`.
fn rectangles(svg: &str) -> Vec<[f64; 4]> {
    let number = |line: &str, key: &str| -> f64 {
        let rest = line.split(&format!(" {key}=\"")).nth(1).unwrap();
        rest.split('"').next().unwrap().parse().unwrap()
    };
    svg.lines()
        .filter(|line| line.starts_with("<rect"))
        .map(|line| ["x", "y", "width", "height"].map(|key| number(line, key)))
        .collect()
}

#[test]
fn svg_boxes_do_not_overlap_and_follow_dependency_order() {
    let svg = render(&project(SHOP), GraphFormat::Svg);
    let rectangles = rectangles(&svg);
    assert_eq!(rectangles.len(), 8);
    for (index, a) in rectangles.iter().enumerate() {
        for b in &rectangles[index + 1..] {
            let apart = a[0] + a[2] <= b[0]
                || b[0] + b[2] <= a[0]
                || a[1] + a[3] <= b[1]
                || b[1] + b[3] <= a[1];
            assert!(apart, "{a:?} {b:?}");
        }
    }
    // The order of the boxes is api, cache, db, migrate, web, back, front, data.
    let y = |index: usize| rectangles[index][1];
    assert!(
        y(4) < y(0) && y(0) < y(3) && y(3) < y(2) && y(2) < y(5),
        "{rectangles:?}"
    );
    assert_eq!(svg.matches("<path class=\"needs").count(), 5);
    assert_eq!(svg.matches("class=\"needs optional\"").count(), 1);
    assert_eq!(svg.matches("class=\"joins\"").count(), 6);
    assert_eq!(svg.matches("class=\"mounts\"").count(), 1);
    assert!(svg.contains(">healthy</text>") && svg.contains("<title>shop</title>"));
    assert_eq!(
        svg,
        render(&project(SHOP), GraphFormat::Svg),
        "rendering must be deterministic"
    );
}

#[test]
fn labels_are_escaped() {
    let text = "services:\n  a: {image: 'x\"<b>&\\'}\nname: p\n";
    let project = project(text);
    assert!(render(&project, GraphFormat::Svg).contains(">x&quot;&lt;b&gt;&amp;\\</text>"));
    assert!(render(&project, GraphFormat::Dot).contains(r#"label="a\nx\"<b>&\\""#));
    assert!(render(&project, GraphFormat::Mermaid).contains("x#quot;#lt;b#gt;#amp;\\"));
}

#[test]
fn the_output_for_a_chain_grows_linearly() {
    let chain = |count: usize| {
        let links = (1..count).map(|index| {
            format!(
                "  s{index:04}: {{image: 'x:1', depends_on: [s{:04}]}}\n",
                index - 1
            )
        });
        project(&format!(
            "services:\n  s0000: {{image: 'x:1'}}\n{}",
            String::from_iter(links)
        ))
    };
    let (short, long) = (chain(50), chain(500));
    for format in [GraphFormat::Text, GraphFormat::Dot, GraphFormat::Mermaid] {
        assert!(render(&long, format).len() < 12 * render(&short, format).len());
    }
    assert_eq!(render(&long, GraphFormat::Text).matches("x:1").count(), 500);
}

#[test]
fn large_and_empty_projects() {
    let mut text = String::from("name: p\nservices:\n");
    for index in 0..300 {
        text += &format!("  s{index:03}: {{image: 'x:1'");
        if index > 0 {
            text += &format!(", depends_on: [s{:03}, s{:03}]", index - 1, index / 2);
        }
        text += "}\n";
    }
    let project_of_many = project(&text);
    assert_eq!(
        rectangles(&render(&project_of_many, GraphFormat::Svg)).len(),
        301
    );
    assert_eq!(
        render(&project_of_many, GraphFormat::Text)
            .matches("x:1")
            .count(),
        300
    );
    let none = project("name: p\nservices: {}\n");
    assert_eq!(render(&none, GraphFormat::Text), "p\n");
    assert!(render(&none, GraphFormat::Svg).starts_with("<svg "));
}
