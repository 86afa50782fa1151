"""One workload for each feature. Each records a history, and passes it to the functions of `checkers`."""
