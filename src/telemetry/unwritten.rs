//! The files whose last write has failed, for `serf status`. Each is named by its content.

use std::sync::{Mutex, PoisonError};

static CONTENTS: Mutex<Vec<&'static str>> = Mutex::new(Vec::new());

pub(crate) fn record(content: &'static str, has_failed: bool) {
    let mut contents = CONTENTS.lock().unwrap_or_else(PoisonError::into_inner);
    contents.retain(|known| *known != content);
    contents.extend(has_failed.then_some(content));
}

#[cfg(feature = "programs")]
pub(crate) fn list() -> Vec<&'static str> {
    CONTENTS.lock().unwrap_or_else(PoisonError::into_inner).clone()
}
