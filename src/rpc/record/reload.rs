//! Records for a reload of the configuration.

use crate::model::Text;
use crate::rpc::codec::record;

record! {
    /// Request of `reload`.
    pub(crate) ReloadCall;
}

record! {
    /// Body of the reply to `reload`.
    pub(crate) ReloadReply {
        /// Keys of the settings whose new values are in effect.
        "Changed" changed: Vec<Text>,
        /// Keys of the settings whose new values take effect only after a restart.
        "NeedsRestart" needs_restart: Vec<Text>,
        /// Human-readable warnings about the configuration.
        "Warnings" warnings: Vec<Text>,
    }
}
