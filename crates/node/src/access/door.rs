//! Holds a client to its rule before anything of it reaches the core.
//!
//! One task reads all that a client asks for, and it alone has the client's door. So other rules hold between two requests: what is no
//! longer permitted is withdrawn by the same way on which it was placed.

use super::pace::Pace;
use super::placed::{Kind, Placed};
use super::{AccessRules, Permit, Whose};
use crate::clients::ClientEntry;
use crate::context::Shared;
use crate::event_loop::{ClientRequest, ExtensionRequest};
use crate::outbox::UNANSWERED;
use enroute_broker::{Command, CommandExt, Denial, Purpose, Refusal, Reply, RequestId, Right};
use enroute_filter::{Event, Filter};
use enroute_session::{NodeStatus, RefusedStatus};
use enroute_wire::{Goodbye, ServerFrame, ShortText, refusal_for, tells_judgements};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long subscriptions are judged anew at a time.
const JUDGING: Duration = Duration::from_millis(1);

/// Between one client and the core.
pub(crate) struct Door {
    context: Shared,
    entry: Arc<ClientEntry>,
    /// Of the protocol that the client speaks.
    pub(crate) version: u16,
    whose: Whose,
    rules: watch::Receiver<AccessRules>,
    permit: Permit,
    placed: Placed,
    /// So many of these may still stand by earlier rules, from the number `next` on and round to the beginning.
    unjudged: u32,
    next: u32,
    /// Whether it has ever shared a durable subscription.
    shares: bool,
    pub(crate) pace: Pace,
}

impl Door {
    /// `rules` are those by which the client has been let in.
    pub(crate) fn new(
        context: &Shared,
        entry: &Arc<ClientEntry>,
        version: u16,
        whose: Whose,
        mut rules: watch::Receiver<AccessRules>,
    ) -> Door {
        let permit = rules.borrow_and_update().permit_of(&whose);
        let pace = Pace::new(permit.bounds().events_per_second);
        let (context, entry) = (context.clone(), entry.clone());
        Door {
            context,
            entry,
            version,
            whose,
            rules,
            permit,
            placed: Placed::default(),
            unjudged: 0,
            next: 0,
            shares: false,
            pace,
        }
    }

    /// Gives an event on, if the client may publish it.
    #[inline(always)]
    pub(crate) fn publish(&mut self, request: RequestId, purpose: Purpose, event: Event) -> Option<ClientRequest> {
        self.may_publish(request, &event).then_some(ClientRequest::Publish { request, purpose, event })
    }

    fn may_publish(&mut self, request: RequestId, event: &Event) -> bool {
        if let Err(denial) = self.permit.publish(event) {
            self.context.access.audit.denied(&denial, self.entry.id.0, Some(event), None);
            self.refuse(request, Refusal::NotPermitted(denial.into()));
            return false;
        }
        self.pace.published += 1;
        true
    }

    /// Gives a command on, if the client may have that done: perhaps with a narrower filter, of which it is told.
    pub(crate) fn command(&mut self, request: RequestId, command: Command) -> Option<ClientRequest> {
        if matches!(command, Command::ReloadAccess) {
            let reply = self.reload();
            return self.answer(request, reply);
        }
        match self.judge(command) {
            Ok(command) => Some(ClientRequest::Command { request, command }),
            Err(refusal) => self.refuse(request, refusal),
        }
    }

    /// Authorizes an extension command, or refuses it.
    pub(crate) fn command_ext(&mut self, request: RequestId, command: CommandExt) -> Option<ExtensionRequest> {
        if let Err(refusal) = self.permitted(self.permit.operate(), None) {
            self.refuse(request, refusal);
            return None;
        }
        let readable = self.context.access.may_have_rules().then(|| self.permit.may(Right::Subscribe));
        Some(ExtensionRequest { request, command, readable })
    }

    /// Whether the client may see how the broker is; if not, it is told so.
    pub(crate) fn status(&self, request: RequestId) -> bool {
        let Err(denial) = self.permit.operate() else { return true };
        self.context.access.audit.denied(&denial, self.entry.id.0, None, None);
        if refusal_for(self.version, Refusal::Reserved) == Refusal::Reserved {
            self.refuse(request, Refusal::NotPermitted(denial.into()));
        } else {
            // The first version knows no refusal here, but shows who was refused and why.
            let refused = vec![RefusedStatus { peer_id: self.whose.peer_id().into(), reason: denial.to_string() }];
            let status = NodeStatus { refused, ..NodeStatus::default() };
            let json = serde_json::to_string(&status).unwrap_or_default();
            self.tell(ServerFrame::Status { request, json });
        }
        false
    }

    /// Whether subscriptions are still to be judged by new rules. No request of the client may be taken in until they are.
    pub(crate) fn is_judging(&self) -> bool {
        self.unjudged > 0
    }

    /// Waits until there is something to [follow](Door::follow). Cancelling it loses nothing.
    pub(crate) async fn changed(&mut self) {
        if self.is_judging() {
            return tokio::task::yield_now().await;
        }
        if self.rules.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        self.rules.mark_changed();
    }

    /// Holds the client to the rules as they are now, some subscriptions at a time; what follows for the core.
    pub(crate) fn follow(&mut self) -> Vec<ClientRequest> {
        if self.rules.has_changed().unwrap_or(false) {
            self.permit = self.rules.borrow_and_update().permit_of(&self.whose);
            self.pace.per_second = self.permit.bounds().events_per_second;
            if self.shares {
                self.entry.outbox.hold_to(self.permit.clone());
            }
            self.unjudged = self.placed.bound();
        }
        let (mut commands, mut begun) = (Vec::new(), None);
        while self.is_judging() {
            let number = self.next % self.placed.bound().max(1);
            (self.next, self.unjudged) = (number + 1, self.unjudged - 1);
            self.placed.name(number).into_iter().for_each(|name| self.judge_again(&name, &mut commands));
            if begun.get_or_insert_with(Instant::now).elapsed() >= JUDGING {
                break;
            }
        }
        commands.into_iter().map(|command| ClientRequest::Command { request: UNANSWERED, command }).collect()
    }

    /// A subscription that stands is left as it is, narrowed or widened, or ended.
    fn judge_again(&mut self, name: &Arc<str>, commands: &mut Vec<Command>) {
        let all = self.placed.of(name);
        let judged: Vec<_> = all.iter().map(|one| self.filter_for(&one.wanted)).collect();
        let left = match &judged[..] {
            [Ok(filter)] if *filter != all[0].has && all[0].kind == Kind::Plain => Ok(filter.clone()),
            judged => match judged.iter().zip(&all).find_map(|(judged, one)| ended(judged, &one.has, &self.permit)) {
                Some(denial) => Err(denial),
                None => return,
            },
        };
        match &left {
            Ok(filter) => {
                self.placed.narrow(name, filter);
                commands.push(Command::Subscribe { name: name.clone(), filter: filter.clone() });
            }
            Err(denial) => {
                self.context.access.audit.denied(denial, self.entry.id.0, None, Some(&all[0].wanted));
                // The core ends one of them at a time.
                commands.extend(all.iter().map(|_| Command::Unsubscribe { name: name.clone() }));
                self.placed.remove_all(name);
            }
        }
        self.tell_judged(name, left, true);
    }

    fn judge(&mut self, command: Command) -> Result<Command, Refusal> {
        if !self.context.access.may_have_rules() {
            return Ok(command);
        }
        let (kind, name, filter) = match &command {
            Command::Subscribe { name, filter } => (Kind::Plain, name, filter),
            Command::Replay { name, filter, .. } => (Kind::Replay, name, filter),
            Command::Join { name, filter, .. } => (Kind::Member, name, filter),
            Command::SubscribeDurably { name, filter, .. } => (Kind::Durable, name, filter),
            Command::Advertise { filter, .. } => {
                let judged = self.permit.advertise(filter).map(drop);
                return self.permitted(judged, Some(filter)).map(|()| command);
            }
            Command::Publisher { .. } => {
                return self.permitted(self.permit.has(Right::Publish), None).map(|()| command);
            }
            Command::FindDurable { .. } => {
                return self.permitted(self.permit.has(Right::Subscribe), None).map(|()| command);
            }
            Command::Forget { name } if !self.placed.has(name, Kind::Durable) => {
                return self.permitted(self.permit.operate(), None).map(|()| command);
            }
            Command::Forget { name } | Command::Unsubscribe { name } => {
                self.placed.remove(name);
                return Ok(command);
            }
            Command::Unadvertise { .. }
            | Command::Acknowledge { .. }
            | Command::Refuse { .. }
            | Command::ReloadAccess => return Ok(command),
        };
        let (name, wanted) = (name.clone(), filter.clone());
        let has = self.permitted(self.filter_for(&wanted), Some(&wanted))?;
        if let Some(limit) = self.permit.bounds().subscriptions
            && !self.placed.has(&name, kind)
            && self.placed.count() >= limit
        {
            let what = format!(
                "subscriptions that the access rule '{}' lets a client have",
                self.permit.rule().unwrap_or_default()
            );
            return Err(Refusal::Limit { what, limit: limit as u64 });
        }
        if matches!(command, Command::SubscribeDurably { shared: Some(_), .. }) {
            self.shares = true;
            self.entry.outbox.hold_to(self.permit.clone());
        }
        if has != wanted {
            self.tell_judged(&name, Ok(has.clone()), false);
        }
        self.placed.put(&name, kind, wanted, has.clone());
        Ok(with_filter(command, has))
    }

    /// What the client gets of a filter. One that could not be told of a narrower one gets all or nothing.
    fn filter_for(&self, filter: &Filter) -> Result<Filter, Denial> {
        if tells_judgements(self.version) { self.permit.subscribe(filter) } else { self.permit.subscribe_whole(filter) }
    }

    fn permitted<T>(&self, judged: Result<T, Denial>, filter: Option<&Filter>) -> Result<T, Refusal> {
        judged.map_err(|denial| {
            self.context.access.audit.denied(&denial, self.entry.id.0, None, filter);
            Refusal::NotPermitted(denial.into())
        })
    }

    fn reload(&self) -> Reply {
        if let Err(refusal) = self.permitted(self.permit.operate(), None) {
            return Reply::Refused(refusal);
        }
        match self.context.access.reload() {
            Ok(rules) => Reply::Reloaded { rules: u32::try_from(rules).unwrap_or(u32::MAX) },
            Err(reason) => Reply::Refused(Refusal::WrongRules { reason }),
        }
    }

    pub(crate) fn refuse(&self, request: RequestId, refusal: Refusal) -> Option<ClientRequest> {
        self.answer(request, Reply::Refused(refusal))
    }

    fn answer(&self, request: RequestId, reply: Reply) -> Option<ClientRequest> {
        if self.entry.outbox.reply(request, reply) {
            self.entry.outbox.wake();
        }
        None
    }

    /// A client that would not understand it is cut off: when it comes back and asks again, it is told why not.
    fn tell_judged(&self, name: &Arc<str>, left: Result<Filter, Denial>, again: bool) {
        if tells_judgements(self.version) {
            let left = left.map_err(|denial| Refusal::NotPermitted(denial.into()));
            self.tell(ServerFrame::Judged { name: name.clone(), left, again });
        } else if let Err(denial) = left {
            self.entry.outbox.finish(Goodbye::Other(ShortText::clip(denial.to_string())));
        }
    }

    fn tell(&self, frame: ServerFrame) {
        if self.entry.outbox.send(frame) {
            self.entry.outbox.wake();
        }
    }
}

/// Why a subscription cannot go on as it is, if that is so. What is not a plain one would begin anew with another filter.
fn ended(judged: &Result<Filter, Denial>, has: &Filter, permit: &Permit) -> Option<Denial> {
    match judged {
        Ok(filter) if filter == has => None,
        Ok(_) => permit.subscribe_whole(has).err(),
        Err(denial) => Some(denial.clone()),
    }
}

fn with_filter(command: Command, filter: Filter) -> Command {
    match command {
        Command::Subscribe { name, .. } => Command::Subscribe { name, filter },
        Command::Replay { name, since, after, .. } => Command::Replay { name, filter, since, after },
        Command::Join { name, sharing, .. } => Command::Join { name, filter, sharing },
        Command::SubscribeDurably { name, shared, .. } => Command::SubscribeDurably { name, filter, shared },
        other => other,
    }
}
