//! `GET /`: the dashboard, which shows the state of the broker and its network.
//!
//! It is one self-contained document, the same for every user, and fetches its data with the viewer's token. Its
//! sources are in `crates/gateway/page`.

use axum::http::header::{self, HeaderName};
use axum::response::IntoResponse;
use data_encoding::BASE64;
use sha2::{Digest, Sha256};
use std::sync::LazyLock;

/// The files form one module. Functions are hoisted, but a constant must precede its use.
const SOURCES: &str = concat!(
    include_str!("../../page/dom.js"),
    include_str!("../../page/words.js"),
    include_str!("../../page/meters.js"),
    include_str!("../../page/verbatim.js"),
    include_str!("../../page/ask.js"),
    include_str!("../../page/session.js"),
    include_str!("../../page/internal.js"),
    include_str!("../../page/network.js"),
    include_str!("../../page/trouble.js"),
    include_str!("../../page/rates.js"),
    include_str!("../../page/resources.js"),
    include_str!("../../page/backlog.js"),
    include_str!("../../page/replicas.js"),
    include_str!("../../page/regions.js"),
    include_str!("../../page/fleet.js"),
    include_str!("../../page/places.js"),
    include_str!("../../page/labels.js"),
    include_str!("../../page/map.js"),
    include_str!("../../page/chosen.js"),
    include_str!("../../page/covering.js"),
    include_str!("../../page/filter.js"),
    include_str!("../../page/trace.js"),
    include_str!("../../page/durable.js"),
    include_str!("../../page/tables.js"),
    include_str!("../../page/main.js"),
);

static SCRIPT: LazyLock<String> = LazyLock::new(|| compact(SOURCES));
static STYLE: LazyLock<String> =
    LazyLock::new(|| compact(include_str!("../../page/style.css")).replace(": ", ":").replace("; ", ";"));
static PAGE: LazyLock<String> = LazyLock::new(|| {
    compact(include_str!("../../page/page.html")).replace("{{STYLE}}", &STYLE).replace("{{SCRIPT}}", &SCRIPT)
});

/// Removes the indentation, the empty lines and the lines of comments.
fn compact(source: &str) -> String {
    let mut compacted = String::new();
    let mut lines = source.lines().map(str::trim);
    while let Some(line) = lines.next() {
        if line == "/**" {
            lines.find(|line| line.ends_with("*/"));
        } else if !(line.is_empty() || line.starts_with("//") || (line.starts_with("/*") && line.ends_with("*/"))) {
            compacted.extend([line, "\n"]);
        }
    }
    compacted
}

/// The Content Security Policy allows only this script and style, and requests to this gateway. Even if a user-chosen
/// name were injected into the page, it could not run.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let hash = |text: &str| BASE64.encode(&Sha256::digest(text));
    format!(
        "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; connect-src 'self'; img-src data:; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
        hash(&SCRIPT),
        hash(&STYLE)
    )
});

pub(crate) async fn page() -> impl IntoResponse {
    let headers: [(HeaderName, &str); 5] = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, &POLICY),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    (headers, PAGE.as_str())
}
