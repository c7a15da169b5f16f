//! The queues and sessions of users whose rights differ between their tokens.

use super::*;

async fn start(test: &str, more: &str) -> Site {
    let rights = format!("subscribe = 'public OR tenant = :tenant'\nmax_queues = 2\n{more}");
    let node = Node::builder().data_dir(TempDir::for_test(&format!("jwt-{test}-data")));
    Site::of(node, &format!("mqtt = '127.0.0.1:0'\n{}", settings(test, OLD, &rights))).await
}

fn member(subject: &str, tenant: &str) -> String {
    bearer(&token(OLD, json!({ "sub": subject, "tenant": tenant })))
}

async fn create(site: &Site, user: &str, name: &str, filter: &str) {
    let response = site.call(&format!("PUT /v1/durable/{name}"), user, json!({ "filter": filter }).to_string()).await;
    assert_eq!(response.status, 201, "{response:?}");
}

async fn listed(site: &Site, user: &str) -> Value {
    let page: Value = serde_json::from_str(&site.call("GET /v1/durable", user, "").await.body).unwrap();
    page["subscriptions"].as_array().unwrap().iter().map(|it| it["name"].clone()).collect()
}

#[tokio::test]
async fn a_user_sees_and_deletes_only_its_own_queues() {
    let (site, ann) = (start("own", "").await, member("ann", "north"));
    let foreign = ["backend", "jwt:an:1", "jwt:ann:1:1", "jwt:bob:1"];
    for name in foreign.into_iter().chain(["jwt:ann:1", "jwt:ann:3"]) {
        create(&site, BACKEND, name, "public AND tenant = 'north'").await;
    }
    assert_eq!(listed(&site, &ann).await, json!(["jwt:ann:1", "jwt:ann:3"]));
    for line in ["GET /v1/durable/?", "GET /v1/durable/?/events", "DELETE /v1/durable/?"] {
        let unknown = site.call(&line.replace('?', "jwt:nobody:1"), &ann, "").await;
        for name in foreign {
            let response = site.call(&line.replace('?', name), &ann, "").await;
            assert!(response.status == 403 && response.body == unknown.body, "{response:?}");
        }
        assert!(site.call(&line.replace('?', "jwt:ann:3"), &ann, "").await.status < 300, "{line}");
    }
}

#[tokio::test]
async fn a_user_with_fewer_rights_keeps_its_queues_but_not_their_events() {
    let (site, before, after) = (start("fewer", "").await, member("ann", "north"), member("ann", "south"));
    for name in ["jwt:ann:1", "jwt:ann:2"] {
        create(&site, &before, name, "TRUE").await;
    }
    site.call("POST /v1/events?durable", BACKEND, r#"{"tenant":"north"} {"public":true}"#).await;
    assert_eq!(listed(&site, &after).await, json!(["jwt:ann:1", "jwt:ann:2"]));
    let peeked = site.call("GET /v1/durable/jwt:ann:1/events", &after, "").await;
    let refused = site.call("POST /v1/consumers", &after, r#"{"durable":"jwt:ann:1"}"#).await;
    assert!(refused.status == 403 && refused.body.contains("force"), "{refused:?}");
    let forced =
        site.call("POST /v1/consumers", &after, r#"{"durable":"jwt:ann:1","filter":"TRUE","force":true}"#).await;
    let fetch = format!("POST {}", forced.headers["location"].to_str().unwrap());
    for read in [peeked, site.call(&fetch, &after, r#"{"wait":"20s"}"#).await] {
        assert!(read.body.contains("public") && !read.body.contains("north"), "{read:?}");
    }
    assert_eq!(site.call("PATCH /v1/durable/jwt:ann:2", &after, r#"{"filter":"TRUE","force":true}"#).await.status, 200);
    assert_eq!(site.call("DELETE /v1/durable/jwt:ann:2", &before, "").await.status, 204);
}

#[tokio::test]
async fn further_claims_tell_users_apart() {
    let site = start("apart", "user_claims = ['tenant']").await;
    for (subject, tenant, name) in [
        ("ann", "north", "jwt:north:ann:1"),
        ("ann", "south", "jwt:south:ann:1"),
        ("b:c", "a", "jwt:a:b:c:1"),
        ("c", "a:b", "jwt:a%3Ab:c:1"),
        ("c", "a%3Ab", "jwt:a%253Ab:c:1"),
    ] {
        create(&site, &member(subject, tenant), &name.replace('%', "%25"), "public").await;
        assert_eq!(listed(&site, &member(subject, tenant)).await, json!([name]));
    }
    assert_eq!(site.call("GET /v1/durable", &member("ann", ""), "").await.status, 401);
}

#[tokio::test]
async fn a_second_tenant_has_its_own_session_or_the_loss_is_counted() {
    for (test, setting) in [("one-session", ""), ("two-sessions", "user_claims = ['tenant']")] {
        let site = start(test, setting).await;
        let sign_in = async |tenant: &str| {
            let login = login(&token(OLD, json!({ "tenant": tenant }))).client_id("ann".to_owned());
            Client::connect(&site, Connect { clean_start: false, session_expiry_interval_secs: 600, ..login }).await
        };
        let (mut north, _) = sign_in("north").await;
        north.subscribe("alerts", with_qos(QoS::AtLeastOnce)).await;
        drop(north);
        site.call("POST /v1/topics/alerts?qos=1", BACKEND, r#"{"tenant":"north"}"#).await;
        let (_south, accepted) = sign_in("south").await;
        assert_eq!(accepted.session_present, setting.is_empty());
        if accepted.session_present {
            let counted = "enroute_mqtt_messages_dropped_total 1";
            soon(async { while !site.call("GET /metrics", BACKEND, "").await.body.contains(counted) {} }).await;
        } else {
            assert!(matches!(sign_in("north").await.0.next().await, Packet::Publish(_)));
        }
    }
}

#[tokio::test]
async fn a_user_lists_the_queues_that_its_access_rule_lets_it_inspect() {
    let rules = "[[access.rule]]\nname = 'all'\nwho = ['user:backend']\nsubscribe = 'TRUE'\nowns = ['jwt:*']\n\
                 [[access.rule]]\nname = 'pages'\nwho = ['issuer:jwt']\nsubscribe = 'public'\nowns = ['jwt:*']";
    let node = Node::builder().data_dir(TempDir::for_test("jwt-ruled-data"));
    let node = node.access(|| AccessRules::from_toml(rules).map_err(|error| error.to_string()));
    let site = Site::of(node, &settings("ruled", OLD, "subscribe = 'TRUE'\nmax_queues = 2")).await;
    let ann = member("ann", "north");
    create(&site, &ann, "jwt:ann:1", "public").await;
    create(&site, BACKEND, "jwt:ann:2", "secret").await;
    create(&site, BACKEND, "jwt:bob:1", "public").await;
    assert_eq!(listed(&site, &ann).await, json!(["jwt:ann:1"]));
    assert_eq!(site.call("GET /v1/durable", BACKEND, "").await.status, 403);
    assert_eq!(site.call("DELETE /v1/durable/jwt:ann:1", &ann, "").await.status, 204);
}

#[tokio::test]
async fn only_its_configured_owner_narrows_the_unused_set_of_a_worker() {
    let site = start("adopt", &(user("shop", "shop") + "subscribe = 'n > 0'\npublish = '*'")).await;
    let (shop, ann, within) = (bearer("shop"), member("ann", "north"), r#"{"filter":"n > 5"}"#);
    for name in ["shop:a", "shop:b", "shop:used", "other", "jwt:ann:1"] {
        assert_eq!(site.call(&format!("PUT /v1/sets/{name}"), BACKEND, "{}").await.status, 201);
    }
    assert_eq!(site.call("PUT /v1/sets/shop:defined", BACKEND, r#"{"filter":"secret"}"#).await.status, 201);
    assert_eq!(site.call("PUT /v1/sets/shop:used/filters?name=x", BACKEND, within).await.status, 200);
    assert_eq!(site.call("PUT /v1/sets/shop:b", &shop, "{}").await.status, 403);
    for (name, body, filter) in [("shop:a", within, "n > 5"), ("shop:b", r#"{"max_attempts":3}"#, "n > 0")] {
        let response = site.call(&format!("PUT /v1/sets/{name}"), &shop, body).await;
        assert!(response.status == 200 && response.body.contains(filter), "{response:?}");
    }
    for (name, caller) in [("shop:used", &shop), ("shop:defined", &shop), ("other", &shop), ("jwt:ann:1", &ann)] {
        for (line, body) in [("PUT /v1/sets/?", within), ("POST /v1/sets/?/replace", r#"{"prefix":"x","filters":[]}"#)]
        {
            let response = site.call(&line.replace('?', name), caller, body).await;
            assert!(response.status == 403 && !response.body.contains("secret"), "{line} {name}: {response:?}");
        }
    }
}
