//! Receipts on their way to publications: all in one slab, in which a publication has a place until it is answered and either
//! awaited or dropped.

use crate::ClientError;
use enroute_protocol::Receipt;
use std::task::{Context, Poll, Waker};

/// So many places are kept when all are free.
const MAX_IDLE_SLOTS: usize = 16 * 1024;

/// Where the receipt of a publication will be. Whoever has asked has one, and whoever will answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket(pub(crate) u32);

/// All publications that are not answered or whose answer has not been taken.
///
/// The application's thread and the session's both write here. So a receipt that nobody wants touches one byte.
#[derive(Default)]
pub(crate) struct Receipts {
    slots: Vec<Slot>,
    /// By place.
    outcomes: Vec<Outcome>,
    free: Vec<u32>,
    unanswered: usize,
}

#[derive(Clone, Copy, PartialEq)]
enum Slot {
    Free,
    /// Not answered.
    Open,
    /// Not answered, and somebody is to be woken then.
    Awaited,
    /// Not answered, and nobody minds.
    Dropped,
    Answered,
}

#[derive(Default)]
struct Outcome {
    waker: Option<Waker>,
    answer: Option<Result<Receipt, Box<ClientError>>>,
}

impl Receipts {
    /// A place for one more.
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

    /// How many are not answered, whether anybody minds or not.
    pub(crate) fn unanswered(&self) -> usize {
        self.unanswered
    }

    /// The answer has come; gives whoever is to be woken.
    #[must_use]
    #[inline(always)]
    pub(crate) fn answer(&mut self, ticket: Ticket, answer: Result<Receipt, ClientError>) -> Option<Waker> {
        self.unanswered -= 1;
        match std::mem::replace(&mut self.slots[ticket.0 as usize], Slot::Answered) {
            Slot::Open | Slot::Awaited => {
                let outcome = &mut self.outcomes[ticket.0 as usize];
                outcome.answer = Some(answer.map_err(Box::new));
                outcome.waker.take()
            }
            Slot::Dropped => {
                self.release(ticket);
                None
            }
            Slot::Free | Slot::Answered => unreachable!("a publication is answered once"),
        }
    }

    /// Answers all that are open; gives whoever is to be woken.
    #[must_use]
    pub(crate) fn answer_all(&mut self, error: &ClientError) -> Vec<Waker> {
        let open = |(_, slot): &(u32, &Slot)| !matches!(slot, Slot::Free | Slot::Answered);
        let open: Vec<Ticket> = (0..).zip(&self.slots).filter(open).map(|(slot, _)| Ticket(slot)).collect();
        open.into_iter().filter_map(|ticket| self.answer(ticket, Err(error.clone()))).collect()
    }

    /// Takes the answer, which frees the place.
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

    /// Nobody will ask for the answer.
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
    use enroute_protocol::{BrokerId, EventId};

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
    fn a_burst_leaves_no_memory_allocated() {
        let mut receipts = Receipts::default();
        let tickets: Vec<Ticket> = (0..=MAX_IDLE_SLOTS).map(|_| receipts.open()).collect();
        let (kept, dropped) = tickets.split_at(MAX_IDLE_SLOTS / 2);
        dropped.iter().for_each(|&ticket| receipts.drop_ticket(ticket));
        assert!(receipts.answer_all(&ClientError::disconnected("over")).is_empty());
        for &ticket in kept {
            let answer = receipts.poll(ticket, &Context::from_waker(Waker::noop()));
            assert_eq!(answer, Poll::Ready(Err(ClientError::disconnected("over"))));
        }
        assert_eq!(receipts.slots.capacity(), 0);
    }
}
