//! The input formats of `enroute pub`.

use crate::support::{Broker, Running, TempDir, run};
use std::fs;

#[test]
fn files_are_read_whole_whatever_their_form() {
    let scratch = TempDir::new("forms");
    let broker = Broker::start(&[]);
    let mut subscriber = broker.subscriber(&["n > 0"]);
    let utf16: Vec<u8> = "\u{feff}{\"n\":1}\r\n{\"n\":2.5}\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let files: [(&str, &[u8]); 6] = [
        ("lines", b"\xef\xbb\xbf{\"n\":1}\r\n{\"n\":2.5}\r\n"),
        ("utf16", &utf16),
        ("array", b"[{\"n\":1},{\"n\":2.5}]"),
        ("pretty", b"{\n  \"n\": 1\n}\n{\n  \"n\": 2.5\n}\n"),
        ("csv", b"n,code\n1,\n2.5,\n"),
        ("tsv", b"n\tcode\n1\t\n2.5\t\n"),
    ];
    for (name, content) in files {
        let file = scratch.path(name);
        fs::write(&file, content).unwrap();
        for (argument, input) in [(file.as_str(), &b""[..]), ("-", content)] {
            let published = broker.run(&["pub", argument], input);
            assert_eq!(published.code, Some(0), "{name}: {}", published.stderr);
            assert!(published.stderr.starts_with("published 2 events"), "{name}: {}", published.stderr);
            assert_eq!([subscriber.line(), subscriber.line()], [r#"{"n":1}"#, r#"{"n":2.5}"#], "{name}");
        }
    }
}

#[test]
fn thousands_are_read_when_the_decimal_sign_is_given() {
    let broker = Broker::start(&[]);
    let mut subscriber = broker.subscriber(&["n > 0"]);
    for (sign, table) in [("point", "m;n\n1,234;2,345.5\n"), ("comma", "m,n\n1.234,\"2.345,5\"\n")] {
        let published = broker.run(&["pub", "--decimal", sign], table);
        assert!(published.stderr.starts_with("published 1 event"), "{published:?}");
        assert_eq!(subscriber.line(), r#"{"m":1234,"n":2345.5}"#);
    }
}

#[test]
fn unreadable_input_gives_one_error() {
    let scratch = TempDir::new("refused");
    let broker = Broker::start(&[]);
    let zstd = scratch.path("january.jsonl.zst");
    fs::write(&zstd, b"\x28\xb5\x2f\xfd\x24\x26{\"n\":1}\n2}\n").unwrap();
    let text = scratch.write("access.log", "GET /\nGET /favicon.ico\nGET /\n");
    for (file, hint) in [(&zstd, "zstd -dc FILE | enroute pub -"), (&text, "--format")] {
        let refused = broker.run(&["pub", file], "");
        assert_eq!(refused.code, Some(1));
        assert!(refused.stderr.starts_with("error: the input is "), "{}", refused.stderr);
        assert!(refused.stderr.contains(hint) && refused.stderr.lines().count() == 2, "{}", refused.stderr);
    }
}

#[test]
fn table_without_rows_succeeds() {
    let scratch = TempDir::new("empty");
    let broker = Broker::start(&[]);
    for (header, names) in [
        ("id,name\n", "id,name"),
        ("id\tname", "id,name"),
        ("\"id\";\"full name\"\r\n\r\n", "id,full name"),
        (",id,name\n", ",id,name"),
    ] {
        let file = scratch.write("export", header);
        for (argument, input) in [(file.as_str(), ""), ("-", header)] {
            let published = broker.run(&["pub", "--time", "at", argument], input);
            let said = format!("nothing to publish: the table has no rows below its header, '{names}'\n");
            assert_eq!((published.code, published.stderr), (Some(0), said), "{header:?}");
        }
    }
    // Error messages and other text must not be mistaken for a header.
    for text in ["Not found, sorry\n", "a=1,b=2\n", "1,2\n"] {
        for argument in [scratch.write("answer", text).as_str(), "-"] {
            let published = broker.run(&["pub", argument], text);
            assert_eq!(published.code, Some(1), "{text:?}: {}", published.stderr);
        }
    }
}

#[test]
fn errors_name_the_line_and_column_in_the_text() {
    let broker = Broker::start(&[]);
    let cases = [
        ("{\n  \"a\": 1,\n  \"b\": x\n}\n", 3, 8, "\n    \"b\": x\n         ^\n"),
        ("[{\"a\":1}, {\"a\":x}]", 1, 16, "\n  {\"a\":x}\n       ^\n"),
        ("{\"a\":tru}", 1, 9, "\n  {\"a\":tru}\n          ^\n"),
    ];
    for (text, line, column, place) in cases {
        let published = broker.run(&["pub"], text);
        assert_eq!(published.code, Some(1));
        let values = r#"a value ("text", a number, true, false, null, {…} or […])"#;
        let error = format!("error: line {line}: not a JSON object: expected {values} at column {column}{place}");
        assert!(published.stderr.starts_with(&error), "{}", published.stderr);
    }
    let cut = broker.run(&["pub"], "{}\n{\"a\":1\n");
    assert!(cut.stderr.starts_with("error: line 2: not a JSON object: EOF"), "{}", cut.stderr);
}

#[test]
fn piped_records_are_published_without_waiting_for_more() {
    let broker = Broker::start(&[]);
    for (pieces, end) in
        [(["{\"n\":1}\n", "{\"n\":2}\n"], "\n"), (["[{\"n\":1},", "\n{\"n\":2}"], "]"), (["n,m\n1,\n", "2,\n"], "")]
    {
        let mut subscriber = broker.subscriber(&["n > 0"]);
        let mut publisher = Running::start(&["pub", "--broker", &broker.address]);
        for (number, piece) in (1..).zip(pieces) {
            publisher.write(piece);
            assert_eq!(subscriber.line(), format!("{{\"n\":{number}}}"));
        }
        publisher.write(end);
        publisher.end().succeeds();
    }
}

/// Both signals reach the publisher together, so that no time passes between them.
#[cfg(unix)]
#[test]
fn a_second_interrupt_does_not_wait_for_a_broker_that_hangs() {
    let broker = Broker::start(&[]);
    let mut subscriber = broker.subscriber(&["n > 0"]);
    let mut publisher = Running::start(&["pub", "--broker", &broker.address]);
    publisher.write("{\"n\":1}\n");
    subscriber.line();
    broker.running.signal("STOP");
    publisher.write("{\"n\":2,\"x\":NaN}\n");
    publisher.wait_for_message("\"x\" is NaN");
    for signal in ["STOP", "INT", "TERM", "CONT"] {
        publisher.signal(signal);
    }
    let ended = publisher.end();
    assert_eq!(ended.code, Some(130));
    let last = ended.stderr.lines().last().unwrap();
    assert!(
        last.contains(" published; waiting for ") && last.ends_with("; press ctrl-C again to stop immediately"),
        "{last}"
    );
}

#[test]
fn dropped_values_are_reported_and_payload_keeps_the_text() {
    let broker = Broker::start(&[]);
    let mut subscriber = broker.subscriber(&["n > 0", "--full"]);
    let attributes: String = (0..12).map(|number| format!(",\"a{number}\":NaN")).collect();
    let line = format!("{{\"n\":1,\"tags\":[1, 2]{attributes}}}");
    let published = broker.run(&["pub", "--payload", "--time", "at"], format!("\n{line}\n")).succeeds();
    for part in ["line 2: \"a0\" is NaN", "2 warnings not shown", "attribute \"at\""] {
        assert!(published.stderr.contains(part), "{part}: {}", published.stderr);
    }
    let full: serde_json::Value = serde_json::from_str(&subscriber.line()).unwrap();
    assert_eq!((&full["attributes"], &full["payload"]), (&serde_json::json!({ "n": 1, "tags": [1, 2] }), &line.into()));
}

#[test]
fn a_table_needs_a_clear_delimiter_and_valid_times() {
    let (broker, scratch) = (Broker::start(&[]), crate::support::TempDir::new("tables"));
    let mut subscriber = broker.subscriber(&["TRUE"]);
    let table = "Room;Temperature, C\ncellar;11,5\n";
    broker.run(&["pub"], table).fails("--delimiter ';'");
    broker.run(&["pub", "--delimiter", ";"], table).succeeds();
    broker.run(&["pub", &scratch.write("rooms.tsv", &table.replace(';', "\t"))], "").succeeds();
    assert_eq!([subscriber.line(), subscriber.line()], [r#"{"Room":"cellar","Temperature, C":11.5}"#; 2]);

    let file = scratch.write("times.csv", "land, t\nNA, \"2026-01-01T10:00:00Z\"\nNA, NA\nNA, 2026-01-01 10:00\n");
    broker.run(&["pub", "--time", "t", &file], "").fails("line 4: \"t\": a time needs a zone");
    assert_eq!(
        [subscriber.line(), subscriber.line()],
        [r#"{"land":"NA","t":"2026-01-01T10:00:00Z"}"#, r#"{"land":"NA"}"#]
    );
}

#[test]
fn event_as_file_argument_gets_a_hint() {
    let tried = run(&["pub", r#"{"a":1}"#], "");
    assert!(tried.code != Some(0) && tried.stderr.contains("echo '{\"a\":1}' | enroute pub"), "{}", tried.stderr);
}
