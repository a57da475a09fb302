//! The law of restarts for the list of members.
