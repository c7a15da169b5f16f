//! Brokers, publishers and subscribers as separate processes.

use crate::support::{Broker, JANUARY, Running, TempDir, enroute, run};

#[test]
fn an_event_goes_from_shell_to_shell() {
    let there = Broker::start(&[]);
    let here = Broker::start(&["--peer", there.plain_address()]);
    let mut subscriber = there.subscriber(&["a >= 2 and kind = 'x'", "--count", "2"]);
    let input = "{\"kind\":\"x\",\"a\":1}\n{\"kind\":\"x\",\"a\":2,\"b\":{\"c\":1.5}}\n\n{\"kind\":\"y\",\"a\":3}\n{\"kind\":\"x\",\"a\":4}";
    let published = here.run(&["pub"], input).succeeds();
    assert!(published.stderr.contains("published 4 events"), "{}", published.stderr);
    assert!(published.stderr.contains(", sent to other brokers 2 times"), "{}", published.stderr);
    assert_eq!(published.stdout, "");
    assert_eq!(subscriber.line(), r#"{"a":2,"b.c":1.5,"kind":"x"}"#);
    assert_eq!(subscriber.line(), r#"{"a":4,"kind":"x"}"#);
    let ended = subscriber.end();
    assert_eq!((ended.code, ended.stdout.lines().count()), (Some(0), 2));
}

#[test]
fn status_shows_merging_and_filter_attributes() {
    let scratch = TempDir::new("merging");
    let file = scratch.write("merging.toml", "merge = true\nmerge_filters = 50\nmerge_false_interest = 0.02\n");
    let broker = Broker::start(&["--config", &file]);
    let text = broker.run(&["status", "--details"], "").stdout;
    let merging = "at most 50 filters and 2.0 % false positives; no estimate yet; 0 of 0 events unmatched";
    assert!(text.contains(merging), "{text}");
    let mut subscribers: Vec<Running> =
        (1..4).map(|n| broker.subscriber(&[&format!("dest = '{n}' and delay >= {}", 10 * (n % 2))])).collect();
    broker.run(&["pub"], "{\"dest\":\"2\",\"delay\":7}\n").succeeds();
    assert_eq!(subscribers[1].line(), r#"{"delay":7,"dest":"2"}"#);

    let text = broker.run(&["status", "--details"], "").stdout;
    let words: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
    for line in ["attribute filters predicates depth", "delay 3 2 2", "dest 3 3 1"] {
        assert!(words.contains(&line.split(' ').collect()), "{line}: {text}");
    }
    assert!(text.contains("3 distinct clauses, 3 top-level, merged into 2"), "{text}");
}

#[test]
fn a_month_from_a_compressed_file() {
    let there = Broker::start(&[]);
    let here = Broker::start(&["--peer", &there.address]);
    let subscriber = there.subscriber(&[
        "kind='flight' and dest='SFO' and dep_delay>=60 and time_hour < TIMESTAMP '2013-02-02T00:00:00Z'",
        "--count",
        "31",
    ]);
    let published = here.run(&["pub", "--time", "time_hour", JANUARY], "").succeeds();
    assert!(published.stderr.contains("published 29,230 events"), "{}", published.stderr);
    assert!(published.stderr.contains(", sent to other brokers 31 times"), "{}", published.stderr);
    let ended = subscriber.end();
    assert_eq!((ended.code, ended.stdout.lines().count()), (Some(0), 31));
}

#[test]
fn bad_lines_are_reported_by_number_and_skipped() {
    let broker = Broker::start(&[]);
    let subscriber = broker.subscriber(&["a = 1", "--count", "2"]);
    let input = "{\"a\":1}\nnonsense\n\n{\"a\":1,\"a\":2}\n{\"a\":1,\"big\":123456789012345678901234567890}\n";
    let published = broker.run(&["pub", "-"], input);
    assert_eq!(published.code, Some(1));
    for part in ["error: line 2: ", "error: line 4: ", "warning: ", "line 5", "published 2 events", "2 errors"] {
        assert!(published.stderr.contains(part), "{part}: {}", published.stderr);
    }
    subscriber.end().succeeds();
}

#[test]
fn strict_stops_at_the_first_bad_line() {
    let broker = Broker::start(&[]);
    let input = "{\"a\":1}\n{\"a\":123456789012345678901234567890}\n{\"a\":1}\nnonsense\n";
    let published = broker.run(&["pub", "--strict"], input).fails("error: line 2: ");
    assert!(!published.stderr.contains("line 4"), "{}", published.stderr);
    assert!(published.stderr.contains("published 1 event in"), "{}", published.stderr);
}

#[test]
fn unadvertised_events_are_refused() {
    let broker = Broker::start(&[]);
    let input = "{\"kind\":\"x\"}\n{\"kind\":\"y\"}\n";
    let published = broker.run(&["pub", "--advertise", "kind = 'x'"], input).fails("error: line 2: ");
    assert!(published.stderr.contains("advertise"), "{}", published.stderr);
}

#[test]
fn full_output_names_the_subscriptions() {
    let broker = Broker::start(&[]);
    let mut subscriber = broker.subscriber(&["a = 1", "a < 5", "a = 2", "--full", "--count", "1"]);
    subscriber.wait_until_subscribed();
    subscriber.wait_until_subscribed();
    broker.run(&["pub"], "{\"a\":1}").succeeds();
    let full: serde_json::Value = serde_json::from_str(&subscriber.line()).unwrap();
    assert!(full["id"].as_str().unwrap().starts_with(&broker.id), "{full}");
    assert_eq!(full["subscriptions"], serde_json::json!(["1", "2"]));
    assert_eq!(full["attributes"], serde_json::json!({ "a": 1 }));
    assert_eq!(full["payload"], "");
}

#[test]
fn timeout_fails_only_with_a_pending_count() {
    let broker = Broker::start(&[]);
    // On a busy machine, the time may be over before the subscription is confirmed.
    broker.run_until_timeout(&["sub", "a = 1"]).succeeds();
    broker.run_until_timeout(&["sub", "a = 1", "--count", "1"]).fails("error: timed out after 0 of 1 events");
}

#[test]
fn unreachable_broker_is_an_error() {
    for command in [&["sub", "a = 1"][..], &["pub"], &["advertise", "a = 1"], &["status"]] {
        // Nothing listens on loopback port 1.
        let ended = run(&[command, &["--broker", "/ip4/127.0.0.1/tcp/1"]].concat(), "");
        assert_eq!(ended.code, Some(1), "{command:?}: {}", ended.stderr);
        assert!(ended.stderr.starts_with("error: ") && ended.stderr.contains("hint: "), "{}", ended.stderr);
    }
    assert_eq!(run(&["status", "--broker", "nonsense"], "").code, Some(2));
}

#[test]
fn the_broker_comes_from_the_environment() {
    let broker = Broker::start(&[]);
    let output = enroute(&["status", "--json"]).env("ENROUTE_BROKER", &broker.address).output().unwrap();
    assert_eq!(output.status.code(), Some(0));
    let status: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(status["broker"]["id"], broker.id);
}

#[test]
fn status_shows_neighbours_and_interest() {
    let there = Broker::start(&[]);
    let here = Broker::start(&["--peer", &there.address]);
    let _subscriber = there.subscriber(&["a > 1", "a > 2"]);
    // A publication waits until the brokers know of each other.
    here.run(&["pub"], "{\"a\":2}").succeeds();
    let status = here.run(&["status"], "").succeeds();
    for part in [&*format!("({}) is healthy\n", here.id), &there.id, "\nlinks\n", "published      1\n", " 127.0.0.1:"] {
        assert!(status.stdout.contains(part), "{part}: {}", status.stdout);
    }
    let json = here.status();
    assert_eq!(json["broker"]["links"][0]["neighbour"], there.id);
    assert_eq!(json["broker"]["links"][0]["events_sent"], 1);
    assert_eq!(json["health"], serde_json::json!({ "state": "healthy", "problems": [] }));
    here.run(&["status", "--check"], "").succeeds();
}

#[test]
fn a_degraded_broker_fails_only_the_check() {
    let broker = Broker::start(&["--peer", "127.0.0.1:1"]);
    for (options, code) in [(&[][..], 0), (&["--json"], 0), (&["--check"], 1), (&["--check", "--json"], 1)] {
        let status = broker.run(&[&["status"], options].concat(), "");
        assert_eq!(status.code, Some(code), "{options:?}: {}", status.stderr);
        assert!(status.stdout.contains("degraded") && status.stdout.contains("peer_unreachable"), "{}", status.stdout);
    }
}

#[test]
fn a_data_directory_serves_one_broker_at_a_time() {
    let scratch = TempDir::new("locked");
    let data = scratch.path("data");
    let _broker = Broker::start(&["--data-dir", &data]);
    let second = run(&["run", "--listen", "/ip4/127.0.0.1/tcp/0", "--data-dir", &data], "");
    assert_eq!((second.code, second.stdout.as_str()), (Some(1), ""));
    assert!(second.stderr.contains(&data) && second.stderr.contains("in use"), "{}", second.stderr);
}

#[test]
fn a_configuration_starts_a_broker_too() {
    let scratch = TempDir::new("run-config");
    let file = scratch.write("enroute.toml", "listen = ['/ip4/127.0.0.1/tcp/0']\nkeep_alive = '500ms'\n");
    let broker = Broker::of(Running::start(&["run", "--config", &file]));
    assert!(broker.address.starts_with("/ip4/127.0.0.1/tcp/"));
}

#[cfg(unix)]
#[test]
fn signals_end_everything_cleanly() {
    let broker = Broker::start(&[]);

    let endless = broker.subscriber(&["a"]);
    endless.interrupt();
    assert_eq!(endless.end().code, Some(0), "it has all that came");
    let interrupted = broker.subscriber(&["a", "--count", "1"]);
    interrupted.interrupt();
    assert_eq!(interrupted.end().code, Some(130));

    let mut advertiser = Running::start(&["advertise", "a", "--broker", &broker.address]);
    advertiser.wait_for_message("advertised");
    advertiser.interrupt();
    advertiser.end().succeeds();

    // The delivery proves that the publisher has read all its input and is waiting for more.
    let mut subscriber = broker.subscriber(&["a", "--count", "1"]);
    let mut publisher = Running::start(&["pub", "--broker", &broker.address]);
    publisher.write("{\"a\":true}\n");
    assert_eq!(subscriber.line(), r#"{"a":true}"#);
    publisher.interrupt();
    publisher.wait_for_message("published 1 event in");
    assert_eq!(publisher.end().code, Some(130), "its input has not ended");

    broker.running.interrupt();
    broker.running.end().succeeds();
    let terminated = Broker::start(&[]);
    terminated.running.signal("TERM");
    terminated.running.end().succeeds();
}

#[test]
fn a_subscriber_outlives_its_broker() {
    let scratch = TempDir::new("restart");
    let data = scratch.path("data");
    let broker = Broker::start(&["--data-dir", &data]);
    let (id, listen) = (broker.id.clone(), broker.plain_address().to_owned());
    let mut subscriber = broker.subscriber(&["a = 1", "--count", "2"]);
    run(&["pub", "--broker", &listen], "{\"a\":1,\"n\":1}").succeeds();
    assert_eq!(subscriber.line(), r#"{"a":1,"n":1}"#);

    broker.running.kill();
    subscriber.wait_for_message("trying again");
    let broker = Broker::start_at(&listen, &["--data-dir", &data, "--name", "hub"]);
    assert_eq!(broker.id, id);
    subscriber.wait_for_message(&format!("connected again, to broker hub ({id})"));
    subscriber.wait_for_message("subscribed (subscription 1)");
    run(&["pub", "--broker", &listen], "{\"a\":1,\"n\":2}").succeeds();
    assert_eq!(subscriber.line(), r#"{"a":1,"n":2}"#);
    subscriber.end().fails("the connection was lost");
}

#[test]
fn a_publisher_outlives_its_broker_and_loses_no_line() {
    let broker = Broker::start(&[]);
    let listen = broker.plain_address().to_owned();
    let mut publisher = Running::start(&["pub", "--broker", &listen]);
    let mut subscriber = broker.subscriber(&["n > 0"]);
    publisher.write("{\"n\":1}\n");
    assert_eq!(subscriber.line(), "{\"n\":1}");
    broker.running.kill();
    publisher.wait_for_message("trying again");
    publisher.write("{\"n\":2}\n{\"n\":3}\n");
    let _broker = Broker::start_at(&listen, &[]);
    publisher.wait_for_message("connected again");
    publisher.write("{\"n\":4}\n");
    let ended = publisher.end().succeeds();
    assert!(ended.stderr.contains("published 4 events"), "{}", ended.stderr);
}

#[test]
fn a_file_does_not_wait_for_a_broker_for_ever() {
    let scratch = TempDir::new("gives-up");
    let file = scratch.write("events.jsonl", &"{\"n\":1}\n".repeat(100_000));
    let broker = Broker::start(&[]);
    let mut subscriber = broker.subscriber(&["n > 0"]);
    let mut publisher = Running::start(&["pub", "--rate", "100", "--broker", &broker.address, &file]);
    assert_eq!(subscriber.line(), "{\"n\":1}");
    broker.running.kill();
    publisher.wait_for_message("trying again");
    publisher.end().fails("no broker was reachable for 30 s");
}

#[test]
fn first_reachable_broker_is_used() {
    let broker = Broker::start(&[]);
    let port = broker.plain_address().rsplit('/').next().unwrap();
    let there = format!("localhost:{port}");
    // Nothing listens on loopback port 1.
    let by_flag = run(&["status", "--json", "--broker", "127.0.0.1:1", "--broker", &there], "");
    let by_variable = enroute(&["status", "--json"]).env("ENROUTE_BROKER", format!("127.0.0.1:1,{there}")).output();
    for text in [by_flag.stdout, String::from_utf8(by_variable.unwrap().stdout).unwrap()] {
        let status: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(status["broker"]["id"], broker.id);
    }
}

/// Starts a subscriber whose standard output is not read yet.
fn unread_subscriber(broker: &Broker, filter: &str) -> Running {
    let mut subscriber = Running::start_unread(&["sub", filter, "--broker", &broker.address]);
    subscriber.read_messages();
    subscriber.wait_until_subscribed();
    subscriber
}

#[test]
fn a_subscriber_whose_reader_pauses_stays_connected_and_loses_nothing() {
    // More than a pipe and the program's own queue hold.
    const EVENTS: usize = 3000;
    let broker = Broker::start(&[]);
    let mut subscriber = unread_subscriber(&broker, "n >= 0");
    let text = "x".repeat(1000);
    let events: String = (0..EVENTS).map(|n| format!("{{\"n\":{n},\"text\":\"{text}\"}}\n")).collect();
    broker.run(&["pub"], events).succeeds();
    subscriber.read_output();
    for n in 0..EVENTS {
        assert!(subscriber.line().starts_with(&format!("{{\"n\":{n},")), "{n}");
    }

    let mut paused = unread_subscriber(&broker, "n >= 0");
    let events = format!("{{\"n\":1,\"text\":\"{text}\"}}\n").repeat(EVENTS);
    broker.run(&["pub"], events).succeeds();
    broker.running.kill();
    // It still notices the disconnect.
    paused.wait_for_message("trying again");
}

#[test]
fn a_subscriber_whose_reader_goes_away_ends() {
    let broker = Broker::start(&[]);
    let mut subscriber = unread_subscriber(&broker, "a");
    // Nothing is published, so no write can fail.
    subscriber.close_output();
    let ended = subscriber.end().succeeds();
    assert!(!ended.stderr.contains("error"), "{}", ended.stderr);
}

#[test]
fn the_log_is_json_if_asked() {
    let mut broker = Running::start(&["run", "--listen", "/ip4/127.0.0.1/tcp/0", "--log-format", "json", "-v"]);
    broker.line();
    let line = broker.wait_for_message("{");
    let entry: serde_json::Value = serde_json::from_str(&line).unwrap();
    assert!(entry["level"].is_string(), "{entry}");
}

#[test]
#[cfg(unix)]
fn events_are_printed_while_a_broker_keeps_the_subscriptions_waiting() {
    let (there, publishes) =
        (Broker::start(&[]), |broker: &Broker| Running::start(&["pub", "--broker", &broker.address]));
    let here = Broker::start(&["--peer", &there.address]);
    // Each broker has a publisher, so each needs the other's subscriptions.
    let (mut sees_there, mut sees_here) = (there.subscriber(&["n = 0"]), here.subscriber(&["n = 0"]));
    let (mut from_there, mut from_here) = (publishes(&there), publishes(&here));
    from_there.write("{\"n\":0}\n");
    sees_here.line();
    from_here.write("{\"n\":0}\n");
    sees_here.line();
    sees_there.line();

    there.running.signal("STOP");
    let subscriber = Running::start(&["sub", "--broker", &here.address, "n = 1", "n = 2", "--count", "1"]);
    let placed = || here.status()["broker"]["subscriptions"].as_u64().unwrap();
    assert!((0..1_000).any(|_| placed() == 3), "the subscriptions are placed");
    from_here.write("{\"n\":2}\n");
    let ended = subscriber.end();
    assert_eq!((ended.code, ended.stdout.as_str()), (Some(0), "{\"n\":2}\n"));
    assert!(!ended.stderr.contains("subscription"), "{}", ended.stderr);
    there.running.signal("CONT");
}
