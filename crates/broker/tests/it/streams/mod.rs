//! Reliable and durable events, replays and durable subscriptions.

mod administration;
mod archive;
mod catch_up;
mod clean_stops;
mod clocks;
mod confined;
mod delays;
pub(crate) mod durable;
mod eviction;
mod filter_sets;
mod fleet;
mod gaps;
mod handover;
mod keys;
mod leaf_outages;
mod leaves;
mod producers;
mod profiles;
mod reliable;
mod replay;
mod replay_gaps;
mod retrieval;
mod shared;
mod skipping;
mod slow_links;
mod unwanted;
mod uplink;
