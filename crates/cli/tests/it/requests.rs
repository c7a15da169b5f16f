//! Requests, and the programs that answer them.

use crate::mesh::{status, until};
use crate::network::Broker;
use crate::program::run;

#[test]
fn a_program_answers_what_another_one_asks() {
    let (there, question) = (Broker::start(&[]), r#"{"kind":"sum","a":1,"b":41}"#);
    let here = Broker::start(&["--peer", &there.address]);
    let ask = |arguments: &[&str]| run(&[&["request", question, "--broker", &here.address], arguments].concat(), "");
    let nobody = ask(&[]);
    assert_eq!(nobody.code, Some(3), "{}", nobody.stderr);

    let sum = r#"sed 's/.*"a":\([0-9]*\).*"b":\([0-9]*\).*/\1 \2/' | { read a b; echo "{\"sum\":$((a + b))}"; }"#;
    let mut adder = there.subscriber(&["kind = 'sum'", "--reply", sum, "--count", "2"]);
    let answer = ask(&[]);
    assert_eq!((answer.code, answer.stdout.as_str()), (Some(0), "{\"sum\":42}\n"), "{}", answer.stderr);
    assert_eq!(adder.line(), r#"{"a":1,"b":41,"kind":"sum"}"#);
    let all = ask(&["--all"]);
    assert_eq!((all.code, all.stdout.as_str()), (Some(0), "{\"sum\":42}\n"), "{}", all.stderr);
    assert_eq!(adder.end().code, Some(0));

    let broken = there.subscriber(&["kind = 'sum'", "--reply", "exit 7", "--count", "1"]);
    let late = ask(&["--timeout", "1s"]);
    assert!(late.code == Some(1) && late.stderr.contains("the request timed out"), "{}", late.stderr);
    let broken = broken.end();
    assert_eq!(broken.code, Some(1));
    assert!(broken.stderr.contains("'exit 7' ended with exit status: 7"), "{}", broken.stderr);
}

#[test]
fn it_is_said_where_an_event_would_go() {
    let there = Broker::start(&[]);
    let here = Broker::start(&["--peer", &there.address]);
    let mut late = there.subscriber(&["dep_delay >= 60"]);
    let trace = |event, more: &[&str]| run(&[&["trace", event, "--broker", &here.address], more].concat(), "");
    let wanted = trace(r#"{"dep_delay":75}"#, &[]);
    assert!(wanted.stdout.starts_with("1 other broker and 0 subscriptions here would get the event\n"), "{wanted:?}");
    // The trace has left no scope behind, and has not published the event.
    until("the scope", || status(&here)["broker"]["scope"].clone(), |scope| scope == enroute_client::NO_PUBLISHERS);
    run(&["pub", "--broker", &here.address], r#"{"dep_delay":99}"#);
    assert_eq!(late.line(), r#"{"dep_delay":99}"#);
    let unwanted = trace(r#"{"dep_delay":7}"#, &["--json"]);
    assert!(
        unwanted.stdout.contains(r#""wants":false,"filter":"dep_delay >= 60","fails":["dep_delay >= 60"]"#),
        "{unwanted:?}"
    );
    assert_eq!(trace("[1]", &[]).code, Some(2));
}

#[test]
fn who_is_busy_is_shown_once_where_there_is_no_terminal() {
    let (there, busy) = (Broker::start(&[]), "  127.0.0.1:");
    let _subscriber = there.subscriber(&["TRUE"]);
    let top = run(&["top", "--broker", &there.address], "");
    assert!(top.code == Some(0) && top.stdout.contains("\nclients\n") && top.stdout.contains(busy), "{top:?}");
}
