//! The old names of renamed items.

use crate::{Broker, ClientId, Input, is_control};
use enroute_filter::Filter;

/// Old name of [`CleanupBudget`](crate::CleanupBudget).
#[doc(hidden)]
pub use crate::CleanupBudget as Room;

/// Old name of [`is_control`].
#[doc(hidden)]
pub fn is_parcel(body: &[u8]) -> bool {
    is_control(body)
}

/// Old names.
impl Broker {
    /// Old name of [`Broker::PREFETCH_BATCH`].
    #[doc(hidden)]
    pub const EXPECTED: usize = Broker::PREFETCH_BATCH;

    /// Old name of [`Broker::should_match_batch`].
    #[doc(hidden)]
    pub fn may_look_ahead(&self, inputs: usize) -> bool {
        self.should_match_batch(inputs)
    }

    /// Old name of [`Broker::match_batch`].
    #[doc(hidden)]
    pub fn look_ahead(&mut self, inputs: &[Input], threads: usize) {
        self.match_batch(inputs, threads);
    }

    /// Old name of [`Broker::should_prefetch_events`].
    #[doc(hidden)]
    pub fn expects_events(&self) -> bool {
        self.should_prefetch_events()
    }

    /// Old name of [`Broker::prefetch_events`].
    #[doc(hidden)]
    pub fn expect_events(&mut self, inputs: &[Input]) {
        self.prefetch_events(inputs);
    }

    /// Old name of [`Broker::prefetch_subscriptions`].
    #[doc(hidden)]
    pub fn expect_subscriptions(&mut self, client: ClientId, coming: &[(&str, &Filter)]) {
        self.prefetch_subscriptions(client, coming);
    }

    /// Old name of [`Broker::defer_insertions`].
    #[doc(hidden)]
    pub fn put_off_insertions(&mut self) {
        self.defer_insertions();
    }
}
