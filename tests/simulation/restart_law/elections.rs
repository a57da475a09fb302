//! The law of restarts for elections.
