//! The definitions and status of a pool of functions, as its topics store them.
