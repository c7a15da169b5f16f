//! The oracle for rejections that choose their retry. Within one run of the broker:
//!
//! 1. A delayed event is not redelivered before its delay has passed.
//! 2. An event that a worker has given up on is never redelivered.
//! 3. The events of an ordering key are delivered in order, so a delayed one holds up the later ones.

use super::{Checked, require};
use crate::Random;
use enroute_types::{Position, Retry, Time};
use rand::RngExt;
use std::collections::BTreeMap;
use std::time::Duration;

/// Most delays are longer than the backoffs that they replace, so a broker that ignores them is noticed.
const MAX_DELAY_MS: u64 = 1_500;

/// The retries of one subscription, since its broker has started.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    /// The last rejection of each event, with its time.
    rejections: BTreeMap<Position, (Time, Retry)>,
    /// The last delivered event of each value of the ordering key.
    last_of_key: BTreeMap<String, Position>,
}

impl Retries {
    /// Records a rejection by the consumer that holds the event.
    pub(crate) fn reject(&mut self, at: Position, retry: Retry, now: Time) {
        self.rejections.insert(at, (now, retry));
    }

    /// Forgets a rejection that the broker has refused.
    pub(crate) fn withdraw(&mut self, at: Position) {
        self.rejections.remove(&at);
    }

    pub(crate) fn deliver(&mut self, at: Position, key: Option<String>, now: Time) -> Checked {
        let last = key.and_then(|key| self.last_of_key.insert(key, at));
        require(last <= Some(at), "delivered an event after a later one of its key")?;
        match self.rejections.remove(&at) {
            Some((since, Retry::After(delay))) => require(since + delay <= now, "ended a delay early"),
            Some((_, retry)) => require(retry != Retry::Never, "redelivered an event that was given up"),
            None => Ok(()),
        }
    }
}

/// Draws the backoff or a delay.
pub(crate) fn draw_retry(random: &mut Random) -> Retry {
    if random.random_bool(0.5) {
        Retry::Backoff
    } else {
        Retry::After(Duration::from_millis(random.random_range(0..MAX_DELAY_MS)))
    }
}
