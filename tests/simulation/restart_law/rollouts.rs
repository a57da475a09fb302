//! The law of restarts for rollouts.
