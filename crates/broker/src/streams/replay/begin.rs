//! Starts replays.

use super::{
    AsksLeaves, Key, Namespace, Progress, Relay, Replay, ReplayOptions, ReplayRequest, Replays, Selection, Starts,
    Target,
};
use crate::common::FOREVER;
use crate::common::{PeerFilter, Room, Window};
use crate::envelope::{PositionKind, Stream, Trail, from_bookmark, is_bookmark, is_same_run};
use crate::overlay::interest::{Network, Requester};
use crate::streams::base::Base;
use crate::streams::readers::ReplayLag;
use crate::{BrokerId, RequestId};
use enroute_filter::Filter;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

impl Replays {
    /// Starts a replay of all sources, and confirms it when its filter has propagated.
    pub(crate) fn on_replay(&mut self, request: ReplayRequest, id: RequestId, base: &mut Base, net: &mut Network) {
        let requester = Requester::of(request.receiver, id);
        let (key, filter) = self.begin_local_replay(request, base, net);
        net.interest.await_propagation(requester, filter, &net.router, &mut net.cx);
        self.request_relay(&key, net);
        self.resume_replay(&key, base, net);
    }

    /// Starts a replay at a leaf broker that requests nothing from the parent, and so reads only the leaf's own log.
    pub(crate) fn replay_without_relay(&mut self, request: ReplayRequest, base: &mut Base, net: &mut Network) {
        let (key, _) = self.begin_local_replay(request, base, net);
        if let Some(replay) = self.replays.get_mut(&key) {
            replay.relay = None;
        }
        self.resume_replay(&key, base, net);
    }

    fn begin_local_replay(&mut self, request: ReplayRequest, base: &mut Base, net: &mut Network) -> (Key, Arc<Filter>) {
        let ReplayRequest { receiver, name, selection, options } = request;
        let key = (Namespace::of(receiver), name);
        let filter = self.begin_replay(&key, Target::Local(receiver), selection, options, base, net);
        (key, filter)
    }

    /// Registers a replay, a feed or a relay, in place of any previous one with the same key.
    pub(super) fn begin_replay(
        &mut self,
        key: &Key,
        target: Target,
        Selection { filter, since, after }: Selection,
        options: ReplayOptions,
        base: &mut Base,
        net: &mut Network,
    ) -> Arc<Filter> {
        let has_one_source = matches!(target, Target::RollCall(Some(_)));
        let asks_leaves = options.asks_leaves != AsksLeaves::Never && !has_one_source;
        let filter = Arc::new(filter);
        let id = net.cx.new_subscription_id();
        let replaced = match target {
            Target::Local(_) | Target::Archive | Target::RollCall(_) => self.index.insert(id, key.clone(), &filter),
            Target::Feed(..) | Target::Relay(..) => self.index.insert_for_peer(id, key.clone(), &filter),
        };
        let narrowed = match target {
            Target::Relay(leaf, _) => net.interest.leaves.narrow_for(leaf, &filter).map(Arc::new),
            _ => None,
        };
        let interest = options.adds_interest.then(|| (id, narrowed.unwrap_or_else(|| filter.clone())));
        if interest.is_some() {
            net.interest.replace_subscriptions(interest.as_slice(), replaced.as_slice(), &mut net.router, &mut net.cx);
        }
        // A leaf passes bookmarks on to its hub.
        let (marks, after): (Vec<_>, Vec<_>) =
            after.into_iter().partition(|(_, at)| is_bookmark(*at) && !net.cx.config.leaf);
        let bookmark = marks.into_iter().map(|(source, at)| from_bookmark(source, at)).collect();
        let mut reading = self.begin_reading(bookmark, net).filter(|_| options.reads_archive).map(Box::new);
        let mut sources = BTreeMap::new();
        if let Some(reading) = &mut reading {
            let is_relay = matches!(target, Target::Relay(..));
            let named = after.iter().filter(|(_, at)| is_relay || at.is_set()).map(|(source, _)| *source);
            (reading.asks_all, reading.named) = (asks_leaves, named.collect());
        } else if target != Target::Archive && !has_one_source && self.stream == Stream::Durable {
            let known = base.readers.durable_sources(base.sources, base.journal, &net.cx);
            sources.extend(known.map(|source| (source, Progress::by_time())));
        }
        // A source's last position counts. Earlier ones name runs that the client has read and a restore may bring back.
        let (mut trails, mut named) = (BTreeMap::<BrokerId, Trail>::new(), BTreeMap::new());
        for &(source, at) in &after {
            if let Some(earlier) = named.insert(source, at).filter(|earlier| !is_same_run(*earlier, at)) {
                trails.entry(source).or_default().push(earlier);
            }
        }
        sources.extend(named.into_iter().map(|(source, at)| (source, Progress::after(at))));
        // A leaf broker already has its own events.
        if let Some((leaf, _)) = target.leaf() {
            sources.remove(&leaf);
        }
        let relay = net.interest.uplink.is_some().then(|| {
            let others = sources.extract_if(.., |source, _| *source != net.cx.identity.id);
            let positions = others.map(|(source, progress)| (source, progress.offset));
            Relay::after(positions.filter(|(_, at)| at.is_set()).collect())
        });
        let mut replay = Replay {
            target,
            options,
            relay,
            reading,
            interest,
            filter: filter.clone(),
            leaf_filter: (!matches!(target, Target::Local(_) | Target::Archive))
                .then(|| PeerFilter::new(filter.clone())),
            starts: Starts::default(),
            since: since.min(FOREVER),
            created: net.cx.now,
            question: 0,
            sources,
            trails,
            window: Window::default(),
            room: Room::Open,
            delivered: 0,
            is_caught_up: target == Target::Archive,
            downtime: Duration::ZERO,
            unknown_ages: None,
            dropped: 0,
            lag: ReplayLag::default(),
        };
        if asks_leaves {
            replay.question = self.ask_standby_leaves(&replay, base, net);
        }
        self.feeds += usize::from(matches!(target, Target::Feed(..)));
        self.behind.extend((!replay.is_caught_up).then(|| key.clone()));
        if let Some(replaced) = self.replays.insert(key.clone(), replay) {
            self.discard_replay(replaced, base, net);
        }
        self.update_askers(key);
        filter
    }
}
