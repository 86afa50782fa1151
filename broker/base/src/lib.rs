//! Identifiers, feature levels and the clock, which every layer of the broker uses.

pub mod clock;
pub mod ids;
pub mod levels;
