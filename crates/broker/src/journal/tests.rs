use super::*;
use crate::LogEntry;
use crate::envelope::Stream;
use crate::fixtures::{PEER, at, event, network};

/// A new log with its first entry, and then two events of a producer.
fn with_two_events(cx: &mut Context) -> Journal {
    let mut journal = Journal::open(&[], Position::default()).expect("a new log");
    for number in [1, 2] {
        let record = LogRecord::Published { publisher: Some(("meter".into(), number)) };
        journal.append(&record, Some(&event(0)), OnCommit::DeadLetter(event(0), Vec::new()), cx);
    }
    journal
}

fn commit(journal: &mut Journal, upto: u64) -> Vec<u64> {
    std::iter::from_fn(|| journal.commit_next(at(upto))).map(|(at, _)| at.number).collect()
}

#[test]
fn an_action_waits_for_all_earlier_entries() {
    let cx = &mut network().cx;
    let mut journal = with_two_events(cx);
    assert!(matches!(journal.queue_until_stored(OnCommit::Marker, cx), Deferral::Queued));
    assert_eq!((commit(&mut journal, 2), journal.unstored_bytes()), (vec![1, 2], event(0).as_bytes().len()));
    assert_eq!((commit(&mut journal, 3), journal.unstored_bytes()), (vec![3, 3], 0));
    assert!(matches!(journal.queue_until_stored(OnCommit::Marker, cx), Deferral::Ready(_)));
}

#[test]
fn a_read_omits_the_entries_that_are_not_committed() {
    let cx = &mut network().cx;
    let mut journal = with_two_events(cx);
    commit(&mut journal, 2);
    let entries = cx.out.drain(..).filter_map(|output| match output {
        Output::Append { at, entry } => Some(LogEntry { at, ran: Duration::ZERO, bytes: entry }),
        _ => None,
    });
    let found = journal.decode_read(Fetched { entries: entries.collect(), end: true, lost: None }, cx);
    assert_eq!(found.entries.into_iter().map(|entry| entry.event).collect::<Vec<_>>(), [None, Some(event(0))]);
}

#[test]
fn a_failed_log_returns_its_actions_and_writes_nothing_more() {
    let cx = &mut network().cx;
    let mut journal = with_two_events(cx);
    assert_eq!(journal.fail("no disk").count(), 3);
    cx.out.clear();
    journal.append(&LogRecord::RemoteHome(PEER), None, OnCommit::Nothing, cx);
    assert!(cx.out.is_empty());
    assert_eq!(journal.check_log(), Err(Refusal::StorageFailed { reason: "no disk".into() }));
}

#[test]
fn a_checkpoint_restores_the_producers_and_the_cursors() {
    let (cx, offsets) = (&mut network().cx, BTreeMap::from([((PEER, Stream::Durable), at(9))]));
    with_two_events(cx).write_checkpoint(offsets.clone(), cx);
    let Some(Output::Checkpoint(checkpoint)) = cx.out.pop() else { panic!("no checkpoint") };
    let journal = Journal::open(&checkpoint.to_bytes(), at(3)).expect("a known format");
    assert_eq!((journal.ledger().publishers["meter"], &journal.ledger().offsets), (2, &offsets));
}
