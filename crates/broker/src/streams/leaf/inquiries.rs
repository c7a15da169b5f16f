//! A leaf's questions about the sources that its readers wait for. Only its core broker can see such a source return.

use crate::Position;
use crate::envelope::{Inquiry, Origin, Signal, StreamMessage};
use crate::overlay::interest::Network;
use crate::streams::numbered::FlowProgress;
use crate::streams::pacing::Pacer;
use crate::streams::readers::Supply;
use crate::streams::shared::core_of;
use std::collections::{BTreeMap, BTreeSet};

type Subject = (Origin, Option<Position>);

/// The questions that have been asked on the current path.
#[derive(Debug, Default)]
pub(crate) struct Inquiries {
    /// Each answer holds once the feed or relay has brought the message with that number.
    answers: BTreeMap<Subject, (Supply, u64)>,
    /// The questions that the current check has needed.
    needed: BTreeSet<Subject>,
}

impl Inquiries {
    /// The state of a stream in a feed or relay that has brought a number of messages, or else at the core broker itself.
    /// The first call asks that broker, which answers when the delay is over.
    pub(crate) fn supply(
        &mut self,
        origin: Origin,
        flow: Option<FlowProgress>,
        pacer: &mut Pacer,
        net: &mut Network,
    ) -> Supply {
        let core = core_of(net);
        let feed = flow.map(|it| it.feed);
        let received = flow.map(|it| it.received);
        // Before the first message, the question could overtake the request.
        if received == Some(0) || !net.has_confirmed_path() {
            return Supply::Delayed;
        }
        self.needed.insert((origin, feed));
        let (supply, number) = *self.answers.entry((origin, feed)).or_insert_with(|| {
            let question = StreamMessage::Signal(Signal::Inquiry(Inquiry { source: origin.0, feed }));
            pacer.send_message(core, net.cx.own_stream(origin.1), &question, net);
            (Supply::Delayed, 0)
        });
        if received.is_none_or(|received| received >= number) { supply } else { Supply::Delayed }
    }

    pub(crate) fn on_answer(&mut self, subject: Subject, supply: Supply, number: u64) {
        self.answers.entry(subject).and_modify(|answer| *answer = (supply, number));
    }

    /// Starts a check. It forgets the questions that the last one did not need, and the answers that precede a new gap.
    pub(crate) fn begin_check(&mut self, renewed: &BTreeSet<Origin>) {
        let needed = std::mem::take(&mut self.needed);
        self.answers.retain(|subject, _| needed.contains(subject) && !renewed.contains(&subject.0));
    }
}
