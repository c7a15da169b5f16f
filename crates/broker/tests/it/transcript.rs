//! Transcripts list steps on a few brokers, each followed by all resulting messages. They also document the protocol.
//! `UPDATE_EXPECT=1` rewrites them.

use crate::support::{World, parse};
use enroute_broker::*;
use std::fmt::Write;
use std::time::Duration;

/// Carries out one step of a transcript.
fn step(world: &mut World, line: &str) {
    let words: Vec<&str> = line.split_whitespace().collect();
    let id = |index: usize| BrokerId::of_peer(words[index]);
    let rest = |from: usize| words[from..].join(" ");
    match words[0] {
        "start" => {
            world.start(words[1]);
        }
        "leaf" => {
            world.start_leaf(words[1]);
        }
        "kill" => world.kill(id(1)),
        "link" => world.link(id(1), id(2)),
        "attach" => world.attach(id(1), id(2)),
        "lose" => world.lose(id(1), id(2)),
        "cut" => world.cut(id(1), id(2)),
        "run" => world.run(),
        "wait" => world.advance(Duration::from_millis(words[1].parse().expect("milliseconds"))),
        "subscribe" => {
            world.subscribe(id(1), 1, words[2], &rest(3));
        }
        "unsubscribe" => {
            world.unsubscribe(id(1), 1, words[2]);
        }
        "advertise" => {
            let filter = parse(&rest(3));
            world.command(id(1), 1, Command::Advertise { name: words[2].into(), filter });
        }
        "unadvertise" => {
            world.command(id(1), 1, Command::Unadvertise { name: words[2].into() });
        }
        "publish" => {
            let (event, _) = enroute_filter::JsonReader::default().read(&rest(2)).expect("an event");
            world.publish(id(1), 1, event);
        }
        "disconnect" => world.input(id(1), Input::ClientDisconnected { client: ClientId(1) }),
        other => panic!("no such step: {other}"),
    }
}

/// Runs the steps of a transcript and returns its new text. Steps start with `>`, and comments with `#`.
fn rerun(text: &str) -> String {
    let mut world = World::new();
    world.start_recording();
    let mut written = String::new();
    for line in text.lines() {
        if let Some(command) = line.strip_prefix("> ") {
            writeln!(written, "{line}").expect("strings can be written");
            step(&mut world, command);
            for line in world.transcript.replace(Vec::new()).expect("a transcript is kept") {
                writeln!(written, "{line}").expect("strings can be written");
            }
        } else if line.starts_with('#') || line.is_empty() {
            writeln!(written, "{line}").expect("strings can be written");
        }
    }
    written
}

#[test]
fn transcripts_are_as_written() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/transcripts");
    let mut paths: Vec<_> =
        std::fs::read_dir(directory).expect("transcripts").map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    assert!(paths.len() >= 8, "transcripts are missing");
    for path in paths {
        let expected = std::fs::read_to_string(&path).expect("a transcript");
        let actual = rerun(&expected);
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            std::fs::write(&path, actual).expect("the transcript can be written");
        } else {
            assert!(actual == expected, "{} is different now; UPDATE_EXPECT=1 rewrites it:\n{actual}", path.display());
        }
    }
}
