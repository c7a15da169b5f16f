//! Generated records arrive with every value and every digit, through each way in and out.

use crate::gateway::{ask, ask_with};
use crate::support::{Broker, TempDir};
use enroute_testkit::mqtt::{Client, Connect, Kind, Message};
use enroute_testkit::{Random, seed};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

const RECORDS_PER_WAY: usize = 8;

fn digits(random: &mut Random, most: u64) -> String {
    (0..=random.below(most)).map(|_| (1 + random.below(9)).to_string()).collect()
}

fn decimal(random: &mut Random) -> String {
    let [sign, exponent] = [&["", "-"][..], &["", "", "e3", "E-20"]].map(|choices| *random.pick(choices));
    format!("{sign}{}.{}{exponent}", digits(random, 20), digits(random, 20))
}

fn scalar(random: &mut Random) -> String {
    match random.below(7) {
        0 => random.next_u64().to_string(),
        1 => random.next_u64().cast_signed().to_string(),
        2 => decimal(random),
        3 => format!("{:.16e}", random.next_u64() as f64 / 7e15),
        4 => random.pick(&["true", "null", "1.10", "1e3", "18446744073709551615", "-9223372036854775808"]).to_string(),
        _ => format!(r#""{}é\n\"""#, digits(random, 30)),
    }
}

fn value(random: &mut Random, depth: u64) -> String {
    let list = |count: u64, item: &mut dyn FnMut(u64) -> String| Vec::from_iter((0..count).map(item)).join(",");
    match random.below(if depth == 0 { 14 } else { 8 }) {
        0 if depth < 3 => format!("[{}]", list(random.below(4), &mut |_| value(random, depth + 1))),
        1 if depth < 3 => format!("{{{}}}", list(3, &mut |n| format!(r#""k{n}":{}"#, value(random, depth + 1)))),
        8 => format!(r#""{}""#, r"at é\n".repeat(*random.pick(&[100, 12_000]))),
        9 => format!("[{}]", list(4_000, &mut |_| scalar(random))),
        10 => format!("{{{}}}", list(1_100, &mut |n| format!(r#""k{n}":{}"#, scalar(random)))),
        11 => format!("{}{}{}", r#"{"deep":"#.repeat(60), scalar(random), "}".repeat(60)),
        _ => scalar(random),
    }
}

/// Collects the scalars by their dotted names, so that flat and nested JSON compare equal.
fn collect(name: &str, json: &str, leaves: &mut BTreeMap<String, String>) {
    let members: BTreeMap<String, &RawValue> = match json.as_bytes()[0] {
        b'{' => serde_json::from_str(json).unwrap(),
        b'[' => (0..).map(|n: u32| format!("[{n}]")).zip(serde_json::from_str::<Vec<_>>(json).unwrap()).collect(),
        b'n' => return,
        _ => return drop(leaves.insert(name.to_owned(), json.to_owned())),
    };
    for (key, member) in members {
        collect(&format!("{name}.{key}"), member.get(), leaves);
    }
}

/// An integer must be exact. A decimal may change its spelling, and may become the float that restores its digits.
fn is_same(sent: &str, received: &str) -> bool {
    let significant =
        |it: &str| it.split(['e', 'E']).next().unwrap().replace(['-', '.'], "").trim_matches('0').to_owned();
    match (sent.parse::<f64>(), received.parse::<f64>()) {
        _ if sent == received => true,
        (Ok(nearest), Ok(float)) if sent.contains(['.', 'e', 'E']) && nearest == float => {
            let digits = significant(sent);
            [received, &format!("{float:.*e}", digits.len() - 1)].into_iter().any(|it| significant(it) == digits)
        }
        _ => sent.starts_with('"') && serde_json::from_str::<String>(sent).ok() == serde_json::from_str(received).ok(),
    }
}

#[test]
fn each_way_in_and_out_keeps_every_value() {
    let (mut random, scratch) = (Random(seed(1)), TempDir::new("whole"));
    let mut broker =
        Broker::start(&["--data-dir", &scratch.path("data"), "--http", "127.0.0.1:0", "--mqtt", "127.0.0.1:0"]);
    let [http, mqtt] = ["http", "mqtt"].map(|it| broker.running.line().replace(&format!("gateway {it}://"), ""));
    for name in ["plain", "jobs"] {
        broker.run(&["durable", "create", name, "record_number >= 0"], "").succeeds();
    }
    let mut device = Client::open(mqtt, None).unwrap();
    device.connect(&Connect::new("device")).unwrap();
    let post = |path: &str, headers: &str, json: &str| {
        let answer = ask_with(&http, &format!("POST /v1/{path}"), headers, json);
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    };
    let publish =
        |options: &[&str], text: &str| drop(broker.run(&[&["pub", "--durable"], options].concat(), text).succeeds());

    let mut sent = Vec::new();
    for way in (0..9).flat_map(|way| [way; RECORDS_PER_WAY]) {
        let number = sent.len();
        let [a, b, c] = [(); 3].map(|()| value(&mut random, 0));
        let mut json = format!(r#"{{"a":{a},"record_number":{number},"b":{b},"c":{c}}}"#);
        match way {
            0 => publish(&[], &json),
            1 => publish(&["--document"], &json),
            2 => publish(&["--topic", "a/b"], &json),
            3 => post("events?durable", "", &json),
            4 => post("events?durable&document", "", &json),
            5 => post("topics/a/b?durable", "", &json),
            6 => post("events?durable", "ce-specversion: 1.0\r\nce-id: 1\r\nce-source: s\r\nce-type: t\r\n", &json),
            7 => {
                device.send_message(&Message { qos: 1, id: 1, ..Message::new("a/b", &format!("{json}\0")) }).unwrap();
                device.expect(Kind::PubAck).unwrap();
            }
            _ => {
                let (amount, text) = (decimal(&mut random), "x".repeat(*random.pick(&[1, 70_000])));
                publish(&["--format", "csv"], &format!("record_number,amount,text\n{number},{amount},{text}\n"));
                json = format!(r#"{{"record_number":{number},"amount":{amount},"text":"{text}"}}"#);
            }
        }
        sent.push(json);
    }

    let count = sent.len();
    let print = |command: &[&str], count: usize| {
        let printed = broker.run(&[command, &["--count", &count.to_string()]].concat(), "").succeeds().stdout;
        Vec::from_iter(printed.lines().map(str::to_owned))
    };
    let peek = |query: &str, member: &str| {
        let answer = ask(&http, &format!("GET /v1/durable/plain/events?count={count}{query}"), "");
        let body: BTreeMap<&str, &RawValue> = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
        let events: Vec<BTreeMap<&str, &RawValue>> = serde_json::from_str(body["events"].get()).unwrap();
        Vec::from_iter(events.iter().map(|event| event[member].get().to_owned()))
    };
    let [mut attributes, mut documents, mut plain] = [const { Vec::new() }; 3];
    // A peek ends after a megabyte.
    while plain.len() < count {
        attributes.extend(peek("", "attributes"));
        documents.extend(peek("&document", "document"));
        plain.extend(print(&["sub", "--durable", "plain"], attributes.len() - plain.len()));
    }
    // The long lines of concurrent programs would interleave.
    let executed = print(&["sub", "--durable", "jobs", "--shared", "--max-in-flight", "1", "--exec", "cat"], count);
    let replayed = print(&["sub", "record_number >= 0", "--since", "start", "--document"], count);
    let ways_out = [attributes, documents, plain, executed, replayed];
    let leaves = |json: &String| {
        let mut leaves = BTreeMap::new();
        collect("", json, &mut leaves);
        leaves
    };
    let sent = Vec::from_iter(sent.iter().map(leaves));
    for (way_out, received) in ways_out.iter().enumerate() {
        assert_eq!(received.len(), sent.len(), "way out {way_out}");
        for (number, (sent, received)) in sent.iter().zip(received.iter().map(leaves)).enumerate() {
            for (name, value) in sent {
                let found = received.get(name).map_or("nothing", String::as_str);
                assert!(
                    is_same(value, found),
                    "record {number}, way out {way_out}: {name} is {found:.80}, not {value:.80}"
                );
            }
        }
    }
}
