//! The attribute names that have a meaning to Enroute. This module is internal to Enroute's crates.
//!
//! These names are in stored events and on the wire, so they never change. The JSON reader's own markers are defined in
//! `enroute-filter`, and the marks in announced filters, which no event has, in `enroute-broker`.

use enroute_filter::{Conjunction, Constraint, Event, Filter, Limits, Test, ValueRef};

/// Starts the attributes that instruct brokers, or that Enroute sets.
pub const ENROUTE_PREFIX: &str = "enroute.";
/// The event's time to live, in seconds.
pub const TTL: &str = "enroute.ttl";
/// The bridges that the event has crossed.
pub const VIA: &str = "enroute.via";

/// Marks a dead letter, and names the subscription in which it failed.
pub const FAILED: &str = "enroute.failed";
/// The reason that the last consumer of a dead letter gave.
pub const REASON: &str = "enroute.reason";
/// The id of a dead letter's original event.
pub const EVENT: &str = "enroute.event";
/// Prefixes the original attributes of a dead letter, so that the original subscribers do not match it.
pub const ORIGINAL_PREFIX: &str = "failed.";

/// The attribute of a live query's ask, whose value is the table's name.
pub const ASK: &str = "enroute.ask";
/// The attribute of a page whose value is the table's name.
pub const TABLE: &str = "enroute.table";
/// The attribute of a page whose value is the reader's id.
pub const READER: &str = "enroute.reader";
/// The attribute of a page whose value is a filter, as text, that all its rows match.
pub const WHERE: &str = "enroute.where";
/// In a permission, names a table whose rows are granted if they pass the other conditions.
pub const ROWS: &str = "enroute.rows";

/// No event has it. An advertisement that tests its absence has only events whose attributes all start with
/// [`ENROUTE_PREFIX`].
pub const INTERNAL_ONLY: &str = "enroute.internal_only";

/// Marks the advertisement of one of Enroute's own clients with [`INTERNAL_ONLY`], so that it attracts no ordinary filter.
pub fn internal_only(advertisement: Filter) -> Filter {
    let mark = Conjunction::new([Constraint::new(INTERNAL_ONLY, Test::Absent)]);
    mark.and_then(|mark| advertisement.and(&mark.into(), &Limits::default()).ok()).unwrap_or(advertisement)
}

/// Carries a revocation.
pub const REVOCATION: &str = "enroute.revocation";
/// An event whose attributes all start with this is about revocations, and every broker may send and receive it.
pub const REVOCATION_PREFIX: &str = REVOCATION;
/// Marks a request for the whole list of revocations, and every reply.
pub const REVOCATION_LIST: &str = "enroute.revocations";
/// The peer id of the neighbour that such a request is for.
pub const REVOCATION_RECIPIENT: &str = "enroute.revocations_for";
/// The digest of the sender's list, in a request for the whole list or in the reply of a neighbour.
pub const REVOCATION_DIGEST: &str = "enroute.revocations_digest";

/// No event has it. The hubs' own subscription to the topics below [`FLEET_LEVEL`] tests its absence.
pub const FLEET: &str = "enroute.fleet";
/// The first level of the topics with the states of sites and the orders for them. Only hubs publish there.
pub const FLEET_LEVEL: &str = "$fleet";

/// Whether the topic of an event, or its first level alone, would let it pass for a hub's message about a site.
pub fn is_about_fleet(event: &Event) -> bool {
    let first_level = |name| event.get(name).and_then(ValueRef::as_str)?.split('/').next();
    ["topic", "topic.l1"].into_iter().any(|name| first_level(name) == Some(FLEET_LEVEL))
}

/// Starts the attributes that describe an MQTT message.
pub const MQTT_PREFIX: &str = "mqtt.";
/// The QoS, if it is above 0. A stored session queues such an event even if it is not durable.
pub const MQTT_QOS: &str = "mqtt.qos";
/// Marks a retained message.
pub const MQTT_RETAIN: &str = "mqtt.retain";
/// Marks an empty retained message, which clears its topic. Filters cannot test the payload's size.
pub const MQTT_CLEAR: &str = "mqtt.clear";
/// The time at which a retained or expiring message was published, in microseconds since 1970.
pub const MQTT_AT: &str = "mqtt.at";
/// Identifies the sender, if it has a No Local subscription.
pub const MQTT_CLIENT: &str = "mqtt.client";
/// The MQTT 5 properties, as JSON.
pub const MQTT_PROPERTIES: &str = "mqtt.properties";
