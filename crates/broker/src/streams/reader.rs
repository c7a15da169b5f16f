//! A reader: how far the streams of others have been read, and the questions that follow from doubt.

use super::Streams;
use super::{FOREVER, gap_between};
use crate::common::Backoff;
use crate::context::Context;
use crate::context::Timer;
use crate::envelope::{Age, Origin, Parcel, Step, Stream, Then};
use crate::interest::Network;
use crate::recipients::Recipients;
use crate::{BrokerId, EventId, Notice, Output, Position, Time};
use bytes::Bytes;
use enroute_filter::Event;
use std::time::Duration;

/// What has been taken is said after this, for all events that have come by then.
const TAKEN: Duration = Duration::from_millis(200);
/// It is said at once when so many bytes have come.
const TAKEN_BYTES: usize = 1 << 20;

/// How far the stream of one source has been read.
#[derive(Debug)]
pub(super) struct Reading {
    /// Whom to ask: the source itself, or who speaks for it if it is a leaf broker; none while nobody does.
    speaker: Option<BrokerId>,
    /// The last that has come; its number is 0 if none has in the present life of the source.
    invitation: Position,
    /// The last life of the source that has invited.
    invited_in: u64,
    /// All that is for this broker has come up to here. It outlives every doubt: nothing comes twice.
    reached: Position,
    /// Whether something may be missing: live events do not count then.
    in_doubt: bool,
    /// Counts the questions.
    asked: u64,
    /// Answers to earlier questions do not count.
    valid: u64,
    /// When the next question follows if no answer comes.
    again: Backoff,
    /// Bytes since it was last said what has been taken.
    bytes: usize,
    /// The source's downtime for the following events, and the question whose answer announced it.
    downtime: (Position, Duration),
    /// An invitation from a lower incarnation than the known one, and when it first arrived.
    lower_invitation: Option<(Position, Time)>,
    /// Whether the stream has been read to its end at least once, in this run or an earlier one.
    has_been_live: bool,
    /// Whether the source has been reported as unreachable since it was last read to its end.
    pub(super) is_given_up: bool,
    /// Whether that outage has been counted as a gap.
    pub(super) is_outage_counted: bool,
}

impl Reading {
    /// Of a stream that may be missing anything after a position.
    pub(super) fn after(reached: Position) -> Reading {
        Reading {
            speaker: None,
            invitation: Position::default(),
            invited_in: reached.incarnation,
            reached,
            in_doubt: true,
            asked: 0,
            valid: 1,
            again: Backoff::INITIAL,
            bytes: 0,
            downtime: Default::default(),
            lower_invitation: None,
            has_been_live: reached != Position::default(),
            is_given_up: false,
            is_outage_counted: false,
        }
    }

    pub(super) fn invitation(&self) -> Position {
        self.invitation
    }

    /// Forgets the known invitation if a lower incarnation has kept inviting for `timeout`. Such an invitation is not a
    /// delayed message: the source has lost its data directory's state and started with an earlier clock.
    fn note_lower_invitation(&mut self, invitation: Position, now: Time, timeout: Duration) {
        match self.lower_invitation.filter(|(known, _)| *known == invitation) {
            Some((_, first)) if now.since(first) >= timeout => self.invitation = Position::default(),
            Some(_) => {}
            None => self.lower_invitation = Some((invitation, now)),
        }
    }

    pub(super) fn speaker(&self) -> Option<BrokerId> {
        self.speaker
    }

    /// All that is for this broker has come up to here.
    pub(super) fn reached(&self) -> Position {
        self.reached
    }

    /// Whether it has something to ask of a source that has a stream.
    pub(super) fn asks(&self) -> bool {
        self.in_doubt && self.invitation.number > 0 && self.speaker.is_some()
    }

    fn doubt(&mut self) {
        self.in_doubt = true;
        self.valid = self.asked + 1;
        self.again = Backoff::INITIAL;
    }
}

impl Streams {
    /// A source has a stream, and says so itself or by another broker. A new invitation means that it has forgotten what it knew of this
    /// broker.
    pub(super) fn on_invitation(
        &mut self,
        origin: Origin,
        speaker: BrokerId,
        invitation: Position,
        local: &Recipients,
        net: &mut Network,
    ) {
        let present = net.router.topology().incarnation(origin.0);
        // Its link state may come later.
        self.end_reading(origin.0, invitation.incarnation, local, &mut net.cx);
        if !self.readings.contains_key(&origin) && self.readings.len() >= 2 * net.cx.config.brokers {
            return;
        }
        if origin.1 == Stream::Durable && origin.0 != net.cx.identity.id {
            self.storage.note_source(origin.0, &mut net.cx);
        }
        if origin.1 == Stream::Durable && !self.readings.contains_key(&origin) {
            self.replay_new_source(origin.0, net);
        }
        let reading = self.readings.entry(origin).or_insert_with(|| Reading::after(Position::default()));
        let before = reading.invited_in;
        reading.invited_in = before.max(invitation.incarnation);
        if invitation.incarnation < reading.invitation.incarnation
            && present.is_none_or(|it| it == invitation.incarnation)
        {
            // No link state confirms the incarnation of a leaf broker.
            let timeout = if present.is_some() { net.cx.config.unreachable } else { net.cx.config.grace };
            reading.note_lower_invitation(invitation, net.cx.now, timeout);
        }
        if invitation <= reading.invitation {
            let ended = Position { incarnation: reading.invitation.incarnation, number: 0 };
            if invitation == reading.invitation {
                // The source repeats the last one until it is asked: a question may have been lost.
                self.ask(origin, net);
            } else if origin.1 == Stream::Reliable && before < invitation.incarnation && invitation < ended {
                // The first word of that life comes when the next one is known already.
                self.tell_gap(origin, [Position { number: 0, ..invitation }, ended], net.cx.now, local, &mut net.cx);
            }
            return;
        }
        let known = std::mem::replace(&mut reading.invitation, invitation);
        reading.doubt();
        let (before, read) = (reading.speaker.replace(speaker), reading.reached);
        self.spoken_for.remove(&(before.unwrap_or(speaker), origin));
        if speaker != origin.0 {
            self.spoken_for.insert((speaker, origin));
            self.replay_source(origin.0, net);
        }
        if origin.1 == Stream::Durable && known.incarnation != invitation.incarnation {
            self.revalidate_replays(origin.0, read, known.number > 0, net);
        }
        match present.filter(|&present| invitation.incarnation < present) {
            Some(present) => self.end_reading(origin.0, present, local, &mut net.cx),
            None => self.ask(origin, net),
        }
    }

    /// A source has begun a new life: what has not come of its reliable events is lost. Its durable ones go on.
    pub(crate) fn end_reading(&mut self, source: BrokerId, incarnation: u64, local: &Recipients, cx: &mut Context) {
        let until = Position { incarnation, number: 0 };
        let reading = self.readings.get_mut(&(source, Stream::Reliable));
        if let Some(reading) = reading.filter(|it| it.invitation < until) {
            let had_stream = reading.invitation.number > 0;
            let after = reading.reached;
            reading.invitation = until;
            reading.in_doubt = true;
            reading.reached = after.max(until);
            if had_stream {
                self.tell_gap((source, Stream::Reliable), [after, until], cx.now, local, cx);
            } else if after.number > 0 && after < until {
                // It was read in an earlier life: only durable subscriptions are as old as that.
                self.tell_gap((source, Stream::Reliable), [after, until], Time(0), local, cx);
            }
        }
    }

    /// Whoever has given an invitation does not speak for a leaf broker any more. Somebody else will, and then invite.
    pub(super) fn on_away(&mut self, origin: Origin, invitation: Position, net: &mut Network) {
        let reading = self.readings.get_mut(&origin).filter(|reading| reading.invitation == invitation);
        if let Some((speaker, reading)) = reading.and_then(|reading| Some((reading.speaker.take()?, reading))) {
            reading.doubt();
            self.spoken_for.remove(&(speaker, origin));
            net.cx.timers.set(Timer::RetryFetch(origin.0, origin.1), None);
            self.watch_source(origin, net);
            self.replays.check_replays_soon(&mut net.cx);
        }
    }

    /// Who answers for a stream: its source, or who speaks for that.
    pub(crate) fn speaker_for(&self, origin: Origin) -> BrokerId {
        self.readings.get(&origin).and_then(Reading::speaker).unwrap_or(origin.0)
    }

    /// The streams that a broker speaks for, its own first.
    fn spoken_for_by(&self, speaker: BrokerId) -> Vec<Origin> {
        let first = (speaker, (BrokerId(0), Stream::Reliable));
        let leaves = self.spoken_for.range(first..).take_while(|(by, _)| *by == speaker);
        Stream::ALL.map(|stream| (speaker, stream)).into_iter().chain(leaves.map(|(_, origin)| *origin)).collect()
    }

    /// Something of a broker's streams may have passed by: a subscription was answered without it, or the path broke.
    pub(crate) fn doubt_streams(&mut self, speaker: BrokerId, net: &mut Network) {
        for origin in self.spoken_for_by(speaker) {
            self.doubt(origin, net);
            self.watch_source(origin, net);
        }
        self.replays.check_replays_soon(&mut net.cx);
    }

    /// Watches the sources that the log knows from earlier runs, which may never be heard from again.
    pub(crate) fn watch_stored_sources(&self, net: &mut Network) {
        let stored = self.readings.iter().filter(|(_, reading)| reading.speaker.is_none());
        let origins: Vec<Origin> = stored.map(|(origin, _)| *origin).collect();
        for origin in origins {
            self.watch_source(origin, net);
        }
    }

    /// How far to reach back in a source that has never been read. The wall clock cannot be trusted to have measured
    /// this broker's downtime, so durable subscriptions from earlier runs ask for everything.
    pub(super) fn first_contact_span(&self, cx: &Context) -> Duration {
        if self.has_subscriptions_from_earlier_runs(cx) { FOREVER } else { self.storage.interested_since(cx) }
    }

    /// Asks the broker that speaks for a leaf whether it still does, unless a question is open anyway.
    pub(super) fn confirm_speaker(&mut self, origin: Origin, net: &mut Network) {
        if self.readings.get(&origin).is_some_and(|reading| !reading.in_doubt) {
            self.doubt(origin, net);
        }
    }

    fn doubt(&mut self, origin: Origin, net: &mut Network) {
        if let Some(reading) = self.readings.get_mut(&origin) {
            reading.doubt();
            self.ask(origin, net);
        }
    }

    /// A source knows more of what is wanted here: what is in doubt can be asked for.
    pub(crate) fn ask_for_streams(&mut self, speaker: BrokerId, net: &mut Network) {
        for origin in self.spoken_for_by(speaker) {
            self.ask(origin, net);
            if origin.1 == Stream::Durable {
                self.replay_source(origin.0, net);
            }
        }
        self.check_waiting_replays(net);
    }

    /// Asks a source for what comes next, if that is in doubt and the source knows all that is wanted here; if not, the
    /// question follows when it does.
    pub(crate) fn ask(&mut self, origin: Origin, net: &mut Network) {
        let (source, stream) = origin;
        let speaker = self.readings.get(&origin).filter(|it| it.asks()).and_then(Reading::speaker);
        let speaker = speaker.filter(|speaker| net.interest.can_fetch_from(*speaker, &net.router, &net.cx));
        let since = self.first_contact_span(&net.cx);
        let (Some(speaker), Some(reading)) = (speaker, self.readings.get_mut(&origin)) else {
            return net.cx.timers.set(Timer::RetryFetch(source, stream), None);
        };
        reading.asked += 1;
        let question = Position { incarnation: net.cx.identity.incarnation, number: reading.asked };
        let (invitation, after, again) = (reading.invitation, reading.reached, reading.again.advance());
        net.cx.timers.set(Timer::RetryFetch(source, stream), Some(net.cx.now + again));
        self.send_parcel(speaker, origin, &Parcel::Ask { invitation, question, after, since }, net);
    }

    /// A new event has come. It counts if nothing is in doubt and none is missing before it.
    pub(super) fn on_live_event(
        &mut self,
        id: EventId,
        stream: Stream,
        previous: Position,
        event: Bytes,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let origin = (id.origin, stream);
        let may_store = self.storage.may_store(&net.cx);
        let Some(reading) = self.readings.get_mut(&origin).filter(|reading| !reading.in_doubt) else {
            return;
        };
        if previous > reading.reached || !may_store {
            return self.doubt(origin, net);
        }
        let at = Position::from(id);
        if at > reading.reached {
            reading.reached = at;
            reading.bytes += event.len();
            let much = reading.bytes >= TAKEN_BYTES;
            self.take_event(id, stream, event, Time(u64::MAX), Age::default(), local, net);
            if much {
                self.say_taken(origin, net);
            } else {
                net.cx.timers.start(Timer::SendAck(id.origin, stream), net.cx.now + TAKEN);
            }
        }
    }

    /// A part of an answer has come, or a reminder of the last.
    pub(super) fn on_step(&mut self, origin: Origin, step: Step, local: &mut Recipients, net: &mut Network) {
        let (source, stream) = origin;
        let incarnation = net.cx.identity.incarnation;
        let may_store = self.storage.may_store(&net.cx);
        let Some(reading) = self.readings.get_mut(&origin) else { return };
        if step.question < (Position { incarnation, number: reading.valid }) || !may_store {
            return;
        }
        if let Some(downtime) = step.downtime() {
            reading.downtime = (step.question, downtime);
        }
        let before = reading.reached;
        let is_next = step.follows(before);
        if is_next {
            reading.reached = step.at;
            reading.again = Backoff::INITIAL;
            let downtime = if reading.downtime.0 == step.question { reading.downtime.1 } else { Duration::ZERO };
            let (latest, age) = (net.cx.latest_publish_time(step.age), Age { running: step.age, downtime });
            if step.then == Then::Lost {
                self.tell_gap(origin, [before, step.at], latest, local, &mut net.cx);
                if stream == Stream::Durable {
                    self.resume_live_replays(source, before, net);
                }
            }
            if !step.event.is_empty() {
                let Position { incarnation, number: sequence } = step.at;
                self.take_event(
                    EventId { origin: source, incarnation, sequence },
                    stream,
                    step.event,
                    latest,
                    age,
                    local,
                    net,
                );
            }
        }
        let is_here = is_next || step.at <= before;
        let reminds = step.previous == step.at;
        match step.then {
            Then::Live if is_here => self.on_live(origin, net),
            Then::On if reminds && is_here => self.say_taken(origin, net),
            Then::More | Then::Live => self.ask_on(origin, net),
            Then::On if reminds => self.ask_on(origin, net),
            Then::On | Then::Lost => {}
        }
    }

    /// Nothing is in doubt any more.
    fn on_live(&mut self, origin: Origin, net: &mut Network) {
        if let Some(reading) = self.readings.get_mut(&origin) {
            (reading.in_doubt, reading.is_given_up, reading.is_outage_counted) = (false, false, false);
            let is_first = !std::mem::replace(&mut reading.has_been_live, true);
            if is_first && self.storage.has_durable_subscriptions() {
                // Without a stored position, a crash would make this broker fetch all events of the source.
                self.store_reached(&mut net.cx);
            }
            net.cx.timers.set(Timer::SourceUnreachable(origin), None);
            net.cx.timers.set(Timer::RetryFetch(origin.0, origin.1), None);
            self.say_taken(origin, net);
        }
    }

    /// There is more to be had.
    fn ask_on(&mut self, origin: Origin, net: &mut Network) {
        if let Some(reading) = self.readings.get_mut(&origin) {
            reading.in_doubt = true;
            self.ask(origin, net);
        }
    }

    /// Tells a source what need not be kept for this broker any more.
    pub(crate) fn say_taken(&mut self, origin: Origin, net: &mut Network) {
        let (source, stream) = origin;
        net.cx.timers.set(Timer::SendAck(source, stream), None);
        if let Some(reading) = self.readings.get_mut(&origin) {
            reading.bytes = 0;
            let (upto, speaker) = (reading.reached, reading.speaker);
            speaker.into_iter().for_each(|speaker| self.send_parcel(speaker, origin, &Parcel::Taken { upto }, net));
        }
    }

    /// How far the streams of others have been read.
    pub(crate) fn reached(&self) -> impl Iterator<Item = (Origin, Position)> {
        self.readings.iter().map(|(&origin, reading)| (origin, reading.reached))
    }

    /// Delivers an event to the subscriptions here that are as old as it is. What is older than this life of the broker is for
    /// durable ones only, but for what has just been missed: leaf brokers may have had it before, and do not remember for long.
    fn take_event(
        &mut self,
        id: EventId,
        stream: Stream,
        event: Bytes,
        latest: Time,
        age: Age,
        local: &mut Recipients,
        net: &mut Network,
    ) {
        let is_old = latest < net.cx.started_at && net.cx.now.since(latest) >= net.cx.config.seen;
        match Event::from_bytes(event, &net.cx.config.limits) {
            // It counts as read, so that it is not asked for again.
            Ok(event) if !net.interest.is_authorized(self.speaker_for((id.origin, stream)), &event, &mut net.cx) => {}
            Ok(event) => {
                let reached = (!is_old)
                    .then(|| local.clients.deliver_published_by((id, Some(stream)), &event, None, latest, net));
                let mut durable =
                    self.storage.keep_late_for_durable(id, Some(stream), &event, latest, age.total(), &mut net.cx);
                durable += self.hand_late_to_replays(id, Some(stream), &event, age, net);
                if let Some(mut reached) = reached {
                    reached.durable = durable;
                    net.cx.count_arrival(reached.total());
                }
            }
            Err(error) => {
                let what = format!("event {id}: {error}");
                net.cx.out.push(Output::Notice(Notice::Unreadable { broker: id.origin, what }));
            }
        }
    }

    /// The source does not have any more what came after a position, of which the last was published at `latest`. Who may
    /// have wanted some of it is told.
    fn tell_gap(
        &mut self,
        (origin, stream): Origin,
        between: [Position; 2],
        latest: Time,
        local: &Recipients,
        cx: &mut Context,
    ) {
        let gap = gap_between(origin, between[0], between[1]);
        cx.counters.gaps += 1;
        let concerned = local.clients.subscribed_by(latest);
        cx.out.extend(concerned.into_iter().map(|client| Output::Gap { client, gap }));
        if stream == Stream::Reliable {
            self.replays.tell_replays_of_reliable_gap(gap, latest, cx);
        }
        self.keep_gap_and_positions(gap, cx);
    }
}
