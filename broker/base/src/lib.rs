//! Identifiers, feature levels, the clock, memory budgets and a latency histogram, which every layer of the broker uses.

pub mod activity;
pub mod ages;
pub mod budget;
pub mod clock;
pub mod histogram;
pub mod ids;
pub mod levels;
pub mod testing;
