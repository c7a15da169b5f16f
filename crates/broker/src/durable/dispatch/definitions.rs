//! Creating, changing and deleting durable subscriptions, and attaching consumers to them.

use super::Durables;
use crate::durable::consumers::Terms;
use crate::durable::homes::announce_home;
use crate::durable::inspect::{Locate, Located};
use crate::durable::lower::Lower;
use crate::durable::migrate::{only_guards_unseen, unannounced_losses};
use crate::durable::requests::{Caller, check_room_for};
use crate::durable::stores::stores;
use crate::journal::{Journal, LogRecord, OnCommit, Seek, Settings, Subscription};
use crate::overlay::interest::{Network, Requester};
use crate::{Attachment, ClientId, ConsumerLimits, FilterChange, Refusal, RejectionKind, Reply, RequestId};
use enroute_covering::filter_covers;
use enroute_filter::Filter;
use std::sync::Arc;

impl Durables {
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
        let has_others = self.consumers.clients_of(name).any(|other| other != client);
        if has_others && settings.key != subscription.details.settings.key {
            let message =
                format!("the ordering key of '{name}' cannot change while consumers are attached; stop them first");
            return Err(RejectionKind::InUse.refusal(message));
        }
        let Subscription { filter: current, waiting, details, .. } = subscription;
        let harm = match change {
            _ if **current == *filter => return Ok(()),
            _ if only_guards_unseen(filter, current) => return Ok(()),
            FilterChange::Never => "a consumer may not narrow or replace it; update the subscription".to_owned(),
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

    pub(crate) fn on_subscribe_durably(
        &mut self,
        (client, request): (ClientId, RequestId),
        name: &Arc<str>,
        filter: Filter,
        shared: Option<ConsumerLimits>,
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
        let limits = shared.unwrap_or(ConsumerLimits { at_once: max_in_flight.unwrap_or(u16::MAX), within: None });
        let terms = Terms { limits, is_shared };
        lower.journal.check_log()?;
        self.tables.check_state_owner(client, name, lower.journal)?;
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
        if let Some(existing) = existing {
            // A mistyped filter would miss later events without a gap. Rolling deployments rely on widening.
            let misses_events = existing.filter != filter && !filter_covers(&filter, &existing.filter);
            let change = if misses_events && change == FilterChange::Safe { FilterChange::Never } else { change };
            self.check_change(client, name, &filter, &settings, change, lower.journal)?;
        }
        match existing.filter(|it| it.filter == filter && it.details.settings == settings) {
            Some(_) if is_resumed_before_uplink(name, lower.journal, net) => {
                self.consumers.attach(name, client, terms, stores!(self), lower.journal, net);
                confirm_without_uplink(client, request, net);
            }
            // Nothing has to be written, so this works on a full disk too.
            Some(unchanged)
                if unchanged.defined_at <= lower.journal.last_stored() && !lower.journal.is_fenced(&net.cx) =>
            {
                self.consumers.attach(name, client, terms, stores!(self), lower.journal, net);
                net.interest.await_propagation(Requester::Client(client, request), filter, &net.router, &mut net.cx);
            }
            Some(_) => {
                self.consumers.attach(name, client, terms, stores!(self), lower.journal, net);
                self.when_stored(OnCommit::Confirm(client, request, filter), lower, net);
            }
            None => {
                check_room_for(name, lower.journal, &net.cx)?;
                self.detach_consumer(client, name, lower.journal, net);
                self.define(name, &filter, settings, None, lower, net);
                self.consumers.attach(name, client, terms, stores!(self), lower.journal, net);
                self.when_stored(OnCommit::Confirm(client, request, filter), lower, net);
            }
        }
        self.review_full_log(lower, net);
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
            self.subscriptions.end_history(name);
        }
        // The cursor of a drained subscription may be far behind, and a new filter must not match the events since.
        let is_drained = existing.is_some_and(|it| it.is_drained(lower.journal.ledger().last_missing));
        let seek = seek.or((has_new_filter && is_drained).then_some(Seek::End));
        let has_new_key = existing.is_some_and(|it| it.details.settings.key != settings.key);
        // A provisional set has had no message, so its workers can stay.
        if has_new_key && !lower.journal.is_provisional(name) || seek.as_ref().is_some_and(|seek| *seek != Seek::End) {
            self.consumers.end(name, None, &mut net.cx);
        }
        if is_new {
            self.subscriptions.note_created(name, net.cx.now);
        }
        if has_new_interest {
            self.subscriptions.note_replaced_filter(name, lower, net.cx.now);
            lower.readers.store_cursors(lower.journal, &mut net.cx);
            self.consumers.on_new_filter(name);
            self.subscriptions.register(name, filter, net);
        }
        let (is_moved, restarts_backfill) = (seek.is_some(), has_new_filter || seek.is_some());
        lower.journal.append(
            &LogRecord::Defined { name: name.clone(), filter: Filter::clone(filter), settings, seek },
            None,
            OnCommit::Nothing,
            &mut net.cx,
        );
        if is_moved {
            for gap in unannounced_losses(name, lower.journal, &net.cx) {
                self.consumers.record_gap(name, gap, lower.journal, &mut net.cx);
            }
        }
        if has_new_interest {
            self.update_feed(std::slice::from_ref(filter), lower, net);
        }
        if is_new {
            announce_home(name, true, net);
        }
        if let Some(subscription) = lower.journal.ledger().subscriptions.get(name) {
            if subscription.details.needs_count {
                self.consumers.fall_behind(name);
            }
            if is_moved {
                self.consumers.discard_upto(name, subscription.cursor(), net.cx.now);
            }
        }
        if restarts_backfill {
            self.backfills.stop(name, lower, net);
            self.backfills.resume(name, is_moved && had_no_backlog, &mut self.schedule, lower, net);
            self.recount(name, is_moved, lower, net);
        }
        self.consumers.dispatch(name, stores!(self), lower.journal, net);
    }

    pub(crate) fn on_delete_durable(
        &mut self,
        client: ClientId,
        request: RequestId,
        name: &Arc<str>,
        lower: &mut Lower,
        net: &mut Network,
    ) {
        if self.tables.has_state_owner(name, lower.journal)
            && let Err(refusal) = self.tables.check_state_owner(client, name, lower.journal)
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
        self.subscriptions.unregister(name, net);
        self.sets.delete(name, &mut self.schedule, net);
        self.subscriptions.forget_start(name);
        self.consumers.end(name, Some(client), &mut net.cx);
        self.backfills.stop(name, lower, net);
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

    /// Creates or moves a subscription at the position that a scan has found.
    pub(super) fn apply_located(
        &mut self,
        locate: &Locate,
        lower: &mut Lower,
        net: &mut Network,
    ) -> Result<(), Refusal> {
        let Caller { client, request, name } = locate.caller().clone();
        let seek = locate.seek(lower.readers, lower.journal, &net.cx)?;
        check_room_for(&name, lower.journal, &net.cx)?;
        let action = match locate.action() {
            Located::Create(filter, settings) => {
                if lower.journal.ledger().subscriptions.contains_key(&name) {
                    let message = format!("another client has just created the durable subscription '{name}'");
                    return Err(RejectionKind::AlreadyExists.refusal(message));
                }
                self.define(&name, &filter, settings, Some(seek), lower, net);
                OnCommit::Confirm(client, request, filter)
            }
            Located::Seek { force } => {
                let subscription = lower.journal.check_durable(&name)?;
                if subscription.set.is_some() && seek != Seek::End {
                    let message = format!("'{name}' is a filter set, which matches each event once and cannot go back");
                    return Err(RejectionKind::InvalidArgument.refusal(message));
                }
                let (filter, settings) = (subscription.filter.clone(), subscription.details.settings.clone());
                if !force && self.consumers.has_any(&name) {
                    let message = format!("the durable subscription '{name}' has consumers, which a seek would end");
                    return Err(RejectionKind::InUse.refusal(message));
                }
                self.consumers.end(&name, None, &mut net.cx);
                self.define(&name, &filter, settings, Some(seek), lower, net);
                OnCommit::Reply(client, request, Reply::Stored)
            }
        };
        if let Some(gap) = locate.skipped_gap(lower.journal, &net.cx) {
            self.consumers.record_gap(&name, gap, lower.journal, &mut net.cx);
        }
        self.when_counted(&name, action, lower, net);
        Ok(())
    }
}

/// Whether a leaf that has not had a path yet has a subscription that is unchanged since an earlier run. Its feed will
/// continue at the stored positions, so a client need not wait for the uplink.
pub(super) fn is_resumed_before_uplink(name: &str, journal: &Journal, net: &Network) -> bool {
    net.interest.uplink.as_ref().is_some_and(|uplink| uplink.last_path().is_empty())
        // A replica may have been deposed, and must not answer from memory.
        && !journal.is_fenced(&net.cx)
        && journal.ledger().subscriptions.get(name).is_some_and(|it| it.defined_at <= journal.recovered_upto())
}

/// Gives the confirmation of a leaf that is offline.
pub(super) fn confirm_without_uplink(client: ClientId, request: RequestId, net: &mut Network) {
    net.cx.reply(client, request, Reply::Partial { missing: vec![net.cx.identity.id] });
}
