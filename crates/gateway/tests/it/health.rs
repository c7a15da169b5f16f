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
