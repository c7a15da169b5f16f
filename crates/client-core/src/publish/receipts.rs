//! A slab of receipts. A publication occupies a slot until it has its result and has been awaited or dropped.

use crate::ClientError;
use enroute_types::Receipt;
use std::task::{Context, Poll, Waker};

/// The slab is freed when it is empty and has more slots than this.
const MAX_IDLE_SLOTS: usize = 16 * 1024;

/// The index of a publication's slot. Both the publisher and the session's task hold a copy.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket(pub(crate) u32);

/// The publications whose result has not arrived or has not been taken.
///
/// Both the application's thread and the session's thread write here. States are therefore kept apart from outcomes, so
/// that an unwanted receipt touches only one byte.
#[derive(Default)]
pub(crate) struct Receipts {
    slots: Vec<Slot>,
    /// Indexed like `slots`.
    outcomes: Vec<Outcome>,
    free: Vec<u32>,
    unanswered: usize,
}

#[derive(Clone, Copy, PartialEq)]
enum Slot {
    Free,
    /// The result is outstanding.
    Open,
    /// The result is outstanding, and a task waits for it.
    Awaited,
    /// The result is outstanding, and a task waits for it only if it is a failure.
    Watched,
    /// The result is outstanding, and the publication has been dropped.
    Dropped,
    Answered,
}

#[derive(Default)]
struct Outcome {
    waker: Option<Waker>,
    answer: Option<Result<Receipt, Box<ClientError>>>,
}

impl Receipts {
    /// Allocates a slot.
    #[inline]
    pub(crate) fn open(&mut self) -> Ticket {
        self.unanswered += 1;
        match self.free.pop() {
            Some(free) => {
                self.slots[free as usize] = Slot::Open;
                Ticket(free)
            }
            None => {
                self.slots.push(Slot::Open);
                self.outcomes.push(Outcome::default());
                Ticket((self.slots.len() - 1) as u32)
            }
        }
    }

    /// The number of outstanding results, including those of dropped publications.
    pub(crate) fn unanswered(&self) -> usize {
        self.unanswered
    }

    /// Stores a result, and returns the waker of the task that waits for it.
    #[must_use]
    #[inline(always)]
    pub(crate) fn answer(&mut self, ticket: Ticket, answer: Result<Receipt, ClientError>) -> Option<Waker> {
        self.unanswered -= 1;
        match std::mem::replace(&mut self.slots[ticket.0 as usize], Slot::Answered) {
            slot @ (Slot::Open | Slot::Awaited | Slot::Watched) => {
                let (outcome, wakes) =
                    (&mut self.outcomes[ticket.0 as usize], slot != Slot::Watched || answer.is_err());
                outcome.answer = Some(answer.map_err(Box::new));
                outcome.waker.take().filter(|_| wakes)
            }
            Slot::Dropped => {
                self.release(ticket);
                None
            }
            Slot::Free | Slot::Answered => unreachable!("a publication is answered once"),
        }
    }

    /// Fails all outstanding publications, and returns their wakers.
    #[must_use]
    pub(crate) fn answer_all(&mut self, error: &ClientError) -> Vec<Waker> {
        let open = |(_, slot): &(u32, &Slot)| !matches!(slot, Slot::Free | Slot::Answered);
        let open: Vec<Ticket> = (0..).zip(&self.slots).filter(open).map(|(slot, _)| Ticket(slot)).collect();
        open.into_iter().filter_map(|ticket| self.answer(ticket, Err(error.clone()))).collect()
    }

    /// Takes the result and frees the slot.
    pub(crate) fn poll(&mut self, ticket: Ticket, context: &Context<'_>) -> Poll<Result<Receipt, ClientError>> {
        let outcome = &mut self.outcomes[ticket.0 as usize];
        if let Some(answer) = outcome.answer.take() {
            self.release(ticket);
            return Poll::Ready(answer.map_err(|error| *error));
        }
        outcome.waker.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
        self.slots[ticket.0 as usize] = Slot::Awaited;
        Poll::Pending
    }

    /// Makes only a failure wake the task that has polled for the result.
    pub(crate) fn watch(&mut self, ticket: Ticket) {
        if self.slots[ticket.0 as usize] == Slot::Awaited {
            self.slots[ticket.0 as usize] = Slot::Watched;
        }
    }

    pub(crate) fn is_watched(&self, ticket: Ticket) -> bool {
        self.slots[ticket.0 as usize] == Slot::Watched
    }

    /// Discards the result, now or when it arrives.
    pub(crate) fn drop_ticket(&mut self, ticket: Ticket) {
        let slot = std::mem::replace(&mut self.slots[ticket.0 as usize], Slot::Dropped);
        if slot != Slot::Open {
            self.outcomes[ticket.0 as usize] = Outcome::default();
        }
        if slot == Slot::Answered {
            self.release(ticket);
        }
    }

    #[inline]
    fn release(&mut self, ticket: Ticket) {
        self.slots[ticket.0 as usize] = Slot::Free;
        self.free.push(ticket.0);
        if self.free.len() == self.slots.len() && self.free.len() > MAX_IDLE_SLOTS {
            *self = Receipts::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_types::{BrokerId, EventId};

    fn receipt(sequence: u64) -> Result<Receipt, ClientError> {
        let id = EventId { origin: BrokerId(1), incarnation: 1, sequence };
        Ok(Receipt { id, destinations: 0, complete: true })
    }

    #[test]
    fn slots_are_reused_whichever_side_finishes_first() {
        let mut receipts = Receipts::default();
        let context = Context::from_waker(Waker::noop());
        for round in 0..10 {
            let [first, second, third] = [0; 3].map(|_| receipts.open());
            assert!(receipts.poll(first, &context).is_pending());
            receipts.drop_ticket(second);
            assert!(receipts.answer(second, receipt(2)).is_none());
            assert!(receipts.answer(first, receipt(round)).is_some(), "who has waited is woken");
            assert!(receipts.answer(third, receipt(3)).is_none(), "no task waits yet");
            assert_eq!(receipts.poll(first, &context), Poll::Ready(receipt(round)));
            receipts.drop_ticket(third);
            assert_eq!((receipts.slots.len(), receipts.free.len()), (3, 3));
        }
    }

    #[test]
    fn only_a_failure_wakes_a_watching_task() {
        let (mut receipts, context) = (Receipts::default(), Context::from_waker(Waker::noop()));
        for answer in [receipt(1), Err(ClientError::disconnected("over"))] {
            let ticket = receipts.open();
            assert!(receipts.poll(ticket, &context).is_pending());
            receipts.watch(ticket);
            assert_eq!(receipts.answer(ticket, answer.clone()).is_some(), answer.is_err());
            assert_eq!(receipts.poll(ticket, &context), Poll::Ready(answer));
        }
    }

    #[test]
    fn a_burst_leaves_no_memory_allocated() {
        let mut receipts = Receipts::default();
        let tickets: Vec<Ticket> = (0..=MAX_IDLE_SLOTS).map(|_| receipts.open()).collect();
        let (kept, dropped) = tickets.split_at(MAX_IDLE_SLOTS / 2);
        for &ticket in dropped {
            receipts.drop_ticket(ticket);
        }
        assert!(receipts.answer_all(&ClientError::disconnected("over")).is_empty());
        for &ticket in kept {
            let answer = receipts.poll(ticket, &Context::from_waker(Waker::noop()));
            assert_eq!(answer, Poll::Ready(Err(ClientError::disconnected("over"))));
        }
        assert_eq!(receipts.slots.capacity(), 0);
    }
}
