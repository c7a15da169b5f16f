use super::*;
use crate::envelope::{FetchResponse, FetchStatus};
use crate::fixtures::{PEER, at, network};

const ORIGIN: Origin = (PEER, Stream::Reliable);

/// Readers that have been prompted for `ORIGIN`, and have read it up to position 1.
fn prompted(net: &mut Network) -> Readers {
    let mut readers = Readers { cursors: [(ORIGIN, Cursor::after(at(1)))].into(), ..Readers::default() };
    readers.accept_prompt(ORIGIN, PEER, at(1), &mut Pacer::default(), &Journal::default(), net);
    readers
}

#[test]
fn live_events_are_accepted_once_and_only_without_a_hole() {
    let (pacer, journal, net) = (&mut Pacer::default(), &mut Journal::default(), &mut network());
    let mut readers = prompted(net);
    assert_eq!(readers.accept_live(ORIGIN, [at(1), at(2)], 1, pacer, journal, net), None, "it has not caught up");
    readers.mark_caught_up(ORIGIN);
    let accepted = [[1, 2], [1, 2], [2, 5], [6, 7], [5, 6]]
        .map(|step| readers.accept_live(ORIGIN, step.map(at), 1, pacer, journal, net).is_some());
    assert_eq!(accepted, [true, false, true, false, false]);
}

#[test]
fn a_response_moves_the_cursor_only_in_order() {
    let net = &mut network();
    let mut readers = prompted(net);
    let mut accept = |fetch, previous, next, status| {
        let part = FetchResponse::empty(at(fetch), at(previous), at(next), status);
        let (moved, follow_up) = readers.accept_response(ORIGIN, &part, &Journal::default(), net)?;
        Some((moved.and_then(|moved| moved.skipped).map(|skipped| skipped.between), follow_up))
    };
    assert_eq!(accept(0, 1, 4, FetchStatus::Gap), None, "the fetch precedes the resync");
    assert_eq!(accept(1, 4, 6, FetchStatus::CaughtUp), Some((None, FollowUp::FetchMore)));
    assert_eq!(accept(1, 1, 4, FetchStatus::Gap), Some((Some([at(1), at(4)]), FollowUp::Nothing)));
    assert_eq!(accept(1, 4, 6, FetchStatus::CaughtUp), Some((None, FollowUp::GoLive)));
}

#[test]
fn a_source_is_given_up_once_per_outage() {
    let (sources, journal, net) = (&Sources::default(), &mut Journal::default(), &mut network());
    let mut readers = prompted(net);
    assert_eq!(readers.give_up(ORIGIN, sources, journal, net).map(|it| it.offset), Some(at(1)));
    assert!(readers.give_up(ORIGIN, sources, journal, net).is_none());
    readers.mark_caught_up(ORIGIN);
    assert!(readers.give_up(ORIGIN, sources, journal, net).is_some());
}

#[test]
fn a_cursor_that_is_missing_from_an_index_violates_an_invariant() {
    let mut readers = prompted(&mut network());
    assert_eq!(readers.check_invariants(), Ok(()));
    readers.reliable.clear();
    assert!(readers.check_invariants().is_err_and(|it| it.ends_with("is not listed as reliable")));
}
