//! Detects a join token (from `serf init -join`) that was given in place of an address. The token contains the
//! cluster's encryption keys, so it must be hidden before an error message quotes the invalid address.

/// Prefix of a join token. The rest of the token is base64.
pub(crate) const TOKEN_PREFIX: &str = "serf1:";
/// Minimum number of base64 characters after the prefix. A shorter text could be the host name `serf1` followed by a
/// port.
const MIN_TOKEN_CHARS: usize = 16;

pub(crate) fn contains_token(text: &str) -> bool {
    let is_base64 = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/".contains(byte);
    text.split(TOKEN_PREFIX).skip(1).any(|rest| rest.bytes().take_while(is_base64).count() >= MIN_TOKEN_CHARS)
}

/// Returns the address unchanged, or a placeholder if it contains a join token. Like the token, the placeholder is not
/// a valid address, so parsing still fails.
pub(crate) fn hide_token(address: String) -> String {
    if contains_token(&address) { "(a token for serf init -join)".into() } else { address }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_hidden_but_a_host_with_its_prefix_is_not() {
        for token in ["serf1:AAAAAAAA/AAA+AAAAAAA==", " \"serf1:AAAAAAAAAAAAAAAA\"\r"] {
            assert!(!hide_token(token.into()).contains("AAAA"), "{token}");
        }
        for address in ["serf1", "serf1:7946", "my-serf1:7946", "serf1/10.0.0.1:7946", "averylonghostname1"] {
            assert_eq!(hide_token(address.into()), address);
        }
    }
}
