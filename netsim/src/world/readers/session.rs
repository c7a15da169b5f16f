//! One reader's side of the protocol: the requests that it sends, and its reactions to the broker's outputs.

use super::ReaderPlan;
use super::tally::Tally;
use crate::ReaderKind;
use crate::oracle::contract::ReaderModel;
use crate::oracle::{Checked, Oracle};
use crate::world::Host;
use enroute_broker::is_window_full;
use enroute_types::{
    Attachment, BrokerId, ClientId, Command, Delivery, DurableCommand, EventId, Gap, Position, Refusal, RejectionKind,
    Reply, RequestId, StartPosition, StateBytes, StateCommand, Time,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// A replay or table from the start reaches back this far before the start of the simulation, whatever the clocks say.
const HISTORY_MARGIN: Duration = Duration::from_hours(72);

/// A reader, across all its connections.
pub(super) struct Reader {
    pub(super) plan: ReaderPlan,
    pub(super) host: usize,
    pub(super) model: ReaderModel,
    pub(super) tally: Tally,
    pub(super) connection: Connection,
    /// The sources that were reported as unreachable, and neither as complete nor as lost since.
    pub(super) delays: BTreeMap<BrokerId, Delay>,
    /// Whether it has had a loss, and no event since.
    pub(super) has_unsettled_loss: bool,
    started: Time,
    /// The next request about its durable subscription: a creation, a seek or an attachment.
    opening: Request,
    /// The resume token of a replay.
    token: BTreeMap<BrokerId, EventId>,
    /// The number of a table's last block, and that of the last one that its broker has confirmed.
    last_block: u64,
    stored_block: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Delay {
    after: EventId,
    pub(super) reported_at: Time,
    /// The first time since then at which a new link had joined the two brokers.
    pub(super) first_linked_at: Option<Time>,
    /// Whether the reader's subscription has ended since, without the delayed events.
    pub(super) is_orphaned: bool,
}

#[derive(Default)]
pub(super) struct Connection {
    pub(super) id: Option<ClientId>,
    pub(super) requests: BTreeMap<RequestId, Request>,
    pub(super) is_caught_up: bool,
    pub(super) gaps: Vec<Gap>,
    last_request: u64,
    unacknowledged: Option<Batch>,
}

/// The publications that one acknowledgement covers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Batch {
    upto: Position,
    numbers: Vec<usize>,
    /// The number and the size of all its events, also of those that the oracle does not follow.
    events: usize,
    bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Create,
    Seek,
    Attach,
    Acknowledge(Batch),
    ReadBlocks,
    WriteBlock,
    CommitBlock(u64, Batch),
    Replay,
    Subscribe,
    FollowRetained,
    RetrieveMissed,
    AwaitSources,
}

/// The request that follows a reply, or a violation.
type Next = Result<Option<Request>, String>;

/// Connections and requests.
impl Reader {
    pub(super) fn new(plan: ReaderPlan, host: usize, model: ReaderModel, started: Time) -> Reader {
        let opening = Request::Create;
        Reader {
            plan,
            host,
            model,
            tally: Tally::default(),
            connection: Default::default(),
            delays: Default::default(),
            has_unsettled_loss: Default::default(),
            started,
            opening,
            token: Default::default(),
            last_block: Default::default(),
            stored_block: Default::default(),
        }
    }

    /// The subject of its violations.
    pub(super) fn describe(&self, hosts: &[Host]) -> String {
        format!("{} {} at {}", self.plan.kind.noun(), self.plan.name, hosts[self.host].name)
    }

    /// Whether it has started in the past, or resumes with a token.
    pub(super) fn reads_past(&self) -> bool {
        self.model.is_from_start() || matches!(self.plan.kind, ReaderKind::Replay | ReaderKind::Browser)
    }

    /// Returns the first requests of a new connection.
    pub(super) fn connect(&mut self, client: ClientId) -> Vec<Request> {
        self.connection.id = Some(client);
        match self.plan.kind {
            ReaderKind::Durable => vec![self.opening.clone()],
            ReaderKind::Table => vec![Request::ReadBlocks],
            ReaderKind::Replay | ReaderKind::Browser => vec![Request::Replay],
            ReaderKind::Plain => vec![Request::Subscribe],
            ReaderKind::CleanSession => vec![Request::FollowRetained, Request::Subscribe, Request::RetrieveMissed],
        }
    }

    /// Whether a request restores its subscription, after which a client continues its delays.
    pub(super) fn awaits_sources_after(&self, request: &Request) -> bool {
        matches!(request, Request::Attach | Request::Replay | Request::Subscribe) && !self.delays.is_empty()
    }

    pub(super) fn disconnect(&mut self) -> Option<ClientId> {
        match self.plan.kind.has_position() {
            true => self.model.disconnect(),
            false => self.model = ReaderModel::default(),
        }
        match self.plan.kind {
            ReaderKind::CleanSession => self.delays.clear(),
            ReaderKind::Replay | ReaderKind::Browser => self.model.end_volatile_events(),
            ReaderKind::Plain => self.delays.values_mut().for_each(|delay| delay.is_orphaned = true),
            _ => {}
        }
        std::mem::take(&mut self.connection).id
    }

    /// Makes the next connection seek to the start, if the subscription is known to exist.
    pub(super) fn rewind(&mut self) {
        if self.opening == Request::Attach {
            (self.opening, self.model) = (Request::Seek, ReaderModel::from_start());
            (self.delays, self.has_unsettled_loss) = Default::default();
        }
    }

    pub(super) fn begin(&mut self, request: Request, now: Time) -> (RequestId, Command) {
        self.connection.last_request += 1;
        let (id, command) = (RequestId(self.connection.last_request), self.command(&request, now));
        self.connection.requests.insert(id, request);
        (id, command)
    }

    fn command(&self, request: &Request, now: Time) -> Command {
        let (name, filter) = (self.plan.subscription(), self.plan.filter.clone());
        let durable = |command| Command::Durable { name: name.clone(), command };
        let state = |command| Command::State(name.clone(), command);
        let history = now.since(Time(0)) + HISTORY_MARGIN;
        let oldest =
            if self.plan.kind == ReaderKind::Table { StartPosition::Ago(history) } else { StartPosition::Start };
        match request {
            Request::Create => {
                let start = if self.plan.from_start { oldest } else { StartPosition::End };
                durable(DurableCommand::Create { filter, start, options: Default::default() })
            }
            Request::Seek => durable(DurableCommand::Seek { to: oldest, force: true }),
            Request::Attach => durable(DurableCommand::Attach(Attachment::default())),
            Request::Acknowledge(batch) => Command::Acknowledge { name, upto: batch.upto },
            Request::ReadBlocks => state(StateCommand::Read(0)),
            Request::WriteBlock => state(StateCommand::Write(0, StateBytes("rows".into()))),
            Request::CommitBlock(number, _) => state(StateCommand::Commit(*number, *number)),
            Request::Replay => {
                let since = if self.plan.from_start { history } else { now.since(self.started) };
                Command::Replay { name, filter, since, after: self.token.values().copied().collect() }
            }
            Request::Subscribe => Command::Subscribe { name, filter },
            Request::FollowRetained => Command::FollowRetained,
            Request::RetrieveMissed => Command::RetrieveMissed { name },
            Request::AwaitSources => Command::AwaitSources(self.delays.values().map(|delay| delay.after).collect()),
        }
    }

    pub(super) fn on_reply(&mut self, id: RequestId, reply: &Reply, next_publication: usize) -> Next {
        let request = self.connection.requests.remove(&id);
        let is_done = match reply {
            Reply::Stored | Reply::InForce { .. } | Reply::Partial { .. } => true,
            // An earlier connection has ended before the reply to the creation.
            Reply::Refused(it) if it.rejection().is_some_and(|it| it.kind == RejectionKind::AlreadyExists) => {
                self.opening = Request::Attach;
                return Ok(Some(Request::Attach));
            }
            Reply::Refused(Refusal::UnknownName { .. }) => self.opening == Request::Create,
            _ => false,
        };
        match request.filter(|_| is_done).ok_or_else(|| format!("got an unexpected reply: {reply:?}"))? {
            Request::ReadBlocks => return Ok(Some(Request::Create)),
            Request::Create | Request::Seek => {
                self.model.confirm(next_publication);
                self.opening = Request::Attach;
                return Ok(Some(Request::Attach));
            }
            Request::Attach | Request::Replay | Request::Subscribe => {
                self.model.confirm(next_publication);
            }
            Request::Acknowledge(batch) => batch.numbers.into_iter().for_each(|it| self.model.acknowledge(it)),
            Request::FollowRetained
            | Request::RetrieveMissed
            | Request::AwaitSources
            | Request::WriteBlock
            | Request::CommitBlock(..) => {}
        }
        Ok(None)
    }

    pub(super) fn on_data(&mut self, id: RequestId, reply: Reply) -> Next {
        match (self.connection.requests.remove(&id), reply) {
            (None, Reply::SourceComplete(source)) => {
                self.delays.remove(&source);
                Ok(None)
            }
            (None, Reply::Bookmark { ids, covered, .. }) => {
                self.token.extend(ids.into_iter().map(|id| (id.origin, id)));
                if self.plan.kind == ReaderKind::Browser {
                    self.token.retain(|source, _| !covered.contains(source));
                }
                Ok(None)
            }
            (Some(Request::ReadBlocks), Reply::State(blocks)) => match blocks.last().map_or(0, |(number, _)| *number) {
                last if last < self.stored_block => Err(format!("lost its stored block {}", self.stored_block)),
                _ => Ok(Some(self.opening.clone())),
            },
            (Some(Request::CommitBlock(number, batch)), Reply::Count(_)) => {
                self.stored_block = number;
                Ok(Some(Request::Acknowledge(batch)))
            }
            (Some(Request::Seek), Reply::Count(_)) => {
                self.opening = Request::Attach;
                Ok(Some(Request::Attach))
            }
            (request, reply) => Err(format!("got an unexpected reply: {request:?}, {reply:?}")),
        }
    }
}

/// Deliveries.
impl Reader {
    pub(super) fn on_gap(&mut self, gap: Gap, now: Time, moment: u64) {
        if gap.is_unreachable() {
            let delay = Delay { after: gap.after, reported_at: now, first_linked_at: None, is_orphaned: false };
            self.delays.insert(gap.after.origin, delay);
        } else if gap.is_dismissed() {
            self.delays.remove(&gap.after.origin);
        }
        self.has_unsettled_loss |= !gap.is_unreachable();
        self.connection.gaps.push(gap);
        self.model.gaps.add(gap, moment);
    }

    /// Returns the number of a reliable or durable publication, and the verdict on its order and repetition.
    fn receive(
        &mut self,
        delivery: &Delivery,
        is_early: bool,
        oracle: &mut Oracle,
    ) -> Result<Option<(usize, Checked)>, String> {
        let number = oracle.number(delivery.id, &delivery.event).ok_or("got an event that was never published")?;
        let Some(event) = oracle.reliable.get(number) else { return Ok(None) };
        if !self.plan.filter.matches(&event.event) {
            return Err(format!("got publication {number}, which does not match"));
        }
        Ok(Some((number, self.model.deliver(number, delivery.id, event, is_early))))
    }

    pub(super) fn on_plain_delivery(
        &mut self,
        delivery: &Delivery,
        is_local: bool,
        oracle: &mut Oracle,
    ) -> Result<(), String> {
        match self.receive(delivery, is_local, oracle)? {
            Some((number, Err(what))) => Err(format!("{what}: publication {number}, event {}", delivery.id)),
            _ => Ok(()),
        }
    }

    pub(super) fn on_delivery(
        &mut self,
        at: Position,
        delivery: &Delivery,
        is_resumable: bool,
        is_early: bool,
        oracle: &mut Oracle,
    ) -> Result<(), String> {
        let received = self.receive(delivery, is_early, oracle);
        let batch = self.connection.unacknowledged.get_or_insert_default();
        batch.upto = at;
        batch.events += 1;
        batch.bytes += delivery.event.len();
        self.has_unsettled_loss = false;
        let Some((number, checked)) = received? else { return Ok(()) };
        if self.plan.kind.is_stored() {
            batch.numbers.push(number);
        } else if !is_early {
            // The application stores its token after each event.
            self.token.extend(is_resumable.then_some((delivery.id.origin, delivery.id)));
            if oracle.reliable.get(number).is_some_and(|event| event.is_durable) {
                self.model.acknowledge(number);
            }
        }
        checked.map_err(|what| format!("{what}: publication {number}, event {}", delivery.id))
    }

    pub(super) fn has_unacknowledged(&self) -> bool {
        self.connection.unacknowledged.is_some()
    }

    pub(super) fn is_window_full(&self) -> bool {
        self.connection.unacknowledged.as_ref().is_some_and(|batch| is_window_full(batch.events, batch.bytes))
    }

    /// The requests that acknowledge all deliveries so far. A table stores its rows first.
    pub(super) fn acknowledge(&mut self) -> Vec<Request> {
        let Some(batch) = self.connection.unacknowledged.take() else { return Vec::new() };
        if self.plan.kind != ReaderKind::Table {
            return vec![Request::Acknowledge(batch)];
        }
        self.last_block += 1;
        vec![Request::WriteBlock, Request::CommitBlock(self.last_block, batch)]
    }
}
