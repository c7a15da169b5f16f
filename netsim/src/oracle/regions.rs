//! Checks a network whose brokers choose their links.
//!
//! 1. Once it has converged, it opens and closes no link.
//! 2. A route between two brokers of one region stays within it, unless cuts prevent that.
//! 3. All routes between two regions use the same link, if one exists, unless a detour is much faster.
//! 4. The events between the last two `settle` steps have entered each region about once. Each reader fetches the first
//!    events of a stream by itself, so a scenario begins its streams earlier.
//! 5. The archives have sent each of those events into each region about once. A link within a region has carried at
//!    most one copy for each other hub of that region, and one for each other region. A region on a detour also
//!    carries the copies for others.

use crate::World;
use crate::oracle::history::number_of;
use crate::oracle::paths::parts;
use crate::world::network::mesh::MeshPlan;
use enroute_broker::{archived_events_of, event_of};
use enroute_filter::{Event, Limits};
use enroute_types::EventFrame;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The limit on the mean number of copies. A reliable event can cross again for a reader that has fallen behind, whereas
/// [`super::routes`] allows a best-effort event only one.
const MAX_COPIES: f64 = 1.3;
/// A link keeps the cost of a slow period for ten minutes, and a much faster detour wins meanwhile.
const COST_RECOVERY_TIME: Duration = Duration::from_secs(660);
/// The cost that a detour has to save for each further link between regions.
const CROSSING_COST: u64 = 256;
/// The most brokers whose routes are checked.
const MAX_SOURCES: usize = 100;

/// The routes between regions.
#[derive(Debug, Default)]
struct RegionRoutes {
    active_links: BTreeSet<[usize; 2]>,
    /// The brokers of third regions that faster detours pass through.
    on_detours: BTreeSet<usize>,
    /// The violations of rules 2 and 3.
    complaints: BTreeSet<String>,
}

/// The copies of publications that have entered regions.
#[derive(Debug, Default)]
pub(crate) struct RegionCopies {
    /// Their number for each publication and region, since the network last converged.
    current: BTreeMap<(usize, Arc<str>), u64>,
    /// The needed and the actual copies of the period before that.
    last: [u64; 2],
    /// The copies between archives, in the same two periods.
    archived: ArchiveCopies,
    last_archived: ArchiveCopies,
}

/// The copies of publications in the pages of archives.
#[derive(Debug, Default)]
struct ArchiveCopies {
    publications: BTreeSet<usize>,
    /// Their number on each link, by its ends in the direction of travel.
    on_links: BTreeMap<[usize; 2], u64>,
}

impl RegionCopies {
    pub(super) fn end_period(&mut self) {
        let copies = std::mem::take(&mut self.current);
        self.last = [copies.len() as u64, copies.values().sum()];
        self.last_archived = std::mem::take(&mut self.archived);
    }
}

impl World {
    pub(crate) fn count_region_copy(&mut self, hop: [usize; 2], frame: &EventFrame) {
        let Some(mesh) = self.net.mesh.as_ref().filter(|_| self.oracle.calm) else { return };
        let archived = &mut self.oracle.region_copies.archived;
        let events = archived_events_of(&frame.event, &mut Vec::new())
            .into_iter()
            .map(|it| Event::from_bytes(it, &Limits::default()));
        for number in events.filter_map(|event| number_of(&event.ok()?)) {
            archived.publications.insert(number);
            *archived.on_links.entry(hop).or_default() += 1;
        }
        if !mesh.plan.are_apart(hop) {
            return;
        }
        let number = event_of(&frame.event, &Limits::default()).and_then(|event| number_of(&event));
        if let Some((number, region)) = number.zip(mesh.plan.region(hop[1])) {
            *self.oracle.region_copies.current.entry((number, region.into())).or_default() += 1;
        }
    }

    /// Checks the rules, after leaving the network idle for a while.
    pub(crate) fn check_regions(&mut self, idle: Duration) {
        if let Some(until) = self.net.delayed_until {
            self.run_until(until + COST_RECOVERY_TIME);
        }
        let changes = |world: &World| world.net.mesh.as_ref().map_or(0, |mesh| mesh.changes);
        let before = changes(self);
        self.run_for(idle);
        if changes(self) > before {
            self.complain(format!("an idle network has changed its links {} times", changes(self) - before));
        }
        let RegionRoutes { on_detours, complaints, .. } = self.region_routes();
        for complaint in complaints {
            self.complain(complaint);
        }
        let [needed, copies] = std::mem::take(&mut self.oracle.region_copies.last);
        *self.oracle.history.exercised.entry("events that entered a region").or_default() += needed;
        *self.oracle.history.exercised.entry("copies that entered a region").or_default() += copies;
        if copies as f64 > MAX_COPIES * needed as f64 {
            self.complain(format!("{copies} copies have entered regions that needed {needed}"));
        }
        self.check_archive_copies(&on_detours);
    }

    /// Checks rule 5.
    fn check_archive_copies(&mut self, on_detours: &BTreeSet<usize>) {
        let ArchiveCopies { publications, on_links } = std::mem::take(&mut self.oracle.region_copies.last_archived);
        let Some(plan) = self.net.mesh.as_ref().map(|mesh| &mesh.plan).filter(|_| !publications.is_empty()) else {
            return;
        };
        let events = publications.len();
        let regions = BTreeSet::from_iter(plan.placements.values().map(|it| &it.region)).len();
        let mut entered: BTreeMap<&str, u64> = BTreeMap::new();
        let mut complaints = Vec::new();
        let is_passed = |host: usize| on_detours.iter().any(|it| plan.region(*it) == plan.region(host));
        for (&hop, &copies) in on_links.iter().filter(|(hop, _)| !is_passed(hop[1])) {
            if let Some(region) = plan.region(hop[1]).filter(|_| plan.are_apart(hop)) {
                *entered.entry(region).or_default() += copies;
            }
            let region = plan.region(hop[0]).filter(|region| plan.region(hop[1]) == Some(region));
            let members = plan.placements.keys().filter(|host| plan.region(**host) == region).count();
            let destinations = (members + regions).saturating_sub(2);
            if region.is_some() && copies as f64 > MAX_COPIES * (destinations * events) as f64 {
                let [from, to] = hop.map(|host| &self.hosts[host].name);
                complaints
                    .push(format!("the archives have sent {copies} copies of {events} events from {from} to {to}"));
            }
        }
        for (region, copies) in entered.into_iter().filter(|(_, it)| *it as f64 > MAX_COPIES * events as f64) {
            complaints.push(format!("the archives have sent {copies} copies of {events} events into region {region}"));
        }
        *self.oracle.history.exercised.entry("archived events whose copies were counted").or_default() += events as u64;
        for complaint in complaints {
            self.complain(complaint);
        }
    }

    /// Crashes one end of each of some active links.
    pub(crate) fn crash_gateways(&mut self, count: usize) {
        let mut gateways = Vec::from_iter(
            self.region_routes().active_links.into_iter().map(|[gateway, _]| gateway).collect::<BTreeSet<_>>(),
        );
        for _ in 0..count {
            let Some(gateway) = crate::pick(&mut self.random, &gateways) else { return };
            gateways.retain(|other| *other != gateway);
            self.crash(gateway);
        }
    }

    fn region_routes(&self) -> RegionRoutes {
        let Some(plan) = self.net.mesh.as_ref().map(|mesh| &mesh.plan) else { return Default::default() };
        let graph = self.net.graph();
        let links = graph.neighbours.iter().enumerate().flat_map(|(a, others)| others.keys().map(move |&b| [a, b]));
        let linked: BTreeSet<_> = links.clone().map(|ends| ends.map(|host| plan.region(host))).collect();
        let inner = parts(self.hosts.len(), links.filter(|[a, b]| plan.region(*a) == plan.region(*b)));
        let placed = Vec::from_iter(self.brokers(true).into_iter().filter(|host| plan.region(*host).is_some()));
        let split = placed.iter().filter(|&&a| placed.iter().any(|&b| !plan.are_apart([a, b]) && inner[a] != inner[b]));
        let split: BTreeSet<_> = split.map(|host| plan.region(*host)).collect();
        let mut complaints = BTreeSet::new();
        let mut on_detours = BTreeSet::new();
        if !self.net.edges.iter().any(|edge| edge.cut) {
            complaints
                .extend(split.iter().flatten().map(|region| format!("region {region} is not connected by itself")));
        }
        let (whole, mut active) = (placed.iter().filter(|host| !split.contains(&plan.region(**host))), BTreeMap::new());
        for &from in whole.clone().step_by(placed.len().div_ceil(MAX_SOURCES).max(1)) {
            for &to in whole.clone() {
                let (ends, route) = ([from, to].map(|host| plan.region(host)), self.route(from, to));
                let mut crossings = route.iter().copied().filter(|[a, b]| plan.region(*a) != plan.region(*b));
                let [a, b] = ends.map(Option::unwrap_or_default);
                match (crossings.next(), crossings.next()) {
                    (None, _) => {}
                    _ if a == b => _ = complaints.insert(format!("a route within region {a} leaves it")),
                    (Some(link), None) if *active.entry(ends).or_insert(link) == link => {}
                    (Some(_), None) => _ = complaints.insert(format!("routes from {a} to {b} use several links")),
                    // A third region is the only way if both are behind firewalls, or cut off from each other.
                    _ if !linked.contains(&ends) && self.may_lack_link(plan, ends) => {}
                    _ if self.is_faster_detour(plan, [from, to], &route) => {
                        let brokers = route.iter().map(|[_, next]| *next);
                        on_detours.extend(brokers.filter(|it| !ends.contains(&plan.region(*it))));
                    }
                    _ => _ = complaints.insert(format!("a route from {a} to {b} passes through another region")),
                }
            }
        }
        RegionRoutes { active_links: active.into_values().collect(), on_detours, complaints }
    }

    /// Whether a route costs no more than one over a cheapest link between the regions of its ends.
    fn is_faster_detour(&self, plan: &MeshPlan, [from, to]: [usize; 2], route: &[[usize; 2]]) -> bool {
        let graph = self.net.graph();
        let cost_of = |[a, b]: [usize; 2]| {
            let edge = self.net.edges.iter().find(|it| it.hosts == [a, b] || it.hosts == [b, a]);
            let measured = edge.map_or(0, |it| u64::from(it.costs[0].max(it.costs[1])));
            measured + if plan.are_apart([a, b]) { CROSSING_COST } else { 0 }
        };
        let total = |route: &[[usize; 2]]| route.iter().copied().map(cost_of).sum::<u64>();
        let links = graph.neighbours.iter().enumerate().flat_map(|(a, others)| others.keys().map(move |&b| [a, b]));
        let regions = [from, to].map(|host| plan.region(host));
        let direct = links.filter(|link| link.map(|host| plan.region(host)) == regions);
        let least = direct.clone().map(cost_of).min();
        let mut cheapest = direct.filter(|link| Some(cost_of(*link)) == least);
        cheapest.any(|[a, b]| total(route) <= total(&self.route(from, a)) + cost_of([a, b]) + total(&self.route(b, to)))
    }

    fn may_lack_link(&self, plan: &MeshPlan, regions: [Option<&str>; 2]) -> bool {
        let mut members = self.brokers(true).into_iter().filter(|host| regions.contains(&plan.region(*host)));
        self.net.edges.iter().any(|edge| edge.cut) || members.all(|host| plan.firewalled.contains(&host))
    }
}
