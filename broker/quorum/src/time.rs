//! The broker's clock, which follows the clocks of a majority of the brokers. `agreement` decides, `clock` serves its
//! decision to the rest of the broker, and `poller` reads the other brokers' clocks.

mod agreement;
mod clock;
mod poller;
mod sources;

pub use agreement::{ClockOptions, ClockPoll, ClockReading};
pub use clock::ClusterClock;
pub use poller::ClockPoller;

#[cfg(test)]
mod tests;
