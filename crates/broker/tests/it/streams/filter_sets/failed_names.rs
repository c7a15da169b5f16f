//! A worker fails some names of a message.

use super::*;

/// Worker 1 holds a message with three names.
fn with_message(change: impl FnOnce(&mut DurableOptions)) -> (Home, Position) {
    let (mut home, mut options) = (Home::new(), DurableOptions::default());
    change(&mut options);
    _ = home.call(SetCommand::Create { within: None, options });
    home.put(&["a", "b", "c"], "x > 0");
    home.publish(1);
    home.consume(1);
    let at = home.position(1, 0);
    (home, at)
}

#[test]
fn only_the_failed_names_are_retried_and_become_a_dead_letter() {
    let (mut home, at) = with_message(|it| it.max_attempts = Some(2));
    assert_eq!(home.fail(1, at, &["c", "a"]), Reply::Stored);
    assert_eq!(home.messages(1), ["1 a b c", "1 a c"]);
    home.fail(1, at, &["c"]);
    assert_eq!((home.messages(1).len(), home.show().dead_letters, home.show().waiting), (2, 1, 0));
    _ = home.manage(EDITOR, DurableCommand::RedeliverDeadLetters);
    assert_eq!(home.messages(1)[2..], ["1 c"]);
}

#[test]
fn a_name_that_has_succeeded_never_returns() {
    for has_checkpoint in [false, true] {
        let (mut home, at) = with_message(|_| {});
        home.fail(1, at, &["a", "b"]);
        if has_checkpoint {
            seal(&mut home.world, home.id);
        }
        home.restart(0);
        assert!(matches!(home.fail(2, at, &[]), Reply::Refused(Refusal::TakenOver { .. })));
        home.consume(2);
        home.fail(2, at, &["b", "c"]);
        assert_eq!(home.messages(2), ["1 a b", "1 b"]);
        home.fail(2, at, &["a"]);
        assert_eq!((home.messages(2).len(), home.show().waiting, home.show().dead_letters), (2, 0, 0));
    }
}

#[test]
fn a_retry_keeps_its_place_in_the_order_of_its_key() {
    let (mut home, at) = with_message(|it| it.key = Some("x".into()));
    home.publish(1);
    home.fail(1, at, &["b"]);
    assert_eq!(home.messages(1)[1..], ["1 b"]);
    home.ack(1, 1);
    assert_eq!(home.messages(1)[2..], ["1 a b c"]);
}

#[test]
fn failed_names_end_with_their_backlog() {
    for command in [DurableCommand::Purge, DurableCommand::Delete] {
        let (mut home, at) = with_message(|_| {});
        home.fail(1, at, &["b"]);
        _ = home.manage(EDITOR, command);
        assert_eq!(home.world.brokers[&home.id].check_invariants(), Ok(()));
    }
}
