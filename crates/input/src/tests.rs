use super::*;

const LIMIT: usize = 500;

/// Returns each record's line with its text or error. Checks that chunk sizes from 1 to 9 give the same result.
fn split(text: &[u8], each: Option<&str>) -> Vec<(u64, String)> {
    let read = |size: usize| {
        let (mut splitter, mut chunks, mut all) = (Splitter::new(each, LIMIT), text.chunks(size), Vec::new());
        loop {
            match splitter.find() {
                Ok(Poll::Ready(None)) => return all,
                Ok(Poll::Ready(Some(found))) => {
                    let Record { line, json, .. } = splitter.record(found);
                    all.push((line, json.map_or_else(|flaw| flaw.to_string(), str::to_owned)));
                }
                Ok(Poll::Pending) => {
                    assert!(splitter.buffer().len() <= LIMIT);
                    match chunks.next() {
                        Some(chunk) => splitter.buffer().extend(chunk),
                        None => splitter.finish(),
                    }
                }
                Err(broken) => return [all, vec![(0, broken.to_string())]].concat(),
            }
        }
    };
    let whole = read(usize::MAX);
    (1..10).for_each(|size| assert_eq!(read(size), whole, "{}", text.escape_ascii()));
    whole
}

fn read(text: &str) -> Vec<(u64, String)> {
    split(text.as_bytes(), None)
}

fn owned(expected: &[(u64, &str)]) -> Vec<(u64, String)> {
    expected.iter().map(|&(line, text)| (line, text.to_owned())).collect()
}

#[test]
fn objects_are_found_in_any_layout() {
    let (a, b) = (r#"{"a":"}\"{"}"#, r#"{"b":[{},{"c":[1]}]}"#);
    let layouts = [
        (format!("{a}\n{b}"), 2),
        (format!("\r\n{a}\r\n\r\n{b}\r\n"), 4),
        (format!("[{a},{b}]"), 1),
        (format!("[\n  {a}\n,\n  {b}\n]\n"), 4),
        (format!("[{a}]\n[]\n[{b}]"), 3),
        (format!("{a}{b}"), 1),
        (format!("{a},\n{b},\n"), 2),
        (format!("\u{1e}{a}\n\u{1e}{b}\n"), 2),
        (format!("{a}\n\u{feff}{b}\n"), 2),
    ];
    for (text, line) in layouts {
        let first = text.split('{').next().unwrap().matches('\n').count() as u64 + 1;
        assert_eq!(read(&text), owned(&[(first, a), (line, b)]), "{text}");
    }
    let lines = "{\n  \"a\":\n  {\n\"b\": [\n1, {}]\n}}";
    assert_eq!(read(&format!("{lines}\n{lines}")), owned(&[(1, lines), (7, lines)]));
}

#[test]
fn truncated_line_does_not_affect_others() {
    for cut in [r#"{"a":1"#, r#"{"a":"x"#, r#"{"a":{"b":1}"#, r#"{"a":[1"#, r#"{"a"#, r#"{"a":1 {"b":2}"#, "{\"a\\"] {
        let found = read(&format!("{{}}\n{cut}\n{{\"c\":3}}\n"));
        let [(1, first), (2, errors), (3, last)] = &found[..] else { panic!("{cut}: {found:?}") };
        assert_eq!((first.as_str(), errors.trim_end(), last.as_str()), ("{}", cut, "{\"c\":3}"));
    }
    assert_eq!(read("{}\nno\n1,{}\n{}"), owned(&[(1, "{}"), (2, "no"), (3, "1,{}"), (4, "{}")]));
    assert_eq!(read("[1, {}]"), owned(&[(1, "1"), (1, "{}")]));
    // `read` checks that the result does not depend on the chunk size.
    let found = read("{\"a\":[1}\n,{\"b\":1}]}\n");
    assert!(found.iter().all(|(_, text)| text != "{\"b\":1}"), "{found:?}");
}

#[test]
fn truncation_at_any_offset_does_not_affect_other_lines() {
    let good = r#"{"a": 1, "b":[1,{"c":"x\"y"},[2]],"d":{"e":null}}"#;
    for cut in (1..good.len()).map(|length| &good[..length]) {
        for lines in [&[cut, good][..], &[good, cut, good, good], &[cut, "", good, cut, good], &[r#"{"a":"#, cut, good]]
        {
            for (before, behind) in [("", "\n"), ("  ", "\r\n"), ("\u{1e}", "\n")] {
                let text: String = lines.iter().map(|line| format!("{before}{line}{behind}")).collect();
                let found: Vec<_> = read(&text).into_iter().map(|(line, text)| (line, text == good)).collect();
                let records = (1..).zip(lines).filter(|(_, text)| !text.is_empty());
                assert_eq!(found, records.map(|(line, text)| (line, *text == good)).collect::<Vec<_>>(), "{text}");
            }
        }
    }
    assert_eq!(read("[\n{\"a\":\n{},\n{}\n]"), owned(&[(2, "{\"a\":"), (3, "{}"), (4, "{}")]));
}

#[test]
fn fragments_and_plain_text_in_a_log_hide_no_later_line() {
    let good = r#"{"n":1}"#;
    let dump = "Error: x\n  errors: [\n    {\n      code: 1\n    }\n  ]";
    for fragment in ["    {", r#"  {"a":1"#, r#"[INFO] {"a":1"#, r#"{"a":1}{"b":"#, r#"{"a":"#, r#"[{"a":1"#, dump] {
        for between in ["", "Traceback\n  File x\n"] {
            let found = read(&format!("{fragment}\n{good}\n{between}{good}\n{good}\n"));
            assert_eq!(found.iter().filter(|(_, text)| text == good).count(), 3, "{found:?}");
        }
    }
}

#[test]
fn values_that_begin_a_line_stay_in_their_object() {
    for text in ["{\"a\":\n{}\n}", "{\"a\":\n{}}", "{\"a\":[\n{},\n{}\n]}", "{\"a\":[\n{},\n{}", "{\"a\":\n  {}"] {
        assert_eq!(read(text), owned(&[(1, text)]));
    }
}

#[test]
fn nested_values_of_a_broken_object_are_skipped() {
    let found = read("{\n  \"a\": \"x\n  y\",\n  \"list\": [\n    {\"b\": 1}\n  ]\n}\n");
    assert!(found.len() == 2 && found[1].0 == 3 && found[1].1.contains("up to line 7"), "{found:?}");
    // An object that is closed too early, followed by the rest of its fields.
    let (first, last) = ("{\n \"a\": {\"b\": 1}}", "{\n \"c\": 2\n}");
    let found = read(&format!("{first},\n \"items\": [\n  {{\"d\": 5}}\n ]\n}}\n{last}\n"));
    assert_eq!((found.len(), &found[0].1[..], &found[3].1[..]), (4, first, last), "{found:?}");
    assert!(found[2].1.contains("up to line 6"), "{found:?}");
    // The same inside an array, whose closing bracket must still be found.
    let found = read("[\n {\n  \"a\": \"x\n  y\"\n },\n {\"b\":\n 1}\n]\n");
    assert_eq!((found.len(), &found[2].1[..]), (3, "{\"b\":\n 1}"), "{found:?}");
    let found = read("[{\"a\":1},");
    assert!(found.len() == 2 && found[1].1.contains("not closed"), "{found:?}");
}

#[test]
fn a_long_record_is_reported_once_and_is_not_kept() {
    let (long, too_long) = ("x".repeat(3 * LIMIT), Flaw::TooLong.to_string());
    let object = format!(r#"{{"a":"{long}","b":{{}}}}"#);
    for record in [&long, &object, &object[..2 * LIMIT]] {
        assert_eq!(read(&format!("{record}\n{{}}")), owned(&[(1, &too_long), (2, "{}")]));
    }
    let document = format!(r#"{{"other":"{long}","a":[{object},{{}}]}}"#);
    assert_eq!(split(document.as_bytes(), Some("a")), owned(&[(1, &too_long), (1, "{}")]));
}

#[test]
fn a_stray_byte_spoils_only_its_record() {
    let expected = owned(&[(1, "{}"), (2, "the record is not UTF-8"), (3, "{}")]);
    assert_eq!(split(b"{}\n{\"a\":\"\xfc\"}\n{}", None), expected);
    assert_eq!(split(b"{\"a\":[{},\n{\"a\":\"\xfc\"},\n{}]}", Some("a")), expected);
}

#[test]
fn elements_are_found_through_nested_arrays_until_a_document_is_broken() {
    let found = split(b"{\"a\":[{\"b\":[{},7]},\n{\"b\":[{}]}]}\n{}\n{\"a\" 1}{\"a\":{\"b\":[{}]}}", Some("a.b"));
    let no_array = "the document that ends here has no array \"a.b\"";
    let broken = "line 4, column 6: expected a colon";
    assert_eq!(found, owned(&[(1, "{}"), (1, "7"), (2, "{}"), (3, no_array), (0, broken)]));
    assert!(split(b"{\"a\":[{}", Some("a"))[1].1.contains("not closed"));
}
