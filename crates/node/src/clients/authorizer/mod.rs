//! Authorizes a client's requests before they reach the core.
//!
//! One intake takes all requests of a client and owns its authorizer, so new rules take effect between two requests.
//! Subscriptions that are no longer permitted are withdrawn through the same ordered channel that created them.

mod commands;
mod filter_sets;
mod sessions;
mod subscriptions;

use crate::channels::event_loop::{ClientRequest, SoleCommand};
use crate::clients::ClientContext;
use crate::endpoints::client::ClientEntry;
use crate::queues::outbox::INTERNAL_REQUEST;
use crate::security::access::{Principal, Rights};
use enroute_filter::{Event, Filter};
use enroute_types::attribute::is_about_fleet;
use enroute_types::{Command, Denial, Purpose, Refusal, RejectionKind, Reply, RequestId, Right};
use enroute_wire::ServerFrame;
use std::sync::Arc;
use std::time::{Duration, Instant};
use subscriptions::{Kind, Subscription, SubscriptionTable};

/// The longest time spent rechecking subscriptions before other tasks get a turn.
const RECHECK_TIME_SLICE: Duration = Duration::from_millis(1);

/// A request that the client is permitted to make.
pub(crate) enum Authorized {
    /// It joins the current batch.
    Request(ClientRequest),
    Sole(Box<SoleCommand>),
}

/// Enforces the access rules on one client.
pub(crate) struct ClientAuthorizer {
    context: Arc<ClientContext>,
    entry: Arc<ClientEntry>,
    pub(crate) rights: Rights,
    /// Whether the client may not publish the states of sites and their orders, whatever its rights are.
    is_barred_from_fleet: bool,
    /// The number of this client's events that can never leave the broker.
    stranded: u64,
    subscriptions: SubscriptionTable,
    /// The number of slots still to be checked against new rules, starting at `next` and wrapping around.
    unchecked: u32,
    next: u32,
    /// Whether the client has ever read a durable subscription, whose filter other clients can change.
    reads_durable: bool,
    /// The producer id that the client has asked for last.
    producer: Option<Arc<str>>,
    /// The refusal for numbered events, if a reload has taken that id from the client's rule.
    lost_producer: Option<Refusal>,
    /// The published revocations that have to be prepared before the core gets the client's next requests.
    pub(crate) revocations: Vec<Event>,
}

impl ClientAuthorizer {
    pub(crate) fn new(context: &Arc<ClientContext>, entry: &Arc<ClientEntry>, rights: Rights) -> ClientAuthorizer {
        ClientAuthorizer {
            context: context.clone(),
            entry: entry.clone(),
            is_barred_from_fleet: context.admission.network().is_some() && rights.principal != Principal::Fleet,
            rights,
            stranded: 0,
            subscriptions: SubscriptionTable::default(),
            unchecked: 0,
            next: 0,
            reads_durable: false,
            producer: None,
            lost_producer: None,
            revocations: Vec::new(),
        }
    }

    /// Returns the request for the core if the client may publish the event. Otherwise it refuses the request.
    #[inline(always)]
    pub(crate) fn publish(&mut self, request: RequestId, purpose: Purpose, event: Event) -> Option<ClientRequest> {
        self.may_publish(request, purpose, &event).then_some(ClientRequest::Publish { request, purpose, event })
    }

    fn may_publish(&mut self, request: RequestId, purpose: Purpose, event: &Event) -> bool {
        if let Err(denial) = self.rights.permit.publish(event) {
            self.context.access.audit.denied(&denial, self.entry.id.0, Some(event), None);
            self.refuse(request, Refusal::NotPermitted(denial.into()));
            return false;
        }
        if self.is_barred_from_fleet && is_about_fleet(event) {
            let message = "only the hubs publish to the topics below $fleet; `enroute fleet apply` hands them orders";
            self.refuse(request, RejectionKind::NotOwner.refusal(message));
            return false;
        }
        if let Some(refusal) = &self.lost_producer
            && matches!(purpose, Purpose::Numbered(_))
        {
            self.refuse(request, refusal.clone());
            return false;
        }
        if event.attribute_count() == 1
            && let Err(reason) = self.context.revocations.check_published(event, &mut self.revocations)
        {
            self.refuse(request, RejectionKind::InvalidArgument.refusal(reason));
            return false;
        }
        if self.rights.principal == Principal::Own && self.context.access.may_have_rules() {
            self.warn_if_stranded(event);
        }
        self.rights.rate_limiter.published += 1;
        true
    }

    /// No rule applies to the program that embeds the node, but other brokers enforce the invitation on its events. The
    /// 1st, the 10th, the 100th and so on of those that they will reject are logged.
    fn warn_if_stranded(&mut self, event: &Event) {
        if self.context.local.strands(event) {
            self.stranded += 1;
            if 10_u64.pow(self.stranded.ilog10()) == self.stranded {
                let warning = self.context.local.stranding_warning();
                tracing::warn!(client = self.entry.id.0, events = self.stranded, "{warning}");
            }
        }
    }

    /// Whether the client is restricted, or could become so through a reload.
    fn is_guarded(&self) -> bool {
        self.context.access.may_have_rules() || self.rights.is_bounded()
    }

    /// Returns whether the client may read the broker's status. If not, it refuses the request.
    pub(crate) fn status(&self, request: RequestId) -> bool {
        let Err(denial) = self.rights.permit.admin() else { return true };
        self.context.access.audit.denied(&denial, self.entry.id.0, None, None);
        self.refuse(request, Refusal::NotPermitted(denial.into()));
        false
    }

    /// Whether subscriptions remain to be checked against new rules. The client's next request must wait for that.
    pub(crate) fn is_rechecking(&self) -> bool {
        self.unchecked > 0
    }

    /// Waits until [`ClientAuthorizer::recheck_subscriptions`] has work to do. This method is cancel safe.
    pub(crate) async fn changed(&mut self) {
        if self.is_rechecking() {
            crate::tasks::yield_now().await;
            return;
        }
        self.rights.changed().await;
    }

    /// Applies the current rules to as many subscriptions as fit one time slice. Returns the commands for the core.
    /// `unowned` gets the durable subscriptions that have to end if they are filter sets.
    pub(crate) fn recheck_subscriptions(&mut self, unowned: &mut Vec<Arc<str>>) -> Vec<ClientRequest> {
        if self.rights.refresh() {
            if self.reads_durable {
                self.entry.outbox.restrict_to(&self.rights.permit);
            }
            self.lost_producer = self.producer.as_ref().and_then(|name| self.check_name(name).err());
            self.unchecked = self.subscriptions.bound();
        }
        let mut commands = Vec::new();
        let mut begun = None;
        while self.is_rechecking() {
            let number = self.next % self.subscriptions.bound().max(1);
            self.next = number + 1;
            self.unchecked -= 1;
            if let Some(name) = self.subscriptions.name(number) {
                self.recheck(&name, &mut commands);
                if self.is_barred_from_set(&name) && self.subscriptions.has(&name, Kind::Durable) {
                    unowned.push(name);
                }
            }
            if begun.get_or_insert_with(Instant::now).elapsed() >= RECHECK_TIME_SLICE {
                break;
            }
        }
        commands.into_iter().map(|command| ClientRequest::Command { request: INTERNAL_REQUEST, command }).collect()
    }

    /// Keeps, narrows, widens or ends the existing subscriptions of one name.
    fn recheck(&mut self, name: &Arc<str>, commands: &mut Vec<Command>) {
        let all = self.subscriptions.of(name);
        let left = match &all[..] {
            [subscription] if subscription.kind == Kind::Plain => match self.grant(&subscription.requested) {
                Ok((_, effective)) if effective == subscription.effective => return,
                Ok((granted, effective)) => {
                    self.subscriptions.narrow(name, &effective);
                    commands.push(Command::Subscribe { name: name.clone(), filter: effective });
                    Ok(granted)
                }
                Err(refusal) => Err(refusal),
            },
            _ => match all.iter().find_map(|subscription| self.check_unchanged(name, subscription).err()) {
                Some(refusal) => Err(refusal),
                None => return,
            },
        };
        if left.is_err() {
            // Each `Unsubscribe` ends only one subscription of the name.
            commands.extend(all.iter().map(|_| Command::Unsubscribe { name: name.clone() }));
            self.subscriptions.remove_all(name);
        }
        self.notify_filter_change(name, left, true);
    }

    /// Checks that a subscription may continue unchanged. With another filter it would lose its position.
    fn check_unchanged(&self, name: &str, subscription: &Subscription) -> Result<(), Refusal> {
        if matches!(subscription.kind, Kind::Member | Kind::Durable) {
            self.require(Right::Subscribe)?;
            self.check_name(name)?;
        }
        if self.grant(&subscription.requested)?.1 == subscription.effective {
            return Ok(());
        }
        let guarded = self
            .rights
            .permit
            .subscribe_exact(&subscription.effective)
            .and_then(|effective| self.rights.permit.guard(&effective));
        let result = guarded.and_then(|guarded| match guarded == subscription.effective {
            true => Ok(()),
            false => Err(self.rights.permit.denial(Right::Subscribe).with_permitted(guarded, None)),
        });
        self.permitted(result, Some(&subscription.requested))
    }

    /// Authorizes and records a subscription, and returns the filter for the core.
    fn register(&mut self, kind: Kind, name: &Arc<str>, requested: &Filter) -> Result<Filter, Refusal> {
        let (granted, effective) = self.grant(requested)?;
        if matches!(kind, Kind::Member | Kind::Durable) {
            self.check_name(name)?;
        }
        if let Some(limit) = self.rights.permit.limits().subscriptions
            && !self.subscriptions.has(name, kind)
            && self.subscriptions.count() >= limit
        {
            let what = format!(
                "subscriptions per client of the access rule '{}'",
                self.rights.permit.rule().unwrap_or_default()
            );
            return Err(Refusal::Limit { what, limit: limit as u64 });
        }
        if kind == Kind::Durable {
            self.check_deliveries();
        }
        if granted != *requested {
            self.notify_filter_change(name, Ok(granted), false);
        }
        self.subscriptions.put(name, kind, requested.clone(), effective.clone());
        Ok(effective)
    }

    /// Makes the outbox check each stored event against the client's permissions.
    fn check_deliveries(&mut self) {
        if !std::mem::replace(&mut self.reads_durable, true) {
            self.entry.outbox.restrict_to(&self.rights.permit);
        }
    }

    /// The filter that the rule grants, and the same without forbidden dead letters. Only the first counts as
    /// narrowing, since the client's rule is not about dead letters.
    fn grant(&self, requested: &Filter) -> Result<(Filter, Filter), Refusal> {
        let granted = self.permitted(self.rights.permit.subscribe(requested), Some(requested))?;
        let effective = self.permitted(self.rights.permit.guard(&granted), Some(requested))?;
        Ok((granted, effective))
    }

    fn require(&self, right: Right) -> Result<(), Refusal> {
        self.permitted(self.rights.permit.require(right), None)
    }

    fn require_or_admin(&self, right: Right) -> Result<(), Refusal> {
        self.rights.permit.admin().or_else(|_| self.require(right))
    }

    /// Refuses a name that the client does not own, unless it is an admin.
    fn check_name(&self, name: &str) -> Result<(), Refusal> {
        self.rights.permit.use_name(name).map_err(|message| {
            self.context.access.audit.denied_name(&self.rights.permit.denial(Right::Operate), self.entry.id.0, name);
            RejectionKind::NotOwner.refusal(message)
        })
    }

    fn permitted<T>(&self, result: Result<T, Denial>, filter: Option<&Filter>) -> Result<T, Refusal> {
        result.map_err(|denial| {
            self.context.access.audit.denied(&denial, self.entry.id.0, None, filter);
            Refusal::NotPermitted(denial.into())
        })
    }

    fn reload(&self) -> Reply {
        if let Err(refusal) = self.permitted(self.rights.permit.admin(), None) {
            return Reply::Refused(refusal);
        }
        match self.context.access.reload_for_client() {
            Ok(rules) => Reply::Reloaded { rules: u32::try_from(rules).unwrap_or(u32::MAX) },
            Err(reason) => Reply::Refused(Refusal::WrongRules { reason }),
        }
    }

    pub(crate) fn refuse(&self, request: RequestId, refusal: Refusal) {
        self.answer(request, Reply::Refused(refusal));
    }

    fn answer(&self, request: RequestId, reply: Reply) {
        if self.entry.outbox.reply(request, reply) {
            self.entry.outbox.wake();
        }
    }

    /// Notifies the client that a subscription was narrowed or ended.
    fn notify_filter_change(&self, name: &Arc<str>, left: Result<Filter, Refusal>, again: bool) {
        self.send(ServerFrame::Judged { name: name.clone(), left, again });
    }

    fn send(&self, frame: ServerFrame) {
        if self.entry.outbox.send(frame) {
            self.entry.outbox.wake();
        }
    }
}
