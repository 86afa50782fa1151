//! Deploys functions and runs them exactly once.
