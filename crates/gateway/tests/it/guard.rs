//! Authentication and cross-origin protection.

use crate::site::{Site, Stream, user};
use serde_json::json;

#[tokio::test]
async fn pages_of_other_sites_are_kept_out() {
    let site = Site::with("hosts = ['broker.example']\norigins = ['https://app.example']").await;
    let own = site.gateway.address();
    for (headers, status, kind) in [
        (format!("origin: http://{own}"), 200, ""),
        ("host: localhost:7480\norigin: http://localhost:7480".into(), 200, ""),
        ("host: [::1]:7480".into(), 200, ""),
        ("host: broker.example\norigin: https://broker.example".into(), 200, ""),
        ("origin: https://app.example".into(), 200, ""),
        ("sec-fetch-site: cross-site\nsec-fetch-mode: navigate".into(), 200, ""),
        ("origin: https://evil.example".into(), 403, "origin"),
        ("origin: http://localhost:1".into(), 403, "origin"),
        ("origin: null".into(), 403, "origin"),
        ("sec-fetch-site: cross-site\nsec-fetch-mode: no-cors".into(), 403, "origin"),
        // DNS rebinding: the browser sees the page and the broker as one origin.
        ("host: evil.example:7480\norigin: http://evil.example:7480".into(), 421, "host"),
        ("host: evil.example:7480".into(), 421, "host"),
    ] {
        let answer = site.call("POST /v1/events", &headers, "{}").await;
        assert_eq!(answer.status, status, "{headers}: {answer:?}");
        assert!(status == 200 || answer.problem() == kind, "{headers}: {answer:?}");
        let reader = answer.headers.get("access-control-allow-origin").map(|origin| origin.to_str().unwrap());
        assert_eq!(reader, headers.contains("app.example").then_some("https://app.example"), "{headers}");
    }
    let asked = "origin: https://app.example\naccess-control-request-method: POST";
    let preflight = site.call("OPTIONS /v1/events", asked, "").await;
    assert_eq!(
        (preflight.status, &preflight.headers["access-control-allow-methods"]),
        (204, &"GET, POST".parse().unwrap())
    );
    let asked = "origin: https://evil.example\naccess-control-request-method: POST";
    assert_eq!(site.call("OPTIONS /v1/events", asked, "").await.status, 403);
}

#[tokio::test]
async fn tokens_and_permissions_are_enforced() {
    let rights = "publish = 'n < 10'\nsubscribe = 'n > 1'";
    let site = Site::with(&(user("ann", "ann's") + &user("esp", "esp's") + rights)).await;
    for headers in ["", "authorization: Bearer bob's", "authorization: Basic bob's"] {
        let answer = site.call("POST /v1/events", headers, "{}").await;
        assert_eq!((answer.status, answer.problem().as_str()), (401, "token"), "{headers}");
        assert_eq!(answer.headers["www-authenticate"], "Bearer");
    }
    let mut stream = Stream::open(&site, "/v1/events?token=esp's&filter=n%20%3C%20100", "").await;
    let (ann, esp) = ("authorization: Bearer ann's\nhost: any.example", "authorization: Bearer esp's");
    assert_eq!(site.call("POST /v1/events", ann, r#"{"n":1}{"n":50}"#).await.status, 200);
    assert_eq!(site.call("POST /v1/events", esp, r#"{"n":2}"#).await.status, 200);
    let answer = site.call("POST /v1/events", esp, r#"{"n":3}{"n":10}"#).await;
    assert_eq!((answer.status, answer.problem().as_str()), (403, "not_allowed"));
    assert_eq!((&answer.json()["published"], &answer.json()["line"]), (&json!(1), &json!(1)));
    for n in [50, 2, 3] {
        assert_eq!(stream.json().await["attributes"], json!({"n": n}));
    }
    let status = site.node.status().await.unwrap();
    assert!(status.clients.iter().any(|client| client.software.starts_with("http esp 127.0.0.1")), "{status:?}");
}
