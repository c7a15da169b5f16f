//! Arrays, `--document` and `pub --each`.

use crate::support::{Broker, TempDir};
use enroute_testkit::documents::widened;

const ORDER: &str = r#"{"order":17,"tags":["rush"],"customer":{"phone":null,"notes":{}},"items":[{"sku":"A","n":1}]}"#;
const FLAT: &str = r#"{"items":[{"sku":"A","n":1}],"order":17,"tags":["rush"]}"#;

#[test]
fn arrays_and_documents_cross_a_link() {
    let there = Broker::start(&[]);
    let here = Broker::start(&["--peer", &there.address]);
    let mut flat = there.subscriber(&["order > 0"]);
    let mut whole = there.subscriber(&["order > 0", "--document"]);
    let mut full = there.subscriber(&["order > 0", "--document", "--full"]);
    for (option, document) in [("--document", ORDER), ("--strict", FLAT)] {
        let published = here.run(&["pub", option], ORDER).succeeds();
        assert!(published.stderr.starts_with("published 1 event"), "{published:?}");
        assert_eq!([flat.line(), whole.line()], [FLAT, document]);
        let line = full.line();
        assert!(line.ends_with(&format!(r#"["1"],"document":{document},"payload":""}}"#)), "{line}");
    }
}

#[test]
fn a_large_array_needs_no_option() {
    let broker = Broker::start(&[]);
    let mut subscriber = broker.subscriber(&["n = 1", "--document"]);
    let large = format!(r#"{{"n":1,"rows":[{}0]}}"#, "0,".repeat(40_000));
    let flat = broker.run(&["pub"], &large).succeeds();
    assert!(flat.stderr.starts_with("published 1 event"), "{flat:?}");
    assert_eq!(subscriber.line(), large);
    let whole = broker.run(&["pub", "--document"], large.replace(",\"", ",\r\n  \"")).succeeds();
    assert!(whole.stderr.starts_with("published 1 event"), "{whole:?}");
    assert_eq!(subscriber.line(), large);
}

#[test]
fn a_large_document_is_routed_from_leaf_to_leaf() {
    let scratch = TempDir::new("large-documents");
    let near = Broker::start(&["--data-dir", &scratch.path("near")]);
    let far = Broker::start(&["--data-dir", &scratch.path("far"), "--peer", &near.address]);
    let source = Broker::start(&["--data-dir", &scratch.path("source"), "--leaf", &near.address]);
    let sink = Broker::start(&["--data-dir", &scratch.path("sink"), "--leaf", &far.address]);
    let filter = "device = 'plc-7' AND ANY(l IN logs WHERE l.level = 3)";
    let subscribe = |options: &[&str]| sink.subscriber(&[&[filter, "--document"], options].concat());
    let subscribers = [&[][..], &["--group", "workers"], &["--durable", "archive"]].map(subscribe);
    let wanted = widened(&format!(r#"{{"device":"plc-7","logs":[{{"level":3,"text":"{}"}}]}}"#, "x".repeat(200_000)));
    let input = [wanted.replace("plc-7", "plc-8"), wanted.replace(":3", ":4"), wanted.clone()].join("\n");
    source.run(&["pub", "--durable", "--document"], input).succeeds();
    for mut subscriber in subscribers {
        assert!(subscriber.line() == wanted);
    }
    let replayed = sink.run(&["sub", filter, "--document", "--since", "start", "--count", "1"], "").succeeds();
    assert!(replayed.stdout.trim_end() == wanted);
}

#[cfg(unix)]
#[test]
fn stored_documents_reach_every_kind_of_consumer() {
    let scratch = TempDir::new("documents");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    for name in ["plain", "jobs"] {
        broker.run(&["durable", "create", name, "order > 0"], "").succeeds();
    }
    broker.run(&["pub", "--durable", "--document"], ORDER).succeeds();
    for command in [
        &["durable", "peek", "plain"][..],
        &["sub", "--durable", "plain"],
        &["sub", "--durable", "jobs", "--shared", "--exec", "cat"],
        &["sub", "order > 0", "--since", "start"],
    ] {
        let printed = broker.run(&[command, &["--document", "--count", "1"]].concat(), "").succeeds();
        assert_eq!(printed.stdout.trim_end(), ORDER, "{command:?}");
    }
}

#[cfg(unix)]
#[test]
fn requests_and_replies_are_documents() {
    let broker = Broker::start(&[]);
    let _responder = broker.subscriber(&["order > 0", "--reply", "cat", "--document"]);
    assert_eq!(broker.run(&["request", ORDER, "--document"], "").succeeds().stdout.trim_end(), ORDER);
    assert_eq!(broker.run(&["request", ORDER], "").succeeds().stdout.trim_end(), FLAT);
}

#[test]
fn each_element_of_an_array_is_an_event() {
    let broker = Broker::start(&[]);
    let mut subscriber = broker.subscriber(&["id > 0", "--document"]);
    let features = [r#"{"id":1,"geometry":{"coordinates":[8.5,47.4]}}"#, r#"{"id":2,"geometry":null}"#];
    let file = format!("\u{feff}{{\"bbox\": [0, 0],\r\n\"features\": [\r\n{}\r\n]}}\r\n", features.join(",\r\n"));
    for name in ["features", ".features[]"] {
        broker.run(&["pub", "--document", "--each", name], &file).succeeds();
        assert_eq!([subscriber.line(), subscriber.line()], features);
    }
    for (input, message) in [
        (r#"{"feature":[{}]}"#, r#"line 1: the document that ends here has no array "features""#),
        ("{\"features\":[{},\n7]}", "line 2: not a JSON object"),
        ("{\"features\":[{},\n{", "line 2, column 2: the document is not closed"),
        ("a,b\n1,2\n", "--each needs JSON"),
    ] {
        broker.run(&["pub", "--each", "features"], input).fails(message);
    }
    let empty = broker.run(&["pub", "--each", "features"], r#"{"features":[]}"#).succeeds();
    assert_eq!(empty.stderr, "nothing to publish: the input has no elements in \"features\"\n");
}

#[test]
fn an_import_that_dropped_arrays_resumes() {
    let scratch = TempDir::new("legacy-import");
    let broker = Broker::start(&["--data-dir", &scratch.path("data")]);
    let import = |input: &str| broker.run(&["pub", "--durable", "--producer-id", "import"], input);
    // This is the event that release 0.1.1 made of the first record.
    import(r#"{"n":1}"#).succeeds();
    for published in ["published 1 event", "published 0 events"] {
        let resumed = import(r#"{"n":1,"a":[1]} {"n":2,"a":[2]}"#).succeeds();
        assert!(resumed.stderr.contains("without their arrays") && resumed.stderr.contains(published), "{resumed:?}");
    }
    import(r#"{"n":1,"a":[1]} {"n":2,"a":[3]}"#).fails("does not start with the 2 events");
}
