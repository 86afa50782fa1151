//! What supervisors and orchestrators rely on.
