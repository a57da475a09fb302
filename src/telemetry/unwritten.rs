//! The files whose last write has failed, for `serf status`. Each is named by its content.

use crate::model::Lock;

static CONTENTS: Lock<Vec<&'static str>> = Lock::new(Vec::new());

pub(crate) fn record(content: &'static str, has_failed: bool) {
    let mut contents = CONTENTS.lock();
    contents.retain(|known| *known != content);
    contents.extend(has_failed.then_some(content));
}

#[cfg(feature = "programs")]
pub(crate) fn list() -> Vec<&'static str> {
    CONTENTS.lock().clone()
}
