//! The retained messages below `$fleet/`: each site's state, and its latest invitation and list of hubs.

use crate::invitation::{HubList, Invited, SignedInvitation, read_invitation};
use crate::neighbours::id_of;
use bytes::Bytes;
use enroute_client_core::conversion::{MessageOptions, payload, topics};
use enroute_client_core::{ClientError, topic};
use enroute_filter::Event;
use enroute_types::attribute::FLEET_LEVEL;
use enroute_types::{BrokerId, Mode, Presence, SiteReport};
use libp2p::PeerId;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const STATE: &str = "state";
const INVITATION: &str = "invitation";
const HUBS: &str = "hubs";

/// The payload of `$fleet/ID/state`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct State {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) hub: Option<String>,
    pub(super) state: Presence,
    #[serde(flatten)]
    pub(super) report: SiteReport,
    /// The time of issue of the list of hubs that the site follows, or 0.
    pub(super) hubs_issued_ms: u64,
}

/// A statement of the network's key for one broker.
#[derive(Clone, Debug)]
pub(super) enum Order {
    Invitation(Box<SignedInvitation>),
    Hubs(Box<HubList>, Bytes),
}

/// A message below `$fleet/`. The topic of an order does not matter, because the order names its broker.
pub(super) enum Message<'a> {
    State(BrokerId, State),
    /// Its topic and its text.
    Order(&'a str, String),
}

impl Order {
    /// Verifies a line. A client's invitation is no order, because no broker could hand it over.
    pub(super) fn read(line: &str) -> Option<Order> {
        match read_invitation(line) {
            Ok(read) => (read.0.role != Invited::Client).then(|| Order::Invitation(Box::new(read.into()))),
            Err(_) => HubList::read(line).map(|(list, signed)| Order::Hubs(Box::new(list), signed)),
        }
    }

    pub(super) fn network(&self) -> PeerId {
        match self {
            Order::Invitation(signed) => signed.invitation.network,
            Order::Hubs(list, _) => list.network,
        }
    }

    pub(super) fn broker(&self) -> BrokerId {
        match self {
            Order::Invitation(signed) => id_of(&signed.invitation.peer),
            Order::Hubs(list, _) => id_of(&list.peer),
        }
    }

    /// An order replaces one with the same topic and a lower rank.
    pub(super) fn rank(&self) -> (u64, u64) {
        match self {
            Order::Invitation(signed) => (signed.invitation.since, signed.invitation.until),
            Order::Hubs(list, _) => (list.issued_ms, 0),
        }
    }

    pub(super) fn topic(&self) -> String {
        topic_of(self.broker(), if matches!(self, Order::Invitation(_)) { INVITATION } else { HUBS })
    }
}

impl State {
    pub(super) fn to_event(&self, site: BrokerId) -> Result<Event, ClientError> {
        retained(&topic_of(site, STATE), &serde_json::to_string(self).unwrap_or_default())
    }
}

impl Message<'_> {
    pub(super) fn read(event: &Event) -> Option<Message<'_>> {
        let topic = topic::of(event)?;
        let text = String::from_utf8(event.payload().to_vec()).ok()?;
        match topic.split('/').collect::<Vec<_>>()[..] {
            [FLEET_LEVEL, id, STATE] => Some(Message::State(parse_id(id)?, serde_json::from_str(&text).ok()?)),
            [FLEET_LEVEL, _, INVITATION | HUBS] => Some(Message::Order(topic, text)),
            _ => None,
        }
    }
}

pub(super) fn parse_id(text: &str) -> Option<BrokerId> {
    u64::from_str_radix(text, 16).ok().map(BrokerId)
}

fn topic_of(broker: BrokerId, kind: &str) -> String {
    format!("{FLEET_LEVEL}/{broker}/{kind}")
}

/// A best-effort message. A durable one would make every hub a source that each site has to track.
pub(super) fn retained(topic: &str, text: &str) -> Result<Event, ClientError> {
    let mut attributes = topics::envelope(topic, Mode::BestEffort).map_err(super::failed)?;
    // This states the time too. Otherwise each hub would choose its own version, and all pairs would compare their maps.
    attributes.extend(MessageOptions { is_retained: true, ..MessageOptions::default() }.attributes(Duration::ZERO));
    Ok(payload::event(attributes, Bytes::copy_from_slice(text.as_bytes())).map_err(super::failed)?.event)
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_types::attribute::{MQTT_AT, MQTT_RETAIN};

    #[test]
    fn a_state_has_the_same_version_at_every_hub() {
        let event = State::default().to_event(BrokerId(1)).unwrap();
        assert!(event.get(MQTT_RETAIN).is_some() && event.get(MQTT_AT).is_some(), "{event:?}");
    }
}
