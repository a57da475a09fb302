//! Records for the encryption keys of the cluster.

use crate::messaging::keys::KeyReport;
use crate::model::Text;
use crate::model::compact::CollectMap;
use crate::rpc::codec::record;
use std::collections::BTreeMap;

record! {
    /// Request of `install-key`.
    pub InstallKeyCall {
        /// Key in base64.
        "Key" key: String,
    }
    listed "Key"
}

record! {
    /// Request of `use-key`.
    pub UseKeyCall {
        /// Key in base64.
        "Key" key: String,
    }
    listed "Key"
}

record! {
    /// Request of `remove-key`.
    pub RemoveKeyCall {
        /// Key in base64.
        "Key" key: String,
    }
    listed "Key"
}

record! {
    /// Request of `list-keys`.
    pub ListKeysCall;
}

record! {
    /// Summary of the members' responses, sent in reply to `install-key`, `use-key`, `remove-key` and `list-keys`.
    pub KeyResponse {
        /// Number of members that have each key. Only for `list-keys`.
        "Keys" keys: Option<BTreeMap<String, i64>>,
        /// Error messages and other notes from members, keyed by member name.
        "Messages" messages: BTreeMap<Text, Text>,
        /// Number of members that reported an error.
        "NumErr" num_err: i64,
        /// Number of members in the cluster.
        "NumNodes" num_nodes: i64,
        /// Number of members that responded.
        "NumResp" num_resp: i64,
        /// Number of members that encrypt with each key. Only for `list-keys`. HashiCorp's agents do not send this
        /// field, and their clients ignore it.
        "PrimaryKeys" primary_keys: Option<BTreeMap<String, i64>>,
    }
}

impl From<KeyReport> for KeyResponse {
    fn from(report: KeyReport) -> KeyResponse {
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let counts = |keys: BTreeMap<String, usize>| {
            report.listing.then(|| keys.into_iter().map(|(key, count)| (key, number(count))).collect_map())
        };
        KeyResponse {
            keys: counts(report.keys),
            messages: report.messages,
            num_err: number(report.errors),
            num_nodes: number(report.nodes),
            num_resp: number(report.responses),
            primary_keys: counts(report.primary_keys),
        }
    }
}
