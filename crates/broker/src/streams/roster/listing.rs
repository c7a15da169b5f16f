//! The roster as an operator sees it. It includes the brokers without an entry that this one knows in other ways.

use super::{Roster, is_kept};
use crate::envelope::{RosterState, Stream};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::archive::Archive;
use crate::streams::readers::Readers;
use crate::streams::sources::Sources;
use crate::{BrokerId, FleetBroker, FleetStatus, Presence, Refusal, RejectionKind, Standing};
use enroute_types::diagnostics::name_brokers;
use std::collections::BTreeSet;
use std::time::Duration;

/// The most brokers in a page, and in the status.
const PAGE_SIZE: usize = 200;

/// A view of the owners that know about other brokers.
pub(crate) struct Listing<'a> {
    pub(crate) roster: &'a Roster,
    pub(crate) readers: &'a Readers,
    pub(crate) sources: &'a Sources,
    pub(crate) journal: &'a Journal,
    pub(crate) archive: &'a Archive,
    pub(crate) net: &'a Network,
}

fn parse_id(text: &str) -> Option<BrokerId> {
    u64::from_str_radix(text, 16).ok().map(BrokerId).filter(|id| id.to_string() == text)
}

impl Listing<'_> {
    fn brokers(&self) -> Result<BTreeSet<BrokerId>, Refusal> {
        if !is_kept(&self.net.cx) {
            return Err(RejectionKind::Unsupported.refusal("only core brokers list the fleet; connect to one"));
        }
        let ledger = self.journal.ledger();
        let stored = ledger.roster.keys().chain(ledger.sources.keys()).chain(ledger.homes.keys());
        let stored = stored.chain(ledger.remote_homes.keys()).copied().chain(self.journal.directory().homes());
        let refused = ledger.notes.profiles.iter().filter(|(_, it)| it.refusal.is_some()).map(|(id, _)| *id);
        // A broker without a name has no entry, but the operator must be able to retire it.
        let absent = self.net.router.absent_regions(&self.net.cx).into_values().flatten();
        let cut_off = absent.filter(|it| !self.has_stopped(it)).map(|it| it.id);
        let known = stored.chain(refused).chain(cut_off);
        Ok(known.chain(self.net.router.topology().brokers()).chain([self.net.cx.identity.id]).collect())
    }

    /// The name of a broker, or an empty string.
    pub(crate) fn name(&self, id: BrokerId) -> &str {
        let listed = self.journal.roster_record(id).map(|it| &it.entry.name).filter(|it| !it.is_empty());
        listed.or_else(|| Some(&self.journal.profile(id)?.refusal.as_ref()?.value.name)).map_or("", |it| it)
    }

    /// The name and the id of a broker, for a message.
    pub(super) fn label(&self, id: BrokerId) -> String {
        self.name_brokers(&id.to_string())
    }

    /// Adds the names to the broker ids in a sentence.
    pub(crate) fn name_brokers(&self, text: &str) -> String {
        name_brokers(text, |id| Some(self.name(id)))
    }

    pub(super) fn presence(&self, id: BrokerId) -> Presence {
        let Listing { roster, readers, sources, journal, net, .. } = self;
        let is_linked =
            id == net.cx.identity.id || net.router.topology().route(id).is_some() || roster.leaves.contains_key(&id);
        match journal.roster_record(id) {
            _ if is_linked => Presence::Online,
            Some(it) if it.is_online(net) => Presence::Online,
            Some(it) if it.entry.state == RosterState::Stopped && !it.expected_for(&net.cx).is_zero() => {
                Presence::Asleep
            }
            None if readers.is_source_reachable((id, Stream::Durable), sources, net) => Presence::Online,
            _ if journal.is_retired(id) => Presence::Retired,
            _ => Presence::Overdue,
        }
    }

    /// The time since the last contact with an absent broker.
    pub(crate) fn absence(&self, id: BrokerId) -> Option<Duration> {
        let (ledger, cx) = (self.journal.ledger(), &self.net.cx);
        let unreachable = || Some(cx.now.since(self.net.router.topology().unreachable_since(id)?));
        let recorded = || Some(cx.uptime().since(*ledger.sources.get(&id).max(ledger.homes.get(&id))?));
        ledger.roster.get(&id).map(|it| it.age(cx)).or_else(unreachable).or_else(recorded)
    }

    pub(crate) fn describe(&self, id: BrokerId) -> FleetBroker {
        let mut broker = FleetBroker::default();
        (broker.id, broker.state) = (id.to_string(), self.presence(id));
        broker.has_duplicate_key = self.roster.has_duplicate_key(id, self.journal, self.net);
        broker.name = self.name(id).to_owned();
        broker.hub = self.journal.roster_record(id).filter(|it| it.entry.is_leaf()).map(|it| it.entry.hub.to_string());
        self.add_profile(id, &mut broker);
        broker.last_event_seconds = self.archive.last_events.age_of(id, &self.net.cx).map(|it| it.as_secs());
        if let Some(record) = self.journal.roster_record(id) {
            self.roster.reports.add_to(&record.entry, &mut broker);
        }
        if broker.state != Presence::Online {
            broker.absent_seconds = self.absence(id).map(|it| it.as_secs());
            broker.durable_subscriptions = self.journal.goodbye_of(id).map(|it| it.durable_subscriptions);
            broker.is_drained =
                self.readers.has_drained(id, self.journal, &self.net.cx) && !self.net.cx.delays.needs_history_of(id);
        }
        broker
    }

    /// The brokers after an id, in the order of their ids.
    pub(crate) fn page(&self, after: Option<&str>) -> Result<Vec<FleetBroker>, Refusal> {
        let invalid = || RejectionKind::InvalidArgument.refusal("a page begins after a broker id");
        let after = after.map(|text| parse_id(text).ok_or_else(invalid)).transpose()?;
        let later = self.brokers()?.into_iter().filter(|id| Some(*id) > after);
        Ok(later.take(PAGE_SIZE).map(|id| self.describe(id)).collect())
    }

    pub(crate) fn status(&self) -> FleetStatus {
        let all: Vec<_> = self.brokers().into_iter().flatten().map(|id| (id, self.presence(id))).collect();
        let with = |state| all.iter().filter(move |it| it.1 == state).map(|it| it.0);
        let listed = [Presence::Overdue, Presence::Asleep, Presence::Online];
        let mut status = FleetStatus::default();
        [status.overdue, status.asleep, status.online] = listed.map(|state| with(state).count() as u64);
        status.retired = with(Presence::Retired).count() as u64;
        self.add_totals(&all, &mut status);
        for state in listed {
            let mut ids: Vec<BrokerId> = with(state).collect();
            ids.sort_by_cached_key(|id| {
                matches!(self.standing(*id, state), None | Some(Standing::Valid))
                    && !self.roster.reports.has_problems(*id)
            });
            let room = PAGE_SIZE - status.brokers.len();
            status.brokers.extend(ids.into_iter().take(room).map(|id| self.describe(id)));
        }
        status
    }

    /// The brokers with this id, peer id or name. There is at least one.
    pub(super) fn find(&self, text: &str) -> Result<Vec<BrokerId>, Refusal> {
        let all = self.brokers()?;
        let id = parse_id(text).unwrap_or_else(|| BrokerId::of_peer(text));
        let found: Vec<BrokerId> = match all.contains(&id) {
            true => vec![id],
            false => all.into_iter().filter(|it| !text.is_empty() && self.name(*it) == text).collect(),
        };
        if found.is_empty() {
            let message = format!("the fleet has no broker with the name or id '{text}'");
            return Err(RejectionKind::InvalidArgument.refusal(message));
        }
        Ok(found)
    }

    /// The absent broker with this id, peer id or name. Its replacement may have the same name.
    pub(crate) fn find_absent(&self, text: &str) -> Result<BrokerId, Refusal> {
        let found = self.find(text)?;
        let with = |state| found.iter().copied().filter(move |it| self.presence(*it) == state);
        match with(Presence::Asleep).chain(with(Presence::Overdue)).collect::<Vec<_>>()[..] {
            [id] => Ok(id),
            [] if with(Presence::Online).next().is_some() => {
                Err(RejectionKind::InUse
                    .refusal(format_args!("broker '{text}' is online; stop it before you retire it")))
            }
            [] => Ok(found[0]),
            [one, other, ..] => Err(RejectionKind::InvalidArgument.refusal(format_args!(
                "several absent brokers are named '{text}', such as {one} and {other}; give an id"
            ))),
        }
    }
}
