//! `enroute filter`.

use crate::support::{Broker, Running, TempDir, run};

const EVAL: &str = include_str!("../../testdata/eval.txt");
const COVERS: &str = include_str!("../../testdata/covers.txt");

/// Sends all inputs of a test table to a command, and compares each output line. A case has two lines: the input, and
/// `=> ` with the expected output, or its prefix followed by `…`. Other lines are comments.
fn check_table(command: &str, table: &str) {
    let mut questions = String::new();
    let mut expected = Vec::new();
    let mut lines = table.lines().peekable();
    while let Some(line) = lines.next() {
        if let Some(answer) = lines.peek().and_then(|next| next.strip_prefix("=> ")) {
            questions += line;
            questions.push('\n');
            expected.push((line, answer));
        }
    }
    let ended = run(&["filter", command], questions).succeeds();
    let answers: Vec<_> = ended.stdout.lines().collect();
    assert_eq!(answers.len(), expected.len());
    for ((question, expected), answer) in expected.into_iter().zip(answers) {
        match expected.strip_suffix('…') {
            Some(start) => assert!(answer.starts_with(start), "{question}\n{answer}"),
            None => assert_eq!(answer, expected, "{question}"),
        }
        serde_json::from_str::<serde_json::Value>(answer).unwrap();
    }
}

#[test]
fn eval_answers_line_by_line() {
    assert!(EVAL.matches("\n=> ").count() > 20);
    check_table("eval", EVAL);
}

#[test]
fn covers_answers_line_by_line() {
    assert!(COVERS.matches("\n=> ").count() > 10);
    check_table("covers", COVERS);
}

#[test]
fn eval_and_explain_see_all_of_a_document() {
    let (filter, event) = ("text SUFFIX 'z'", format!(r#"{{"text":"{}z"}}"#, "a".repeat(100_000)));
    let line = format!(r#"{{"filter":"{filter}","event":{event}}}"#);
    assert_eq!(run(&["filter", "eval", "--document"], &line).json()["match"], true);
    let explained = run(&["filter", "explain", filter, "--json", "--document", "--event", "-"], &event);
    assert_eq!(explained.json()["match"], true);
}

#[test]
fn eval_answers_before_more_is_read() {
    let mut running = Running::start(&["filter", "eval", "--time", "at"]);
    for _ in 0..3 {
        running.write(
            "{\"filter\":\"at > TIMESTAMP '2013-01-01T00:00:00Z'\",\"event\":{\"at\":\"2013-01-01T00:00:01Z\"}}\n",
        );
        assert_eq!(running.line(), r#"{"match":true}"#);
    }
    running.end().succeeds();
}

#[test]
fn eval_and_trace_read_an_event_as_pub_does() {
    let filter = "at = TIMESTAMP '2020-09-13T12:26:40Z'";
    let broker = Broker::start(&[]);
    let _subscriber = broker.subscriber(&[filter]);
    for (at, expected) in [("1600000000", true), ("1600000000000", true), ("\"1600000000\"", true), ("15", false)] {
        let event = format!(r#"{{"at":{at},"tags":1e999}}"#);
        let evaluated = run(&["filter", "eval", "--time", "at"], format!(r#"{{"filter":"{filter}","event":{event}}}"#));
        assert_eq!(evaluated.stdout.trim(), format!(r#"{{"match":{expected}}}"#), "{event}");
        let traced = broker.run(&["trace", "--json", "--time", "at", &event], "");
        let trace: serde_json::Value = serde_json::from_str(&traced.stdout).expect(&traced.stderr);
        assert_eq!(trace["subscriptions"][0]["wants"], expected, "{event}");
        assert!(evaluated.stderr.contains("\"tags\"") && traced.stderr.contains("\"tags\""), "{traced:?}");
    }
    let misspelt = broker.run(&["trace", "--time", "ta", r#"{"at":1}"#], "");
    assert!(misspelt.stderr.contains("\"ta\""), "{misspelt:?}");
    assert_eq!(run(&["trace", "--broker", &broker.address, "--strict", r#"{"tags":1e999}"#], "").code, Some(2));
}

#[test]
fn eval_and_trace_warn_of_arithmetic_on_timestamps() {
    let event = r#"{"a":1600000000,"b":1600000100}"#;
    for (filter, warnings) in [("b > a + 60", 1), ("b - a > 60", 0), ("b > a", 0)] {
        let broker = Broker::start(&[]);
        let _subscriber = broker.subscriber(&[filter]);
        let line = format!("{{\"filter\":\"{filter}\",\"event\":{event}}}\n");
        let evaluated = run(&["filter", "eval", "--time", "a", "--time", "b"], line.repeat(2));
        let traced = broker.run(&["trace", "--time", "a", "--time", "b", event], "");
        for ended in [evaluated, traced] {
            assert_eq!(ended.stderr.matches("is a timestamp").count(), warnings, "{filter}: {ended:?}");
        }
    }
}

#[test]
fn explain_and_trace_give_hints_for_the_shape_of_an_event() {
    let (filter, event) = ("tags = 'a' AND after IS NULL", r#"{"tags":["a"],"after":{"id":1},"before":null}"#);
    let broker = Broker::start(&[]);
    let _subscriber = broker.subscriber(&[filter]);
    let explained = run(&["filter", "explain", filter, "--json", "--event", "-"], event).json();
    assert_eq!(explained["match"], false);
    for answer in [explained, broker.run(&["trace", "--json", "--document", event], "").json()] {
        let mut found: Vec<_> =
            answer["hints"].as_array().unwrap().iter().map(|it| it["replacement"].as_str()).collect();
        found.sort();
        assert_eq!(found, [Some("'a' IN tags"), Some("NOT EXISTS after.*")]);
    }
    assert!(broker.run(&["trace", "-"], event).stdout.contains("\nhint: tags = 'a' is never true"));
    assert!(!broker.run(&["trace", "--json", r#"{"tags":"a"}"#], "").stdout.contains("hints"));
    for arguments in [["x", "--time", "at"], ["-", "--event", "-"], ["x", "--event", "nonsense"]] {
        assert_eq!(run(&[&["filter", "explain"][..], &arguments].concat(), "").code, Some(2), "{arguments:?}");
    }
}

#[test]
fn convert_reads_an_argument_a_file_or_standard_input() {
    let pattern = "\u{feff}{\r\n  \"a\": [1],\r\n  \"b\": [2]\r\n}\r\n";
    let scratch = TempDir::new("convert");
    let file = scratch.write("pattern.json", pattern);
    for (source, input) in [(vec![pattern], ""), (vec![&*file], ""), (vec!["-"], pattern), (vec![], pattern)] {
        let ended = run(&[vec!["filter", "convert", "--arrays", "b"], source].concat(), input).succeeds();
        assert_eq!((&*ended.stdout, &*ended.stderr), ("a = 1 AND (b = 2 OR 2 IN b)\n", ""));
    }
    assert_eq!(run(&["filter", "convert", "--arrays", ""], pattern).stdout, "a = 1 AND b = 2\n");
    assert!(run(&["filter", "convert", "--arrays", "a,c"], pattern).stderr.contains("no field \"c\""));
    let refused = run(&["filter", "convert", r#"{"a":{"b":[1,{"prefix":2}]}}"#], "");
    assert_eq!((refused.code, &*refused.stdout), (Some(2), ""));
    assert!(refused.stderr.contains("at a.b[1].prefix: expected a string"), "{}", refused.stderr);
}

#[test]
fn eval_survives_binary_input() {
    let mut input = b"\xff\xff\n".to_vec();
    input.extend(vec![b'['; 100_000]);
    input.extend(b"\n{\"filter\":\"x\",\"event\":{\"x\":true}}");
    let ended = run(&["filter", "eval"], input);
    let answers: Vec<_> = ended.stdout.lines().collect();
    assert_eq!(answers.len(), 3);
    assert!(answers[0].starts_with(r#"{"error":{"kind":"line","message":"the line is not UTF-8"#), "{}", answers[0]);
    assert!(answers[1].starts_with(r#"{"error":{"kind":"line""#), "{}", answers[1]);
    assert_eq!(answers[2], r#"{"match":true}"#);
    assert_eq!(ended.code, Some(0));
}

#[test]
fn explain_shows_the_canonical_form() {
    let ended = run(&["filter", "explain", "not (x <> 3) and y in (2, 1)"], "");
    assert_eq!(ended.stdout.lines().next(), Some("canonical: x = 3 AND y IN (1, 2)"));
    assert!(ended.stdout.contains("requires:  x, y\n"), "{}", ended.stdout);
    assert_eq!((ended.code, ended.stderr.as_str()), (Some(0), ""));
}

#[test]
fn parameters_are_text_unless_they_are_said_to_be_literals() {
    let filter = "owner = :owner and celsius >= :warm";
    let explain = |owner, warm| run(&["filter", "explain", filter, "--set", owner, "--set", warm], "");
    let ended = explain("owner=x' or '1'='1", "warm:=-2.5");
    let expected = "canonical: celsius >= -2.5 AND owner = 'x'' or ''1''=''1'";
    assert_eq!(ended.stdout.lines().next(), Some(expected), "{}", ended.stderr);
    for (owner, warm, reason) in [
        ("owner=ann", "cold=1", "`:warm`"),
        ("owner", "warm=1", "such as owner=ann"),
        ("owner=ann", "warm:=1 or x = 1", "not a number"),
    ] {
        let ended = explain(owner, warm);
        assert_eq!(ended.code, Some(2));
        assert!(ended.stderr.contains(reason), "{}", ended.stderr);
    }
}

#[test]
fn explain_names_the_key_or_the_scan() {
    let ended = run(&["filter", "explain", "a ILIKE '%Word%' OR b > c"], "");
    for line in ["  key:     CASEFOLD(a) CONTAINS 'word'\n", "  key:     none, so it is scanned"] {
        assert!(ended.stdout.contains(line), "{}", ended.stdout);
    }
}

#[test]
fn explain_warns_of_negations() {
    let ended = run(&["filter", "explain", "x <> 1"], "");
    assert!(ended.stdout.contains("warning:   "), "{}", ended.stdout);
    assert!(ended.stdout.contains("IS NULL"), "{}", ended.stdout);
}

#[test]
fn explain_reads_standard_input_and_writes_json() {
    let explanation = run(&["filter", "explain", "--json", "-"], "x = 1 or x = 2\n").json();
    assert_eq!(explanation["canonical"], "x IN (1, 2)");
    assert_eq!(explanation["required"], serde_json::json!(["x"]));
}

#[test]
fn a_filter_error_has_a_caret_under_its_place() {
    let ended = run(&["filter", "explain", "kind = 'flight' and dep_delay >> 60"], "");
    assert_eq!((ended.code, ended.stdout.as_str()), (Some(2), ""));
    let lines: Vec<_> = ended.stderr.lines().collect();
    assert!(lines[0].starts_with("error: "), "{}", ended.stderr);
    let source = lines.iter().position(|line| line.contains("dep_delay >> 60")).expect(&ended.stderr);
    let caret = lines[source + 1].find('^').expect(&ended.stderr);
    assert_eq!(caret, lines[source].find(">> 60").unwrap() + 1, "{}", ended.stderr);
}

#[test]
fn limits_are_named() {
    let parentheses = "(".repeat(300_000);
    let identifier = "a".repeat(1 << 20);
    for text in [parentheses, identifier] {
        let ended = run(&["filter", "explain", "-"], text);
        assert_eq!(ended.code, Some(2));
        assert!(ended.stderr.contains("262144"), "{}", ended.stderr);
        assert!(ended.stderr.len() < 4096);
    }
    let ended = run(&["filter", "explain", &"(".repeat(900)], "");
    assert_eq!(ended.code, Some(2));
    assert!(ended.stderr.contains("64"), "{}", ended.stderr);
}

#[test]
fn a_reader_that_goes_away_is_no_error() {
    let mut running = Running::start_unread(&["filter", "eval"]);
    running.read_messages();
    running.close_output();
    running.write("{\"filter\":\"x\",\"event\":{\"x\":true}}\n");
    let ended = running.end();
    assert_eq!((ended.code, ended.stderr.as_str()), (Some(0), ""));
}

#[test]
fn usage_errors_are_2() {
    for arguments in
        [&["filter"][..], &["filter", "explain"], &["nonsense"], &["--nonsense"], &[], &["sub", "x", "--count", "0"]]
    {
        assert_eq!(run(arguments, "").code, Some(2), "{arguments:?}");
    }
    let ended = run(&["--log", "a=b=c", "filter", "covers"], "");
    assert_eq!(ended.code, Some(2), "{}", ended.stderr);
}
