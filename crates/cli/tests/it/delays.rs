//! Readers and tables recover when an unreachable source has returned.

use crate::support::{Broker, TempDir, lines, until};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

const TABLES: &str = r#"
    table = [
        { name = "stored", scope = "n > 0", key = "n", since = "start", store = true },
        { name = "volatile", scope = "n > 0", key = "n", since = "start" },
    ]
"#;

/// Reads server-sent events up to one of a type, and returns the last id and the number of messages before it.
fn read_until(gateway: &str, since: &str, kind: &str) -> (String, usize) {
    let mut stream = TcpStream::connect(gateway).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let path = format!("/v1/events?filter=n%3E0&complete&since={since}");
    write!(stream, "GET {path} HTTP/1.0\r\nhost: {gateway}\r\naccept: text/event-stream\r\n\r\n").unwrap();
    let (mut id, mut messages) = (String::new(), 0);
    // Keep-alive comments would otherwise prolong a failing test for ever.
    for line in BufReader::new(stream).lines().take(40).map(Result::unwrap) {
        id = line.strip_prefix("id: ").map_or(id, str::to_owned);
        messages += usize::from(line.contains("attributes"));
        if line.strip_prefix("event: ") == Some(kind) {
            return (id, messages);
        }
    }
    panic!("the stream has no {kind}");
}

#[test]
fn tables_streams_and_health_recover_when_the_events_have_arrived() {
    let scratch = TempDir::new("delays");
    let start_hub = |config: &str| {
        let config = scratch.write("hub.toml", config);
        Broker::start(&["--config", &config, "--data-dir", &scratch.path("hub"), "--http", "127.0.0.1:0"])
    };
    let start_site =
        |hub: &Broker| Broker::start(&["--leaf", hub.plain_address(), "--data-dir", &scratch.path("site")]);
    let hub = start_hub("");
    let (site, mut first) = (start_site(&hub), hub.subscriber(&["n > 0"]));
    site.run(&["pub", "--durable"], lines(1..=2)).succeeds();
    first.line();
    site.running.kill();
    // This stores the source in the hub's log.
    hub.run(&["durable", "create", "other", "n < 0"], "").succeeds();
    hub.running.kill();

    let mut hub = start_hub(TABLES);
    let gateway = hub.running.line().strip_prefix("gateway http://").unwrap().to_owned();
    let snapshot = |table| hub.run(&["live", "--table", table, "--exit-when-ready"], "").stdout;
    let mut replay = hub.subscriber(&["n > 0", "--since", "1h"]);
    until("the gap", || replay.messages_so_far().to_owned(), |messages| messages.contains("unreachable"));
    let (id, _) = read_until(&gateway, "1h", "gap");
    for table in ["stored", "volatile"] {
        until("an incomplete table", || snapshot(table), |output| output.contains("lost"));
    }

    let _site = start_site(&hub);
    replay.wait_for_message("is complete again");
    let (id, messages) = read_until(&gateway, &id, "complete");
    assert_eq!((id.contains('!'), messages), (false, 2));
    for table in ["stored", "volatile"] {
        let output = until("a complete table", || snapshot(table), |output| !output.contains("lost"));
        assert_eq!(output.matches("attributes").count(), 2, "{output}");
    }
    until("no gap", || hub.status()["health"]["problems"].to_string(), |problems| !problems.contains(r#""gap""#));
}

#[test]
fn a_retirement_is_a_loss_and_a_stored_table_recovers_if_the_site_returns() {
    let scratch = TempDir::new("retired");
    let config = scratch.write("hub.toml", TABLES);
    let hub = Broker::start(&["--config", &config, "--data-dir", &scratch.path("hub")]);
    let config = scratch.write("site.toml", "name = 'van'");
    let start_site =
        || Broker::start(&["--config", &config, "--leaf", hub.plain_address(), "--data-dir", &scratch.path("site")]);
    let (site, mut subscriber) = (start_site(), hub.subscriber(&["n > 0"]));
    hub.run(&["durable", "create", "jobs", "n > 1"], "").succeeds();
    site.run(&["pub", "--durable"], lines(1..=1)).succeeds();
    subscriber.line();
    site.running.kill();
    until("an absent site", || hub.run(&["fleet", "list"], "").stdout, |list| list.contains("overdue"));
    hub.run(&["fleet", "retire", "van"], "").succeeds();
    subscriber.wait_for_message("no longer expected");
    let status = hub.run(&["status"], "").stdout;
    assert!(status.split_whitespace().collect::<Vec<_>>().join(" ").contains("the source is broker van ("), "{status}");
    let strict = hub.run(&["sub", "--durable", "jobs", "--fail-on-gap"], "");
    strict.fails("`enroute durable purge jobs`");
    let snapshot = || hub.run(&["live", "--table", "stored", "--exit-when-ready"], "").stdout;
    until("an incomplete table", snapshot, |output| output.contains("lost"));

    let _site = start_site();
    until("a complete table", snapshot, |output| output.contains("attributes") && !output.contains("lost"));
}
