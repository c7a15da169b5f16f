//! The text of outputs in transcripts.

use super::World;
use super::describe_stream::{content, describe_stream_frame, place, position};
use super::world::is_control;
use enroute_broker::output::Output;
use enroute_broker::*;
use enroute_types::*;

/// Formats an output as one line.
pub(super) fn describe(world: &World, id: BrokerId, output: &Output) -> String {
    let name = |id: BrokerId| world.names.get(&id).cloned().unwrap_or_else(|| id.to_string());
    let peer = |link: LinkId| world.peer_of(id, link).map_or("nowhere".into(), |(peer, _)| name(peer));
    let me = name(id);
    match output {
        Output::Send { link, message } => format!("{me} -> {}: {}", peer(*link), describe_message(message, &name)),
        Output::Forward { link, frame } if is_control(frame) => {
            format!("{me} -> {}: control frame of {}", peer(*link), name(frame.id.origin))
        }
        Output::Forward { link, frame } => {
            let destinations: Vec<String> = frame.destinations.iter().map(|&id| name(id)).collect();
            let (to, id, destinations) = (peer(*link), frame.id.sequence, destinations.join(" "));
            format!("{me} -> {to}: event {}/{id} for {destinations}, {} hops", name(frame.id.origin), frame.hop_limit)
        }
        Output::Deliver { client, delivery } => {
            let id = format!("{}/{}", name(delivery.id.origin), delivery.id.sequence);
            format!("{me} delivers event {id} to client {}: {}", client.0, delivery.subscriptions.join(" "))
        }
        Output::Reply { client, request: _, reply } => {
            let outcome = describe_outcome(reply, &name).map(|outcome| format!(": {outcome}"));
            format!("{me} answers client {}{}", client.0, outcome.unwrap_or_default())
        }
        Output::DeliverDurably { client, delivery, .. } => {
            let id = format!("{}/{}", name(delivery.id.origin), delivery.id.sequence);
            format!("{me} hands event {id} to client {}: {}", client.0, delivery.subscriptions.join(" "))
        }
        Output::Answer { client, to, event } if event.is_empty() => {
            format!("{me} tells client {} that no more answers will come to {to}", client.0)
        }
        Output::Answer { client, to, event: _ } => format!("{me} hands client {} an answer to {to}", client.0),
        Output::TakenOver { client, name } => format!("{me} tells client {} that {name} is taken over", client.0),
        Output::CaughtUp { client, name } => format!("{me} tells client {} that {name} has caught up", client.0),
        Output::Append { at, entry } => format!("{me} appends {} bytes at {}", entry.len(), at.number),
        Output::Checkpoint(checkpoint) => {
            format!("{me} begins a part of its log with {} bytes", checkpoint.to_bytes().len())
        }
        Output::Fetch { after, .. } => format!("{me} reads its log after {after:?}"),
        Output::Gap { client, gap } => format!("{me} tells client {} that it may lack {gap}", client.0),
        Output::CloseLink { link, reason } => format!("{me} closes the link to {}: {reason}", peer(*link)),
        Output::StoreIncarnation(incarnation) => format!("{me} stores incarnation {incarnation}"),
        Output::IdentityInUse => format!("{me} says that its identity is in use"),
        Output::Notice(notice) => format!("{me} notes: {notice}"),
        Output::Warning(warning) => format!("{me} warns: {warning}"),
        other => format!("{me} outputs {other:?}"),
    }
}

/// Formats an output as one line of a transcript of streams, unless it belongs to another protocol.
pub(super) fn describe_for_streams(world: &World, id: BrokerId, output: &Output) -> Option<String> {
    let name = |id: BrokerId| world.names.get(&id).cloned().unwrap_or_else(|| id.to_string());
    let (me, event_id) = (name(id), |id: EventId| place(id.origin, id.into(), &name));
    Some(match output {
        Output::Send { .. } => return None,
        Output::Forward { link, frame } => {
            format!("{me} -> {}: {}", name(world.peer_of(id, *link)?.0), describe_stream_frame(frame, &name)?)
        }
        Output::Deliver { client, delivery } | Output::DeliverDurably { client, delivery, .. } => {
            format!("{me} delivers {}{} to client {}", event_id(delivery.id), content(&delivery.event), client.0)
        }
        Output::Gap { client, gap } => {
            format!(
                "{me} reports a gap after {} until {} to client {}",
                event_id(gap.after),
                event_id(gap.until),
                client.0
            )
        }
        Output::Reply { client, reply: Reply::Bookmark { ids, .. }, .. } => {
            let ids: Vec<String> = ids.iter().copied().map(event_id).collect();
            format!("{me} gives client {} the {}", client.0, ids.join(" and "))
        }
        Output::Append { at, .. } => format!("{me} appends entry {}", position(*at)),
        Output::Checkpoint(_) => format!("{me} writes a checkpoint"),
        Output::Fetch { after: After::Position(at), .. } => format!("{me} reads its log after {}", position(*at)),
        Output::Fetch { after: After::Ran(_), .. } => format!("{me} reads its log from a time"),
        Output::Release { upto } => format!("{me} deletes its log up to {}", position(*upto)),
        other => describe(world, id, other),
    })
}

fn version(version: Version) -> String {
    format!("{}.{}", version.incarnation, version.sequence)
}

fn filters(filters: &[AnnouncedFilter]) -> String {
    let text = |filter: &AnnouncedFilter| {
        filter.conjunction().map_or("unreadable".into(), |it| restore_tests(&it).to_string())
    };
    format!("[{}]", filters.iter().map(text).collect::<Vec<_>>().join("; "))
}

fn describe_message(message: &Message, name: &dyn Fn(BrokerId) -> String) -> String {
    match message {
        Message::Offer { held, last: _ } => {
            let one = |held: &RecordVersions| {
                format!("{} {} {}", name(held.origin), version(held.links), version(held.scope))
            };
            format!("offer [{}]", held.iter().map(one).collect::<Vec<_>>().join("; "))
        }
        Message::Synced => "synced".into(),
        Message::SyncedAck => "synced, too".into(),
        Message::LinkState(record) => {
            let links: Vec<String> = record.links.iter().map(|link| name(link.neighbour)).collect();
            let starting = if record.starting { " (starting)" } else { "" };
            let (origin, version) = (name(record.origin), version(record.version));
            format!("links of {origin} {version}{starting}: [{}]", links.join(" "))
        }
        Message::Scope(record) => {
            format!("scope of {} {}: {}", name(record.origin), version(record.version), describe_scope(&record.scope))
        }
        Message::Routed(letters) => {
            let one = |letter: &Routed| {
                let (source, destination) = (name(letter.source.broker), name(letter.destination.broker));
                format!("({source} to {destination}) {}", describe_routed(&letter.body, name))
            };
            letters.0.iter().map(one).collect::<Vec<_>>().join("; ")
        }
        Message::Leaf(message) => describe_leaf(message, name),
    }
}

fn describe_leaf(message: &LeafMessage, name: &dyn Fn(BrokerId) -> String) -> String {
    match message {
        LeafMessage::Attach(Attach { epoch, previous, table: _ }) => {
            format!("attachment {epoch}: take me in, before I was below [{}]", names(previous, name))
        }
        LeafMessage::Path(path) => format!("path to the core [{}]", names(path, name)),
        LeafMessage::Interest(interest) => describe_interest(interest),
        LeafMessage::Held { step, brokers, missing } => {
            let without =
                if missing.is_empty() { String::new() } else { format!(", without [{}]", names(missing, name)) };
            format!("interest {step} is held, at {brokers} brokers beyond{without}")
        }
        LeafMessage::Scope { version, scope } => format!("scope {version}: {}", describe_scope(scope)),
        LeafMessage::Renew { number } => format!("question {number} for a lease"),
        LeafMessage::Lease { number, lasts_us } => format!("lease {number}, {} ms", lasts_us / 1_000),
        LeafMessage::Revoke => "no lease until the next".into(),
        LeafMessage::Detach(detach) => describe_detach(detach, name),
    }
}

fn names(ids: &[BrokerId], name: &dyn Fn(BrokerId) -> String) -> String {
    ids.iter().map(|&id| name(id)).collect::<Vec<_>>().join(" ")
}

fn describe_detach(detach: &Detach, name: &dyn Fn(BrokerId) -> String) -> String {
    let Detach { leaf, incarnation, epoch, path } = detach;
    format!("{} has moved by attachment {incarnation}.{epoch}, was below [{}]", name(*leaf), names(path, name))
}

fn describe_scope(scope: &Scope) -> String {
    match scope {
        Scope::Nobody => "none".into(),
        Scope::Anything => "anything".into(),
        Scope::Filters(list) => filters(list),
    }
}

fn describe_interest(interest: &Interest) -> String {
    let Interest { scope_version, part } = interest;
    let InterestPart { version, whole, added, removed, last, digest: _ } = &**part;
    let whole = if *whole { "whole " } else { "" };
    let last = if *last { "" } else { " ..." };
    let (added, removed) = (filters(added), filters(removed));
    format!("{whole}interest {version} for scope {scope_version}: +{added} -{removed}{last}")
}

fn describe_routed(body: &RoutedBody, name: &dyn Fn(BrokerId) -> String) -> String {
    match body {
        RoutedBody::Data { epoch, sequence, payload } => match payload {
            Payload::Interest(interest) => format!("{epoch}:{sequence} {}", describe_interest(interest)),
            Payload::Detach(detach) => format!("{epoch}:{sequence} {}", describe_detach(detach, name)),
            Payload::Resync { version } => format!("{epoch}:{sequence} send interest {version} whole"),
        },
        RoutedBody::Ack { epoch, received } => format!("got {epoch}:{received}"),
        RoutedBody::Restart { epoch } => format!("restart {epoch}"),
    }
}

fn describe_outcome(reply: &Reply, name: &dyn Fn(BrokerId) -> String) -> Option<String> {
    Some(match reply {
        Reply::Stored => "stored".into(),
        Reply::Publisher { last } => format!("published up to {last}"),
        Reply::InForce { brokers } => format!("active at {brokers} brokers"),
        Reply::Partial { missing } => {
            format!("partial, without {}", missing.iter().map(|&id| name(id)).collect::<Vec<_>>().join(" "))
        }
        Reply::Withdrawn => "withdrawn".into(),
        Reply::Home(home) => format!("home {:?}", home.as_ref().map(|home| &home.peer_id)),
        Reply::Reloaded { rules } => format!("{rules} access rules"),
        Reply::Published(receipt) => {
            let complete = if receipt.complete { "" } else { ", view incomplete" };
            format!("published {}, {} destinations{complete}", receipt.id.sequence, receipt.destinations)
        }
        Reply::Refused(refusal) => format!("refused: {refusal}"),
        _ => return None,
    })
}
