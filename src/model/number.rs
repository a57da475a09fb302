//! Integers in the syntax of Go's flags: `4`, `0x4`, `0o4`, `04`, `0b100`, `1_000`.

/// Prefixes of numbers that are not decimal, each with its radix.
const PREFIXES: [(&str, u32); 4] = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8)];

/// Parses an integer like Go's `strconv.ParseInt` with base 0. Returns `None` if the text is invalid or the number too
/// large.
pub fn parse_number(text: &str) -> Option<i64> {
    let digits = text.trim_prefix(['-', '+']).to_ascii_lowercase();
    let prefixed = PREFIXES.iter().find_map(|(prefix, radix)| Some((*radix, digits.strip_prefix(prefix)?)));
    let (radix, rest) = match prefixed.filter(|_| digits != "0") {
        Some((radix, rest)) => (radix, rest.trim_prefix('_')),
        None => (10, &*digits),
    };
    // An underscore must be between two digits, or between the prefix and a digit.
    let separated = |part: &str| !part.is_empty() && part.chars().all(|c| c.is_digit(radix));
    if !rest.split('_').all(separated) {
        return None;
    }
    let number = i128::from_str_radix(&rest.replace('_', ""), radix).ok()?;
    i64::try_from(if text.starts_with('-') { -number } else { number }).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parses_the_same_numbers_as_go() {
        for (text, number) in [
            ("0", 0),
            ("4", 4),
            ("+4", 4),
            ("-4", -4),
            ("0x4", 4),
            ("-0X1f", -31),
            ("0b100", 4),
            ("0o17", 15),
            ("017", 15),
            ("0_4", 4),
            ("0x_f", 15),
            ("1_000", 1000),
            ("9223372036854775807", i64::MAX),
            ("-9223372036854775808", i64::MIN),
        ] {
            assert_eq!(parse_number(text), Some(number), "{text}");
        }
        for text in [
            "",
            "-",
            "+",
            " 4",
            "4 ",
            "4.0",
            "x",
            "0x",
            "08",
            "0b2",
            "_4",
            "4_",
            "1__0",
            "--4",
            "+-4",
            "0x-4",
            "9223372036854775808",
        ] {
            assert_eq!(parse_number(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn decimal_numbers_round_trip_and_no_text_causes_a_panic(number in any::<i64>(), text in "[-+0-9a-fxob_é]{0,8}") {
            prop_assert_eq!(parse_number(&number.to_string()), Some(number));
            let _ = parse_number(&text);
        }
    }
}
