//! Creating, changing and deleting durable subscriptions, and attaching consumers to them.

use super::consumer::ConsumerSet;
use super::entry::{Seek, Settings};
use super::homes::announce_home;
use super::ledger::Subscription;
use super::{LogRecord, OnCommit, Storage};
use crate::context::Context;
use crate::interest::{Network, Requester};
use crate::output::Output;
use crate::recipients::Recipients;
use crate::streams::Streams;
use crate::{Attachment, ClientId, FilterChange, Portion, Refusal, RejectionKind, Reply, RequestId, Time};
use enroute_covering::filter_covers;
use enroute_filter::{Event, Filter};
use enroute_protocol::rights::{guard_unseen, is_guarded};
use std::sync::Arc;

/// The most durable subscriptions of a broker.
const MAX_SUBSCRIPTIONS: usize = 65_536;

/// Refuses a client that may not read all events of a subscription.
pub(super) fn check_readable(name: &str, filter: &Filter, readable: Option<&Filter>) -> Result<(), Refusal> {
    match readable.is_none_or(|readable| filter_covers(readable, filter)) {
        true => Ok(()),
        false => Err(RejectionKind::NotOwner.refusal(format_args!(
            "the durable subscription '{name}' stores events that this client's access rule does not let it read; use \
             a subscription with another name"
        ))),
    }
}

impl Storage {
    /// Registers the subscriptions of a checkpoint with the matcher.
    pub(super) fn register_recovered(&mut self, net: &mut Network) {
        let subscriptions = self.ledger.subscriptions.iter();
        let subscriptions: Vec<_> = subscriptions.map(|(name, it)| (name.clone(), it.filter.clone())).collect();
        for (name, filter) in subscriptions {
            self.register_durable(&name, &filter, net);
        }
    }

    /// Registers a subscription's filter with the matcher and the network, in place of its previous one.
    pub(super) fn register_durable(&mut self, name: &Arc<str>, filter: &Arc<Filter>, net: &mut Network) {
        let id = net.cx.new_subscription_id();
        let replaced = self.subscriptions.insert(id, name.clone(), filter);
        net.interest.replace_subscriptions(&[(id, filter.clone())], replaced.as_slice(), &mut net.router, &mut net.cx);
    }

    pub(super) fn remove_durable(&mut self, name: &Arc<str>, net: &mut Network) {
        let removed = self.subscriptions.remove(name);
        net.interest.replace_subscriptions(&[], removed.as_slice(), &mut net.router, &mut net.cx);
    }

    /// Adds an event that is about to be appended to the backlogs of the subscriptions that match it, and returns them.
    pub(super) fn add_to_backlog(&mut self, event: &Event, cx: &Context) -> Vec<Arc<str>> {
        let names = self.subscriptions.matches(event);
        self.count_waiting(&names, None, cx);
        names
    }

    /// Adds an event to backlogs. `stored` is `None` for an event that is about to be appended.
    pub(super) fn count_waiting(&mut self, names: &[Arc<str>], stored: Option<Time>, cx: &Context) {
        let time = stored.unwrap_or_else(|| cx.uptime());
        for name in names {
            if let Some(subscription) = self.ledger.subscriptions.get_mut(name) {
                subscription.add_to_backlog(time);
                subscription.unstored += u64::from(stored.is_none());
            }
        }
    }

    /// The subscription of this name, if the log works.
    pub(super) fn check_durable(&self, name: &Arc<str>) -> Result<&Subscription, Refusal> {
        self.check_log()?;
        self.ledger.subscriptions.get(name).ok_or_else(|| Refusal::UnknownName { name: name.clone() })
    }

    /// Refuses a change of a subscription that `change` does not accept.
    pub(super) fn check_change(
        &self,
        client: ClientId,
        name: &Arc<str>,
        filter: &Filter,
        settings: &Settings,
        change: FilterChange,
    ) -> Result<(), Refusal> {
        let subscription = self.check_durable(name)?;
        if change == FilterChange::Force {
            return Ok(());
        }
        let has_others = self.consumers.get(name).is_some_and(|it| it.clients().any(|other| other != client));
        if has_others && settings.key != subscription.details.settings.key {
            let message =
                format!("the ordering key of '{name}' cannot change while consumers are attached; stop them first");
            return Err(RejectionKind::InUse.refusal(message));
        }
        let Subscription { filter: current, waiting, details, .. } = subscription;
        let harm = match change {
            _ if **current == *filter => return Ok(()),
            _ if only_guards_unseen(filter, current) => return Ok(()),
            FilterChange::Never => "this request may not change it".to_owned(),
            _ if filter_covers(filter, current) => return Ok(()),
            _ if *waiting > 0 => format!("the new filter could discard waiting events (backlog: {waiting})"),
            _ if details.needs_count || details.backfill.is_some() => {
                "the new filter could discard waiting events".to_owned()
            }
            _ if has_others => "the new filter would take events from its other consumers".to_owned(),
            _ => return Ok(()),
        };
        let message = format!("the durable subscription '{name}' has the filter {current:.200}, and {harm}");
        Err(RejectionKind::FilterChange.refusal(message))
    }

    /// Whether the subscription may be defined: it exists, or there is room for one more.
    pub(super) fn check_room_for(&self, name: &str, cx: &Context) -> Result<(), Refusal> {
        self.check_storage(0, cx)?;
        let subscriptions = &self.ledger.subscriptions;
        match subscriptions.contains_key(name) || subscriptions.len() < MAX_SUBSCRIPTIONS {
            true => Ok(()),
            false => Err(Refusal::Limit {
                what: "durable subscriptions of this broker".into(),
                limit: MAX_SUBSCRIPTIONS as u64,
            }),
        }
    }

    /// Adds a consumer, which starts with the oldest unacknowledged event. It joins the others if all share the
    /// subscription, and otherwise replaces them.
    fn begin_consuming(
        &mut self,
        name: &Arc<str>,
        client: ClientId,
        limits: Portion,
        is_shared: bool,
        net: &mut Network,
    ) {
        self.detach_consumer(client, name, net);
        if self.consumers.get(name).is_some_and(|consumer| !consumer.is_shared || !is_shared) {
            self.end_consumers(name, None, &mut net.cx);
        }
        let Some(subscription) = self.ledger.subscriptions.get(name) else { return };
        self.clients.entry(client).or_default().consumes.insert(name.clone());
        let new = || ConsumerSet::new(is_shared, subscription.cursor());
        let consumer = self.consumers.entry(name.clone()).or_insert_with(new);
        consumer.add(client, limits, net.cx.now);
        self.fence_consumer(client, name, &mut net.cx);
        self.check_ack_timeout(client, name, &mut net.cx);
        self.dispatch(name, net);
    }

    /// Reports the unacknowledged gaps of a subscription to its new consumer.
    pub(super) fn repeat_gaps(&self, client: ClientId, name: &str, cx: &mut Context) {
        if let Some((subscription, consumer)) = self.ledger.subscriptions.get(name).zip(self.consumers.get(name)) {
            let gaps = subscription.details.pending_gaps.iter().chain(consumer.gaps.iter().map(|(_, gap)| gap));
            cx.out.extend(gaps.map(|&gap| Output::Gap { client, gap }));
        }
    }

    /// Detaches all consumers, and notifies all but `except`.
    pub(super) fn end_consumers(&mut self, name: &Arc<str>, except: Option<ClientId>, cx: &mut Context) {
        let consumer = self.consumers.remove(name);
        let others = consumer.iter().flat_map(ConsumerSet::clients).filter(|client| Some(*client) != except);
        cx.out.extend(others.map(|client| Output::TakenOver { client, name: name.clone() }));
    }

    /// Detaches a client from a subscription, and returns whether it was attached.
    pub(crate) fn detach_consumer(&mut self, client: ClientId, name: &Arc<str>, net: &mut Network) -> bool {
        self.detach(client, name, false, net)
    }

    fn detach(&mut self, client: ClientId, name: &Arc<str>, crashed: bool, net: &mut Network) -> bool {
        let Some(consumer) = self.consumers.get_mut(name).filter(|it| it.has(client)) else { return false };
        if consumer.is_shared {
            consumer.remove(client, crashed);
            self.dispatch(name, net);
        } else {
            self.consumers.remove(name);
        }
        true
    }

    /// Releases the subscriptions and the producer id of a client that has disconnected.
    pub(crate) fn on_client_disconnected(&mut self, client: ClientId, net: &mut Network) {
        self.cancel_lookups(client);
        let Some(user) = self.clients.remove(&client) else { return };
        for name in &user.consumes {
            self.detach(client, name, true, net);
        }
        if let Some(name) = user.producer_id
            && self.producers.get(&name) == Some(&client)
        {
            self.producers.remove(&name);
        }
    }
}

impl Streams {
    pub(crate) fn on_subscribe_durably(
        &mut self,
        (client, request): (ClientId, RequestId),
        name: &Arc<str>,
        filter: Filter,
        shared: Option<Portion>,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let mut attachment = Attachment::default();
        (attachment.filter, attachment.shared) = (Some(filter), shared);
        if let Err(refusal) = self.attach(client, request, name, attachment, local, net) {
            self.storage.refuse_fenced(client, request, refusal, &mut net.cx);
        }
    }

    /// Attaches a consumer, after creating or changing the subscription if the attachment asks for that.
    pub(super) fn attach(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: &Arc<str>,
        attachment: Attachment,
        local: &mut Recipients,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let Attachment { filter, shared, max_in_flight, key, change, must_exist, .. } = attachment;
        let is_shared = shared.is_some();
        let limits = shared.unwrap_or(Portion { at_once: max_in_flight.unwrap_or(u16::MAX), within: None });
        self.storage.check_log()?;
        if key.is_some() && !is_shared {
            let message = "an ordering key needs a shared subscription: a single consumer gets all events in order";
            return Err(RejectionKind::InvalidArgument.refusal(message));
        }
        let existing = self.storage.ledger.subscriptions.get(name);
        let filter = filter.map(Arc::new).filter(|_| existing.is_some() || !must_exist);
        let filter = filter.or_else(|| existing.map(|it| it.filter.clone()));
        let filter = filter.ok_or_else(|| Refusal::UnknownName { name: name.clone() })?;
        let mut settings = existing.map(|it| it.details.settings.clone()).unwrap_or_default();
        if let Some(key) = key {
            let key = Some(key).filter(|key| !key.is_empty());
            if let Some(current) =
                settings.key.as_ref().filter(|_| settings.key != key && change != FilterChange::Force)
            {
                let message =
                    format!("the durable subscription '{name}' is ordered by '{current}'; update it to change that");
                return Err(RejectionKind::FilterChange.refusal(message));
            }
            settings.key = key;
        }
        if existing.is_some() {
            self.storage.check_change(client, name, &filter, &settings, change)?;
        }
        match existing.filter(|it| it.filter == filter && it.details.settings == settings) {
            // Nothing has to be written, so this works on a full disk too.
            Some(unchanged) if unchanged.defined_at <= self.storage.stored && !self.storage.is_fenced(&net.cx) => {
                self.storage.begin_consuming(name, client, limits, is_shared, net);
                net.interest.await_propagation(Requester::Client(client, request), filter, &net.router, &mut net.cx);
            }
            Some(_) => {
                self.storage.begin_consuming(name, client, limits, is_shared, net);
                self.when_stored(OnCommit::Confirm(client, request, filter), local, net);
            }
            None => {
                self.storage.check_room_for(name, &net.cx)?;
                self.storage.detach_consumer(client, name, net);
                self.define(name, &filter, settings, None, local, net);
                self.storage.begin_consuming(name, client, limits, is_shared, net);
                self.when_stored(OnCommit::Confirm(client, request, filter), local, net);
            }
        }
        Ok(())
    }

    /// Creates, changes or moves a subscription. Another ordering key, or a move other than to the end, ends its
    /// consumers.
    pub(super) fn define(
        &mut self,
        name: &Arc<str>,
        filter: &Arc<Filter>,
        settings: Settings,
        seek: Option<Seek>,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let existing = self.storage.ledger.subscriptions.get(name);
        let (is_new, has_new_filter) = (existing.is_none(), existing.is_none_or(|it| it.filter != *filter));
        let had_no_backlog = existing.is_none_or(|it| it.waiting == 0 && !it.details.needs_count);
        let has_new_key = existing.is_some_and(|it| it.details.settings.key != settings.key);
        if has_new_key || seek.as_ref().is_some_and(|seek| *seek != Seek::End) {
            self.storage.end_consumers(name, None, &mut net.cx);
        }
        if is_new {
            self.storage.created.insert(name.clone(), net.cx.now);
        }
        if has_new_filter {
            self.store_cursors(&mut net.cx);
            self.storage.register_durable(name, filter, net);
        }
        let (is_moved, restarts_backfill) = (seek.is_some(), has_new_filter || seek.is_some());
        self.storage.append(
            &LogRecord::Defined { name: name.clone(), filter: Filter::clone(filter), settings, seek },
            None,
            OnCommit::Nothing,
            &mut net.cx,
        );
        if is_moved {
            self.storage.report_unannounced_losses(name, &mut net.cx);
        }
        if has_new_filter {
            self.update_feed(net);
        }
        if is_new {
            announce_home(name, true, net);
        }
        if let Some(subscription) = self.storage.ledger.subscriptions.get(name)
            && let Some(consumer) = self.storage.consumers.get_mut(name)
        {
            consumer.is_live &= !subscription.details.needs_count;
            if has_new_filter {
                // Earlier reads may have omitted events that only the new filter matches.
                (consumer.read_ahead, consumer.pending_read) = Default::default();
            }
            if is_moved {
                consumer.discard_upto(subscription.cursor(), net.cx.now);
            }
        }
        if restarts_backfill {
            self.stop_backfill(name, net);
            self.resume_backfill(name, is_moved && had_no_backlog, net);
            self.recount(name, is_moved, local, net);
        }
        self.storage.dispatch(name, net);
    }

    pub(crate) fn on_delete_durable(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: &Arc<str>,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        match self.storage.check_durable(name).map(|subscription| subscription.waiting) {
            // Its deletion may not be stored yet: a crash would bring it back.
            Err(refusal @ Refusal::UnknownName { .. }) => {
                return self.when_stored(OnCommit::Reply(client, request, Reply::Refused(refusal)), local, net);
            }
            Err(refusal) => return net.cx.refuse(client, request, refusal),
            Ok(waiting) => net.cx.counters_ext.discarded += waiting,
        }
        self.storage.remove_durable(name, net);
        self.storage.created.remove(name);
        self.storage.end_consumers(name, Some(client), &mut net.cx);
        self.stop_backfill(name, net);
        self.storage.append(
            &LogRecord::Deleted { name: name.clone() },
            None,
            OnCommit::Reply(client, request, Reply::Stored),
            &mut net.cx,
        );
        self.recount(name, true, local, net);
        announce_home(name, false, net);
        self.update_feed(net);
    }
}

/// Whether `new` is `old` with a right's guards against objects and hidden values. Filters that release 0.1.2 stored
/// lack those guards, and their consumers must still be able to resume.
pub(super) fn only_guards_unseen(new: &Filter, old: &Filter) -> bool {
    is_guarded(new) && !is_guarded(old) && filter_covers(old, new) && {
        let kept = guard_unseen(old);
        kept != Filter::never() && filter_covers(new, &kept)
    }
}
