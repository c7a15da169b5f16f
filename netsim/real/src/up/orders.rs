//! The meaning of each step of `netsim do`: the changes that it makes, and the state that it waits for.

use super::Failure;
use super::arguments::{Direction, Order};
use super::description::keys;
use crate::network::{Change, Network, Way};
use crate::proxy::Slowness;
use crate::status::Goal;
use enroute_netsim::layout::Layout;
use std::collections::BTreeSet;
use std::time::Duration;

impl Order {
    pub(super) fn changes(&self, layout: &Layout, network: &Network) -> Result<Vec<Change>, Failure> {
        let heal = |way| [Change::Heal(way), Change::Stall(way, Some(Duration::ZERO))];
        Ok(match self {
            Order::Cut(link) => ways(layout, link)?.map(Change::Cut).collect(),
            Order::Heal(link) => ways(layout, link)?.flat_map(heal).collect(),
            Order::HealAll => (0..layout.links.len()).map(Way::both).flat_map(heal).collect(),
            Order::Partition { groups, one_way } => {
                vec![Change::Partition { groups: partition(layout, groups)?, one_way: *one_way }]
            }
            Order::Slow { link, by } => {
                let delay = by
                    .delay_ms
                    .map(Duration::from_millis)
                    .or(by.events_us.max(by.control_us).map(Duration::from_micros));
                let slowness = Slowness { delay: delay.unwrap_or_default(), bandwidth: by.bandwidth, loss: by.loss };
                ways(layout, link)?.map(|way| Change::Slow(way, slowness)).collect()
            }
            Order::Stall { link, ms } => {
                ways(layout, link)?.map(|way| Change::Stall(way, ms.map(Duration::from_millis))).collect()
            }
            Order::Crash(it) => vec![Change::Crash(broker(layout, &it.broker)?)],
            Order::Stop(it) => vec![Change::Stop(broker(layout, &it.broker)?)],
            Order::Restart(it) => {
                let place = broker(layout, &it.broker)?;
                if network.runs(place) && !network.serves(place) {
                    return Err(format!("'{}' is frozen; `thaw` or `crash` it first", it.broker).into());
                }
                vec![Change::Stop(place), Change::Restart(place)]
            }
            Order::RestartAll => (0..layout.settings.brokers.len()).map(Change::Restart).collect(),
            Order::Freeze(it) => vec![Change::Freeze(running(layout, network, &it.broker)?)],
            Order::Thaw(it) => vec![Change::Thaw(running(layout, network, &it.broker)?)],
            Order::Settle | Order::Status { .. } | Order::Env => Vec::new(),
        })
    }

    /// A silent fault has no goal, because a test may want to act before the brokers notice it.
    pub(super) fn goal(&self) -> Option<Goal> {
        match self {
            Order::Cut(Direction { one_way, .. }) | Order::Partition { one_way, .. } => {
                (!one_way).then_some(Goal::Routes)
            }
            Order::Heal(_) | Order::HealAll | Order::Thaw(_) => Some(Goal::Routes),
            Order::Crash(_) | Order::Stop(_) | Order::Restart(_) | Order::RestartAll => Some(Goal::Routes),
            Order::Settle => Some(Goal::Idle),
            Order::Slow { .. } | Order::Stall { .. } | Order::Freeze(_) | Order::Status { .. } | Order::Env => None,
        }
    }
}

/// Finds a broker by its name, or by the form that the name has in its variables.
pub(super) fn broker(layout: &Layout, name: &str) -> Result<usize, Failure> {
    let brokers = &layout.settings.brokers;
    layout.names.broker(name).or_else(|error| {
        let place = keys(brokers).iter().position(|key| key == name);
        place.ok_or_else(|| format!("{error}; the network has {}", list(layout, 0..brokers.len())).into())
    })
}

/// Finds a broker that has a process.
fn running(layout: &Layout, network: &Network, name: &str) -> Result<usize, Failure> {
    let place = broker(layout, name)?;
    if network.runs(place) { Ok(place) } else { Err(format!("'{name}' is down; `restart` it first").into()) }
}

/// The links between two brokers. Two leaves that list each other have two.
fn ways(layout: &Layout, Direction { from, to, one_way }: &Direction) -> Result<impl Iterator<Item = Way>, Failure> {
    let (here, there) = (broker(layout, from)?, broker(layout, to)?);
    let far_end = move |&[a, b]: &[usize; 2]| [a, b].contains(&here).then_some(if a == here { b } else { a });
    let neighbours: BTreeSet<usize> = layout.links.iter().filter_map(far_end).collect();
    if !neighbours.contains(&there) {
        let others = list(layout, neighbours);
        return Err(format!("there is no link between '{from}' and '{to}'; '{from}' is linked to {others}").into());
    }
    let links = (0..layout.links.len()).filter(move |&link| far_end(&layout.links[link]) == Some(there));
    Ok(links.map(move |link| Way { link, from: one_way.then_some(here) }))
}

fn partition(layout: &Layout, words: &[String]) -> Result<Vec<Vec<usize>>, Failure> {
    // A name may itself contain a comma.
    let group = |word: &String| match broker(layout, word) {
        Ok(broker) => Ok(vec![broker]),
        Err(_) => word.split(',').map(|name| broker(layout, name.trim())).collect(),
    };
    let groups = words.iter().map(group).collect::<Result<Vec<_>, _>>()?;
    let mut seen = BTreeSet::new();
    if let Some(&twice) = groups.iter().flatten().find(|&&broker| !seen.insert(broker)) {
        return Err(format!("{} is listed twice", list(layout, [twice])).into());
    }
    if groups.len() == 1 && seen.len() == layout.settings.brokers.len() {
        return Err("all brokers are in one group; put spaces between groups, and commas within one".into());
    }
    Ok(groups)
}

fn list(layout: &Layout, brokers: impl IntoIterator<Item = usize>) -> String {
    let names: Vec<String> = brokers.into_iter().map(|it| format!("'{}'", layout.settings.brokers[it])).collect();
    if names.is_empty() { "no broker".to_owned() } else { names.join(", ") }
}
