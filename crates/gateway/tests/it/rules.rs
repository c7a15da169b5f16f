//! Users of the gateway, and the broker's access rules.

use crate::site::{Site, Stream, soon, user};
use enroute_node::{AccessRules, Node};
use serde_json::json;
use std::sync::{Arc, Mutex};

const RULES: &str = "[[access.rule]]\nname = 'ann'\nwho = ['user:ann']\npublish = 'n < 10'\nsubscribe = 'n > 0'\n";

/// Starts a gateway with the user ann that also serves anonymous clients.
async fn site(rules: &Arc<Mutex<String>>) -> Site {
    let rules = Arc::clone(rules);
    let read = move || AccessRules::from_toml(&rules.lock().unwrap()).map_err(|error| error.to_string());
    let users = format!("anonymous = true\n{}", user("ann", "secret"));
    Site::of(Node::builder().access(read), &users).await
}

#[tokio::test]
async fn a_user_may_do_what_the_rule_says() {
    let rules = Arc::new(Mutex::new(RULES.to_owned()));
    let site = site(&rules).await;
    let ann = "authorization: Bearer secret";
    let mut stream = Stream::open(&site, "/v1/events?filter=n%3E1", ann).await;
    let published = site.call("POST /v1/events", ann, "{\"n\":5}").await;
    assert_eq!((published.status, stream.json().await["attributes"].clone()), (200, json!({ "n": 5 })));
    for (line, headers, body, words) in [
        ("POST /v1/events", ann, "{\"n\":10}", "'ann' lets this client publish only what matches: n < 10"),
        ("POST /v1/topics/a", ann, "{\"n\":10}", "n < 10"),
        ("GET /v1/events?filter=TRUE", ann, "", "this would pass: n > 0"),
        ("GET /status", ann, "", "admin = true"),
        ("GET /metrics", ann, "", "admin = true"),
        ("POST /v1/events", "", "{\"n\":1}", "no access rule"),
        ("GET /v1/events?filter=n%3E1", "", "", "no access rule"),
        ("GET /status", "", "", "no access rule"),
    ] {
        let answer = site.call(line, headers, body).await;
        assert_eq!((answer.status, answer.problem().as_str()), (403, "not_allowed"), "{line}");
        assert!(answer.json()["detail"].as_str().unwrap().contains(words), "{line}: {}", answer.body);
    }
    assert_eq!(site.call("GET /readyz", "", "").await.status, 200, "who watches over it has no rule");
    *rules.lock().unwrap() = RULES.replace("n > 0", "n > 3");
    site.node.reload_access().unwrap();
    let ended = soon(stream.json()).await;
    assert!(ended["ended"].as_str().unwrap().contains("n > 3"), "{ended}");
}
