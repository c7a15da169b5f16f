//! A differential test: Enroute and Mosquitto get the same random MQTT operations, and their clients must see the same.
//!
//! A barrier follows each operation, so the test never sleeps. [`View`] removes the differences that the standard
//! allows, which `docs/guides/mosquitto.md` lists. `ENROUTE_MOSQUITTO_SEEDS` sets the number of schedules, and
//! `ENROUTE_TEST_SEED` the first seed.

#![cfg(all(unix, feature = "gateway"))]

mod recorder;
mod schedule;
mod server;

use crate::support::TempDir;
use enroute_testkit::{find_program, seed};
use recorder::{Received, Seen};
use schedule::{CLIENTS, OBSERVER, Operation, schedule};
use server::Server;
use std::path::Path;

const DEFAULT_SEEDS: usize = 3;
const STEPS: usize = 150;

/// The part of a client's observations in one step that the standard defines.
#[derive(Debug, PartialEq, Eq)]
struct View {
    answers: Vec<String>,
    messages: Vec<Received>,
    has_resumed_release: bool,
}

impl Seen {
    fn is_resumption(&self) -> bool {
        self.answers.iter().any(|answer| answer.ends_with("session present 1"))
    }

    /// The messages, without those of QoS 0 that a server may have queued for an absent client (section 4.1 of MQTT 5).
    fn copies(&self) -> impl Iterator<Item = &Received> {
        self.messages.iter().filter(|copy| copy.qos > 0 || !self.is_resumption())
    }
}

impl View {
    fn of(seen: &Seen, operation: &Operation, is_after_restart: bool) -> View {
        // A server may send one copy for all overlapping subscriptions, or one for each (section 3.3.4).
        let mut messages: Vec<Received> = Vec::new();
        for copy in seen.copies() {
            match messages.iter_mut().find(|message| is_same(message, copy)) {
                Some(message) => {
                    message.qos = message.qos.max(copy.qos);
                    message.retain |= copy.retain;
                    message.dup |= copy.dup;
                    message.subscription_ids.extend(&copy.subscription_ids);
                }
                None => messages.push(copy.clone()),
            }
        }
        // A server that stops may or may not send a last will before it closes the other connections. After a crash,
        // Enroute marks every queued message as one that it may have sent.
        for message in messages.iter_mut().filter(|_| is_after_restart) {
            message.dup = false;
        }
        // Retained messages have no order, and other messages only within one QoS (section 4.6).
        // A resumed session repeats retained messages in the order in which they were first sent.
        let is_unordered = |message: &Received| match operation {
            Operation::Subscribe(_) => true,
            _ => message.retain && seen.is_resumption(),
        };
        messages.sort_by_key(|message| (message.qos, is_unordered(message).then(|| message.clone())));
        View { answers: seen.answers.clone(), messages, has_resumed_release: seen.has_resumed_release }
    }
}

fn is_same(one: &Received, other: &Received) -> bool {
    (&one.topic, &one.payload) == (&other.topic, &other.payload)
}

/// Mosquitto sends a copy for each subscription, which is the most that the standard allows.
fn has_extra_copies(ours: &Seen, theirs: &Seen) -> bool {
    let copies = |seen: &Seen, message| seen.copies().filter(|copy| is_same(copy, message)).count();
    ours.messages.iter().any(|message| copies(ours, message) > copies(theirs, message))
}

/// A QoS 0 subscription gets a queued message only from Enroute. With Retain As Published, it can add the retain flag
/// to the one copy for all overlapping subscriptions, and this removes that flag.
fn remove_added_retain_flags(ours: &mut Seen, theirs: &Seen) {
    for message in ours.messages.iter_mut().filter(|_| theirs.is_resumption()) {
        message.retain &= theirs.messages.iter().any(|copy| copy.retain && is_same(copy, message));
    }
}

/// Returns whether Enroute repeats a message without the DUP flag.
fn lacks_dup_flag(ours: &Seen, theirs: &Seen) -> bool {
    let has_flag = |message| ours.messages.iter().any(|copy| copy.dup && is_same(copy, message));
    theirs.messages.iter().any(|message| message.dup && !has_flag(message))
}

/// Returns the number of messages that were compared, or the first difference with the steps that led to it.
fn compare(mosquitto: &Path, seed: u64) -> Result<usize, String> {
    let mut reference = Server::new(Some(mosquitto.to_owned()), TempDir::new(&format!("mosquitto-{seed}")));
    let mut enroute = Server::new(None, TempDir::new(&format!("not-mosquitto-{seed}")));
    let (mut history, mut compared, mut is_after_restart) = (String::new(), 0, [false; CLIENTS]);
    let [mut is_after_shutdown, mut may_add_retain_flag] = [[false; CLIENTS]; 2];
    for (number, step @ (actor, operation)) in schedule(seed, STEPS).iter().enumerate() {
        history += &format!("{number:3} client{actor} {operation:?}\n");
        let failure = |what: String| format!("{history}seed {seed}, step {number}: {what}");
        let theirs = reference.perform(step, &[]).map_err(|error| failure(format!("Mosquitto: {error}")))?;
        let awaited: Vec<&str> = theirs[OBSERVER].messages.iter().map(|message| &*message.payload).collect();
        let mut ours = enroute.perform(step, &awaited).map_err(|error| failure(format!("Enroute: {error}")))?;
        match operation {
            Operation::Subscribe(it) => may_add_retain_flag[*actor] |= it.qos == 0 && it.retain_as_published,
            _ if may_add_retain_flag[*actor] => remove_added_retain_flags(&mut ours[*actor], &theirs[*actor]),
            _ => {}
        }
        for (client, (ours, theirs)) in ours.iter().zip(&theirs).enumerate() {
            let [our_view, their_view] = [ours, theirs].map(|seen| View::of(seen, operation, is_after_restart[client]));
            let is_unmarked = !is_after_shutdown[client] && lacks_dup_flag(ours, theirs);
            if our_view != their_view || has_extra_copies(ours, theirs) || is_unmarked {
                return Err(failure(format!("client{client} differs\n  Enroute:   {ours:?}\n  Mosquitto: {theirs:?}")));
            }
            compared += our_view.messages.len();
        }
        match operation {
            Operation::Restart { is_crash: true } => is_after_restart = [true; CLIENTS],
            Operation::Restart { is_crash: false } => [is_after_restart, is_after_shutdown] = [[true; CLIENTS]; 2],
            _ => (is_after_restart[*actor], is_after_shutdown[*actor]) = (false, false),
        }
    }
    Ok(compared)
}

#[test]
fn clients_see_the_same_as_with_mosquitto() {
    let Some(mosquitto) = find_program(&["mosquitto", "../sbin/mosquitto"]) else { return };
    let seeds = std::env::var("ENROUTE_MOSQUITTO_SEEDS").map_or(DEFAULT_SEEDS, |seeds| seeds.parse().unwrap());
    let results: Vec<_> = (seed(1)..).take(seeds).map(|seed| compare(&mosquitto, seed)).collect();
    let failures: Vec<&str> = results.iter().filter_map(|result| result.as_ref().err()).map(String::as_str).collect();
    assert!(failures.is_empty(), "{} of {seeds} schedules differ:\n\n{}", failures.len(), failures.join("\n\n"));
    let compared: usize = results.into_iter().flatten().sum();
    assert!(compared > 20 * seeds, "only {compared} messages were compared");
}
