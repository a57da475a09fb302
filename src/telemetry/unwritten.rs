//! Tracks the files whose most recent write has failed, so that `serf status` can report them. A file is identified by
//! a description of its content, such as "snapshot", and not by its path.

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
