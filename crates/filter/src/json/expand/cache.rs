//! The latest whole expansions of a thread. Rights, indexes and replays test an event in turn.
//!
//! Each of them reads only its own part, until that has cost as much as the whole expansion would. An event is thus
//! never much dearer than with the better of the two methods.

use super::expand_whole;
use crate::Event;
use std::cell::RefCell;

/// The cost of a whole expansion, in searches of the payload for a text.
const WHOLE_COST: usize = 512;
/// Beside the latest event, a thread keeps this many earlier ones, within [`MAX_CACHED_BYTES`].
const MAX_CACHED: usize = 7;
const MAX_CACHED_BYTES: usize = 4 << 20;

thread_local! {
    /// The latest comes last.
    static RECENT: RefCell<Vec<Recent>> = const { RefCell::new(Vec::new()) };
}

struct Recent {
    event: Event,
    state: State,
}

enum State {
    /// Parts have been read at this cost.
    Partial(usize),
    Whole(Option<Event>),
}

impl Recent {
    fn bytes(&self) -> usize {
        let whole = if let State::Whole(Some(whole)) = &self.state { whole.as_bytes().len() } else { 0 };
        self.event.as_bytes().len() + whole
    }
}

/// See [`expand_whole`].
pub(super) fn whole(event: &Event) -> Option<Event> {
    whole_if_cheaper(event, WHOLE_COST)
}

/// Returns the whole expansion if it is known or due. Otherwise it notes the cost of reading a part.
pub(super) fn whole_if_cheaper(event: &Event, cost: usize) -> Option<Event> {
    let look_up = |recent: &RefCell<Vec<Recent>>| {
        let mut recent = recent.borrow_mut();
        // The log and the queues copy an event, so its address may have changed.
        let same_address = recent.iter().rposition(|it| std::ptr::eq(&it.event.as_bytes()[..], &event.as_bytes()[..]));
        let index = same_address.or_else(|| recent.iter().rposition(|it| it.event == *event));
        let state = match index.map_or(State::Partial(0), |index| recent.remove(index).state) {
            State::Partial(spent) if spent + cost < WHOLE_COST => State::Partial(spent + cost),
            State::Partial(_) => State::Whole(expand_whole(event)),
            whole @ State::Whole(_) => whole,
        };
        while recent.len() > MAX_CACHED || recent.iter().map(Recent::bytes).sum::<usize>() > MAX_CACHED_BYTES {
            recent.remove(0);
        }
        let whole = if let State::Whole(whole) = &state { whole.clone() } else { None };
        recent.push(Recent { event: event.clone(), state });
        whole
    };
    // A thread that exits may have lost its storage.
    RECENT.try_with(look_up).unwrap_or_else(|_| expand_whole(event))
}
