//! The exchange of [statements](Statement) along the path between a leaf broker and its core broker, and
//! between core brokers that need them before a prompt or a fetch has stated them.
//!
//! A leaf of an earlier release forwards a statement unchanged. Each statement therefore names the hop that last
//! handled it, and counts as empty unless that is the neighbour from which it came.

use super::pacing::Pacer;
use super::shared::core_of;
use crate::envelope::{Signal, Statement, Stream, StreamMessage};
use crate::interest::Network;
use crate::{BrokerId, EventFrame, LinkId};
use smallvec::SmallVec;

/// The statement that a broker passes on for a path.
fn statement(path: Statement, net: &Network) -> StreamMessage {
    statement_with_time(path, None, net)
}

fn statement_with_time(path: Statement, time: Option<u64>, net: &Network) -> StreamMessage {
    let stated = path.through(net.cx.statement());
    StreamMessage::Signal(Signal::Statement { hop: net.cx.identity.id, stated, time })
}

fn if_from(neighbour: Option<BrokerId>, hop: BrokerId, capabilities: Statement) -> Statement {
    if neighbour == Some(hop) { capabilities } else { Statement::NONE }
}

/// States this leaf's capabilities on a new path. It precedes the offer of the durable stream in the same lane.
pub(super) fn state_capabilities(net: &mut Network) {
    net.cx.confirmed.clear();
    let own = statement(net.cx.statement(), net);
    net.interest.send_stream_message_up(own.to_bytes(Stream::Durable, None), &mut net.cx);
}

/// States this core broker's capabilities to another one if their filters depend on it. The statement may be lost,
/// so it is repeated after each step and each new route.
pub(super) fn state_if_needed(to: BrokerId, pacer: &mut Pacer, net: &mut Network) {
    if net.interest.needs_statements(to) {
        state_to_peer(to, pacer, net);
    }
}

/// Records the statement of another core broker, and answers its first.
pub(super) fn on_statement_from_peer(from: BrokerId, stated: Statement, pacer: &mut Pacer, net: &mut Network) {
    if net.router.topology().route(from).is_none() {
        return;
    }
    net.cx.note_statement(from, stated);
    if net.interest.on_statement(from, &mut net.router, &mut net.cx) {
        state_to_peer(from, pacer, net);
    }
}

pub(super) fn state_to_peer(to: BrokerId, pacer: &mut Pacer, net: &mut Network) {
    let own = net.cx.statement();
    if to != net.cx.identity.id && net.router.knows(to) {
        pacer.send_message(to, net.cx.own_stream(Stream::Durable), &statement(own, net), net);
    }
}

/// Passes the statement of a leaf below upstream, or records and answers it at the core broker.
pub(super) fn on_statement_from_leaf(
    link: LinkId,
    frame: &EventFrame,
    hop: BrokerId,
    capabilities: Statement,
    net: &mut Network,
) {
    let (leaf, path) = (frame.id.origin, if_from(net.interest.leaves.leaf_on(link), hop, capabilities));
    net.interest.leaves.on_statement(link, leaf, path.is_supported(), &mut net.cx);
    if net.interest.uplink.is_none() {
        net.cx.note_statement(leaf, path);
        if path != Statement::NONE {
            // The answer precedes the first fetch, so a leaf with a stale clock learns of that before it states an age.
            let time = net.cx.wall_clock.seconds(net.cx.now);
            let body = statement_with_time(path, time, net).to_bytes(Stream::Durable, Some(leaf));
            let id = net.cx.next_control_id();
            net.interest.leaves.send_to_child(link, id, body, &mut net.cx);
        }
    } else if let Some(hop_limit) = frame.hop_limit.checked_sub(1) {
        let (id, event) = (frame.id, statement(path, net).to_bytes(Stream::Durable, None));
        net.interest.forward_up(EventFrame { hop_limit, destinations: SmallVec::new(), id, event }, &mut net.cx);
    }
}

/// Records the core broker's answer, which has the capabilities that the whole path showed on the way up.
pub(super) fn on_statement_from_core(core: BrokerId, path: Statement, net: &mut Network) {
    if core == core_of(net) {
        net.cx.note_statement(core, path);
        net.interest.on_path_statement(path.is_supported(), &mut net.cx);
    }
}
