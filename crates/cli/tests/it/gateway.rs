//! `enroute run --http`.

#[cfg(unix)]
use crate::manual::{blocks, page, run_examples, section};
use crate::support::{Broker, Running, TempDir, run};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

/// Sends a request such as `GET /path`, and returns the whole response.
pub(crate) fn ask(address: &str, line: &str, body: &str) -> String {
    ask_with(address, line, "", body)
}

/// As [`ask`], with further header lines.
pub(crate) fn ask_with(address: &str, line: &str, headers: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    let length = body.len();
    let head = format!("{line} HTTP/1.1\r\nhost: {address}\r\ncontent-length: {length}\r\nconnection: close\r\n");
    stream.write_all(format!("{head}{headers}\r\n{body}").as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

fn post(address: &str, body: &str) -> String {
    ask(address, "POST /v1/events", body)
}

/// Returns the address of a broker's gateway.
fn gateway(broker: &mut Broker) -> String {
    broker.running.line().strip_prefix("gateway http://").unwrap().to_owned()
}

#[cfg(unix)]
#[test]
fn posted_events_reach_subscribers() {
    let mut broker = Broker::start(&["--http", "127.0.0.1:0"]);
    let gateway = gateway(&mut broker);
    let mut subscriber = broker.subscriber(&["n > 1"]);
    let answer = post(&gateway, "{\"n\":1}\n{\"n\":2}\n");
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains(r#""published":2"#), "{answer}");
    assert_eq!(subscriber.line(), r#"{"n":2}"#);
    broker.running.interrupt();
    broker.running.end().succeeds();
}

#[test]
fn an_idempotency_key_and_a_trace_context_survive_a_killed_broker() {
    const TRACEPARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let scratch = TempDir::new("http-key");
    let start = || Broker::start(&["--http", "127.0.0.1:0", "--data-dir", &scratch.path("data")]);
    let publish = |gateway: &str| {
        let headers = format!("idempotency-key: 1\r\ntraceparent: {TRACEPARENT}\r\n");
        let response = ask_with(gateway, "POST /v1/events", &headers, r#"{"n":1}"#);
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        response.split_once("\r\n\r\n").unwrap().1.to_owned()
    };
    let mut broker = start();
    broker.run(&["durable", "create", "all", "n > 0"], "").succeeds();
    let first = publish(&gateway(&mut broker));
    broker.running.kill();

    let mut broker = start();
    let gateway = gateway(&mut broker);
    assert_eq!(publish(&gateway), first);
    let traced = |n| format!("{{\"n\":{n},\"traceparent\":\"{TRACEPARENT}\"}}\n");
    broker.run(&["pub", "--durable"], traced(2)).succeeds();
    let waiting = ask(&gateway, "GET /v1/durable/all/events", "");
    assert_eq!(waiting.matches(&format!(r#"}},"traceparent":"{TRACEPARENT}""#)).count(), 2, "{waiting}");
    let printed = broker.run(&["sub", "--durable", "all", "--count", "2"], "").succeeds();
    assert_eq!(printed.stdout, traced(1) + &traced(2));
}

#[test]
fn gateway_table_configures_the_gateway() {
    let scratch = TempDir::new("gateway");
    let file = scratch.write("enroute.toml", "listen = ['127.0.0.1:0']\n\n[gateway]\nhttp = '127.0.0.1:0'\n");
    let mut broker = Broker::of(Running::start(&["run", "--config", &file]));
    assert!(post(&gateway(&mut broker), "{}").contains("receipts"));
    let check = run(&["config", "check", &scratch.write("bad.toml", "mesh = true\n[gateway]\nhtp = 'x'\n")], "");
    assert!(check.code == Some(1) && check.stderr.contains("line 3") && check.stderr.contains("http"), "{check:?}");
}

#[test]
fn the_check_sees_a_gateway_that_is_open_to_others() {
    let scratch = TempDir::new("open");
    let user = run(&["token", "ann"], "").stdout;
    for protocol in ["http", "mqtt"] {
        for (more, code) in [("", 1), ("anonymous = true", 0), (user.as_str(), 0)] {
            let file = scratch.write("enroute.toml", &format!("[gateway]\n{protocol} = '0.0.0.0:0'\n{more}"));
            let check = run(&["config", "check", &file], "");
            assert_eq!((check.code, check.stderr.contains("enroute token NAME")), (Some(code), code == 1), "{check:?}");
        }
    }
}

/// A test certificate that expired at the end of 2024, and its key.
const CERTIFICATE: &str = "\
-----BEGIN CERTIFICATE-----
MIIBDTCBwKADAgECAgEBMAUGAytlcDAUMRIwEAYDVQQDDAlsb2NhbGhvc3QwHhcN
MjQwMTAxMDAwMDAwWhcNMjUwMTAxMDAwMDAwWjAUMRIwEAYDVQQDDAlsb2NhbGhv
c3QwKjAFBgMrZXADIQD2lHh1dt5jLcliQEiKqthg0Q8IstUUo4mtj/ZWt5e8paM3
MDUwFAYDVR0RBA0wC4IJbG9jYWxob3N0MB0GA1UdDgQWBBSasBTf6Hqt30S8H96R
aQs9oW4ZlDAFBgMrZXADQQB6wHd2IrD2ImEqblnyNLvvex5Xxbj4WqvsWIWKTIDd
8pIKhNOw0g89PHoRNujmTxssi9V6ZgkJBBAHcoKC77wG
-----END CERTIFICATE-----";
const KEY: &str = "\
-----BEGIN PRIVATE KEY-----
MC4CAQAwBQYDK2VwBCIEIAqDT4hdzLcygC/qPKCMgromwCkYFxwfPE6z3zN+SV5d
-----END PRIVATE KEY-----";

#[test]
fn a_certificate_is_checked_with_the_configuration() {
    let scratch = TempDir::new("certificate");
    let settings =
        "listen = ['127.0.0.1:0']\n[gateway]\nhttp = '127.0.0.1:0'\ncertificate = 'chain.pem'\nkey = 'key.pem'\n";
    let file = scratch.write("enroute.toml", settings);
    let check = |code: i32, reason: &str| {
        let check = run(&["config", "check", &file], "");
        assert!(check.code == Some(code) && check.stderr.contains(reason), "{check:?}");
    };
    check(1, "chain.pem: I/O error: ");
    scratch.write("chain.pem", CERTIFICATE);
    scratch.write("key.pem", KEY);
    check(0, "chain.pem: the certificate expired at 2025-01-01T00:00:00Z");
    // An expired certificate does not prevent a restart.
    let mut broker = Broker::of(Running::start(&["run", "--config", &file]));
    broker.running.wait_for_message("chain.pem: the certificate expired at 2025-01-01T00:00:00Z");
    assert!(broker.running.line().starts_with("gateway https://"));
}

#[test]
fn token_output_creates_a_user() {
    let made = run(&["token", "a\"b"], "");
    let (_, token) = made.stderr.trim_end().rsplit_once(' ').unwrap();
    let scratch = TempDir::new("token");
    let settings = format!("listen = ['127.0.0.1:0']\n[gateway]\nhttp = '127.0.0.1:0'{}", made.stdout);
    let mut broker = Broker::of(Running::start(&["run", "--config", &scratch.write("enroute.toml", &settings)]));
    let gateway = gateway(&mut broker);
    assert!(post(&gateway, "{}").starts_with("HTTP/1.1 401"));
    assert!(ask(&gateway, &format!("POST /v1/events?token={token}"), "{}").starts_with("HTTP/1.1 200"));
    run(&["run", "--listen", "127.0.0.1:0", "--http", "192.0.2.1:0"], "").fails("enroute token NAME");
}

#[cfg(unix)]
#[test]
fn http_manual_and_examples_work() {
    let scratch = TempDir::new("http-manual");
    let mut broker = Broker::start(&["--http", "127.0.0.1:0", "--data-dir", &scratch.path("data")]);
    let gateway = gateway(&mut broker);
    let page = page("clients/http.md");
    run_examples(&page, |command| command.replace("localhost:7480", &gateway));
    let consumers = section(&page, "Consume durably");
    let script = blocks(consumers, "sh")[0].replace("localhost:7480", &gateway);
    let printed = String::from_utf8(Command::new("sh").args(["-c", &script]).output().unwrap().stdout).unwrap();
    assert!(blocks(consumers, "json")[0].split('…').all(|part| printed.contains(part)), "{printed}");
    for (program, file, found) in [
        ("sh", "events.sh", r#""attributes":{"dep_delay":75,"dest":"SFO"}"#),
        ("python3", "events.py", "late: {'dep_delay': 75, 'dest': 'SFO'}"),
        ("python3", "worker.py", "shipped 1\nshipped 2\nshipped 3\nbacklog 0"),
    ] {
        let file = format!("{}/../../examples/http/{file}", env!("CARGO_MANIFEST_DIR"));
        let output = Command::new(program).args([&file, &format!("http://{gateway}")]).output().unwrap();
        assert!(
            output.status.success() && String::from_utf8_lossy(&output.stdout).contains(found),
            "{file}: {output:?}"
        );
    }
}

#[cfg(unix)]
#[test]
fn sighup_applies_users_reports_failures_and_names_what_needs_a_restart() {
    let scratch = TempDir::new("reload");
    let made = run(&["token", "ann"], "");
    let (_, token) = made.stderr.trim_end().rsplit_once(' ').unwrap();
    let settings = "listen = ['127.0.0.1:0']\n[gateway]\nhttp = '127.0.0.1:0'\n";
    let (file, result) = (scratch.write("enroute.toml", settings), scratch.write("result", ""));
    let mut broker = Broker::of(Running::start(&["run", "--config", &file, "--reload-result", &result]));
    let gateway = gateway(&mut broker);

    scratch.write("enroute.toml", &format!("{settings}[[gateway.users]]\nname = 'ann'\ntoken = '{token}'"));
    broker.running.signal("HUP");
    assert!(!broker.running.wait_for_message("reload failed").contains(token));
    assert!(post(&gateway, "{}").starts_with("HTTP/1.1 200"));

    scratch.write("enroute.toml", &format!("mesh = false\n{settings}{}", made.stdout));
    assert!(ask(&gateway, "GET /status", "").contains("reload_failed"));
    broker.running.signal("HUP");
    broker.running.wait_for_message("only after a restart: mesh");
    assert!(post(&gateway, "{}").starts_with("HTTP/1.1 401"));
    let status = ask(&gateway, &format!("GET /status?token={token}"), "");
    assert!(status.starts_with("HTTP/1.1 200") && !status.contains("reload_failed"), "{status}");
    crate::support::until(
        "the result",
        || std::fs::read_to_string(&result).unwrap(),
        |it| it.ends_with("after a restart: mesh\n"),
    );

    scratch.write("enroute.toml", &format!("{settings}{}", made.stdout));
    broker.running.signal("HUP");
    crate::support::until("the result", || std::fs::read_to_string(&result).unwrap(), |it| it == "ok\n");
    broker.running.interrupt();
    broker.running.end().succeeds();
}

#[cfg(unix)]
#[test]
fn sighup_without_a_configuration_file_is_ignored() {
    let mut broker = Broker::start(&[]);
    broker.running.signal("HUP");
    broker.running.wait_for_message("ignoring SIGHUP");
    broker.running.interrupt();
    broker.running.end().succeeds();
}
