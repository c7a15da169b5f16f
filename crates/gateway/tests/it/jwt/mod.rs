//! Users with JSON Web Tokens. The Python package's tests cover the algorithms and key formats, with PyJWT.

mod providers;
mod stored_state;

use crate::mqtt::client::{Client, will, with_qos};
use crate::site::{Site, Stream, soon, user};
use enroute_client::live::TableOptions;
use enroute_gateway::GatewayConfig;
use enroute_node::{AccessRules, Node};
use enroute_testkit::TempDir;
use jsonwebtoken::{EncodingKey, Header, get_current_timestamp as now};
use rmqtt_codec::types::QoS;
use rmqtt_codec::v5::{Connect, ConnectAckReason, Packet};
use serde_json::{Value, json};
use std::time::Duration;

const OLD: &str = "the first secret, of more than 32 bytes";
const NEW: &str = "the second secret, of more than 32 bytes";
const EVENTS: &str = "/v1/events?filter=TRUE";
const BACKEND: &str = "authorization: Bearer backend";

/// Writes the key file, and returns the settings of an issuer and of the user `backend`.
fn settings(test: &str, keys: &str, rights: &str) -> String {
    let directory = TempDir::for_test(&format!("jwt-{test}"));
    std::fs::create_dir_all(&directory).unwrap();
    let file = directory.join("keys");
    std::fs::write(&file, keys).unwrap();
    let issuer = "issuer = 'login'\naudience = 'enroute'\nalgorithm = 'HS256'";
    format!("{}[[issuers]]\n{issuer}\nkey_file = {file:?}\n{rights}\n", user("backend", "backend"))
}

/// Signs a token of Ann, with these changes. `null` removes a claim.
fn token(key: &str, changes: Value) -> String {
    let mut claims = json!({ "iss": "login", "aud": "enroute", "sub": "ann", "exp": now() + 3_600 });
    let fields = claims.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    jsonwebtoken::encode(&Header::default(), &claims, &EncodingKey::from_secret(key.as_bytes())).unwrap()
}

fn bearer(token: &str) -> String {
    format!("authorization: Bearer {token}")
}

fn login(token: &str) -> Connect {
    Connect { password: Some(token.to_owned().into()), clean_start: true, ..Connect::default() }
}

/// Advances the gateway's clock by the lifetime of a token.
async fn skip_an_hour() {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(3_600)).await;
    tokio::time::resume();
}

async fn disconnection(mqtt: &mut Client) -> String {
    let Packet::Disconnect(last) = mqtt.next().await else { panic!("expected DISCONNECT") };
    last.reason_string.unwrap().to_string()
}

#[tokio::test]
async fn claims_are_bound_as_values() {
    let rights = "subscribe = 'owner = :sub OR team IN :teams AND level <= :level * 2'\npublish = 'owner = :sub'\n\
                  claims = { teams = '/realm/teams', level = 'https://example.org/level' }";
    let site = Site::with(&settings("claims", OLD, rights)).await;
    let name = "x' OR owner <> '";
    let claims = json!({ "sub": name, "realm": { "teams": ["a", "b"] }, "https://example.org/level": 1 });
    let user = bearer(&token(OLD, claims));
    let mut stream = Stream::open(&site, EVENTS, &user).await;
    let events = r#"{"owner":"bob"} {"team":"c","level":1} {"team":"a","level":3} {"team":"b","level":2}"#;
    site.call("POST /v1/events", BACKEND, events).await;
    assert_eq!(stream.json().await["attributes"]["team"], "b");
    for (owner, status) in [("bob", 403), (name, 200)] {
        assert_eq!(site.call("POST /v1/events", &user, json!({ "owner": owner }).to_string()).await.status, status);
    }
    assert_eq!(stream.json().await["attributes"]["owner"], name);
}

#[tokio::test]
async fn a_wider_alternative_neither_absorbs_nor_widens_a_grant_of_rows() {
    let right = "subscribe = \"owner IN (:sub, 'all') OR (enroute.rows = 't' AND owner = :sub)\"\n";
    let settings =
        user("ann", "ann") + "publish = '*'\n" + &right.replace(":sub", "'ann'") + &settings("rows", OLD, right);
    let site = Site::with(&settings).await;
    let options = TableOptions::new("k > 0".parse().unwrap(), "k");
    let _table = site.node.client().await.unwrap().serve_table("t", options).await.unwrap();
    let mut streams = Vec::new();
    for ann in [bearer("ann"), bearer(&token(OLD, json!({})))] {
        let mut stream = Stream::open(&site, "/v1/live?table=t", &ann).await;
        while stream.json().await != json!({ "ready": true }) {}
        streams.push(stream);
        let other = site.call("GET /v1/live?table=u&once", &ann, "").await;
        assert!(other.status == 403 && other.body.contains("enroute.rows = 'u' AND"), "{other:?}");
    }
    site.call("POST /v1/events", BACKEND, r#"{"k":1,"owner":"bob"} {"k":2,"owner":"all"} {"k":3,"owner":"ann"}"#).await;
    for stream in &mut streams {
        assert_eq!(stream.json().await["key"], 3);
    }

    let mut replaced: GatewayConfig = toml::from_str(&settings).unwrap();
    replaced.users[0].subscribe = Some("k > 0".parse().unwrap());
    site.gateway.reload(&replaced).unwrap();
    assert_eq!(site.call("GET /v1/live?table=t&once", &bearer("ann"), "").await.status, 403);
}

#[tokio::test]
async fn an_invalid_token_is_refused_with_its_reason() {
    let site = Site::mqtt(&settings("invalid", OLD, "subscribe = 'team = :team'")).await;
    for (key, changes, reason) in [
        (NEW, json!({ "team": 1 }), "invalid token"),
        (NEW, json!({ "aud": "other" }), "invalid token"),
        (OLD, json!({ "iss": "other" }), "another issuer"),
        (OLD, json!({ "aud": ["other"] }), "another audience"),
        (OLD, json!({ "iss": null }), "iss or aud"),
        (OLD, json!({ "aud": 1 }), "iss or aud"),
        (OLD, json!({ "exp": now() }), "expired"),
        (OLD, json!({ "exp": 1_000 * now() }), "milliseconds"),
        (OLD, json!({ "exp": null }), "exp must be"),
        (OLD, json!({ "nbf": now() + 3_000 }), "not valid yet"),
        (OLD, json!({ "nbf": "99999999999" }), "nbf must be"),
        (OLD, json!({ "sub": "" }), "sub must be"),
        (OLD, json!({}), "add the claim for :team"),
        (OLD, json!({ "team": {} }), ":team must be"),
        (OLD, json!({ "team": u64::MAX }), ":team must be"),
        (OLD, json!({ "team": [1] }), "a single value"),
    ] {
        let token = token(key, changes);
        let response = site.call("GET /v1/explain?filter=a", &bearer(&token), "").await;
        assert!(response.status == 401 && response.body.contains(reason), "{reason}: {response:?}");
        let in_query = site.call(&format!("GET /v1/explain?filter=a&token={token}"), "", "").await;
        assert!(in_query.body == response.body && !in_query.body.contains("header"), "{in_query:?}");
        assert_eq!(Client::connect(&site, login(&token)).await.1.reason_code, ConnectAckReason::BadUserNameOrPassword);
    }
}

#[tokio::test]
async fn a_user_has_only_the_rights_that_its_issuer_grants() {
    let node = Node::builder().data_dir(TempDir::for_test("jwt-grants-data"));
    let site = Site::of(node, &format!("mqtt = '127.0.0.1:0'\n{}", settings("grants", OLD, ""))).await;
    let ann = token(OLD, json!({}));
    assert_eq!(site.call("POST /v1/consumers", &bearer(&ann), r#"{"filter":"TRUE"}"#).await.status, 403);
    for (grants, is_granted) in [("", false), ("publish = 'TRUE'\nmax_queues = 1\nmonitor = true", true)] {
        let settings = settings("grants", OLD, &format!("subscribe = 'owner = :sub'\n{grants}"));
        site.gateway.reload(&toml::from_str(&settings).unwrap()).unwrap();
        for (line, body) in [
            ("POST /v1/events", "{}"),
            ("GET /status", ""),
            ("GET /metrics", ""),
            ("GET /v1/trace?event=%7B%7D", ""),
            ("GET /v1/devices", ""),
            ("GET /v1/durable", ""),
            ("PUT /v1/durable/jwt:ann:1", r#"{"filter":"TRUE"}"#),
            ("GET /v1/durable/jwt:ann:1/events", ""),
            ("POST /v1/consumers", r#"{"durable":"jwt:ann:1"}"#),
        ] {
            let response = site.call(line, &bearer(&ann), body).await;
            assert!(if is_granted { response.status < 300 } else { response.status == 403 }, "{line}: {response:?}");
        }
        for (id, is_allowed) in [("ann", is_granted), ("other", false)] {
            let persistent = Connect { session_expiry_interval_secs: 60, ..login(&ann) }.client_id(id.to_owned());
            assert_eq!(Client::connect(&site, persistent).await.1.reason_code == ConnectAckReason::Success, is_allowed);
        }
    }
    for (field, name) in [("group", "g"), ("durable", "jwt:ann:2"), ("durable", "jwt:ann:01"), ("durable", "jwt:bob:1")]
    {
        let consumer = json!({ field: name, "filter": "TRUE" }).to_string();
        let response = site.call("POST /v1/consumers", &bearer(&ann), consumer).await;
        let kind = if field == "group" { "not_allowed" } else { "not_owner" };
        assert!(response.status == 403 && response.problem() == kind, "{name}: {response:?}");
    }
    let (mut mqtt, _) = Client::connect(&site, login(&ann)).await;
    assert_eq!(mqtt.subscribe("$share/g/#", with_qos(QoS::AtMostOnce)).await, [0x87]);
}

#[tokio::test]
async fn an_end_user_or_a_reader_neither_sees_nor_changes_the_alerts_of_others() {
    let reader = user("reader", "reader") + "publish = 'FALSE'\nsubscribe = '*'\n";
    let settings = reader + &settings("sets", OLD, "subscribe = 'TRUE'\nmax_queues = 1");
    let site = Site::of(Node::builder().data_dir(TempDir::for_test("jwt-sets-data")), &settings).await;
    for (line, body) in [
        ("PUT /v1/sets/alerts", r#"{"filter":"n > 0"}"#),
        ("PUT /v1/sets/alerts/filters?name=bob", r#"{"filter":"n = 1"}"#),
        ("POST /v1/sets/alerts/filters", r#"{"filters":[]}"#),
        ("GET /v1/sets/alerts/filters", ""),
        ("POST /v1/sets/alerts/match", r#"{"n":1}"#),
        ("POST /v1/events?durable", r#"{"n":1}"#),
        ("GET /v1/durable/alerts/events", ""),
        ("POST /v1/consumers", r#"{"durable":"alerts","shared":true}"#),
        ("DELETE /v1/sets/alerts/filters?name=bob", ""),
        ("DELETE /v1/durable/alerts", ""),
    ] {
        for token in [&token(OLD, json!({})), "reader"] {
            assert_eq!(site.call(line, &bearer(token), body).await.status, 403, "{line}");
        }
        assert!(site.call(line, BACKEND, body).await.status < 300, "{line}");
    }
}

#[tokio::test]
async fn a_private_table_has_the_size_that_the_issuer_allows() {
    let site = Site::with(&settings("table", OLD, "subscribe = 'TRUE'\nmax_table_size = 10000")).await;
    let mut live = Stream::open(&site, "/v1/live?filter=TRUE&key=n", &bearer(&token(OLD, json!({})))).await;
    let rows: String = (0..20).map(|n| json!({ "n": n, "text": "x".repeat(1_000) }).to_string()).collect();
    site.call("POST /v1/events", BACKEND, rows).await;
    soon(async { while !live.line().await.unwrap().contains("evict") {} }).await;
}

#[tokio::test]
async fn a_subject_gets_the_rule_of_its_issuer_and_not_that_of_its_namesake() {
    let rules = "[[access.rule]]\nname = 'all'\nwho = ['user:backend', 'issuer:other']\npublish = 'TRUE'\n\
                 [[access.rule]]\nname = 'pages'\nwho = ['issuer:jwt']\npublish = 'n = 1'";
    let node = Node::builder().access(|| AccessRules::from_toml(rules).map_err(|error| error.to_string()));
    let site = Site::of(node, &settings("rules", OLD, "publish = 'TRUE'")).await;
    let namesake = bearer(&token(OLD, json!({ "sub": "backend" })));
    for (event, status) in [(r#"{"n":1}"#, 200), (r#"{"n":2}"#, 403)] {
        assert_eq!(site.call("POST /v1/events", &namesake, event).await.status, status);
    }
}

#[tokio::test]
async fn expiry_ends_streams_and_connections_and_publishes_wills() {
    let rights = "subscribe = 'owner = :sub'\npublish = 'topic.l1 = :sub'\nmax_queues = 1";
    let node = Node::builder().data_dir(TempDir::for_test("jwt-expiry-data"));
    let site = Site::of(node, &format!("mqtt = '127.0.0.1:0'\n{}", settings("expiry", OLD, rights))).await;
    let mut wills = Stream::open(&site, EVENTS, BACKEND).await;
    let ann = token(OLD, json!({}));
    let (mut streams, mut devices) = (Vec::new(), Vec::new());
    for path in [EVENTS, "/v1/live?filter=TRUE&key=n"] {
        streams.push(Stream::open(&site, path, &bearer(&ann)).await);
    }
    for (id, topic, delay) in [("other", "ann/immediate", 0), ("ann", "ann/delayed", 1)] {
        let (last_will, session_expiry_interval_secs) = (Some(will(topic, delay)), 60 * delay);
        let connect = Connect { last_will, session_expiry_interval_secs, ..login(&ann) }.client_id(id.to_owned());
        devices.push(Client::connect(&site, connect).await.0);
    }
    skip_an_hour().await;
    for stream in &mut streams {
        soon(async { while !stream.line().await.unwrap().contains("the token has expired") {} }).await;
        assert_eq!(stream.line().await, None);
    }
    let mut topics = Vec::new();
    for device in &mut devices {
        assert_eq!(disconnection(device).await, "the token has expired");
        topics.push(wills.json().await["attributes"]["topic"].as_str().unwrap().to_owned());
    }
    topics.sort();
    assert_eq!(topics, ["ann/delayed", "ann/immediate"]);
}

#[tokio::test]
async fn a_renewed_stream_expires_with_its_latest_token() {
    let site = Site::with(&settings("renewal", OLD, "subscribe = 'TRUE'")).await;
    let mut stream = Stream::open(&site, EVENTS, &bearer(&token(OLD, json!({})))).await;
    let renew = format!("POST /v1/leases/{}", stream.head.headers["enroute-lease"].to_str().unwrap());
    assert_eq!(site.call(&renew, &bearer(&token(OLD, json!({ "exp": now() + 7_200 }))), "").await.status, 200);
    skip_an_hour().await;
    site.call("POST /v1/events", BACKEND, r#"{"n":1}"#).await;
    assert_eq!(stream.json().await["attributes"]["n"], 1);
    skip_an_hour().await;
    assert_eq!(stream.json().await["ended"], "the token has expired");
}

#[tokio::test]
async fn a_rotation_ends_only_the_connections_of_the_removed_key() {
    let settings = settings("rotation", OLD, "subscribe = 'TRUE'");
    let (site, config) = (Site::mqtt(&settings).await, toml::from_str::<GatewayConfig>(&settings).unwrap());
    let rotate = |keys: &[&str]| {
        std::fs::write(&config.issuers[0].key_file, keys.join("\n")).unwrap();
        site.gateway.reload(&config)
    };
    let connect = async |key| {
        let token = token(key, json!({}));
        (Stream::open(&site, EVENTS, &bearer(&token)).await, Client::connect(&site, login(&token)).await.0)
    };
    let is_served = async |(stream, mqtt): &mut (Stream, Client)| {
        site.call("POST /v1/events", BACKEND, r#"{"n":1}"#).await;
        stream.json().await["ended"].is_null() && mqtt.ask(Packet::PingRequest).await == Some(Packet::PingResponse)
    };
    let mut old = connect(OLD).await;
    rotate(&[NEW, "too short"]).unwrap_err();
    rotate(&[NEW, OLD]).unwrap();
    assert!(is_served(&mut old).await);
    let mut new = connect(NEW).await;
    rotate(&[NEW]).unwrap();
    assert!(old.0.json().await["ended"].is_string());
    assert!(disconnection(&mut old.1).await.contains("reloaded"));
    assert!(is_served(&mut new).await);
    assert_eq!(site.call("POST /v1/events", &bearer(&token(OLD, json!({}))), "{}").await.status, 401);

    site.gateway.reload(&toml::from_str(&settings.replace("'TRUE'", "'n > 1'")).unwrap()).unwrap();
    assert!(new.0.json().await["ended"].is_string());
}

#[tokio::test]
async fn one_quota_covers_all_tokens_and_protocols_of_a_user() {
    let site = Site::mqtt(&settings("quota", OLD, "subscribe = 'TRUE'\nmax_streams = 3")).await;
    let ann = |number: u8| token(OLD, json!({ "jti": number }));
    let consume = async || site.call("POST /v1/consumers", &bearer(&ann(0)), r#"{"filter":"TRUE"}"#).await.status;
    let _stream = Stream::open(&site, EVENTS, &bearer(&ann(1))).await;
    let phone = || Client::connect(&site, login(&ann(2)).client_id("phone".to_owned()));
    let mqtt = phone().await;
    assert_eq!([consume().await, consume().await], [201, 429]);
    assert_eq!(site.call(&format!("GET {EVENTS}"), &bearer(&ann(3)), "").await.status, 429);
    assert_eq!(Client::connect(&site, login(&ann(4))).await.1.reason_code, ConnectAckReason::QuotaExceeded);
    Stream::open(&site, EVENTS, &bearer(&token(OLD, json!({ "sub": "bob" })))).await;
    assert_eq!(crate::limits::reached_limits(&site).await, [""; 0]);
    assert_eq!(phone().await.1.reason_code, ConnectAckReason::Success);
    drop(mqtt);
    soon(async { while consume().await != 201 {} }).await;
}

#[test]
fn mistakes_in_the_settings_are_refused() {
    let valid = settings("mistakes", OLD, "");
    for (settings, reason) in [
        (valid.replace("HS256", "none"), "the algorithm must be"),
        (valid.replace("HS256", "HS512"), "at least 64 bytes"),
        (valid.replace("HS256", "ES256"), "public P-256 keys"),
        (valid.replace("name = 'backend'", "name = 'jwt:ann'"), "reserved"),
        (valid.replace("'login'", "'other'") + &valid, "its own `name`"),
        (valid.clone() + "name = 'a:b'", "letters, digits"),
        (valid.clone() + "subscribe = 'owner = :sub AND'", "`subscribe` is invalid"),
        (valid.clone() + "claims = { team = 'group' }", "no right uses"),
        (valid.clone() + "optional_claims = ['team']", "no right uses"),
        (valid.clone() + "subscribe = 't = :t'\noptional_claims = ['t']\nuser_claims = ['t']", "cannot be optional"),
        (valid.repeat(2) + "user_claims = ['tenant']", "the same `user_claims`"),
    ] {
        let error = toml::from_str::<GatewayConfig>(&settings).unwrap().check_files().unwrap_err().to_string();
        assert!(error.contains(reason) && !error.contains(OLD), "{error}");
    }
}

#[tokio::test]
async fn only_a_token_gives_the_name_of_a_subject() {
    let listener = "[[listeners]]\naddress = '127.0.0.1:0'\nanonymous = true\ntrust_user_names = true";
    let site = Site::with(&settings("names", OLD, listener)).await;
    for (name, expected) in [("ann", ConnectAckReason::Success), ("jwt:ann", ConnectAckReason::NotAuthorized)] {
        let mut mqtt = Client::over(tokio::net::TcpStream::connect(site.gateway.listeners()[0].1).await.unwrap());
        mqtt.send(Connect { username: Some(name.into()), clean_start: true, ..Connect::default() }).await;
        assert!(matches!(mqtt.next().await, Packet::ConnectAck(ack) if ack.reason_code == expected), "{name}");
    }
}
