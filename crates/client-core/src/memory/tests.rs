use super::*;
use std::future::poll_fn;
use tokio::time::Instant;

const MIB: usize = 1 << 20;
/// Its share of input is 2 MiB.
const LIMIT: u64 = 64 << 20;

fn inlets<const N: usize>() -> (Arc<Account>, [Inlet; N]) {
    let account = Arc::new(Account::new(Some(LIMIT)));
    (Arc::clone(&account), std::array::from_fn(|_| Inlet::new(Arc::clone(&account))))
}

/// Passes a whole message, and returns its lease and the time for which it has waited.
async fn pass(inlet: &mut Inlet, length: usize) -> (Option<Lease>, Duration) {
    let start = Instant::now();
    if !inlet.admits(length, length) {
        poll_fn(|context| inlet.poll_turn(context)).await;
    }
    (inlet.finish(length), start.elapsed())
}

#[tokio::test(start_paused = true)]
async fn a_large_message_waits_for_room_and_a_short_one_does_not() {
    let (account, [mut first, mut second, mut third]) = inlets();
    let (held, _) = pass(&mut first, 2 * MIB).await;
    assert!(!second.admits(STEP_BYTES, MIB));
    assert!((0..1_000).all(|_| third.admits(1_000, 1_000) && third.finish(1_000).is_none()));
    drop(held);
    let (lease, waited) = pass(&mut second, MIB).await;
    assert_eq!((waited, account.input_bytes()), (Duration::ZERO, MIB));
    drop(lease);
    assert_eq!(account.input_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn messages_of_medium_size_count_together() {
    let (account, [mut inlet]) = inlets();
    let mut leases = Vec::new();
    for _ in 0..64 {
        leases.extend(pass(&mut inlet, 4 << 10).await.0);
    }
    assert_eq!((leases.len(), account.input_bytes()), (8, 256 << 10));
}

#[tokio::test(start_paused = true)]
async fn slow_senders_do_not_starve_a_fast_one() {
    let (account, [mut fast, mut announcer, mut slow]) = inlets();
    assert!(announcer.admits(STEP_BYTES - 1, 2 * MIB));
    assert_eq!(account.input_bytes(), 0);
    assert!(slow.admits(STEP_BYTES, 2 * MIB));
    slow.await_sender();
    let (_lease, waited) = pass(&mut fast, MIB).await;
    assert_eq!(waited, Duration::from_millis(100));
    assert!(!slow.admits(2 * STEP_BYTES, 2 * MIB), "it needs a new turn");
}

#[tokio::test(start_paused = true)]
async fn a_message_that_the_broker_cannot_handle_holds_others_up_only_briefly() {
    let (_, [mut stuck, mut other]) = inlets();
    let _held = pass(&mut stuck, 2 * MIB).await;
    assert_eq!(pass(&mut other, MIB).await.1, Duration::from_secs(2));
}

#[tokio::test(start_paused = true)]
async fn a_shortage_slows_large_messages_only_and_more_as_it_grows() {
    let (account, [mut inlet]) = inlets();
    for (free_mib, expected_ms) in [(32, 0), (8, 1_600), (4, 3_200), (0, 6_400)] {
        let expected = Duration::from_millis(expected_ms);
        account.set_resident(LIMIT - (free_mib << 20));
        drop(pass(&mut inlet, MIB).await);
        assert_eq!(pass(&mut inlet, 1_000).await.1, Duration::ZERO);
        account.set_resident(0);
        assert_eq!(pass(&mut inlet, MIB).await.1, expected);
    }
}

#[test]
fn a_charge_ends_with_its_connection() {
    let account = Arc::<Account>::default();
    let mut charge = Charge::new(Arc::clone(&account));
    for bytes in [MIB, WINDOW_BYTES] {
        charge.set(bytes);
        assert_eq!(account.buffered_bytes(), bytes);
    }
    drop(charge);
    assert_eq!(account.buffered_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn without_a_limit_a_connection_waits_only_for_its_own_messages() {
    let account = Arc::<Account>::default();
    let [mut fast, mut other] = [(); 2].map(|()| Inlet::new(Arc::clone(&account)));
    let mut leases = Vec::new();
    while fast.admits(MIB, MIB) {
        leases.extend(fast.finish(MIB));
        assert!(leases.len() <= 32);
    }
    assert_eq!(account.input_bytes(), 32 * MIB);
    assert!(other.admits(MIB, MIB));
    drop((fast, other, leases));
    assert_eq!(account.input_bytes(), 0);
}

/// Passes messages of 1 MiB that get no answer, until one waits for a minute.
async fn pass_until_blocked(inlet: &mut Inlet) -> Vec<Lease> {
    let mut leases = Vec::new();
    while let Ok((lease, _)) = tokio::time::timeout(Duration::from_secs(60), pass(inlet, MIB)).await {
        leases.extend(lease);
        assert!(leases.len() < 100, "the input has no bound");
    }
    leases
}

#[tokio::test(start_paused = true)]
async fn a_blocked_broker_holds_the_share_and_one_message_of_each_other_connection() {
    for (limit, expected) in [(Some(LIMIT), [2, 1]), (None, [32, 32])] {
        let account = Arc::new(Account::new(limit));
        let [mut first, mut second, mut healthy] = [(); 3].map(|()| Inlet::new(Arc::clone(&account)));
        let unanswered = [pass_until_blocked(&mut first).await, pass_until_blocked(&mut second).await];
        assert_eq!(unanswered.each_ref().map(Vec::len), expected);
        assert_eq!(account.input_bytes(), (expected[0] + expected[1]) * MIB);
        for _ in 0..3 {
            assert_eq!(pass(&mut healthy, MIB).await.1, Duration::ZERO);
        }
        drop(unanswered);
        assert_eq!(pass(&mut first, MIB).await.1, Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn the_bytes_that_a_recipient_keeps_do_not_block_their_publisher() {
    let (_, [mut inlet]) = inlets();
    let _kept = pass(&mut inlet, 2 * MIB).await.0.unwrap().attach(bytes::Bytes::new());
    assert_eq!(pass(&mut inlet, MIB).await.1, Duration::from_secs(2));
}
