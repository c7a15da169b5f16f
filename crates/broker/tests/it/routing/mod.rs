//! Link states, costs, control channels and incarnations.

mod batching;
mod costs;
mod flooding;
mod incarnations;
mod leaving;
mod regions;
