//! Tiered storage: uploads, remote reads, backup and restore.
