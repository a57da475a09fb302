//! The law of restarts for drains and maintenance.
