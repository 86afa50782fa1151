//! Plans the reassignments that even out disk use and traffic.
