//! Creating, changing and deleting durable subscriptions, and attaching consumers to them.

use super::compat::only_guards_unseen;
use super::consumer::ConsumerSet;
use super::homes::announce_home;
use super::{Durables, Lower};
use crate::context::Context;
use crate::interest::{Network, Requester};
use crate::output::Output;
use crate::streams::gaps::{Audience, Cause, report};
use crate::streams::journal::{Journal, LogRecord, OnCommit, Seek, Settings, Subscription};
use crate::{Attachment, ClientId, FilterChange, Portion, Refusal, RejectionKind, Reply, RequestId};
use enroute_covering::filter_covers;
use enroute_filter::{Event, Filter};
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

impl Durables {
    /// Registers the subscriptions of a checkpoint with the matcher.
    pub(super) fn register_recovered(&mut self, journal: &Journal, net: &mut Network) {
        let subscriptions = journal.ledger().subscriptions.iter().filter(|(_, it)| it.set.is_none());
        let subscriptions: Vec<_> = subscriptions.map(|(name, it)| (name.clone(), it.filter.clone())).collect();
        for (name, filter) in subscriptions {
            self.register_durable(&name, &filter, net);
        }
    }

    /// Registers a subscription's filter with the matcher and the network, in place of its previous one.
    pub(super) fn register_durable(&mut self, name: &Arc<str>, filter: &Arc<Filter>, net: &mut Network) {
        // Earlier reads have omitted the events that only the new filter matches.
        self.catch_up.queues.remove(name);
        let id = net.cx.new_subscription_id();
        let replaced = self.subscriptions.insert(id, name.clone(), filter);
        net.interest.replace_subscriptions(&[(id, filter.clone())], replaced.as_slice(), &mut net.router, &mut net.cx);
    }

    pub(super) fn remove_durable(&mut self, name: &Arc<str>, net: &mut Network) {
        let removed = self.subscriptions.remove(name);
        net.interest.replace_subscriptions(&[], removed.as_slice(), &mut net.router, &mut net.cx);
    }

    /// Adds an event that is about to be appended to the backlogs of the subscriptions that match it, and returns them.
    pub(super) fn add_to_backlog(&mut self, event: &Event, journal: &mut Journal, cx: &Context) -> Vec<Arc<str>> {
        let names = self.subscriptions.matches(event);
        journal.count_waiting(&names, cx);
        names
    }

    /// Refuses a change of a subscription that `change` does not accept.
    pub(super) fn check_change(
        &self,
        client: ClientId,
        name: &Arc<str>,
        filter: &Filter,
        settings: &Settings,
        change: FilterChange,
        journal: &Journal,
    ) -> Result<(), Refusal> {
        let subscription = journal.check_durable(name)?;
        if *subscription.filter != *filter
            && let Some(outside) = self.sets.find_outside(name, filter)
        {
            let message = format!("the new filter does not cover the filter {outside:?} of the set '{name}'");
            return Err(RejectionKind::InvalidArgument.refusal(message));
        }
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

    /// Adds a consumer, which starts with the oldest unacknowledged event. It joins the others if all share the
    /// subscription, and otherwise replaces them.
    fn begin_consuming(
        &mut self,
        name: &Arc<str>,
        client: ClientId,
        limits: Portion,
        is_shared: bool,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        self.detach_consumer(client, name, journal, net);
        if self.consumers.get(name).is_some_and(|consumer| !consumer.is_shared || !is_shared) {
            self.end_consumers(name, None, &mut net.cx);
        }
        let Some(subscription) = journal.ledger().subscriptions.get(name) else { return };
        self.clients.entry(client).or_default().consumes.insert(name.clone());
        let new = || ConsumerSet::new(is_shared, subscription.cursor());
        let consumer = self.consumers.entry(name.clone()).or_insert_with(new);
        consumer.add(client, limits, net.cx.now);
        self.fence_consumer(client, name, journal, &mut net.cx);
        self.check_ack_timeout(client, name, &mut net.cx);
        self.expect_consumers(name, journal, &mut net.cx);
        self.dispatch(name, journal, net);
    }

    /// Withholds the deliveries and gaps of a new consumer until a fence is stored.
    fn fence_consumer(&mut self, client: ClientId, name: &Arc<str>, journal: &mut Journal, cx: &mut Context) {
        if journal.defer(OnCommit::Admit(client, name.clone()), cx).is_none() {
            let fence = journal.last_appended();
            if let Some(consumer) = self.consumers.get_mut(name) {
                consumer.hold(client, fence);
            }
        } else {
            self.repeat_gaps(client, name, journal, cx);
        }
    }

    pub(super) fn admit_consumer(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if self.consumers.get_mut(name).is_some_and(|consumer| consumer.admit(client, journal.last_stored())) {
            self.repeat_gaps(client, name, journal, &mut net.cx);
        }
        self.dispatch(name, journal, net);
    }

    /// Reports the unacknowledged gaps of a subscription to its new consumer.
    fn repeat_gaps(&self, client: ClientId, name: &str, journal: &Journal, cx: &mut Context) {
        if let Some((subscription, consumer)) = journal.ledger().subscriptions.get(name).zip(self.consumers.get(name)) {
            let gaps = subscription.details.pending_gaps.iter().chain(consumer.gaps.iter().map(|stored| &stored.gap));
            for &gap in gaps {
                report(gap, Cause::Stored, Audience::of([client]), cx);
            }
        }
    }

    /// Detaches all consumers, and notifies all but `except`.
    pub(super) fn end_consumers(&mut self, name: &Arc<str>, except: Option<ClientId>, cx: &mut Context) {
        self.catch_up.queues.remove(name);
        let consumer = self.consumers.remove(name);
        let others = consumer.iter().flat_map(ConsumerSet::clients).filter(|client| Some(*client) != except);
        cx.out.extend(others.map(|client| Output::TakenOver { client, name: name.clone() }));
    }

    /// Detaches a client from a subscription, and returns whether it was attached.
    pub(crate) fn detach_consumer(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        journal: &mut Journal,
        net: &mut Network,
    ) -> bool {
        self.detach(client, name, false, journal, net)
    }

    fn detach(
        &mut self,
        client: ClientId,
        name: &Arc<str>,
        crashed: bool,
        journal: &mut Journal,
        net: &mut Network,
    ) -> bool {
        let Some(consumer) = self.consumers.get_mut(name).filter(|it| it.has(client)) else { return false };
        if consumer.clients().all(|it| it == client) {
            self.catch_up.queues.remove(name);
        }
        if consumer.is_shared {
            consumer.remove(client, crashed);
            self.dispatch(name, journal, net);
        } else {
            self.consumers.remove(name);
        }
        true
    }

    /// Releases the subscriptions and the producer id of a client that has disconnected.
    pub(crate) fn on_client_disconnected(&mut self, client: ClientId, journal: &mut Journal, net: &mut Network) {
        self.lookups.cancel_lookups(client);
        self.producers.on_client_disconnected(client);
        let Some(user) = self.clients.remove(&client) else { return };
        for name in &user.consumes {
            self.detach(client, name, true, journal, net);
        }
    }

    pub(crate) fn on_subscribe_durably(
        &mut self,
        (client, request): (ClientId, RequestId),
        name: &Arc<str>,
        filter: Filter,
        shared: Option<Portion>,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        let mut attachment = Attachment::default();
        (attachment.filter, attachment.shared) = (Some(filter), shared);
        if let Err(refusal) = self.attach(client, request, name, attachment, lower, net) {
            lower.journal.refuse_fenced(client, request, refusal, &mut net.cx);
        }
    }

    /// Attaches a consumer, after creating or changing the subscription if the attachment asks for that.
    pub(super) fn attach(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: &Arc<str>,
        attachment: Attachment,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let Attachment { filter, shared, max_in_flight, key, change, must_exist, .. } = attachment;
        let is_shared = shared.is_some();
        let limits = shared.unwrap_or(Portion { at_once: max_in_flight.unwrap_or(u16::MAX), within: None });
        lower.journal.check_log()?;
        self.check_state_owner(client, name, lower.journal)?;
        if key.is_some() && !is_shared {
            let message = "an ordering key needs a shared subscription: a single consumer gets all events in order";
            return Err(RejectionKind::InvalidArgument.refusal(message));
        }
        let existing = lower.journal.ledger().subscriptions.get(name);
        if filter.is_some() && existing.is_some_and(|it| it.set.is_some()) {
            let message = format!("'{name}' is a filter set, so its consumers cannot have a filter of their own");
            return Err(RejectionKind::InvalidArgument.refusal(message));
        }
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
            self.check_change(client, name, &filter, &settings, change, lower.journal)?;
        }
        match existing.filter(|it| it.filter == filter && it.details.settings == settings) {
            // Nothing has to be written, so this works on a full disk too.
            Some(unchanged)
                if unchanged.defined_at <= lower.journal.last_stored() && !lower.journal.is_fenced(&net.cx) =>
            {
                self.begin_consuming(name, client, limits, is_shared, lower.journal, net);
                net.interest.await_propagation(Requester::Client(client, request), filter, &net.router, &mut net.cx);
            }
            Some(_) => {
                self.begin_consuming(name, client, limits, is_shared, lower.journal, net);
                self.when_stored(OnCommit::Confirm(client, request, filter), lower, net);
            }
            None => {
                check_room_for(name, lower.journal, &net.cx)?;
                self.detach_consumer(client, name, lower.journal, net);
                self.define(name, &filter, settings, None, lower, net);
                self.begin_consuming(name, client, limits, is_shared, lower.journal, net);
                self.when_stored(OnCommit::Confirm(client, request, filter), lower, net);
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
        lower: &mut Lower,
        net: &mut Network,
    ) {
        let existing = lower.journal.ledger().subscriptions.get(name);
        let (is_new, has_new_filter) = (existing.is_none(), existing.is_none_or(|it| it.filter != *filter));
        let had_no_backlog = existing.is_none_or(|it| it.waiting == 0 && !it.details.needs_count);
        let has_new_interest = has_new_filter && existing.is_none_or(|it| it.set.is_none());
        if matches!(seek, Some(Seek::End | Seek::Network { .. })) {
            self.histories.remove(name);
        }
        // The cursor of a drained subscription may be far behind, and a new filter must not match the events since.
        let is_drained = existing.is_some_and(|it| it.is_drained(lower.journal.ledger().last_missing));
        let seek = seek.or((has_new_filter && is_drained).then_some(Seek::End));
        let has_new_key = existing.is_some_and(|it| it.details.settings.key != settings.key);
        if has_new_key || seek.as_ref().is_some_and(|seek| *seek != Seek::End) {
            self.end_consumers(name, None, &mut net.cx);
        }
        if is_new {
            self.created.insert(name.clone(), net.cx.now);
        }
        if has_new_interest {
            self.note_replaced_filter(name, lower, net.cx.now);
            lower.readers.store_cursors(lower.journal, &mut net.cx);
            self.register_durable(name, filter, net);
        }
        let (is_moved, restarts_backfill) = (seek.is_some(), has_new_filter || seek.is_some());
        lower.journal.append(
            &LogRecord::Defined { name: name.clone(), filter: Filter::clone(filter), settings, seek },
            None,
            OnCommit::Nothing,
            &mut net.cx,
        );
        if is_moved {
            self.report_unannounced_losses(name, lower.journal, &mut net.cx);
        }
        if has_new_interest {
            self.update_feed(std::slice::from_ref(filter), lower, net);
        }
        if is_new {
            announce_home(name, true, net);
        }
        if let Some(subscription) = lower.journal.ledger().subscriptions.get(name)
            && let Some(consumer) = self.consumers.get_mut(name)
        {
            consumer.is_live &= !subscription.details.needs_count;
            if is_moved {
                consumer.discard_upto(subscription.cursor(), net.cx.now);
            }
        }
        if restarts_backfill {
            self.stop_backfill(name, lower, net);
            self.resume_backfill(name, is_moved && had_no_backlog, lower, net);
            self.recount(name, is_moved, lower, net);
        }
        self.dispatch(name, lower.journal, net);
    }

    pub(crate) fn on_delete_durable(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: &Arc<str>,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        if self.has_state_owner(name, lower.journal)
            && let Err(refusal) = self.check_state_owner(client, name, lower.journal)
        {
            return net.cx.refuse(client, request, refusal);
        }
        match lower.journal.check_durable(name).map(|subscription| subscription.waiting) {
            // Its deletion may not be stored yet: a crash would bring it back.
            Err(refusal @ Refusal::UnknownName { .. }) => {
                return self.when_stored(OnCommit::Reply(client, request, Reply::Refused(refusal)), lower, net);
            }
            Err(refusal) => return net.cx.refuse(client, request, refusal),
            Ok(waiting) => net.cx.counters_ext.discarded += waiting,
        }
        self.remove_durable(name, net);
        self.delete_set(name, net);
        self.created.remove(name);
        self.histories.remove(name);
        self.replaced_filters.remove(name);
        self.end_consumers(name, Some(client), &mut net.cx);
        self.stop_backfill(name, lower, net);
        lower.journal.append(
            &LogRecord::Deleted { name: name.clone() },
            None,
            OnCommit::Reply(client, request, Reply::Stored),
            &mut net.cx,
        );
        self.recount(name, true, lower, net);
        announce_home(name, false, net);
        self.update_feed(&[], lower, net);
    }
}

/// Whether the subscription may be defined: it exists, or there is room for one more.
pub(super) fn check_room_for(name: &str, journal: &Journal, cx: &Context) -> Result<(), Refusal> {
    journal.check_storage(0, cx)?;
    let subscriptions = &journal.ledger().subscriptions;
    if !subscriptions.contains_key(name) {
        super::check_memory("durable subscriptions", cx)?;
    }
    match subscriptions.contains_key(name) || subscriptions.len() < MAX_SUBSCRIPTIONS {
        true => Ok(()),
        false => {
            Err(Refusal::Limit { what: "durable subscriptions of this broker".into(), limit: MAX_SUBSCRIPTIONS as u64 })
        }
    }
}
