//! Decides which calls run on the async threads. All others run on the admin threads.

/// Whether producers or consumers wait for this method, a path such as `/cairn.v1.Log/Fetch`.
pub(super) fn includes(path: &str) -> bool {
    // The other packages are the health checks and reflection.
    let Some(path) = path.strip_prefix("/cairn.") else { return true };
    match path.split_once('/') {
        Some(("v1.Log" | "v1.Records" | "v1.Appends" | "v1.Imports", _) | ("v1.Cluster", "Watch")) => true,
        Some(("v1.Groups" | "v1.Queues" | "v1.Transactions", method)) => {
            !method.starts_with("List") && !method.starts_with("Describe")
        }
        // A delay would look like clock skew.
        Some(("v1.Diagnostics", "ReadClock")) => true,
        _ => false,
    }
}
