//! Runs a function's jq expression or WebAssembly module in a child process.
