//! The history that every oracle keeps: the lifetime of each subscription, the deliveries and the violations.
//!
//! The history uses a logical clock, whose values are called moments. Its owner calls [`History::tick`] for every
//! occurrence, so no two share a moment. An event's lifetime lasts from its publication until its last moment, which
//! the oracle determines.
//!
//! - A subscription that was confirmed before that lifetime and not withdrawn before its end **must** receive the event
//!   once.
//! - A subscription that existed for a part of it **may** receive the event.
//! - Any other subscription **must not** receive it.

use crate::oracle::undetectable::{Excused, Undetectable};
use crate::report::coverage::Exercised;
use enroute_filter::{Event, Filter};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Further violations are not recorded.
const MAX_VIOLATIONS: usize = 100;

/// The delivery counts of one client, or of all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Verdict {
    /// Events that had to be delivered.
    pub expected: u64,
    /// Expected events that were delivered.
    pub received: u64,
    /// Events that were delivered although they were not required.
    pub optional: u64,
    /// Extra copies.
    pub duplicates: u64,
    /// Expected events that were lost with a link or a broker.
    pub lost_with_link: u64,
    /// Expected events that had no path for a while.
    pub lost_without_path: u64,
    /// Expected events whose receipt said that the subscriptions were not yet synchronised.
    pub lost_incomplete: u64,
    /// Expected reliable events that were no longer available, and were reported to the client as a gap.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub lost_and_told: u64,
    /// Expected events whose loss no fault explains.
    pub missed: u64,
    /// Events that were delivered without a matching subscription.
    pub wrong: u64,
}

impl Verdict {
    /// Adds the counts of another verdict.
    pub fn add(&mut self, other: &Verdict) {
        self.expected += other.expected;
        self.received += other.received;
        self.optional += other.optional;
        self.duplicates += other.duplicates;
        self.lost_with_link += other.lost_with_link;
        self.lost_without_path += other.lost_without_path;
        self.lost_incomplete += other.lost_incomplete;
        self.lost_and_told += other.lost_and_told;
        self.missed += other.missed;
        self.wrong += other.wrong;
    }

    /// The number of explained losses.
    pub fn lost(&self) -> u64 {
        self.lost_with_link + self.lost_without_path + self.lost_incomplete + self.lost_and_told
    }

    /// Describes the difference, unless exactly `expected` events were delivered, each once.
    pub fn differs(&self, expected: u64) -> Option<String> {
        let (came, duplicates) = (self.received + self.optional, self.duplicates);
        let wrong = came != expected || duplicates > 0;
        wrong.then(|| format!("received {came} events ({duplicates} duplicates) instead of {expected}"))
    }
}

/// A client's subscription, with the moments of its lifetime.
#[derive(Clone, Debug)]
pub struct Subscription {
    client: usize,
    /// The client's name for it.
    pub name: Arc<str>,
    filter: Filter,
    placed: u64,
    in_force: Option<u64>,
    /// The moment of its confirmation, whether or not it had reached all brokers.
    pub answered: Option<u64>,
    /// The moment at which its withdrawal was requested.
    pub withdrawal_asked: Option<u64>,
    /// The moment at which its withdrawal was confirmed.
    pub withdrawn: Option<u64>,
}

/// The clients that must or may receive an event.
#[derive(Clone, Debug, Default)]
pub struct Audience {
    /// The clients that must receive it.
    pub must: BTreeSet<usize>,
    /// The clients that may receive it, including those that must.
    pub may: BTreeSet<usize>,
}

/// The number of deliveries of one event, per client and connection.
#[derive(Clone, Debug, Default)]
pub struct Copies(BTreeMap<(usize, u64), u64>);

impl Copies {
    /// Counts one delivery.
    pub fn add(&mut self, client: usize, connection: u64) {
        *self.0.entry((client, connection)).or_default() += 1;
    }

    /// The most deliveries over any one connection of a client. Duplicates across connections are allowed.
    pub(super) fn most(&self, client: usize) -> u64 {
        self.0.range((client, 0)..=(client, u64::MAX)).map(|(_, &copies)| copies).max().unwrap_or(0)
    }
}

/// Replaces an event's payload with its publication number. Adding the number instead could exceed the event's limits.
/// Filters read the payload of a large document, so that stays, followed by the number's bits as spaces and tabs.
pub fn numbered(event: &Event, number: usize) -> Event {
    if event.get(DELETION).is_some() {
        return event.clone();
    }
    let bits = (0..usize::BITS).rev().map(|bit| BIT_SYMBOLS[number >> bit & 1]);
    let payload = match is_large_document(event) {
        true => event.payload().trim_ascii_end().iter().copied().chain(bits).collect(),
        false => number.to_le_bytes().to_vec(),
    };
    event.to_builder().payload(payload).build().unwrap_or_else(|_| event.clone())
}

/// The number that [`numbered`] has put into an event, if it has one.
pub fn number_of(event: &Event) -> Option<usize> {
    if let Some(number) = event.get(DELETION) {
        return number.as_i64()?.try_into().ok();
    }
    let payload = event.payload();
    let Some(bits) = payload.last_chunk::<{ usize::BITS as usize }>() else {
        return payload.as_ref().try_into().ok().map(usize::from_le_bytes);
    };
    bits.iter().try_fold(0, |number, bit| Some(number << 1 | BIT_SYMBOLS.iter().position(|it| it == bit)?))
}

/// The attribute that has the number of a retained message's deletion, whose payload must stay empty.
pub(crate) const DELETION: &str = "netsim.deletion";

const BIT_SYMBOLS: [u8; 2] = *b" \t";

fn is_large_document(event: &Event) -> bool {
    !event.payload().is_empty() && event.attributes().any(|(name, _)| name.starts_with(Event::HIDDEN))
}

/// The subscriptions, delivery counts and violations of a run.
#[derive(Debug, Default)]
pub struct History {
    moment: u64,
    /// The subscriptions by number. Those that were withdrawn before the last [`History::close`] are removed.
    subscriptions: BTreeMap<u64, Subscription>,
    next_subscription: u64,
    /// The subscription numbers of each client.
    of_client: BTreeMap<usize, BTreeSet<u64>>,
    verdicts: Vec<Verdict>,
    /// The missing publications, once for each client that lacks them.
    missing: Vec<usize>,
    complaints: Vec<String>,
    /// The deliveries that are missing although no surviving process can know it. No verdict counts them.
    pub(crate) excused: Excused,
    pub(crate) exercised: Exercised,
}

impl History {
    /// Advances the logical clock.
    pub fn tick(&mut self) {
        self.moment += 1;
    }

    /// The current moment.
    pub fn moment(&self) -> u64 {
        self.moment
    }

    /// Records a violation. Only the first hundred are kept.
    pub fn complain(&mut self, complaint: String) {
        if self.complaints.len() < MAX_VIOLATIONS {
            self.complaints.push(complaint);
        }
    }

    /// Counts an operation for the report.
    pub(crate) fn count(&mut self, operation: &'static str) {
        *self.exercised.entry(operation).or_default() += 1;
    }

    /// Counts deliveries that are missing without a gap.
    pub(crate) fn excuse(&mut self, excuse: Undetectable, deliveries: u64) {
        if deliveries > 0 {
            *self.excused.entry(excuse).or_default() += deliveries;
        }
    }

    /// The descriptions of the violations.
    pub fn complaints(&self) -> &[String] {
        &self.complaints
    }

    /// Adds a client. Clients are numbered from 0.
    pub fn add_client(&mut self) {
        self.verdicts.push(Verdict::default());
    }

    /// The number of clients.
    pub fn clients(&self) -> usize {
        self.verdicts.len()
    }

    /// The verdict of each client.
    pub fn verdicts(&self) -> &[Verdict] {
        &self.verdicts
    }

    /// The verdict of one client, for updating.
    pub fn verdict_mut(&mut self, client: usize) -> &mut Verdict {
        &mut self.verdicts[client]
    }

    /// The sum of all verdicts.
    pub fn total(&self) -> Verdict {
        let mut total = Verdict::default();
        for verdict in &self.verdicts {
            total.add(verdict);
        }
        total
    }

    /// Records a subscription request, which replaces one of the same name. Returns the number for [`History::answer`].
    pub fn subscribe(&mut self, client: usize, name: Arc<str>, filter: Filter) -> u64 {
        let number = self.request(client, name, filter);
        self.end_replaced(number);
        number
    }

    /// Like [`History::subscribe`], but the replaced subscription may receive events until [`History::end_replaced`].
    pub(crate) fn request(&mut self, client: usize, name: Arc<str>, filter: Filter) -> u64 {
        self.withdraw(client, &name);
        let number = self.next_subscription;
        self.next_subscription += 1;
        let subscription = Subscription {
            client,
            name,
            filter,
            placed: self.moment,
            in_force: None,
            answered: None,
            withdrawal_asked: None,
            withdrawn: None,
        };
        self.subscriptions.insert(number, subscription);
        self.of_client.entry(client).or_default().insert(number);
        number
    }

    /// Records that a request has reached its broker, which ends the earlier subscriptions of that name.
    pub(crate) fn end_replaced(&mut self, number: u64) {
        let Some(Subscription { client, name, .. }) = self.subscriptions.get(&number) else { return };
        let name = name.clone();
        for earlier in self.of_client[client].range(..number) {
            if let Some(replaced) = self.subscriptions.get_mut(earlier).filter(|it| it.name == name) {
                replaced.withdrawn.get_or_insert(self.moment);
            }
        }
    }

    /// Records a subscription's confirmation. `in_force` is false if it has not yet reached all brokers.
    pub fn answer(&mut self, number: u64, in_force: bool) {
        if let Some(subscription) = self.subscriptions.get_mut(&number) {
            subscription.in_force = in_force.then_some(self.moment);
            subscription.answered = Some(self.moment);
        }
    }

    /// The filter of a subscription that is still recorded.
    pub fn filter(&self, number: u64) -> Option<&Filter> {
        self.subscriptions.get(&number).map(|subscription| &subscription.filter)
    }

    /// Records the request to withdraw a subscription.
    pub fn withdraw(&mut self, client: usize, name: &str) {
        let moment = self.moment;
        self.change_current(client, Some(name), |subscription| {
            subscription.withdrawal_asked.get_or_insert(moment);
        });
    }

    /// Records the confirmation of a withdrawal.
    pub fn withdrawn(&mut self, client: usize, name: &str) {
        let moment = self.moment;
        self.change_current(client, Some(name), |subscription| {
            subscription.withdrawn = subscription.withdrawal_asked.map(|_| moment);
        });
    }

    /// Records the end of a client's connection, which withdraws its subscriptions.
    pub fn session_ends(&mut self, client: usize) {
        let moment = self.moment;
        self.change_current(client, None, |subscription| {
            subscription.withdrawal_asked.get_or_insert(moment);
            subscription.withdrawn = Some(moment);
        });
    }

    /// Changes a client's current subscriptions: those with a given name, or all.
    fn change_current(&mut self, client: usize, name: Option<&str>, change: impl Fn(&mut Subscription)) {
        for number in self.of_client.get(&client).into_iter().flatten() {
            let subscription = self.subscriptions.get_mut(number);
            let current = subscription.filter(|subscription| subscription.withdrawn.is_none());
            let named = |subscription: &&mut Subscription| name.is_none_or(|name| *subscription.name == *name);
            if let Some(subscription) = current.filter(named) {
                change(subscription);
            }
        }
    }

    /// Whether a client has ever asked for a subscription.
    pub(super) fn has_subscribed(&self, client: usize) -> bool {
        self.of_client.contains_key(&client)
    }

    /// A client's subscriptions that match an event, including those that were withdrawn since the last
    /// [`History::close`].
    pub fn matching(&self, client: usize, event: &Event) -> impl Iterator<Item = &Subscription> {
        let numbers = self.of_client.get(&client).into_iter().flatten();
        let subscriptions = numbers.filter_map(|number| self.subscriptions.get(number));
        subscriptions.filter(move |subscription| subscription.filter.matches(event))
    }

    /// The audience of an accepted event whose lifetime spans the given moments.
    ///
    /// The cost is linear in the subscriptions that existed since the last [`History::close`].
    pub fn audience(&self, event: &Event, [asked, last]: [u64; 2]) -> Audience {
        let mut audience = Audience::default();
        for subscription in self.subscriptions.values() {
            let over = subscription.withdrawn.is_some_and(|moment| moment < asked);
            if over || subscription.placed > last || !subscription.filter.matches(event) {
                continue;
            }
            audience.may.insert(subscription.client);
            let before = subscription.in_force.is_some_and(|moment| moment < asked);
            if before && subscription.withdrawal_asked.is_none_or(|moment| moment > last) {
                audience.must.insert(subscription.client);
            }
        }
        audience
    }

    /// Judges a client's deliveries of a publication. Returns true if a required event is missing, which the oracle
    /// must then classify.
    pub fn judge(&mut self, client: usize, number: usize, audience: &Audience, copies: &Copies) -> bool {
        let (must, may) = (audience.must.contains(&client), audience.may.contains(&client));
        let copies = copies.most(client);
        if copies > 1 {
            self.complain(format!("client {client} received publication {number} {copies} times"));
        }
        let verdict = &mut self.verdicts[client];
        verdict.duplicates += copies.saturating_sub(1);
        verdict.expected += u64::from(must);
        match (must, may, copies > 0) {
            (true, _, true) => verdict.received += 1,
            (false, true, true) => verdict.optional += 1,
            (false, false, true) => {
                verdict.wrong += 1;
                self.complain(format!("client {client} received publication {number} without a matching subscription"));
            }
            (true, _, false) => {
                self.missing.push(number);
                return true;
            }
            (false, _, false) => {}
        }
        false
    }

    /// Takes the publications that were found missing since the last call, once for each client that lacks them.
    pub fn take_missing(&mut self) -> Vec<usize> {
        std::mem::take(&mut self.missing)
    }

    /// Removes the withdrawn subscriptions, after the network has converged and all publications are judged.
    /// Subscriptions that were confirmed only partially count as active from now on.
    pub fn close(&mut self) {
        self.subscriptions.retain(|_, subscription| subscription.withdrawn.is_none());
        for numbers in self.of_client.values_mut() {
            numbers.retain(|number| self.subscriptions.contains_key(number));
        }
        for subscription in self.subscriptions.values_mut() {
            subscription.in_force.get_or_insert(self.moment);
        }
    }
}
