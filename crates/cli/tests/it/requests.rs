//! Requests, and the programs that answer them.

use crate::support::{Broker, Running, until};

#[cfg(unix)]
#[test]
fn reply_program_answers_requests() {
    let (there, question) = (Broker::start(&[]), r#"{"kind":"sum","a":1,"b":41}"#);
    let here = Broker::start(&["--peer", &there.address]);
    let ask = |arguments: &[&str]| here.run(&[&["request", question], arguments].concat(), "");
    let nobody = ask(&[]);
    assert_eq!(nobody.code, Some(3), "{}", nobody.stderr);

    let sum = r#"sed 's/.*"a":\([0-9]*\).*"b":\([0-9]*\).*/\1 \2/' | { read a b; echo "{\"sum\":$((a + b))}"; }"#;
    let mut adder = there.subscriber(&["kind = 'sum'", "--reply", sum, "--count", "2"]);
    let answer = ask(&[]);
    assert_eq!((answer.code, answer.stdout.as_str()), (Some(0), "{\"sum\":42}\n"), "{}", answer.stderr);
    assert_eq!(adder.line(), r#"{"a":1,"b":41,"kind":"sum"}"#);
    let all = ask(&["--all"]);
    assert_eq!((all.code, all.stdout.as_str()), (Some(0), "{\"sum\":42}\n"), "{}", all.stderr);
    adder.end().succeeds();

    let broken = there.subscriber(&["kind = 'sum'", "--reply", "exit 7", "--count", "1"]);
    let _waiting = Running::start(&["request", question, "--timeout", "1h", "--broker", &here.address]);
    broken.end().fails("'exit 7' ended with exit status: 7");
    let _silent = there.subscriber(&["kind = 'sum'", "--reply", "exit 7"]);
    here.run_until_timeout(&["request", question]).fails("the request timed out");
}

#[test]
fn trace_shows_recipients_without_publishing() {
    let there = Broker::start(&[]);
    let here = Broker::start(&["--peer", &there.address]);
    let mut late = there.subscriber(&["dep_delay >= 60"]);
    let trace = |event, more: &[&str]| here.run(&[&["trace", event], more].concat(), "");
    let wanted = trace(r#"{"dep_delay":75}"#, &[]);
    assert!(wanted.stdout.starts_with("1 other broker and 0 subscriptions here would get the event\n"), "{wanted:?}");
    // The trace has left no scope behind, and has not published the event.
    until("the scope", || here.status()["broker"]["scope"].clone(), |scope| scope == enroute_client::NO_PUBLISHERS);
    here.run(&["pub"], r#"{"dep_delay":99}"#);
    assert_eq!(late.line(), r#"{"dep_delay":99}"#);
    let unwanted = trace(r#"{"dep_delay":7}"#, &["--json"]);
    assert!(
        unwanted.stdout.contains(r#""wants":false,"filter":"dep_delay >= 60","fails":["dep_delay >= 60"]"#),
        "{unwanted:?}"
    );
    assert_eq!(trace("[1]", &[]).code, Some(2));
}

#[test]
fn top_prints_once_without_a_terminal() {
    let (there, busy) = (Broker::start(&[]), "  127.0.0.1:");
    let _subscriber = there.subscriber(&["TRUE"]);
    let top = there.run(&["top"], "");
    assert!(top.code == Some(0) && top.stdout.contains("\nclients\n") && top.stdout.contains(busy), "{top:?}");
    assert!(top.stdout.contains("\nCPU: "), "{top:?}");
}
