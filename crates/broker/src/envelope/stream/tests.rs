use super::*;
use crate::envelope::{Clocks, Missed, Request, Verdict, Witness};

#[test]
fn messages_round_trip_and_truncated_ones_are_rejected() {
    let [a, b, c] = [1, 2, 3].map(|number| Position { incarnation: number << 40, number });
    let span = Duration::from_micros(77);
    let (lost, stated) = (Some(LostRange { after: a, until: c }), Statement(0xff));
    let part = |status| FetchResponse {
        fetch_id: a,
        previous: b,
        at: c,
        age: span,
        status,
        event: if status == FetchStatus::Gap { Bytes::new() } else { Bytes::from_static(b"event") },
        lost: lost.filter(|_| status == FetchStatus::Gap),
    };
    let mut messages = vec![
        StreamMessage::Prompt { prompt: a, stated: Statement::NONE, scope: None },
        StreamMessage::Prompt { prompt: a, stated, scope: None },
        StreamMessage::Fetch { prompt: a, fetch_id: b, after: c, since: span, stated },
        StreamMessage::Live { previous: a, event: Bytes::from_static(b"event") },
        StreamMessage::Ack { upto: a },
    ];
    messages.extend(FetchStatus::ALL.map(|status| StreamMessage::FetchResponse(part(status))));
    messages.extend(FetchStatus::ALL.map(|status| StreamMessage::ReplayResponse(part(status))));
    messages.push(StreamMessage::ReplayFetch {
        fetch_id: a,
        after: b,
        since: span,
        filter: Arc::new(Filter::always()),
    });
    messages.push(StreamMessage::SharedResponse(SharedResponse {
        previous: a,
        others: vec![(BrokerId(1), b)],
        at: c,
        age: span,
        event: Bytes::from_static(b"event"),
    }));
    messages.push(StreamMessage::Offer { prompt: a, head: b, scope: None });
    messages.push(StreamMessage::ProxyEnded { prompt: Some(a) });
    messages.push(StreamMessage::FeedEvent { feed: a, number: 5, age: span, event: Bytes::from_static(b"event") });
    messages.push(StreamMessage::SharedFeedEvent {
        feed: a,
        number: 5,
        age: span,
        event: Bytes::from_static(b"event"),
    });
    messages.extend(
        [(Duration::ZERO, None), (span, None), (Duration::ZERO, lost)].map(|(age, lost)| StreamMessage::FeedGap {
            feed: a,
            number: 5,
            after: b,
            age,
            lost,
            scope: None,
        }),
    );
    let members = [(1, a), (2, b)].map(|(leaf, feed)| joined::JoinedFeed { leaf: BrokerId(leaf), feed, number: 5 });
    messages.push(StreamMessage::JoinedFeeds(JoinedFeeds {
        members: members.into(),
        age: span,
        event: "event".into(),
    }));
    let after = vec![(BrokerId(1), a), (BrokerId(2), b)];
    let request = FeedRequest { feed: a, since: span, after, filter: Filter::always(), starts: Vec::new() };
    messages.extend([StreamMessage::Feed(request.clone()), StreamMessage::Relay(request.clone())]);
    let signals = [
        Signal::Probe(u64::MAX),
        Signal::Echo(128),
        Signal::Query(Request::Fetch(a)),
        Signal::Ended(Request::Relay(a)),
        Signal::Cancel(Request::Replay(a)),
        Signal::Credit(Request::Replay(a), 7),
        Signal::Hold(true),
        Signal::Lag(crate::envelope::LagReport { head: a, live_wait: None }),
        Signal::AuditStep(crate::envelope::reserved::signal_kind::RECHECK),
        Signal::Audit(request),
        Signal::Missed(Missed { source: BrokerId(1), after: a, until: c, first: Some(b), age: span }, None),
        Signal::Inquiry(crate::envelope::Inquiry { source: BrokerId(1), feed: None }),
        Signal::Outcome {
            inquiry: crate::envelope::Inquiry { source: BrokerId(1), feed: Some(a) },
            number: 7,
            is_lost: true,
        },
        Signal::Audited(a, None),
        Signal::Standby(Some(3)),
        Signal::Standby(None),
        Signal::AskStored(crate::envelope::AskStored { offer: a, target: c, asker: crate::envelope::Asker::Refusing }),
        Signal::Stored(Box::new(crate::envelope::Stored { offer: a, position: Some(b), awaited: None })),
        Signal::Stored(Box::new(crate::envelope::Stored {
            offer: a,
            position: None,
            awaited: Some(crate::envelope::Awaited { broker: BrokerId(1), name: "köln".into(), is_absent: true }),
        })),
        Signal::Statement { hop: BrokerId(1), stated, clocks: None },
        Signal::Statement {
            hop: BrokerId(1),
            stated,
            clocks: Some(Clocks { wall: 1_800_000_000, uptime: None, paused: Duration::ZERO }),
        },
        Signal::Statement {
            hop: BrokerId(1),
            stated,
            clocks: Some(Clocks { wall: 0, uptime: Some(Duration::from_millis(7)), paused: Duration::from_secs(9) }),
        },
        Signal::UnknownAges(crate::envelope::EventRange::up_to(BrokerId(1), c)),
        Signal::Witness(Witness { reader: BrokerId(1), prompt: a, at: b, trail: [c, a].into_iter().collect() }),
        Signal::Verdict(Verdict { reader: BrokerId(1), prompt: a, at: b, resume: Some(c), lost_until: None }),
    ];
    messages.extend(signals.map(StreamMessage::Signal));
    messages.push(StreamMessage::FetchResponse(FetchResponse::empty(a, c, b, FetchStatus::Gap)));
    messages.push(StreamMessage::RelayAck { feed: a, number: 5 });
    messages.push(StreamMessage::RelayStatus { feed: a, number: 5, is_caught_up: true });
    for (stream, message) in Stream::ALL.into_iter().flat_map(|stream| messages.iter().map(move |it| (stream, it))) {
        if stream == Stream::Reliable && matches!(message, StreamMessage::FeedGap { lost: Some(_), .. }) {
            continue;
        }
        for (named, is_packed) in [None, Some(BrokerId(7))].into_iter().flat_map(|it| [(it, false), (it, true)]) {
            let bytes = message.encode(stream, named, is_packed);
            assert!(is_control(&bytes));
            assert_eq!(StreamMessage::read(&bytes), Some(StreamEnvelope { stream, named, message: message.clone() }));
            // The fields of an audit's step are not read, so it can be shorter than any other message.
            for length in 0..bytes.len().min(if super::is_packed(&bytes) { 7 } else { 18 }) {
                assert_eq!(StreamMessage::read(&bytes.slice(..length)), None);
            }
        }
    }
    assert_eq!(StreamMessage::read(&Bytes::from_static(&[CONTROL_MARKER, 15, 0, 0, 0, 0, 0, 0, 0, 0])), None);
}
