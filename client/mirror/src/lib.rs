//! Copies topics and group offsets from one Cairn cluster to another.
