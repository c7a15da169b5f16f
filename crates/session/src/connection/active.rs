//! What a client wants to stand, by what it has asked for last: that is placed again on each new connection.

use crate::Subscribed;
use crate::connection::task::{Notice, Request};
use enroute_filter::Filter;
use enroute_protocol::{Attachment, BrokerId, Command, CommandExt, ConsumerLimits, DurableCommand, Refusal, Reply};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Advertisements and subscriptions by name.
#[derive(Default)]
pub(crate) struct ActiveSubscriptions(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    advertisements: BTreeMap<Arc<str>, Filter>,
    subscriptions: BTreeMap<Arc<str>, Filter>,
    /// Consumers of durable subscriptions, and members of groups.
    shared: BTreeMap<Arc<str>, ConsumerEntry>,
    /// What the access rules of the broker have made of subscriptions.
    narrowed: BTreeMap<Arc<str>, Filter>,
    /// The name under which the client publishes.
    publisher: Option<Arc<str>>,
}

enum ConsumerEntry {
    /// The command that joined the group.
    Group(Command),
    /// Only an older broker needs the filter again.
    Durable { filter: Option<Filter>, shared: Option<ConsumerLimits> },
}

impl ConsumerEntry {
    /// The request for a new connection, if the broker has one.
    fn request(&self, name: &Arc<str>, has_extensions: bool) -> Option<Request> {
        let command = match self {
            ConsumerEntry::Group(join) => join.clone(),
            // This neither recreates a deleted subscription nor reverts an update of its filter or key.
            ConsumerEntry::Durable { shared, .. } if has_extensions => {
                let mut attachment = Attachment::default();
                attachment.shared.clone_from(shared);
                attachment.must_exist = true;
                let command = CommandExt::Durable { name: name.clone(), command: DurableCommand::Attach(attachment) };
                return Some(Request::Reattach { command: Box::new(command) });
            }
            ConsumerEntry::Durable { filter, shared } => {
                Command::SubscribeDurably { name: name.clone(), filter: filter.clone()?, shared: shared.clone() }
            }
        };
        Some(Request::Restore { command: Box::new(command) })
    }
}

impl ActiveSubscriptions {
    /// Remembers what a client asks for. Not what is answered: answers may come in another order.
    pub(crate) fn record(&self, command: &Command) {
        let mut filters = self.lock();
        if let Some(name) = subscription_of(command) {
            filters.narrowed.remove(name);
        }
        match command {
            Command::Subscribe { name, filter } => {
                drop(filters.subscriptions.insert(name.clone(), filter.clone()));
            }
            Command::Advertise { name, filter } => {
                drop(filters.advertisements.insert(name.clone(), filter.clone()));
            }
            Command::Unsubscribe { name } => {
                if filters.subscriptions.remove(name).is_none() {
                    filters.shared.remove(name);
                }
            }
            Command::Unadvertise { name } => drop(filters.advertisements.remove(name)),
            Command::SubscribeDurably { name, filter, shared } => {
                let consumer = ConsumerEntry::Durable { filter: Some(filter.clone()), shared: shared.clone() };
                filters.shared.insert(name.clone(), consumer);
            }
            Command::Join { name, .. } => {
                drop(filters.shared.insert(name.clone(), ConsumerEntry::Group(command.clone())))
            }
            Command::Forget { name } => drop(filters.shared.remove(name)),
            Command::Publisher { name } => filters.publisher = Some(name.clone()),
            Command::Acknowledge { .. }
            | Command::Refuse { .. }
            | Command::Replay { .. }
            | Command::FindDurable { .. }
            | Command::ReloadAccess => {}
        }
    }

    /// Like [`ActiveSubscriptions::record`], for an extension command.
    pub(crate) fn record_ext(&self, command: &CommandExt) {
        if let CommandExt::Durable { name, command: DurableCommand::Attach(attachment) } = command {
            let consumer =
                ConsumerEntry::Durable { filter: attachment.filter.clone(), shared: attachment.shared.clone() };
            let mut filters = self.lock();
            filters.narrowed.remove(name);
            filters.shared.insert(name.clone(), consumer);
        }
    }

    /// The names of the durable consumers that cannot attach on a new connection.
    pub(crate) fn stranded(&self, is_same_broker: bool, has_extensions: bool) -> Vec<Arc<str>> {
        let is_stranded = |consumer: &ConsumerEntry| match consumer {
            ConsumerEntry::Durable { filter, .. } => !is_same_broker || (filter.is_none() && !has_extensions),
            ConsumerEntry::Group(_) => false,
        };
        self.lock().shared.iter().filter(|(_, consumer)| is_stranded(consumer)).map(|(name, _)| name.clone()).collect()
    }

    /// The access rules leave this of a subscription, which may be all of it.
    pub(crate) fn narrow(&self, name: Arc<str>, filter: Filter) {
        let mut filters = self.lock();
        match filters.subscriptions.get(&name) == Some(&filter) {
            true => filters.narrowed.remove(&name),
            false => filters.narrowed.insert(name, filter),
        };
    }

    /// What the access rules have left of a subscription, if that is not all.
    pub(crate) fn narrowed(&self, name: &str) -> Option<Filter> {
        self.lock().narrowed.get(name).cloned()
    }

    /// The access rules have ended a subscription.
    pub(crate) fn end(&self, name: &str) {
        let mut filters = self.lock();
        filters.subscriptions.remove(name);
        filters.shared.remove(name);
        filters.narrowed.remove(name);
    }

    /// Another client takes a durable subscription.
    pub(crate) fn remove_consumer(&self, name: &str) {
        self.lock().shared.remove(name);
    }

    /// Forgets what cannot stand, unless something else has been asked for under that name meanwhile.
    pub(crate) fn refused(&self, command: &Command) {
        let mut filters = self.lock();
        if let Command::SubscribeDurably { name, .. } | Command::Join { name, .. } = command {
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

    /// An answer has come. A broker that is going down refuses what the next one will take.
    pub(crate) fn answered(&self, command: &Command, reply: &Reply) {
        if let Reply::Refused(refusal) = reply
            && *refusal != Refusal::ShuttingDown
        {
            self.refused(command);
        }
    }

    /// Everything that stands, advertisements first.
    pub(crate) fn restore_requests(&self, has_extensions: bool) -> VecDeque<Request> {
        let mut filters = self.lock();
        // The next broker may have other rules.
        filters.narrowed.clear();
        let advertise =
            |(name, filter): (&Arc<str>, &Filter)| Command::Advertise { name: name.clone(), filter: filter.clone() };
        let subscribe =
            |(name, filter): (&Arc<str>, &Filter)| Command::Subscribe { name: name.clone(), filter: filter.clone() };
        let publisher = filters.publisher.iter().map(|name| Command::Publisher { name: name.clone() });
        let advertisements = publisher.chain(filters.advertisements.iter().map(advertise));
        let commands = advertisements.chain(filters.subscriptions.iter().map(subscribe));
        let consumers = filters.shared.iter().filter_map(|(name, consumer)| consumer.request(name, has_extensions));
        commands.map(|command| Request::Restore { command: Box::new(command) }).chain(consumers).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The name of the subscription that a command places or withdraws.
fn subscription_of(command: &Command) -> Option<&Arc<str>> {
    match command {
        Command::Subscribe { name, .. }
        | Command::SubscribeDurably { name, .. }
        | Command::Join { name, .. }
        | Command::Replay { name, .. }
        | Command::Unsubscribe { name } => Some(name),
        _ => None,
    }
}

/// What is true of a command while there is no connection: the broker has forgotten what is withdrawn, and what is placed follows. Of
/// what is stored only the broker knows.
pub(crate) fn offline_reply(broker: Option<BrokerId>, command: &Command) -> Option<Reply> {
    match command {
        Command::Subscribe { .. } | Command::Advertise { .. } => {
            Some(Reply::Partial { missing: broker.into_iter().collect() })
        }
        Command::Unsubscribe { .. } | Command::Unadvertise { .. } => Some(Reply::Withdrawn),
        _ => None,
    }
}

/// What is to be told of the answer to something that was placed again.
pub(crate) fn restore_notice(command: Command, reply: Reply) -> Option<Notice> {
    let result = Subscribed::from_reply(reply);
    match command {
        Command::Subscribe { name, .. } => Some(Notice::Resubscribed { name, result }),
        Command::Advertise { name, .. } => Some(Notice::Readvertised { name, result }),
        Command::SubscribeDurably { name, .. } | Command::Join { name, .. } | Command::Replay { name, .. } => {
            Some(Notice::Resubscribed { name, result })
        }
        _ => None,
    }
}
