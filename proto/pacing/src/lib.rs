//! Exponential backoff and a token bucket. Callers pass in the time and any random number, so both are deterministic in
//! the simulator.

mod backoff;
mod token_bucket;

pub use backoff::Backoff;
pub use token_bucket::TokenBucket;
