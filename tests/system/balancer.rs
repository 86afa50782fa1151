//! Rebalancing and decommissioning in a cluster of real brokers.
