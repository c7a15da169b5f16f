//! A hub writes the [profiles](Profile) of the leaves that it admits or refuses, and merges those of other hubs.
//!
//! The bound in a profile keeps gaps from the readers that could not have received the leaf's events. A wrong bound
//! would be a silent loss, so it follows these rules:
//!
//! 1. Only invitations count. An access rule can change, or differ between hubs, while events wait at the leaf.
//! 2. A bound names its runs. A run that no hub has stated it for suspends it.
//! 3. Within its runs it only grows, also by an invitation that a hub has refused, or is about to hand over.
//! 4. It applies to a range of lost events only after the leaf's hub has confirmed it up to their end. Another core
//!    broker may learn of the loss before it learns of a wider invitation.
//! 5. If it grows or is suspended while its leaf is given up, the readers that it has spared get their gap.

use super::reports::Reported;
use super::{Roster, is_kept, printable};
use crate::envelope::{
    Credentials, FetchResponse, FetchStatus, InvitationTerms, LastRefusal, PositionKind, Profile, PublishBound, Stamped,
};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::{BrokerId, LeafInvitation, LinkId, Membership, Position};
use enroute_covering::filter_covers;
use enroute_filter::Filter;
use std::sync::Arc;

/// The most bytes of a filter or a reason that a profile shows.
const MAX_TEXT_BYTES: usize = 512;
/// A repeated refusal is recorded again after this many seconds, because a leaf may redial much more often.
const REPEATED_REFUSAL_SECONDS: u64 = 3_600;
/// A refusal for another reason is recorded after this many seconds, so that a refused peer cannot fill the log.
const OTHER_REFUSAL_SECONDS: u64 = 60;

/// Limits a text, and replaces the characters that could control a terminal.
fn shown(text: &str) -> String {
    let mut text = text.replace(char::is_control, "\u{fffd}");
    if text.len() > MAX_TEXT_BYTES {
        text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES - '…'.len_utf8()));
        text.push('…');
    }
    text
}

fn terms(invitation: &LeafInvitation) -> InvitationTerms {
    let text = |filter: &Option<Filter>| filter.as_ref().map(|it| shown(&it.to_string()));
    InvitationTerms {
        issued_at: invitation.issued_at,
        expires_at: invitation.expires_at,
        team: invitation.team.as_deref().map(shown),
        publish: text(&invitation.publish),
        subscribe: text(&invitation.subscribe),
    }
}

fn publishable(invitation: Option<&LeafInvitation>) -> Filter {
    invitation.and_then(|it| it.publish.clone()).unwrap_or_else(Filter::always)
}

fn set<T: PartialEq>(fact: &mut Option<Stamped<T>>, value: T, net: &Network) {
    if fact.as_ref().is_none_or(|it| it.value != value) {
        *fact = Stamped::after(fact.as_ref(), value, net.cx.unix_micros());
    }
}

/// The bound of a leaf that is admitted in a run. `listed` is its last run in the roster.
fn extend(known: Option<PublishBound>, filter: Filter, run: u64, listed: Option<u64>) -> PublishBound {
    let is_unstated = listed.is_some_and(|listed| known.as_ref().is_none_or(|it| !it.includes_run(listed)));
    let first_run = if is_unstated { run } else { 0 };
    let new = PublishBound { filter: Arc::new(filter), first_run, last_run: run, confirmed: Position::default() };
    match known {
        // The runs of an unrestricted leaf need no record, and it is confined only from its next run on.
        Some(known) if known.is_unrestricted() && (new.is_unrestricted() || listed == Some(run)) => known,
        Some(known) => known.merge(new),
        None => new,
    }
}

impl Roster {
    pub(crate) fn on_membership(&mut self, change: Membership, journal: &mut Journal, net: &mut Network) {
        match change {
            _ if !is_kept(&net.cx) => {}
            Membership::Admitted { link, invitation } => self.on_admitted(link, invitation.as_ref(), journal, net),
            Membership::Refused { peer_id, name, invitation, reason } => {
                let (at, hub) = (net.cx.unix_micros() / 1_000_000, net.cx.identity.id);
                let refusal =
                    LastRefusal { at, hub, reason: shown(&reason), name: printable(&name), is_resolved: false };
                self.on_refused(peer_id, refusal, invitation.as_ref(), journal, net)
            }
            Membership::Revoked { peer_id, at } => {
                let latest = self.revoked.entry(BrokerId::of_peer(&peer_id)).or_default();
                *latest = at.max(*latest);
            }
            Membership::Renewals(all) => self.on_renewals(all, journal, net),
            Membership::Reported { leaf, hub, report, has_pending_hubs } => {
                self.reports.put(leaf, Reported { hub, report, has_pending_hubs })
            }
        }
    }

    /// A leaf uses a renewal as soon as it gets it, and may vanish before it presents it.
    fn on_renewals(&mut self, all: Vec<(String, LeafInvitation)>, journal: &mut Journal, net: &mut Network) {
        self.renewed.clear();
        for (peer_id, renewal) in all {
            let leaf = BrokerId::of_peer(&peer_id);
            if let Some(mut profile) = journal.profile(leaf).cloned() {
                profile.bound = profile.bound.map(|bound| bound.widened(&publishable(Some(&renewal))));
                self.put_profile(leaf, profile, None, journal, net);
            }
            self.renewed.entry(leaf).or_default().push(renewal);
        }
    }

    fn on_admitted(
        &mut self,
        link: LinkId,
        invitation: Option<&LeafInvitation>,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let leaves = &net.interest.leaves;
        let Some(((leaf, run), peer_id)) = leaves.incarnation_on(link).zip(leaves.peer_id_on(link)) else { return };
        let mut profile = journal.profile(leaf).cloned().unwrap_or_default();
        let credentials = Credentials { peer_id: peer_id.to_owned(), invitation: invitation.map(terms) };
        set(&mut profile.credentials, credentials, net);
        if let Some(refusal) = profile.refusal.clone() {
            set(&mut profile.refusal, LastRefusal { is_resolved: true, ..refusal.value }, net);
        }
        let listed = journal.roster_record(leaf).map(|it| it.entry.incarnation);
        let bound = extend(profile.bound, publishable(invitation), run, listed);
        let renewals = self.renewed.get(&leaf).into_iter().flatten();
        profile.bound = Some(renewals.fold(bound, |bound, renewal| bound.widened(&publishable(Some(renewal)))));
        self.publish_bound(leaf, profile, journal, net);
    }

    /// Records a refusal, unless the peer is unknown and uninvited. Keys cost nothing, so such peers could fill the roster.
    fn on_refused(
        &mut self,
        peer_id: String,
        refusal: LastRefusal,
        invitation: Option<&LeafInvitation>,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let leaf = BrokerId::of_peer(&peer_id);
        if invitation.is_none() && journal.roster_record(leaf).is_none() {
            return;
        }
        let mut profile = journal.profile(leaf).cloned().unwrap_or_default();
        let known = profile.credentials.as_ref().map(|it| it.value.invitation.as_ref().map(|terms| terms.issued_at));
        if known.is_none_or(|issued_at| invitation.is_some_and(|it| issued_at < Some(it.issued_at))) {
            set(&mut profile.credentials, Credentials { peer_id, invitation: invitation.map(terms) }, net);
        }
        let is_repeated = profile.refusal.as_ref().is_some_and(|Stamped { value: last, .. }| {
            let interval = if last.reason == refusal.reason { REPEATED_REFUSAL_SECONDS } else { OTHER_REFUSAL_SECONDS };
            !last.is_resolved && refusal.at.saturating_sub(last.at) < interval
        });
        if !is_repeated {
            set(&mut profile.refusal, refusal, net);
        }
        // The leaf accepts events by its own invitation, which is unknown if this network has not issued it. The
        // holder of a revoked key must not be able to send its gap to the whole fleet.
        if invitation.is_some() || !self.revoked.contains_key(&leaf) {
            profile.bound = profile.bound.map(|bound| bound.widened(&publishable(invitation)));
        }
        self.put_profile(leaf, profile, None, journal, net);
    }

    /// Applies rule 4 to a message of a response from an attached leaf.
    pub(crate) fn on_leaf_response(
        &mut self,
        leaf: BrokerId,
        part: &FetchResponse,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if part.status == FetchStatus::Gap {
            let end = part.lost.filter(|it| !it.is_open()).map(|it| it.until).unwrap_or_default();
            self.confirm_bound(leaf, end.max(part.at), journal, net);
        }
    }

    /// Confirms the bound of an attached leaf up to a position of its current run, or to the end of that.
    pub(super) fn confirm_bound(&mut self, leaf: BrokerId, upto: Position, journal: &mut Journal, net: &mut Network) {
        let leaves = &net.interest.leaves;
        let Some((_, run)) = leaves.link_to(leaf).and_then(|link| leaves.incarnation_on(link)) else { return };
        let is_news = |it: &&PublishBound| it.last_run == run && it.confirmed < upto;
        if upto <= Position::start_of(run.saturating_add(1))
            && let Some(bound) = journal.bound_of(leaf).filter(is_news)
            && let Some(profile) = journal.profile(leaf)
        {
            let bound = Some(PublishBound { confirmed: upto, ..bound.clone() });
            self.publish_bound(leaf, Profile { bound, ..profile.clone() }, journal, net);
        }
    }

    /// Stores a profile. If it has a new bound, the neighbours get it before the gaps that follow.
    fn publish_bound(&mut self, leaf: BrokerId, profile: Profile, journal: &mut Journal, net: &mut Network) {
        let before = journal.bound_of(leaf).cloned();
        self.put_profile(leaf, profile, None, journal, net);
        if journal.bound_of(leaf) != before.as_ref() {
            self.urgent.insert(leaf);
        }
    }

    pub(super) fn set_backlog(&mut self, leaf: BrokerId, events: u64, journal: &mut Journal, net: &mut Network) {
        let mut profile = journal.profile(leaf).cloned().unwrap_or_default();
        set(&mut profile.backlog, events, net);
        self.put_profile(leaf, profile, None, journal, net);
    }

    pub(super) fn merge_profile(
        &mut self,
        from: BrokerId,
        (leaf, theirs): &(BrokerId, Profile),
        journal: &mut Journal,
        net: &mut Network,
    ) {
        let merged = journal.profile(*leaf).cloned().unwrap_or_default().merge(theirs.clone());
        let knower = (merged == *theirs).then_some(from);
        self.put_profile(*leaf, merged, knower, journal, net);
    }

    /// Stores a profile that has changed, and passes it on to the neighbours but the one that has it.
    fn put_profile(
        &mut self,
        leaf: BrokerId,
        profile: Profile,
        knower: Option<BrokerId>,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if journal.profile(leaf) != Some(&profile) {
            self.remember_bound(leaf, journal);
            if journal.put_profile(leaf, profile, &mut net.cx) {
                self.exchange.queue(leaf, knower, journal, net);
                self.reports.note_changed(leaf, &net.cx);
            }
        }
    }

    /// Notes the bound that a broker had before the current input.
    pub(super) fn remember_bound(&mut self, broker: BrokerId, journal: &Journal) {
        if let Some(bound) = journal.bound_of(broker) {
            self.earlier_bounds.entry(broker).or_insert_with(|| bound.clone());
        }
    }

    /// The leaves to which rule 5 applies after the current input, each with its earlier filter.
    pub(crate) fn take_grown_bounds(&mut self, journal: &Journal) -> Vec<(BrokerId, Arc<Filter>)> {
        let has_grown = |(leaf, earlier): &(BrokerId, PublishBound)| {
            journal.bound_of(*leaf).is_none_or(|it| {
                it.first_run > earlier.first_run
                    || it.filter != earlier.filter && !filter_covers(&earlier.filter, &it.filter)
            })
        };
        let grown = std::mem::take(&mut self.earlier_bounds).into_iter().filter(has_grown);
        grown.map(|(leaf, earlier)| (leaf, earlier.filter)).collect()
    }
}

/// Limits the texts of a profile that another broker has sent.
pub(super) fn sanitise(profile: &mut Profile) {
    let mut texts = Vec::new();
    if let Some(Stamped { value: Credentials { peer_id, invitation }, .. }) = &mut profile.credentials {
        texts.push(peer_id);
        texts.extend(invitation.iter_mut().flat_map(|it| [&mut it.team, &mut it.publish, &mut it.subscribe]).flatten());
    }
    if let Some(Stamped { value: refusal, .. }) = &mut profile.refusal {
        refusal.name = printable(&refusal.name);
        texts.push(&mut refusal.reason);
    }
    for text in texts {
        *text = shown(text);
    }
}
