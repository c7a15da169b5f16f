//! The protocol core of an Enroute broker, without sockets, a clock or async code.
//!
//! Brokers exchange covering filters and advertisements as in SIENA, but route events by destination.
//! `docs/design/papers.md` in the repository leads from each idea of SIENA, Enindex and PPSMTBOAD to its code.
//!
//! A [`Broker`] handles one [`Input`] at a time, each with its timestamp, and returns the actions to take as
//! [outputs](output::Output). The same inputs at the same times give the same outputs. `enroute-node` drives it over
//! libp2p, and `netsim` in virtual time. The crate's README has a complete driver for three brokers in one process.
//!
//! # The protocol
//!
//! **Link states** give every broker the whole topology. Each broker floods a [`LinkState`] with its identity, its
//! links and whether it is still starting. A newer version replaces an older one. A version is (incarnation, sequence),
//! so a restart supersedes all records of earlier runs. When two brokers connect, they exchange the versions that they
//! hold and send each other the missing records. Each lists the link only when both directions are in sync. A link
//! exists when both ends list it for the same pair of incarnations.
//!
//! Every broker computes shortest paths over the existing links. Ties between equal costs are broken by a sum of
//! hashes, so all brokers agree on each path, in both directions and on every subpath. A link's cost is its measured
//! round trip ([`Input::RoundTrip`]), rounded to a power of two milliseconds, and rarely changes.
//!
//! **Scopes** describe the events that each broker may publish. A broker floods its scope in a separately versioned
//! [`ScopeRecord`]. The scope consists of the roots of the covering forest over its clients' advertisements. It is
//! "anything" once a client publishes without an advertisement, and empty if there are no publishers. A scope widens
//! immediately, although changes in quick succession are coalesced. It narrows after ten minutes, or immediately if a
//! client withdraws an advertisement without having published.
//!
//! A broker's **interest** is the set of roots of the covering forest over its subscriptions, optionally merged into
//! fewer filters ([`Config::merging`]). It is announced to the brokers whose scope it overlaps. A publishing broker
//! gets a full sync, possibly empty, for each version of its scope. Incremental steps follow, with additions before
//! removals and a [`Digest`] of the resulting set. On a digest mismatch the receiver requests another full sync,
//! because the origin is always right.
//!
//! Interest travels in [`Routed`] control messages along the shortest path. They are ordered, acknowledged and
//! retransmitted from end to end. Transit brokers keep no state for them, but batch the messages on each link and send
//! shared content once ([`ControlBatch`]). Each channel has an epoch. A broker starts a new one when it has restarted
//! or has purged the other end.
//!
//! **Subscribing.** A subscription is confirmed when every broker with an overlapping scope has acknowledged the
//! *current* interest. That applies even if the subscription has not changed the interest, because the filter that
//! covers it may still be in flight. After the confirmation, matching events from all reachable brokers are delivered.
//!
//! **Publishing.** The publisher's broker matches an event once, against its own subscriptions and the interest of all
//! other brokers. Its view of that interest is complete when its current scope has been announced, every reachable
//! broker has answered it, and none is starting. Until then publications wait, in order and for a limited time. Events
//! within the previously announced scope need not wait if all brokers have answered that one. The event then carries
//! the set of matching brokers as its destinations.
//!
//! **Forwarding.** A broker that is a destination removes itself from the set and delivers the event. It splits the
//! remaining destinations by next hop, and sends one copy to each of those neighbours. The copies have disjoint
//! destinations, so no event is delivered twice. An event without a next hop is parked until the routes change, for at
//! most a second.
//!
//! A **[`Bound`]** restricts the events that a broker may publish and receive. The other brokers enforce it, whatever
//! the restricted broker announces. They send it only permitted events, and discard its other publications. They also
//! route around it while another path exists.
//!
//! # Leaf brokers
//!
//! A leaf broker takes no part in routing. It runs the same [`Broker`] with one uplink instead of links. Its parent is
//! a core broker or another leaf, so leaves form trees below the core ([`LeafMessage`]). A parent treats a leaf much
//! like a client.
//!
//! **Attaching.** A leaf asks one parent at a time to accept it. The parent responds with its path to the core, and
//! announces every change of that path. If there is no path, or it leads through the leaf itself, the driver dials the
//! next uplink. Attachments are numbered. The new parent sends a notice along the old path, so that the old parent
//! detaches the leaf immediately. The leaf accepts messages only from its current parent.
//!
//! **Interest** goes up hop by hop. A parent's forest covers the filters of its clients and its leaves, and only the
//! roots are announced. A step is acknowledged, and its subscriptions are confirmed, when it has reached the parent and
//! all relevant brokers beyond. **Scopes** go up in the same way.
//!
//! **Events** keep the id from their first broker. On the way up, each parent publishes an event again, to its clients,
//! its other leaves and the rest of the network. Only events that match a leaf's interest go down to it. A leaf that
//! changes its parent can receive an event over both uplinks, so every broker deduplicates the events from leaves and
//! parents for a limited time.
//!
//! **Quenching.** A publishing leaf receives the interest of all others in its scope, in the usual steps, and sends up
//! only matching events. This requires a lease. While the lease lasts, the parent acknowledges no interest and confirms
//! no subscription until the leaf has it too. A parent grants a lease only while its own view is complete, and never
//! beyond its own lease. Without a lease, publications wait as they do at any broker with an incomplete view.
//!
//! **Without an uplink**, a leaf keeps serving its clients and its own leaves. It buffers a limited number of events,
//! and sends them when a parent has granted a lease. Subscriptions wait for an uplink during the first two seconds.
//! After that they get a partial confirmation immediately.
//!
//! **The driver** of a leaf dials one uplink from its list at a time. It moves to the next one when a dial fails, the
//! link dies or the core closes it ([`CloseReason::NoPath`], [`CloseReason::Cycle`]). A parent never dials, and a
//! second simultaneous uplink is refused. The core handles leases itself. The driver only has to detect dead links
//! within the desired failover time.
//!
//! The files in `tests/transcripts` show these protocols message by message.

mod batches;
mod broker;
mod commands;
mod common;
mod config;
mod context;
mod decoded;
mod dispatch;
mod durable;
mod envelope;
#[cfg(test)]
mod fixtures;
mod groups;
mod io;
mod journal;
mod jumps;
mod leaving;
mod memory;
mod mqtt;
pub mod output;
mod overlay;
mod pipeline;
mod recipients;
mod requests;
mod status;
mod stream_dispatch;
mod streams;
mod trace;

use enroute_types::*;

// A driver needs at least these types of the messages, as the README's example shows.
pub use enroute_types::{
    BrokerId, ClientId, Command, LinkId, Message, Payload, RequestId, Role, Routed, RoutedBody, Time, start_nonce,
};

pub use broker::Broker;
pub use common::{Bound, CleanupBudget, is_revocation};
pub use common::{DeliveryToken, is_window_full};
pub use config::{ArchiveConfig, ClientIds, Config, Identity, RetainedConfig, RetentionPolicy, RunConfig};
pub use decoded::Decoded;
pub use enroute_covering::{Budget, MergingConfig};
pub use envelope::{DroppedCopies, Overflow, TrafficKind, archived_events_of};
pub use envelope::{
    Lane, announced_run, event_of, forbidden_as_gap, group_event_of, invites_to, invites_to_durable, is_about_request,
    is_control, is_housekeeping, is_recoverable, is_statement, is_urgent, restore_tests, without_event,
    without_retained,
};
pub use io::{
    After, Erasure, Fetched, Input, Interested, Keeping, LeafInvitation, LogEntry, Membership, Neighbour, Notice,
    Recovered, SitePlace,
};
pub use journal::{BlockFilter, Effect, LOG_FORMAT, SummaryBuilder};
pub use memory::{MemoryReserve, StoredMemory};
pub use output::ReadFilter;
pub use overlay::interest::{Changes, RemoteFilters, WatchId};
pub use overlay::mesh;
pub use overlay::routing::MAX_FIXED_COST;
pub use overlay::routing::{LONG_WAY, Members, cost_of};
pub use overlay::subscribers::Insertions;
pub use trace::failed_conditions;

/// Runs the example of the README as a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
