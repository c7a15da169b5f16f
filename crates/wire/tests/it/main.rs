//! Tests of the wire format: recorded bytes, arbitrary values and malformed input.

mod control_batch;
mod fixtures;
mod forwarding;
mod golden;
mod hostile;
mod properties;
mod sample;
mod signed;
mod strategies;
mod versions;

use enroute_testkit::allocation::CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator::PER_THREAD;
