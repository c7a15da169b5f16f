//! Health, status and metrics endpoints.

use crate::site::{Site, soon, user};
use enroute_node::{Node, NodeStatus};

#[tokio::test]
async fn a_broker_is_alive_and_ready_for_everybody() {
    let site = Site::with(&user("ann", "ann's")).await;
    for path in ["/healthz", "/readyz"] {
        let answer = site.call(&format!("GET {path}"), "host: pod.example", "").await;
        assert_eq!((answer.status, answer.body.as_str()), (200, "ok\n"), "{path}");
    }
    assert_eq!(site.call("GET /status", "", "").await.status, 401);
    site.node.shutdown().await;
    for path in ["/healthz", "/readyz"] {
        let answer = site.call(&format!("GET {path}"), "", "").await;
        assert_eq!((answer.status, answer.problem().as_str()), (503, "no_broker"), "{path}");
    }
}

#[tokio::test]
async fn brokers_without_publishers_are_ready() {
    let hall = Site::of(Node::builder().listen("/memory/0".parse().unwrap()), "").await;
    let core = Site::of(Node::builder().peer(hall.node.addresses()[0].clone()), "").await;
    let leaf = Site::of(Node::builder().leaf([hall.node.addresses()[0].clone()]), "").await;
    for site in [&hall, &core, &leaf] {
        soon(site.node.joined(1)).await.unwrap();
        soon(async { while site.call("GET /readyz", "", "").await.status != 200 {} }).await;
    }
    let lost = Site::of(Node::builder().leaf(["/memory/1".parse().unwrap()]), "").await;
    assert_eq!(lost.call("GET /readyz", "", "").await.status, 503);
}

#[tokio::test]
async fn status_and_metrics_count_events() {
    let hall = Node::builder().listen("/memory/0".parse().unwrap()).start().await.unwrap();
    let site = Site::of(Node::builder().peer(hall.addresses()[0].clone()), "").await;
    soon(site.node.joined(1)).await.unwrap();
    let client = hall.client().await.unwrap();
    client.subscribe("all", "TRUE".parse().unwrap()).await.unwrap();
    site.call("POST /v1/events", "", "{}\n{}").await;
    soon(client.next()).await.unwrap();
    let status: NodeStatus = serde_json::from_value(site.call("GET /status", "", "").await.json()).unwrap();
    assert_eq!((status.broker.counters.published, status.broker.links.len()), (2, 1));
    let text = site.call("GET /metrics", "", "").await;
    assert!(text.body.contains("\nenroute_healthy 1\n"), "{}", text.body);
    assert_eq!(text.headers["content-type"], "text/plain; version=0.0.4; charset=utf-8");
    let open =
        site.call("GET /metrics", "accept: application/openmetrics-text;version=1.0.0,text/plain;q=0.1", "").await;
    let out = format!("enroute_link_events_total{{direction=\"out\",neighbour=\"{}\"}} 2\n", hall.id());
    for (answer, family) in [(&text, "enroute_published_total"), (&open, "enroute_published")] {
        let published = format!("# TYPE {family} counter\nenroute_published_total 2\n");
        assert!(answer.body.contains(&published) && answer.body.contains(&out), "{}", answer.body);
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn metrics_measure_cpu_memory_and_disk() {
    let value = |metrics: &str, name: &str| -> Option<f64> {
        metrics.lines().find_map(|line| line.strip_prefix(&format!("enroute_{name} "))?.parse().ok())
    };
    let directory = enroute_testkit::TempDir::for_test("resources");
    let site = Site::of(Node::builder().data_dir(&directory), "").await;
    let before = site.call("GET /metrics", "", "").await.body;
    assert_eq!(site.call("POST /v1/topics/large?durable", "", vec![0xff; 500_000]).await.status, 200);
    let after = site.call("GET /metrics", "", "").await.body;
    let now = |name| value(&after, name).unwrap_or_else(|| panic!("{name} is not in {after}"));

    assert!(now("process_cpu_seconds_total") > value(&before, "process_cpu_seconds_total").unwrap());
    assert!(now("process_resident_memory_bytes") > 1e6);
    assert_eq!(value(&before, "process_start_time_seconds"), Some(now("process_start_time_seconds")));
    assert_eq!(value(&before, "log_size_bytes"), Some(0.0));
    assert!(now("log_size_bytes") > 500_000.0 && now("log_size_bytes") < now("disk_size_bytes"));
    assert!(now("disk_available_bytes") > 0.0 && now("disk_available_bytes") < now("disk_size_bytes"));

    let without_disk = Site::start().await.call("GET /metrics", "", "").await.body;
    assert!(value(&without_disk, "process_resident_memory_bytes").is_some());
    assert!(!without_disk.contains("enroute_disk_") && !without_disk.contains("enroute_log_size"), "{without_disk}");
}

#[tokio::test]
async fn the_status_and_traces_count_browsers() {
    let node = enroute_node::Node::builder().data_dir(enroute_testkit::TempDir::for_test("counted-browsers"));
    let site = Site::of(node, "").await;
    let open = |path| crate::site::Stream::open(&site, path, "accept: text/event-stream");
    let _streams = (open("/v1/events?filter=n%3D1").await, open("/v1/events?filter=n%3D2").await);
    assert_eq!(site.call("GET /status", "", "").await.json()["broker"]["subscriptions"], 2);
    let event = enroute_filter::Event::builder().attribute("n", 2).build().unwrap();
    let trace = site.node.client().await.unwrap().trace(event).await.unwrap();
    let verdicts: Vec<_> =
        trace.subscriptions.iter().map(|it| (it.verdict.wants, it.verdict.filter.as_deref())).collect();
    assert_eq!(verdicts, [(true, Some("n = 2")), (false, Some("n = 1"))]);
}
