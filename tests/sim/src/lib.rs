//! Deterministic testing: a simulated disk with faults, a storage harness that enumerates crashes, and a seeded cluster
//! simulator. Nothing here opens a socket or starts a process.

pub mod faulty_disk;
pub mod seed;
pub mod simulator;
pub mod storage;
