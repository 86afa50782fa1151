//! `cairn mirror` between clusters of real brokers.
