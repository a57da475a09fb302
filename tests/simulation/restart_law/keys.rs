//! The law of restarts for changes of the key.
