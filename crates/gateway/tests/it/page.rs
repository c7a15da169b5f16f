//! `GET /`: the dashboard.

use crate::site::{Site, user};
use data_encoding::BASE64;
use sha2::{Digest, Sha256};

/// Returns the text between two tags.
fn between<'a>(page: &'a str, before: &str, after: &str) -> &'a str {
    let (_, rest) = page.split_once(before).expect(before);
    rest.split_once(after).expect(after).0
}

#[tokio::test]
async fn dashboard_is_public_and_has_a_strict_csp() {
    let site = Site::with(&user("ann", "ann's")).await;
    let page = site.call("GET /", "", "").await;
    assert_eq!((page.status, &page.headers["content-type"]), (200, &"text/html; charset=utf-8".parse().unwrap()));
    let policy = page.headers["content-security-policy"].to_str().unwrap();
    let rules: Vec<&str> = policy.split("; ").collect();
    let hash = |text: &str| BASE64.encode(&Sha256::digest(text));
    let script = between(&page.body, "<script type=\"module\">", "</script>");
    let style = between(&page.body, "<style>", "</style>");
    for rule in [
        "default-src 'none'",
        &format!("script-src 'sha256-{}'", hash(script)),
        &format!("style-src 'sha256-{}'", hash(style)),
        "connect-src 'self'",
        "frame-ancestors 'none'",
        "require-trusted-types-for 'script'",
    ] {
        assert!(rules.contains(&rule), "{rule} is not in {policy}");
    }
    for other in ["src=\"", "href=\"http", "@import", "url("] {
        assert!(!page.body.contains(other), "the page needs nothing else, and has {other}");
    }
    assert!(page.body.len() < 100_000, "{} bytes", page.body.len());
}
