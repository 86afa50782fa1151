//! What the tests of the whole stand on: broker processes, clusters of them, the command line, a disk that forgets. What clients
//! did and saw, and the checker of that, are the command line's own: `cairn verify cluster` is made of them too.

pub mod cluster;
pub mod command_line;
pub mod faulty_disk;
pub mod kafka;
pub mod kafka_load;
pub mod ledger;
mod log;
pub mod nemesis;
pub mod process;
pub mod process_status;
pub mod reading;
pub mod relay;
pub mod sandbox;
pub mod scene;
pub mod seed;
pub mod simulator;
pub mod storage;
pub mod system_calls;
pub mod tree;
pub mod wire;
pub mod witness;
