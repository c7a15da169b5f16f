//! The limits on streams, consumers and connections.

use crate::site::{Site, Stream, soon, user};
use futures::future::join_all;

const EVENTS: &str = "/v1/events?filter=TRUE";
const LIVE: &str = "/v1/live?filter=TRUE&key=n";
const ANN: &str = "authorization: Bearer a";
const BOB: &str = "authorization: Bearer b";

/// Returns the settings that the broker's health problems name.
pub(crate) async fn reached_limits(site: &Site) -> Vec<String> {
    let problems = site.node.status_report().await.unwrap().health.problems;
    let reached = problems.iter().filter(|problem| problem.kind == "client_limit");
    reached.map(|problem| problem.cause.split('`').nth(1).unwrap().to_owned()).collect()
}

#[tokio::test]
async fn each_limit_refuses_and_degrades_the_broker() {
    let users = user("ann", "a") + &user("bob", "b");
    let limits = "max_streams = 3\nmax_streams_per_user = 2\nmax_live_queries = 1\nmax_consumers = 1";
    let site = Site::with(&format!("{users}[http_limits]\n{limits}")).await;
    let refusing_limit = async |path: &str, user| {
        let response = site.call(&format!("GET {path}"), user, "").await;
        assert_eq!((response.status, response.problem().as_str()), (503, "limit_streams"));
        response.json()["limit"].clone()
    };
    let _of_ann = [Stream::open(&site, LIVE, ANN).await, Stream::open(&site, EVENTS, ANN).await];
    assert_eq!(reached_limits(&site).await, [""; 0]);
    assert_eq!(refusing_limit(EVENTS, ANN).await, 2);
    assert_eq!(refusing_limit(LIVE, BOB).await, 1);
    let _of_bob = Stream::open(&site, EVENTS, BOB).await;
    assert_eq!(refusing_limit(EVENTS, BOB).await, 3);
    let create = || site.call("POST /v1/consumers", ANN, r#"{"filter":"TRUE"}"#);
    assert_eq!(create().await.status, 201);
    assert_eq!(create().await.problem(), "limit_consumers");
    let settings = ["consumers", "live_queries", "streams", "streams_per_user"];
    assert_eq!(reached_limits(&site).await, settings.map(|name| format!("gateway.http_limits.max_{name}")));

    site.gateway.reload(&toml::from_str(&users).unwrap()).unwrap();
    Stream::open(&site, LIVE, ANN).await;
}

#[tokio::test]
async fn a_connection_beyond_the_limit_waits_for_another_to_end() {
    let site = Site::with("[http_limits]\nmax_connections = 1").await;
    let first = Stream::open(&site, EVENTS, "").await;
    let make_room = async {
        while reached_limits(&site).await != ["gateway.http_limits.max_connections"] {}
        drop(first);
    };
    tokio::join!(Stream::open(&site, EVENTS, ""), soon(make_room));
}

#[tokio::test]
async fn probes_are_answered_at_the_limit_and_no_request_is_refused() {
    let site = Site::with("[http_limits]\nmax_connections = 1").await;
    let first = Stream::open(&site, EVENTS, "").await;

    for line in ["GET /healthz", "GET /readyz"] {
        let response = site.call(line, "", "").await;
        assert!(response.status == 200 && response.headers["connection"] == "close", "{response:?}");
    }
    let crowd = join_all((0..150).map(|_| site.call("POST /v1/events", "", r#"{"n":1}"#)));
    let (responses, ()) = tokio::join!(biased; crowd, async { drop(first) });
    assert!(responses.iter().all(|response| response.status == 200));
}
