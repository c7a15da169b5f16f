//! Rejections that name a delay or give up, in a set and in an ordinary subscription.

use super::*;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);

/// Worker 1 holds the first of two events with the same key. Each has three attempts.
fn with_message(is_set: bool) -> (Home, Position) {
    let mut home = Home::new();
    let mut options = DurableOptions::default();
    options.key = Some("x".into());
    options.max_attempts = Some(3);
    if is_set {
        _ = home.call(SetCommand::Create { within: None, options });
        home.put(&["a", "b"], "x > 0");
    } else {
        _ = home.manage(EDITOR, DurableCommand::Create { filter: parse("x > 0"), start: StartPosition::End, options });
    }
    home.publish(1);
    home.publish(1);
    assert_eq!(home.consume(1).len(), 1);
    let at = home.position(1, 0);
    (home, at)
}

fn send(home: &mut Home, client: u64, nack: Nack) -> Reply {
    home.world.call(home.id, client, Command::Nack { name: "alerts".into(), nack })
}

fn nack(home: &mut Home, client: u64, at: Position, retry: Retry) {
    assert_eq!(send(home, client, Nack::new(at, "no", retry)), Reply::Stored);
}

#[test]
fn a_delay_replaces_the_backoff_holds_its_key_and_uses_up_an_attempt() {
    for is_set in [false, true] {
        let (mut home, at) = with_message(is_set);
        nack(&mut home, 1, at, Retry::After(HOUR));
        home.world.disconnect(home.id, 1);
        home.publish(2);
        home.world.advance(HOUR / 2);
        assert!(matches!(&home.consume(2)[..], [other_key] if other_key.starts_with('2')));
        home.world.advance(HOUR / 2);
        assert_eq!(home.position(2, 1), at);
        nack(&mut home, 2, at, Retry::After(Duration::ZERO));
        assert_eq!(home.position(2, 2), at);
        nack(&mut home, 2, at, Retry::After(Retry::MAX_DELAY));
        assert_eq!(home.messages(2).len(), 4, "the last attempt does not wait");
        assert_eq!(home.show().dead_letters, 1);
    }
}

#[test]
fn giving_up_makes_a_dead_letter_and_frees_the_key() {
    for is_set in [false, true] {
        let (mut home, at) = with_message(is_set);
        nack(&mut home, 1, at, Retry::Never);
        assert_eq!(home.messages(1).len(), 2);
        home.ack(1, 1);
        home.restart(0);
        assert_eq!(home.show().waiting, 0);
        assert_eq!(home.manage(EDITOR, DurableCommand::RedeliverDeadLetters), Reply::Count(1));
        assert_eq!(home.consume(2).len(), 1);
    }
}

#[test]
fn only_the_failed_names_are_delayed_or_given_up() {
    for retry in [Retry::After(HOUR), Retry::Never] {
        let (mut home, at) = with_message(true);
        _ = send(&mut home, 1, Nack::new(at, "no", retry).for_names(vec![NameHash::of("b")]));
        assert!(!home.messages(1).contains(&"1 b".to_owned()));
        home.world.advance(HOUR);
        home.ack(1, 1);
        _ = home.manage(EDITOR, DurableCommand::RedeliverDeadLetters);
        let expected = if retry == Retry::Never { ["1 a b", "1 b"] } else { ["1 b", "1 a b"] };
        assert_eq!(home.messages(1)[1..], expected);
    }
}

#[test]
fn a_restart_ends_a_delay_but_a_timer_from_before_a_seek_does_not() {
    let (mut home, at) = with_message(false);
    let first = home.world.inboxes[&(home.id, ClientId(1))].durable[0].1.id;
    nack(&mut home, 1, at, Retry::After(HOUR));
    _ = home.manage(EDITOR, DurableCommand::Seek { to: StartPosition::Event(first), force: true });
    home.consume(2);
    assert_eq!(home.position(2, 0), at);
    nack(&mut home, 2, at, Retry::After(2 * HOUR));
    home.world.advance(HOUR);
    assert_eq!(home.messages(2).len(), 1);
    home.restart(0);
    home.consume(3);
    assert_eq!(home.position(3, 0), at);
}

#[test]
fn an_invalid_or_foreign_rejection_changes_nothing() {
    let (mut home, at) = with_message(false);
    let give_up = Nack::new(at, "no", Retry::Never);
    for invalid in [Nack::new(at, "no", Retry::After(Duration::MAX)), give_up.clone().for_names(Vec::new())] {
        assert_eq!(rejection(send(&mut home, 1, invalid)), RejectionKind::InvalidArgument);
    }
    assert!(matches!(send(&mut home, 2, give_up), Reply::Refused(Refusal::TakenOver { .. })));
    let mut attachment = Attachment::default();
    attachment.shared = Some(ConsumerLimits::default());
    _ = home.manage(2, DurableCommand::Attach(attachment));
    nack(&mut home, 2, at, Retry::Never);
    assert_eq!(home.messages(1).len(), 1);
    assert_eq!(home.show().waiting, 2);
}
