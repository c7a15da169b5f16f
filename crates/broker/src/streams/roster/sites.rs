//! Questions about sites: which hub speaks for one, where it is connected, and which absent ones may get an event.

use super::Listing;
use crate::{BrokerId, FleetBroker, Presence, Refusal, RejectionKind, SitePlace, Standing};
use enroute_filter::{Event, Filter};
use enroute_types::{AbsentSite, Home};
use std::collections::BTreeSet;

impl Listing<'_> {
    /// Describes the invited sites among some brokers for which this hub speaks. Those are its own, and if no hub with an
    /// archive has a lower id, also the ones whose hubs are unreachable.
    pub(crate) fn spoken_for(&self, brokers: BTreeSet<BrokerId>) -> Vec<(BrokerId, FleetBroker)> {
        let (own, topology) = (self.net.cx.identity.id, self.net.router.topology());
        let is_hub = |other: &BrokerId| self.journal.roster_record(*other).is_some_and(|it| it.entry.has_archive());
        let is_lowest = topology.reachable().filter(is_hub).all(|other| own <= other);
        let speaks_for = |id: &BrokerId| {
            let site = self.journal.roster_record(*id).filter(|it| it.entry.is_leaf() && self.terms(*id).is_some());
            site.is_some_and(|it| it.entry.hub == own || is_lowest && topology.route(it.entry.hub).is_none())
        };
        brokers.into_iter().filter(speaks_for).map(|id| (id, self.describe(id))).collect()
    }

    /// The place of the connected site with this id, peer id or name.
    pub(crate) fn locate_site(&self, text: &str) -> Result<SitePlace, Refusal> {
        let invalid = |message: String| Err(RejectionKind::InvalidArgument.refusal(message));
        let mut found = self.find(text)?;
        if found.iter().any(|it| !self.journal.is_retired(*it)) {
            found.retain(|it| !self.journal.is_retired(*it));
        }
        let id = match found[..] {
            // A site chooses its own name, so one could pass for another.
            [one, other, ..] => {
                return invalid(format!("several brokers are named '{text}', such as {one} and {other}; give an id"));
            }
            _ => found[0],
        };
        let Some(hub) = self.journal.roster_record(id).filter(|it| it.entry.is_leaf()).map(|it| it.entry.hub) else {
            return invalid(format!("broker {} is not a site; connect to it for its status", self.label(id)));
        };
        let presence = self.presence(id);
        match self.net.router.topology().link_state(hub) {
            _ if self.roster.leaves.contains_key(&id) => Ok(SitePlace::Here(id)),
            Some(record) if presence == Presence::Online && hub != self.net.cx.identity.id => {
                let home = Home { peer_id: record.peer_id.clone(), addresses: record.addresses.clone() };
                Ok(SitePlace::Elsewhere { name: self.label(hub), hub: home })
            }
            _ => Err(RejectionKind::HomeUnreachable.refusal(format_args!(
                "site {} is {presence}; the list of the fleet has its last health",
                self.label(id)
            ))),
        }
    }

    /// The absent sites with a log whose invitations, or the renewals of those, let them receive an event.
    pub(crate) fn absent_sites_for(&self, event: &Event) -> impl Iterator<Item = AbsentSite> {
        let sites = self.journal.ledger().roster.values().filter(|it| it.entry.is_leaf() && !it.entry.is_transient);
        let is_expected = |id: &BrokerId| {
            let presence = self.presence(*id);
            matches!(presence, Presence::Asleep | Presence::Overdue)
                && self.standing(*id, presence) != Some(Standing::Revoked)
        };
        let may_get = |id: &BrokerId| {
            // A filter that was cut may permit the event.
            let text = self.terms(*id).and_then(|it| it.subscribe.as_deref()).filter(|it| !it.ends_with('…'));
            let mut renewals = self.roster.renewed.get(id).into_iter().flatten();
            text.and_then(|it| Filter::parse(it).ok()).is_none_or(|right| right.matches(event))
                || renewals.any(|it| it.subscribe.as_ref().is_none_or(|right| right.matches(event)))
        };
        sites.map(|it| it.entry.id).filter(is_expected).filter(may_get).map(|id| AbsentSite {
            id: id.to_string(),
            name: self.name(id).to_owned(),
            absent_seconds: self.absence(id).unwrap_or_default().as_secs(),
        })
    }
}
