//! Lets a hub see and steer its site, which has no open port.
//!
//! 1. A site sends a [`Report`] when its path begins, and when the kinds of its problems change.
//! 2. The hub sends the site's signed list of hubs if that report shows that the site would try it.
//! 3. The hub asks for the whole status on behalf of an operator, one request at a time.
//!
//! A site takes part only if its parent is invited as an unrestricted core broker. The connection authenticates both
//! ends, so no site can ask another, or answer for it.

use super::LinkContext;
use crate::channels::event_loop::ControlInput;
use crate::clients::diagnostics::status_json;
use crate::clock::unix_seconds;
use crate::endpoints::link::Link;
use crate::invitation::Invitation;
use crate::neighbours::hub_choice::Progress;
use crate::sites::{OpenContact, Report, StatusAsker};
use bytes::Bytes;
use enroute_types::Role;
use enroute_types::software::Software;
use enroute_wire::{LinkFeatures, LinkFrame};
use libp2p::PeerId;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};

const MAX_STATUS_BYTES: usize = 256 << 10;
/// The most frames that wait on a link. A whole status fits.
pub(super) const CAPACITY: usize = MAX_STATUS_BYTES / LinkFrame::MAX_STATUS_PART + 16;
/// The interval at which a site looks for other problems.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// The pause between two reports of changed problems doubles between these, and starts over after a quiet day.
const FIRST_PAUSE: Duration = Duration::from_secs(60);
const MAX_PAUSE: Duration = Duration::from_hours(2);
const QUIET_TIME: Duration = Duration::from_hours(24);
/// The interval at which a hub checks whether a failed list is due again.
const RETRY_CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// The hub sees the state of the link itself, and these problems would change with each connection.
const UPLINK_PROBLEMS: [&str; 7] =
    ["link_flapping", "link_lost", "link_saturated", "no_uplink", "peer_unreachable", "starting", "uplink_backlog"];

/// Serves either end for as long as a link lasts. `presented` is the neighbour's invitation.
pub(super) async fn serve(
    context: &LinkContext,
    link: &Link,
    features: LinkFeatures,
    presented: Option<&Invitation>,
    frames: mpsc::Receiver<LinkFrame>,
) -> Infallible {
    let takes_part = features.contains(LinkFeatures::SITE_CONTROL);
    // Each side is boxed, so that other links do not keep its memory.
    match (link.neighbour.role, presented) {
        (Role::Leaf, Some(_)) if context.local.controls_sites() => {
            Box::pin(serve_site(context, link, takes_part, frames)).await
        }
        (Role::Parent, Some(hub)) if takes_part && hub.is_for_hub() && context.local.invitation.get().is_some() => {
            Box::pin(serve_hub(context, link, hub.peer, frames)).await
        }
        _ => drop(frames),
    }
    std::future::pending().await
}

async fn serve_site(context: &LinkContext, link: &Link, takes_part: bool, frames: mpsc::Receiver<LinkFrame>) {
    let (askers, asked) = mpsc::channel(1);
    let version = Software::parse_broker(&link.software).product.rsplit(' ').next().unwrap_or_default();
    let contact = context.sites.open(link.neighbour.broker, link.id, version, takes_part.then_some(askers));
    let progress = watch::Sender::new(None);
    tokio::join!(listen_to_site(link, &contact, &progress, frames, asked), offer_lists(context, link, &progress));
}

async fn listen_to_site(
    link: &Link,
    contact: &OpenContact<'_>,
    progress: &watch::Sender<Option<Progress>>,
    mut frames: mpsc::Receiver<LinkFrame>,
    mut asked: mpsc::Receiver<StatusAsker>,
) {
    // The askers of the request that is under way, and its answer so far.
    let mut askers: Vec<StatusAsker> = Vec::new();
    let mut status = Vec::new();
    loop {
        tokio::select! {
            Some(asker) = asked.recv() => {
                if askers.is_empty() {
                    link.control.push_link_frame(&LinkFrame::AskStatus);
                }
                askers.retain(|it| !it.is_closed());
                askers.push(asker);
            }
            frame = frames.recv() => match frame {
                Some(LinkFrame::Report(json)) => {
                    let Ok(Report { problems, hubs }) = serde_json::from_slice(&json) else { continue };
                    contact.set_report(Report::new(problems, hubs));
                    progress.send_replace(Some(hubs));
                }
                Some(LinkFrame::Status { is_last, part }) if !askers.is_empty() => {
                    status.extend(part.iter().take(MAX_STATUS_BYTES - status.len()));
                    if is_last {
                        let json = String::from_utf8_lossy(&std::mem::take(&mut status)).into_owned();
                        askers.drain(..).for_each(|asker| _ = asker.send(json.clone()));
                    }
                }
                Some(_) => {}
                None => return,
            },
        }
    }
}

/// Applies rule 2. A link carries each list at most once.
async fn offer_lists(context: &LinkContext, link: &Link, progress: &watch::Sender<Option<Progress>>) {
    let mut progress = progress.subscribe();
    let mut lists = context.sites.lists.subscribe();
    let began = Instant::now();
    let mut offered = 0;
    loop {
        let reported = *progress.borrow_and_update();
        let latest =
            lists.borrow_and_update().get(&link.neighbour.broker).filter(|it| it.0.issued_ms > offered).cloned();
        if let Some(((list, signed), reported)) = latest.zip(reported)
            && reported.is_due(&list, unix_seconds(), began.elapsed())
        {
            context.sites.await_turn().await;
            link.control.push_link_frame(&LinkFrame::Hubs { now: unix_seconds(), list: signed });
            offered = list.issued_ms;
        }
        // Both senders outlive this loop.
        let changed = async {
            tokio::select! {
                _ = progress.changed() => {}
                _ = lists.changed() => {}
            }
        };
        match reported.is_some_and(|it| it.awaits_retry()) {
            true => _ = timeout(RETRY_CHECK_INTERVAL, changed).await,
            false => changed.await,
        }
    }
}

async fn serve_hub(context: &LinkContext, link: &Link, hub: PeerId, mut frames: mpsc::Receiver<LinkFrame>) {
    let report = async {
        context.core.query(|joined| ControlInput::Joined { others: 1, joined }).await;
        context.steering.on_path(hub).await;
        report_changes(context, link).await
    };
    let answer = async {
        while let Some(frame) = frames.recv().await {
            match frame {
                LinkFrame::Hubs { now, list } => context.steering.on_list(hub, &list, now).await,
                LinkFrame::AskStatus => send_status(context, link).await,
                _ => {}
            }
        }
    };
    tokio::join!(report, answer);
}

/// Applies rule 1, until the node stops.
async fn report_changes(context: &LinkContext, link: &Link) {
    let mut progress = context.steering.subscribe();
    let mut pauses = Pauses::default();
    let mut sent: Option<Report> = None;
    while let Some(health) = context.status.health().await {
        let kinds = health.problems.into_iter().map(|it| it.kind).filter(|it| !UPLINK_PROBLEMS.contains(&it.as_str()));
        let report = Report::new(kinds, *progress.borrow_and_update());
        if sent.as_ref().is_none_or(|it| it.hubs != report.hubs || *it != report && pauses.take(Instant::now())) {
            link.control.push_link_frame(&LinkFrame::Report(serde_json::to_vec(&report).unwrap_or_default().into()));
            sent = Some(report);
        }
        let _ = timeout(CHECK_INTERVAL, progress.changed()).await;
    }
}

async fn send_status(context: &LinkContext, link: &Link) {
    let Some(status) = context.status.status_report().await else { return };
    let json = tokio::task::spawn_blocking(move || status_json(status, MAX_STATUS_BYTES)).await;
    let mut rest = Bytes::from(json.unwrap_or_default());
    rest.truncate(MAX_STATUS_BYTES);
    while !rest.is_empty() {
        let part = rest.split_to(rest.len().min(LinkFrame::MAX_STATUS_PART));
        link.control.push_link_frame(&LinkFrame::Status { is_last: rest.is_empty(), part });
    }
}

/// The last report of changed problems, and the pause that follows it.
#[derive(Default)]
struct Pauses(Option<(Instant, Duration)>);

impl Pauses {
    /// Whether a report may be sent now. If so, the next pause begins.
    fn take(&mut self, now: Instant) -> bool {
        let pause = match self.0 {
            Some((last, pause)) if now < last + pause => return false,
            Some((last, pause)) if now < last + QUIET_TIME => MAX_PAUSE.min(2 * pause),
            _ => FIRST_PAUSE,
        };
        self.0 = Some((now, pause));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flapping_site_sends_twelve_reports_a_day_and_a_quiet_day_ends_the_pauses() {
        let (mut pauses, start) = (Pauses::default(), Instant::now());
        let month = 30 * 24 * 60;
        let mut is_sent = |minute: &u64| pauses.take(start + Duration::from_mins(*minute));
        let sent = Vec::from_iter((0..month).filter(&mut is_sent));
        assert_eq!((&sent[..4], sent.len()), (&[0, 1, 3, 7][..], 366));
        assert!([0, 1].iter().all(|minute| is_sent(&(month + 24 * 60 + minute))));
    }
}
