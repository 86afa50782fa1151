//! Signs and verifies Merkle trees over partitions.
