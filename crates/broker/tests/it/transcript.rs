//! Transcripts list steps on a few brokers, each followed by all resulting messages. They also document the protocol.
//! `UPDATE_EXPECT=1` rewrites them.
//!
//! Those in the folder `streams` show only stream messages, the log and the outputs for clients. A message there begins
//! with its kind of stream, and with the leaf that it names, if there is one.

use crate::support::{Disk, HOUR, World, event, parse};
use enroute_broker::*;
use enroute_types::*;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

/// Carries out one step of a transcript.
fn step(world: &mut World, backups: &mut BTreeMap<BrokerId, Disk>, line: &str) {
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
            let event = enroute_filter::JsonReader::default().read(&rest(2)).expect("an event");
            world.publish(id(1), 1, event);
        }
        "disconnect" => world.input(id(1), Input::ClientDisconnected { client: ClientId(1) }),
        "archive" => world.config.archive = Some(ArchiveConfig::default()),
        "start-with-log" => _ = world.start_with_log(words[1]),
        "leaf-with-log" => _ = world.start_leaf_with_log(words[1]),
        "stop" => world.stop(id(1)),
        "back-up" => _ = backups.insert(id(1), world.disks[&id(1)].clone()),
        "restore" => _ = world.disks.insert(id(1), backups[&id(1)].clone()),
        "evict" => {
            let upto = world.disks[&id(1)].end();
            world.input(id(1), Input::Stored { upto, is_full: true });
            world.input(id(1), Input::RetentionDue { upto, is_over_size: true, keeping: Keeping::default() });
        }
        "publish-durable" => {
            let x = words[2].parse().expect("a value of x");
            world.publish_as(id(1), 9, Purpose::Event(Mode::Durable), event("x", x));
        }
        "consume" => {
            let command = Command::SubscribeDurably { name: words[2].into(), filter: parse(&rest(3)), shared: None };
            world.command(id(1), 1, command);
        }
        "backfill" => {
            let (filter, start) = (parse(&rest(3)), StartPosition::Ago(HOUR));
            let command = DurableCommand::Create { filter, start, options: Default::default() };
            _ = world.call(id(1), 1, Command::Durable { name: words[2].into(), command });
        }
        "retrieve" => _ = world.call(id(1), 1, Command::RetrieveMissed { name: words[2].into() }),
        "replay" => {
            let command =
                Command::Replay { name: words[2].into(), filter: parse(&rest(3)), since: HOUR, after: vec![] };
            world.command(id(1), 1, command);
        }
        other => panic!("no such step: {other}"),
    }
}

/// Runs the steps of a transcript and returns its new text. Steps start with `>`, and comments with `#`. The outputs of a
/// step that starts with `>>` are omitted.
fn rerun(text: &str, records_streams: bool) -> String {
    let (mut world, mut backups, mut written) = (World::new(), BTreeMap::new(), String::new());
    world.records_streams = records_streams;
    for line in text.lines().filter(|line| line.is_empty() || line.starts_with(['>', '#'])) {
        writeln!(written, "{line}").expect("strings can be written");
        if let Some(command) = line.strip_prefix(">> ") {
            step(&mut world, &mut backups, command);
        } else if let Some(command) = line.strip_prefix("> ") {
            world.start_recording();
            step(&mut world, &mut backups, command);
            for line in world.take_recording().lines() {
                writeln!(written, "{line}").expect("strings can be written");
            }
        }
    }
    written
}

fn check_folder(folder: &str, records_streams: bool) {
    let entries = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder)).expect("transcripts");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).filter(|it| it.is_file()).collect();
    paths.sort();
    assert!(paths.len() >= 8, "transcripts are missing");
    for path in paths {
        let expected = std::fs::read_to_string(&path).expect("a transcript");
        let actual = rerun(&expected, records_streams);
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            std::fs::write(&path, actual).expect("the transcript can be written");
        } else {
            assert!(actual == expected, "{} is different now; UPDATE_EXPECT=1 rewrites it:\n{actual}", path.display());
        }
    }
}

#[test]
fn transcripts_are_as_written() {
    check_folder("tests/transcripts", false);
}

#[test]
fn transcripts_of_streams_are_as_written() {
    check_folder("tests/transcripts/streams", true);
}
