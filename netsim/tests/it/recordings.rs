//! The `replay` step reads what `enroute pub` reads.

use enroute_netsim::{Run, Scenario};
use enroute_testkit::TempDir;

const LINES: &str = "{\"site\":7,\"c\":1.5}\n{\"site\":7,\"c\":2.5}\n";

/// Replays a file, and returns the number of events with `c > 2`.
fn replay(content: impl AsRef<[u8]>, fields: &str) -> Result<u64, String> {
    let directory = TempDir::new("recording");
    std::fs::write(directory.join("events"), content).expect("a file");
    let text = format!(
        "topology = {{ names = ['a'] }}
        client = [{{ name = 'p', broker = 'a' }}, {{ name = 's', broker = 'a', subscribe = {{ warm = 'c > 2' }} }}]
        step = [{{ do = 'settle' }}, {{ do = 'replay', file = 'events', {fields} }}]"
    );
    let scenario = Scenario::parse(&text).expect("a scenario");
    assert_eq!(Scenario::parse(&scenario.to_toml()).expect("a scenario"), scenario);
    let report = Run::new(Scenario { folder: directory.join(""), ..scenario }, 1).and_then(Run::run);
    report.map(|report| report.total.received).map_err(|error| error.to_string())
}

#[test]
fn every_format_is_replayed() {
    let marked = format!("\u{feff}{LINES}");
    for text in
        [LINES, &marked, "[\n{\"c\":NaN},\n{\n\"c\":2.5}]", "site,c\n7,1.5\n7,2.5", "sep=;\r\nsite;c\r\n7;2,5\r\n"]
    {
        assert_eq!(replay(text, "client = 'p'"), Ok(1), "{text}");
    }
    assert_eq!(replay(Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes)), "client = 'p'"), Ok(1));
}

#[test]
fn any_value_or_none_selects_the_publisher() {
    assert_eq!(replay("site,c\n2.0,2.5\n", "by = 'site', clients = { '2.0' = 'p' }"), Ok(1));
    for fields in ["by = 'site', clients = { 7 = 'p' }", "by = 'site', clients = { '' = 'p' }", "clients = { x = 'p' }"]
    {
        assert_eq!(replay(LINES, fields), Ok(1), "{fields}");
    }
}

#[test]
fn errors_name_the_cause_and_the_line() {
    for (text, fields, words) in [
        (LINES, "by = 'site', clients = { 8 = 'p' }", "site = 7"),
        (LINES, "clients = { 7 = 'p', 8 = 's' }", "`by`"),
        (LINES, "by = 'site', client = 'p'", "conflict"),
        (LINES, "gap_us = 1", "`client`"),
        ("at,c\n1357020001,1\n\n,2\n", "client = 'p', time = 'at'", "line 4: the event has no field 'at'"),
        ("a,c\n1,2\n3\n", "client = 'p'", "line 3: the row has 1 cell,"),
        ("BZh9", "client = 'p'", "bzip2 -dc FILE > NEW_FILE"),
    ] {
        let error = replay(text, fields).expect_err(fields);
        assert!(error.contains(words), "{error}");
    }
}
