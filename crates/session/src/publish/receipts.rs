//! Receipts on their way to publications: all in one slab, in which a publication has a place until it is answered and either
//! awaited or dropped.

use crate::ClientError;
use enroute_protocol::Receipt;
use std::task::{Context, Poll, Waker};

/// So many places are kept when all are free.
const KEPT: usize = 16 * 1024;

/// Where the receipt of a publication will be. Whoever has asked has one, and whoever will answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket(pub(crate) u32);

/// All publications that are not answered or whose answer has not been taken.
///
/// The application's thread and the session's both write here. So a receipt that nobody wants touches one byte.
#[derive(Default)]
pub(crate) struct Receipts {
    places: Vec<Place>,
    /// By place.
    wanted: Vec<Wanted>,
    free: Vec<u32>,
    unanswered: usize,
}

#[derive(Clone, Copy, PartialEq)]
enum Place {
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
struct Wanted {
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
                self.places[free as usize] = Place::Open;
                Ticket(free)
            }
            None => {
                self.places.push(Place::Open);
                self.wanted.push(Wanted::default());
                Ticket((self.places.len() - 1) as u32)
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
        match std::mem::replace(&mut self.places[ticket.0 as usize], Place::Answered) {
            Place::Open | Place::Awaited => {
                let wanted = &mut self.wanted[ticket.0 as usize];
                wanted.answer = Some(answer.map_err(Box::new));
                wanted.waker.take()
            }
            Place::Dropped => {
                self.release(ticket);
                None
            }
            Place::Free | Place::Answered => unreachable!("a publication is answered once"),
        }
    }

    /// Answers all that are open; gives whoever is to be woken.
    #[must_use]
    pub(crate) fn answer_all(&mut self, error: &ClientError) -> Vec<Waker> {
        let open = |(_, place): &(u32, &Place)| !matches!(place, Place::Free | Place::Answered);
        let open: Vec<Ticket> = (0..).zip(&self.places).filter(open).map(|(place, _)| Ticket(place)).collect();
        open.into_iter().filter_map(|ticket| self.answer(ticket, Err(error.clone()))).collect()
    }

    /// Takes the answer, which frees the place.
    pub(crate) fn poll(&mut self, ticket: Ticket, context: &Context<'_>) -> Poll<Result<Receipt, ClientError>> {
        let wanted = &mut self.wanted[ticket.0 as usize];
        if let Some(answer) = wanted.answer.take() {
            self.release(ticket);
            return Poll::Ready(answer.map_err(|error| *error));
        }
        wanted.waker.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
        self.places[ticket.0 as usize] = Place::Awaited;
        Poll::Pending
    }

    /// Nobody will ask for the answer.
    pub(crate) fn drop_ticket(&mut self, ticket: Ticket) {
        let place = std::mem::replace(&mut self.places[ticket.0 as usize], Place::Dropped);
        if place != Place::Open {
            self.wanted[ticket.0 as usize] = Wanted::default();
        }
        if place == Place::Answered {
            self.release(ticket);
        }
    }

    #[inline]
    fn release(&mut self, ticket: Ticket) {
        self.places[ticket.0 as usize] = Place::Free;
        self.free.push(ticket.0);
        if self.free.len() == self.places.len() && self.free.len() > KEPT {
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
    fn places_are_used_again_whoever_leaves_first() {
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
            assert_eq!((receipts.places.len(), receipts.free.len()), (3, 3));
        }
    }

    #[test]
    fn a_crowd_leaves_no_memory_behind() {
        let mut receipts = Receipts::default();
        let tickets: Vec<Ticket> = (0..=KEPT).map(|_| receipts.open()).collect();
        let (kept, dropped) = tickets.split_at(KEPT / 2);
        dropped.iter().for_each(|&ticket| receipts.drop_ticket(ticket));
        assert!(receipts.answer_all(&ClientError::disconnected("over")).is_empty());
        for &ticket in kept {
            let answer = receipts.poll(ticket, &Context::from_waker(Waker::noop()));
            assert_eq!(answer, Poll::Ready(Err(ClientError::disconnected("over"))));
        }
        assert_eq!(receipts.places.capacity(), 0);
    }
}
