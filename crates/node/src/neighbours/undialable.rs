//! Warns of the members that a broker reaches through others, but cannot dial. Without a link to them, it stays below
//! its minimum, and the network depends on the brokers in between.
//!
//! This is no health problem, because such a network works, and `status --check` gates rolling restarts.

use super::address_book::is_loopback;
use crate::channels::swarm::DialWarning;
use enroute_types::{BrokerId, StatusExt};
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The time from the first failed dial to the warning. A member that has crashed is unreachable before that.
pub(super) const WARNING_DELAY: Duration = Duration::from_secs(20);
/// The most addresses that a warning lists.
const MAX_LISTED_ADDRESSES: usize = 8;

/// The members to which no dial has made a connection.
#[derive(Default)]
pub(super) struct Undialable {
    members: BTreeMap<BrokerId, Failure>,
    /// Whether the log has the current warning.
    is_logged: bool,
}

struct Failure {
    since: Instant,
    addresses: Vec<Multiaddr>,
    error: String,
}

impl Undialable {
    /// Records that no address of a member has led to it.
    pub(super) fn add(&mut self, id: BrokerId, addresses: &[Multiaddr], error: &str, now: Instant) {
        let since = self.members.get(&id).map_or(now, |failure| failure.since);
        self.members.insert(id, Failure { since, addresses: addresses.to_vec(), error: error.to_owned() });
    }

    pub(super) fn remove(&mut self, id: BrokerId) {
        self.members.remove(&id);
    }

    /// Keeps the failures that still matter, given the member and the addresses that were dialled.
    pub(super) fn retain(&mut self, matters: impl Fn(BrokerId, &[Multiaddr]) -> bool) {
        self.members.retain(|id, failure| matters(*id, &failure.addresses));
        self.is_logged &= !self.members.is_empty();
    }

    pub(super) fn warning(&self, now: Instant) -> Option<DialWarning> {
        let mut lasting = self.members.iter().filter(|(_, failure)| now >= failure.since + WARNING_DELAY);
        let (&broker, Failure { addresses, error, .. }) = lasting.next()?;
        Some(DialWarning { broker, addresses: addresses.clone(), error: error.clone(), others: lasting.count() })
    }

    /// Returns the warning once, and again only after all failures have ended.
    pub(super) fn take_unlogged(&mut self, now: Instant) -> Option<DialWarning> {
        let warning = self.warning(now).filter(|_| !self.is_logged)?;
        self.is_logged = true;
        Some(warning)
    }
}

impl DialWarning {
    /// One line with the broker, its addresses, the error and the remedy. `extension` has the names of the brokers.
    pub(crate) fn describe(&self, extension: &StatusExt) -> String {
        let id = self.broker.to_string();
        let broker = match extension.fleet.brokers.iter().find(|it| it.id == id && !it.name.is_empty()) {
            Some(listed) => format!("{} ({id})", listed.name),
            None => id,
        };
        let others = match self.others {
            0 => String::new(),
            1 => " One more broker cannot be dialled.".to_owned(),
            count => format!(" {count} more brokers cannot be dialled."),
        };
        let text = format!(
            "cannot dial broker {broker}{}: {}. It is reachable only through other brokers. {}.{others}",
            self.place(),
            self.error,
            self.remedy()
        );
        // Another broker has chosen the name and the addresses.
        text.replace(char::is_control, " ")
    }

    fn place(&self) -> String {
        let listed: Vec<String> = self.addresses.iter().take(MAX_LISTED_ADDRESSES).map(ToString::to_string).collect();
        match self.addresses.len() - listed.len() {
            _ if listed.is_empty() => String::new(),
            0 => format!(" at {}", listed.join(", ")),
            more => format!(" at {} and {more} more addresses", listed.join(", ")),
        }
    }

    fn remedy(&self) -> String {
        if !self.addresses.iter().all(is_loopback) {
            return "If it is behind NAT or in a container, start it with --announce HOST:PORT for its forwarded port. \
                    Otherwise check its --listen and the firewall"
                .to_owned();
        }
        let port = self.addresses.iter().flatten().find_map(|part| match part {
            Protocol::Tcp(port) => Some(port.to_string()),
            _ => None,
        });
        format!(
            "It accepts no connections from other machines, so start it with --listen 0.0.0.0:{}, and behind NAT also \
             with --announce HOST:PORT",
            port.as_deref().unwrap_or("PORT")
        )
    }
}
