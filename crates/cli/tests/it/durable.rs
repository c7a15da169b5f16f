//! Durable events across killed processes.

use crate::support::{Broker, TempDir, lines, run};

#[test]
fn durable_subscription_survives_killing_both_brokers() {
    let scratch = TempDir::new("durable");
    let [there, here] = ["there", "here"].map(|name| scratch.path(name));
    let subscribers = Broker::start(&["--data-dir", &there]);
    let publishers = Broker::start(&["--data-dir", &here, "--peer", &subscribers.address]);
    let mut subscriber = subscribers.subscriber(&["--durable", "all", "n > 0", "--count", "3"]);
    let publish = |broker: &Broker, input: String| {
        broker.run(&["pub", "--durable", "--producer-id", "import"], input).succeeds().stderr
    };
    publish(&publishers, lines(1..=10));
    for n in 1..=3 {
        assert_eq!(subscriber.line(), format!("{{\"n\":{n}}}"));
    }
    subscriber.end().succeeds();

    let [subscribers_at, publishers_at] = [&subscribers, &publishers].map(|it| it.plain_address().to_owned());
    subscribers.running.kill();
    publishers.running.kill();
    let publishers = Broker::start_at(&publishers_at, &["--data-dir", &here, "--peer", &subscribers_at]);
    let messages = publish(&publishers, lines(1..=20));
    assert!(
        messages.contains("skipping the first 10 records") && messages.contains("published 10 events"),
        "{messages}"
    );
    let subscribers = Broker::start_at(&subscribers_at, &["--data-dir", &there, "--peer", &publishers_at]);
    let rest = subscribers.subscriber(&["--durable", "all", "n > 0", "--count", "17"]).end();
    assert_eq!((rest.code, rest.stdout), (Some(0), lines(4..=20)));

    let durable = |arguments: &[&str]| subscribers.run(&[&["durable"], arguments].concat(), "");
    let listed = durable(&["list"]).stdout;
    assert!(
        listed
            .lines()
            .any(|line| line.split_whitespace().eq(["all", "0", "-", "0", "0", "0", "0", "0", "n", ">", "0"])),
        "{listed}"
    );
    assert_eq!(durable(&["delete", "all"]).code, Some(0));
    assert_eq!(durable(&["delete", "all"]).code, Some(1));
}

#[test]
fn shared_consumers_get_each_event_once() {
    let scratch = TempDir::new("shared");
    let data = scratch.path("data");
    let broker = Broker::start(&["--data-dir", &data]);
    let take = |broker: &Broker, count| {
        broker.subscriber(&["--durable", "all", "--shared", "--max-in-flight", "2", "n > 0", "--count", count])
    };
    let (one, other) = (take(&broker, "40"), take(&broker, "60"));
    broker.run(&["pub", "--durable"], lines(1..=100)).succeeds();
    let (one, other) = (one.end().succeeds(), other.end().succeeds());
    let mut all: Vec<String> = one.stdout.lines().chain(other.stdout.lines()).map(|line| format!("{line}\n")).collect();
    all.sort_by_key(|line| (line.len(), line.clone()));
    assert_eq!(all.concat(), lines(1..=100));
    let address = broker.plain_address().to_owned();
    broker.running.kill();
    let broker = Broker::start_at(&address, &["--data-dir", &data]);
    broker.run(&["pub", "--durable"], lines(101..=101)).succeeds();
    assert_eq!(take(&broker, "1").end().stdout, lines(101..=101));
}

#[test]
fn events_that_a_program_fails_are_redelivered() {
    let scratch = TempDir::new("handled");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    // Only the first run fails.
    let program = format!("mkdir '{}' 2>&- && {{ echo not yet >&2; exit 1; }}; cat", scratch.path("tried"));
    let wanted = ["--durable", "all", "--shared", "--max-in-flight", "1", "--exec", &program, "n > 0", "--count", "4"];
    let worker = broker.subscriber(&wanted);
    broker.run(&["pub", "--durable"], lines(1..=3)).succeeds();
    let worker = worker.end().succeeds();
    assert!(worker.stderr.contains("has failed: not yet"), "{}", worker.stderr);
    let mut all: Vec<&str> = worker.stdout.lines().collect();
    all.sort_unstable();
    assert_eq!(all, lines(1..=3).lines().collect::<Vec<_>>());
}

#[test]
fn consumer_is_redirected_to_the_home_broker() {
    let scratch = TempDir::new("elsewhere");
    let home = Broker::start(&["--data-dir", &scratch.path("home")]);
    let other = Broker::start(&["--peer", &home.address]);
    let near = home.subscriber(&["--durable", "all", "--shared", "--max-in-flight", "1", "n > 0", "--count", "50"]);
    let far = other.subscriber(&["--durable", "all", "--shared", "--max-in-flight", "1", "n > 0", "--count", "50"]);
    home.run(&["pub", "--durable"], lines(1..=100)).succeeds();
    let (near, far) = (near.end().succeeds(), far.end().succeeds());
    assert!(far.stderr.contains("the home of 'all'"), "{}", far.stderr);
    let mut all: Vec<&str> = near.stdout.lines().chain(far.stdout.lines()).collect();
    all.sort_by_key(|line| (line.len(), *line));
    assert_eq!(all, lines(1..=100).lines().collect::<Vec<_>>());
}

#[test]
fn a_subscription_can_begin_in_the_past() {
    let scratch = TempDir::new("past");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    let prices = "{\"symbol\":\"A\",\"n\":1}\n{\"symbol\":\"B\",\"n\":2}\n{\"symbol\":\"A\",\"n\":3}\n";
    broker.run(&["pub", "--durable"], prices).succeeds();
    let sub = |arguments: &[&str]| broker.subscriber(&[&["n > 0", "--count", "2"], arguments].concat()).end().stdout;
    assert_eq!(sub(&["--since", "1h"]), "{\"n\":1,\"symbol\":\"A\"}\n{\"n\":2,\"symbol\":\"B\"}\n");
    assert_eq!(
        sub(&["--since", "1h", "--newest-by", "symbol"]),
        "{\"n\":2,\"symbol\":\"B\"}\n{\"n\":3,\"symbol\":\"A\"}\n"
    );
    let full = sub(&["--since", "1h", "--full"]);
    let id = full.split('"').nth(3).unwrap();
    assert_eq!(sub(&["--since", id]), "{\"n\":2,\"symbol\":\"B\"}\n{\"n\":3,\"symbol\":\"A\"}\n", "after {id}");
}

#[test]
fn durable_operations_need_a_data_directory() {
    let broker = Broker::start(&[]);
    for arguments in [&["pub", "--durable"][..], &["sub", "--durable", "all", "n > 0"]] {
        let refused = broker.run(arguments, lines(1..=3));
        assert_eq!(refused.code, Some(1));
        assert_eq!(refused.stderr.matches("start it with --data-dir").count(), 1, "{}", refused.stderr);
    }
}

#[test]
fn reports_escape_control_characters_in_a_pipe() {
    let scratch = TempDir::new("durable-escape");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    let filter = "note = 'a\u{1b}[2J\u{9b}\nforged'";
    broker.run(&["durable", "create", "notes", filter], "").succeeds();
    for report in [broker.run(&["durable", "show", "notes"], ""), run(&["filter", "explain", filter], "")] {
        let text = report.succeeds().stdout;
        assert!(
            text.contains("forged") && !text.contains(['\u{1b}', '\u{9b}']) && !text.contains("\nforged"),
            "{text}"
        );
    }
}
