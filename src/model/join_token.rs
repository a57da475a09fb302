//! Recognises the token of `serf init -join` in places where an address is expected. The token contains the keys of the
//! cluster, and the error for an invalid address quotes that address.

/// Beginning of a token. Base64 follows it.
pub(crate) const TOKEN_PREFIX: &str = "serf1:";
/// Minimum number of base64 characters after the prefix. With fewer, the text can be a host `serf1` and its port.
const MIN_TOKEN_CHARS: usize = 16;

pub(crate) fn contains_token(text: &str) -> bool {
    let is_base64 = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/".contains(byte);
    text.split(TOKEN_PREFIX).skip(1).any(|rest| rest.bytes().take_while(is_base64).count() >= MIN_TOKEN_CHARS)
}

/// Returns the address unchanged, unless it contains a token. The replacement is an invalid address, like the token.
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
