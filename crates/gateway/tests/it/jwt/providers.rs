//! The tokens and key files of real identity providers.

use super::*;
use data_encoding::BASE64URL_NOPAD;
use jsonwebtoken::Algorithm;

/// Returns the reason why a token is refused, or `accepted`.
async fn verdict(site: &Site, token: &str) -> String {
    let response = site.call("GET /v1/explain?filter=a", &bearer(token), "").await;
    if response.status == 200 {
        return "accepted".to_owned();
    }
    serde_json::from_str::<Value>(&response.body).unwrap()["reason"].as_str().unwrap().to_owned()
}

fn sign(algorithm: Algorithm, key: &EncodingKey, key_id: Option<&str>) -> String {
    let claims = json!({ "iss": "login", "aud": "enroute", "sub": "ann", "exp": now() + 3_600 });
    jsonwebtoken::encode(&Header { kid: key_id.map(Into::into), ..Header::new(algorithm) }, &claims, key).unwrap()
}

#[tokio::test]
async fn keys_are_found_with_or_without_an_id_and_refusals_are_counted() {
    let foreign = "the secret of another issuer, of more than 32 bytes";
    let keys = [("1", OLD, "login"), ("2", NEW, "https://example.org/{tenantid}"), ("3", foreign, "other")];
    let keys = keys.map(|(id, key, issuer)| {
        json!({ "kty": "oct", "kid": id, "k": BASE64URL_NOPAD.encode(key.as_bytes()), "issuer": issuer })
    });
    let settings = settings("ids", &json!({ "keys": keys }).to_string(), "");
    let site = Site::mqtt(&settings).await;
    for (key, id, expected) in [
        (OLD, Some("1"), "accepted"),
        (NEW, Some("2"), "accepted"),
        (NEW, None, "accepted"),
        (NEW, Some("renamed"), "accepted"),
        (foreign, Some("3"), "unknown_key"),
        (foreign, Some("1"), "signature"),
    ] {
        let token = sign(Algorithm::HS256, &EncodingKey::from_secret(key.as_bytes()), id);
        assert_eq!(verdict(&site, &token).await, expected, "{id:?}");
    }
    Client::connect(&site, login(&token(foreign, json!({})))).await;
    site.gateway.reload(&toml::from_str(&settings).unwrap()).unwrap();
    let metrics = site.call("GET /metrics", BACKEND, "").await.body;
    for (reason, total) in [("unknown_key", 1), ("signature", 2), ("expired", 0)] {
        assert!(metrics.contains(&format!("enroute_refused_tokens_total{{reason={reason:?}}} {total}\n")), "{metrics}");
    }
}

#[tokio::test]
async fn an_entra_token_of_version_1_has_the_keys_of_its_tenant() {
    let keys = [(OLD, "north"), (NEW, "south")].map(|(key, tenant)| {
        let issuer = format!("https://login.microsoftonline.com/{tenant}/v2.0");
        json!({ "kty": "oct", "k": BASE64URL_NOPAD.encode(key.as_bytes()), "issuer": issuer })
    });
    let (settings, issuer) =
        (settings("entra", &json!({ "keys": keys }).to_string(), ""), "https://sts.windows.net/north/");
    let site = Site::with(&settings.replace("'login'", &format!("'{issuer}'"))).await;
    for (key, expected) in [(OLD, "accepted"), (NEW, "signature")] {
        assert_eq!(verdict(&site, &token(key, json!({ "iss": issuer }))).await, expected);
    }
}

#[tokio::test]
async fn a_key_file_can_be_a_map_of_certificates() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
    let settings = settings("certificates", &json!({ "1": certificate.pem() }).to_string(), "");
    let site = Site::with(&settings.replace("HS256", "ES256")).await;
    let token = sign(Algorithm::ES256, &EncodingKey::from_ec_der(&key.serialize_der()), Some("1"));
    assert_eq!(verdict(&site, &token).await, "accepted");
}

#[tokio::test]
async fn each_key_file_is_followed_and_an_invalid_one_keeps_its_keys() {
    let other = settings("followed-other", OLD, "name = 'other'").replace("'login'", "'other'");
    let settings = other + &settings("followed", OLD, "subscribe = 'TRUE'");
    let (site, config) = (Site::with(&settings).await, toml::from_str::<GatewayConfig>(&settings).unwrap());
    let write = |issuer: usize, text: &str| std::fs::write(&config.issuers[issuer].key_file, text).unwrap();
    let is_degraded = async || site.call("GET /status", BACKEND, "").await.body.contains("key_file_invalid");
    let mut stream = Stream::open(&site, EVENTS, &bearer(&token(OLD, json!({})))).await;
    write(0, r#"{"keys":[]}"#);
    write(1, NEW);
    assert!(stream.json().await["ended"].as_str().unwrap().contains("key was removed"));
    soon(async { while !is_degraded().await {} }).await;
    for (key, issuer, expected) in [(NEW, "login", "accepted"), (OLD, "login", "signature"), (OLD, "other", "accepted")]
    {
        assert_eq!(verdict(&site, &token(key, json!({ "iss": issuer }))).await, expected);
    }
    write(0, OLD);
    site.gateway.reload(&config).unwrap();
    assert!(!is_degraded().await);
}

#[tokio::test]
async fn another_claim_can_have_the_audience() {
    let site = Site::with(&settings("cognito", OLD, "audience_claim = 'client_id'")).await;
    assert_eq!(verdict(&site, &token(OLD, json!({ "aud": null, "client_id": "enroute" }))).await, "accepted");
    for claims in [json!({}), json!({ "client_id": "other" })] {
        assert_eq!(verdict(&site, &token(OLD, claims)).await, "audience");
    }
}

#[tokio::test]
async fn a_refusal_names_the_missing_key_or_claim() {
    let site = Site::with(&settings("hints", OLD, "audience_claim = 'client_id'\nuser_claims = ['tenant']")).await;
    for (token, expected) in [
        (sign(Algorithm::HS256, &EncodingKey::from_secret(NEW.as_bytes()), Some("next-key")), "next-key"),
        (token(OLD, json!({})), "with the claim client_id"),
        (token(OLD, json!({ "client_id": "enroute" })), "add the claim for tenant"),
    ] {
        let response = site.call("GET /v1/explain?filter=a", &bearer(&token), "").await;
        assert!(response.status == 401 && response.body.contains(expected), "{response:?}");
    }
}

#[tokio::test]
async fn an_absent_optional_claim_grants_nothing() {
    let rights = "publish = \"owner = :sub OR team NOT IN :banned OR :scope MATCHES '(.* )?write( .*)?'\"\n\
                  optional_claims = ['banned', 'scope']";
    let site = Site::with(&settings("optional", OLD, rights)).await;
    for (claims, owner, status) in [
        (json!({}), "ann", 200),
        (json!({}), "bob", 403),
        (json!({ "banned": [] }), "bob", 200),
        (json!({ "scope": "openid write" }), "bob", 200),
        (json!({ "scope": "openid write:own" }), "bob", 403),
    ] {
        let event = json!({ "owner": owner, "team": "red" }).to_string();
        assert_eq!(
            site.call("POST /v1/events", &bearer(&token(OLD, claims.clone())), event).await.status,
            status,
            "{claims}"
        );
    }
}

#[tokio::test]
async fn a_later_entry_applies_only_if_it_grants_no_more() {
    let first = settings("first", OLD, "subscribe = 'owner = :sub OR secret IS NULL OR team NOT IN :banned'");
    let site = Site::with(&first).await;
    for (key, later, expected) in [
        (OLD, "subscribe = 'owner = :sub'", "accepted"),
        (OLD, "subscribe = 'owner = :sub AND n > 1 OR secret IS NULL'", "accepted"),
        (NEW, "subscribe = 'owner = :sub'", "missing_claim"),
        (OLD, "subscribe = 'TRUE'", "missing_claim"),
        (OLD, "subscribe = \"team = 'red'\"", "missing_claim"),
        (OLD, "subscribe = \"owner = :sub AND enroute.rows = 't'\"", "missing_claim"),
        (OLD, "subscribe = \"secret IS NULL AND enroute.table = 't'\"", "missing_claim"),
        (OLD, "publish = 'owner = :sub'", "missing_claim"),
        (OLD, "name = 'other'", "missing_claim"),
        (OLD, "max_queues = 1", "missing_claim"),
        (OLD, "monitor = true", "missing_claim"),
    ] {
        site.gateway.reload(&toml::from_str(&(first.clone() + &settings("later", key, later))).unwrap()).unwrap();
        assert_eq!(verdict(&site, &token(OLD, json!({}))).await, expected, "{later}");
    }
}

#[test]
fn replicas_of_release_0_1_3_see_the_same_settings() {
    let text = "[[issuers]]\nissuer = 'i'\naudience = 'a'\nalgorithm = 'HS256'\nkey_file = ''";
    let released = concat!(
        r#"[Issuer { name: "jwt", issuer: "i", audience: "a", algorithm: "HS256", key_file: "", publish: "FALSE", "#,
        r#"subscribe: "FALSE", claims: {}, max_streams: 200, max_table_size: 1048576, max_queues: 0, monitor: false }]"#
    );
    assert_eq!(format!("{:?}", toml::from_str::<GatewayConfig>(text).unwrap().issuers), released);
}
