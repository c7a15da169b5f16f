//! The subscriptions and advertisements that a session restores on each new connection.

use super::request::Request;
use enroute_filter::Filter;
use enroute_types::{Attachment, BrokerId, Command, ConsumerLimits, DurableCommand, Reply};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The latest requested state of each subscription and advertisement, by name.
#[derive(Default)]
pub(crate) struct ActiveSubscriptions(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    advertisements: BTreeMap<Arc<str>, Filter>,
    subscriptions: BTreeMap<Arc<str>, Filter>,
    /// Consumers of durable subscriptions, and members of groups.
    shared: BTreeMap<Arc<str>, ConsumerEntry>,
    /// The effective filters of the subscriptions that the access rules have narrowed.
    narrowed: BTreeMap<Arc<str>, Filter>,
}

enum ConsumerEntry {
    /// The command that joined the group.
    Group(Command),
    Durable {
        shared: Option<ConsumerLimits>,
        max_in_flight: Option<u16>,
    },
}

impl ConsumerEntry {
    /// The request for a new connection.
    fn request(&self, name: &Arc<str>) -> Request {
        match self {
            ConsumerEntry::Group(join) => Request::Restore { command: Box::new(join.clone()) },
            // This neither recreates a deleted subscription nor reverts an update of its filter or key.
            ConsumerEntry::Durable { shared, max_in_flight } => {
                let mut attachment = Attachment::default();
                attachment.shared.clone_from(shared);
                attachment.max_in_flight = *max_in_flight;
                attachment.must_exist = true;
                let command = Command::Durable { name: name.clone(), command: DurableCommand::Attach(attachment) };
                Request::Reattach { command: Box::new(command) }
            }
        }
    }
}

impl ActiveSubscriptions {
    /// Records a command. The state follows requests instead of replies, because replies may arrive out of order.
    pub(crate) fn record(&self, command: &Command) {
        let mut filters = self.0.lock();
        if let Some(name) = subscription_of(command) {
            filters.narrowed.remove(name);
        }
        match command {
            Command::Subscribe { name, filter } => drop(filters.subscriptions.insert(name.clone(), filter.clone())),
            Command::Advertise { name, filter } => drop(filters.advertisements.insert(name.clone(), filter.clone())),
            Command::Unsubscribe { name } if filters.subscriptions.contains_key(name) => {
                drop(filters.subscriptions.remove(name))
            }
            Command::Unadvertise { name } => drop(filters.advertisements.remove(name)),
            Command::Join { name, .. } => {
                drop(filters.shared.insert(name.clone(), ConsumerEntry::Group(command.clone())))
            }
            Command::Unsubscribe { name } | Command::Forget { name } => drop(filters.shared.remove(name)),
            Command::Durable { name, command: DurableCommand::Attach(attachment) } => {
                let consumer = ConsumerEntry::Durable {
                    shared: attachment.shared.clone(),
                    max_in_flight: attachment.max_in_flight,
                };
                filters.narrowed.remove(name);
                filters.shared.insert(name.clone(), consumer);
            }
            _ => {}
        }
    }

    /// The names of the durable consumers.
    pub(crate) fn durable_consumers(&self) -> Vec<Arc<str>> {
        let entries = self.0.lock();
        let durable = entries.shared.iter().filter(|(_, consumer)| matches!(consumer, ConsumerEntry::Durable { .. }));
        durable.map(|(name, _)| name.clone()).collect()
    }

    /// Records the filter that the access rules permit for a subscription, which may be the requested one.
    pub(crate) fn narrow(&self, name: Arc<str>, filter: Filter) {
        let mut filters = self.0.lock();
        match filters.subscriptions.get(&name) == Some(&filter) {
            true => filters.narrowed.remove(&name),
            false => filters.narrowed.insert(name, filter),
        };
    }

    /// The effective filter of a subscription, if the access rules have narrowed it.
    pub(crate) fn narrowed(&self, name: &str) -> Option<Filter> {
        self.0.lock().narrowed.get(name).cloned()
    }

    /// Removes a subscription that the access rules have ended.
    pub(crate) fn end(&self, name: &str) {
        let mut filters = self.0.lock();
        filters.subscriptions.remove(name);
        filters.shared.remove(name);
        filters.narrowed.remove(name);
    }

    /// Removes a consumer that has ended, for example because another client has taken over.
    pub(crate) fn remove_consumer(&self, name: &str) {
        self.0.lock().shared.remove(name);
    }

    /// Removes the entry of a refused command. A plain subscription or advertisement stays if a later command has
    /// changed its filter.
    pub(crate) fn refused(&self, command: &Command) {
        let mut filters = self.0.lock();
        if let Command::Join { name, .. } = command {
            return drop(filters.shared.remove(name));
        }
        let (filters, name, refused) = match command {
            Command::Subscribe { name, filter } => (&mut filters.subscriptions, name, filter),
            Command::Advertise { name, filter } => (&mut filters.advertisements, name, filter),
            _ => return,
        };
        if filters.get(name) == Some(refused) {
            filters.remove(name);
        }
    }

    /// The requests that restore the state, with the advertisements first.
    pub(crate) fn restore_requests(&self) -> VecDeque<Request> {
        let mut filters = self.0.lock();
        // The next broker may have other rules.
        filters.narrowed.clear();
        let advertise =
            |(name, filter): (&Arc<str>, &Filter)| Command::Advertise { name: name.clone(), filter: filter.clone() };
        let subscribe =
            |(name, filter): (&Arc<str>, &Filter)| Command::Subscribe { name: name.clone(), filter: filter.clone() };
        let advertisements = filters.advertisements.iter().map(advertise);
        let commands = advertisements.chain(filters.subscriptions.iter().map(subscribe));
        let consumers = filters.shared.iter().map(|(name, consumer)| consumer.request(name));
        commands.map(|command| Request::Restore { command: Box::new(command) }).chain(consumers).collect()
    }
}

/// The name of the subscription that a command creates or removes.
fn subscription_of(command: &Command) -> Option<&Arc<str>> {
    match command {
        Command::Subscribe { name, .. }
        | Command::Join { name, .. }
        | Command::Replay { name, .. }
        | Command::Unsubscribe { name } => Some(name),
        _ => None,
    }
}

/// The reply to a command while disconnected. A removal is complete, because the broker has already dropped the
/// client's state, and a new entry follows on the next connection. Only the broker can answer for stored state.
pub(crate) fn offline_reply(broker: Option<BrokerId>, command: &Command) -> Option<Reply> {
    match command {
        Command::Subscribe { .. } | Command::Advertise { .. } => {
            Some(Reply::Partial { missing: broker.into_iter().collect() })
        }
        Command::Unsubscribe { .. } | Command::Unadvertise { .. } => Some(Reply::Withdrawn),
        _ => None,
    }
}
