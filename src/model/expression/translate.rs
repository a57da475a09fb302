//! Translation of regular expressions from the syntax of Go to that of `regex-lite`.
//!
//! Most syntax is the same in both. Syntax that neither supports is passed on, so that the engine rejects it. These are
//! the differences:
//!
//! * `\pL`, `\p{Lu}`, `\P…` are replaced by sets of characters. With `(?i)`, each letter is replaced by the set of its
//!   case variants.
//! * `\Q…\E`, escaped characters and punctuation are replaced by numeric escapes. This keeps characters literal that
//!   have a special meaning inside a set in Rust but not in Go, as in `[a[b]` and `[a&&b]`.
//! * `{` is a literal character unless it starts a valid repetition.
//! * Groups are not captured, because only the match as a whole matters.
//!
//! Error messages have the same text as in Go, if Go has a corresponding message.

use super::unicode::{add_case_variants, case_variants, chars_in_category};
use crate::model::problem::{Problem, problem};

/// Maximum total number of Unicode classes and case-insensitive ranges in the expressions of one query. Each costs up
/// to 13 kB of memory and 0.1 ms to compile.
pub(super) const MAX_CLASSES: usize = 32;

/// Maximum count in a repetition such as `{2,3}`, as in Go.
const MAX_REPEAT: u32 = 1000;

/// Names that are valid in classes such as `[:alpha:]`.
const NAMED_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space",
    "upper", "word", "xdigit",
];

/// Character ranges that `\S` matches in Go.
const NOT_SPACE: [(char, char); 4] = [('\0', '\x08'), ('\x0B', '\x0B'), ('\x0E', '\x1F'), ('!', char::MAX)];

/// Translates an expression from Go's syntax. `classes` is the maximum number of Unicode classes that it may contain.
pub(super) fn translate_from_go(expression: &str, classes: usize) -> Result<String, Problem> {
    let mut translator = Translator {
        rest: expression,
        out: String::new(),
        fold: false,
        outer: Vec::new(),
        repeated: false,
        classes,
    };
    while let Some(c) = translator.next() {
        translator.translate_item(c)?;
    }
    Ok(translator.out)
}

fn invalid_range_error(part: impl std::fmt::Display) -> Problem {
    problem!("invalid character class range: `{part}`")
}

struct Translator<'a> {
    /// Remaining input.
    rest: &'a str,
    out: String,
    /// Whether matching is case-insensitive at the current position.
    fold: bool,
    /// Stack of the `fold` values saved at the start of each open group. A value is restored when its group ends.
    outer: Vec<bool>,
    /// Whether the previous item was a repetition.
    repeated: bool,
    /// Number of Unicode classes that are still permitted.
    classes: usize,
}

impl<'a> Translator<'a> {
    fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let c = chars.next()?;
        self.rest = chars.as_str();
        Some(c)
    }

    fn consume_prefix(&mut self, wanted: &str) -> bool {
        let rest = self.rest.strip_prefix(wanted);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Returns the input consumed since `before` was saved. `before` is an earlier value of `self.rest`.
    fn input_consumed_since(&self, before: &'a str) -> &'a str {
        before.get(..before.len() - self.rest.len()).unwrap_or_default()
    }

    /// Translates the item that begins with the character `c`, which has been read already.
    fn translate_item(&mut self, c: char) -> Result<(), Problem> {
        let repeated = std::mem::take(&mut self.repeated);
        match c {
            '\\' => return self.translate_escape(),
            '[' => return self.translate_bracket_set(),
            '(' => return self.translate_group(),
            ')' => {
                // An unmatched `)` is passed through, because the regex engine rejects it.
                self.fold = self.outer.pop().unwrap_or(self.fold);
                self.out.push(')');
            }
            '*' | '+' | '?' => return self.write_repetition(&c.to_string(), repeated),
            '{' => match self.parse_counted_repetition()? {
                Some(counted) => return self.write_repetition(&counted, repeated),
                None => self.write_literal('{'),
            },
            '^' | '$' | '.' | '|' => self.out.push(c),
            _ => self.write_literal(c),
        }
        Ok(())
    }

    /// Writes a literal character. If matching is case-insensitive, writes a set of all its case variants instead.
    fn write_literal(&mut self, c: char) {
        if self.fold && case_variants(c).next().is_some() {
            self.out.push('[');
            case_variants(c).for_each(|c| self.write_escaped_char(c));
            self.out.push(']');
        } else {
            self.write_escaped_char(c);
        }
    }

    /// Writes a literal character. ASCII characters other than letters and digits are escaped.
    fn write_escaped_char(&mut self, c: char) {
        if c.is_ascii() && !c.is_ascii_alphanumeric() {
            self.out.push_str(&format!("\\x{{{:X}}}", u32::from(c)))
        } else {
            self.out.push(c)
        }
    }

    /// Writes the ranges of a set, without its brackets.
    fn write_char_set(&mut self, set: &[(char, char)]) {
        for (first, last) in set {
            self.write_escaped_char(*first);
            self.out.push('-');
            self.write_escaped_char(*last);
        }
    }

    fn translate_escape(&mut self) -> Result<(), Problem> {
        if self.consume_prefix("Q") {
            let (quoted, rest) = self.rest.split_once("\\E").unwrap_or((self.rest, ""));
            self.rest = rest;
            quoted.chars().for_each(|c| self.write_literal(c));
            return Ok(());
        }
        if let Some(same) = ["A", "b", "B", "z"].into_iter().find(|same| self.consume_prefix(same)) {
            self.out.extend(["\\", same]);
            return Ok(());
        }
        let start = self.out.len();
        self.out.push('[');
        if self.translate_character_class()? {
            self.out.push(']');
        } else {
            self.out.truncate(start);
            let c = self.parse_escaped_char()?;
            self.write_literal(c);
        }
        Ok(())
    }

    /// Translates a class such as `\d` or `\pL`, whose backslash has been read. Returns `false` if the backslash does
    /// not begin such a class.
    fn translate_character_class(&mut self) -> Result<bool, Problem> {
        let before = self.rest;
        match self.next() {
            Some(c @ ('d' | 'D' | 'w' | 'W')) => self.out.extend(['\\', c]),
            // Spell out `\s`, because it includes the vertical tab in `regex-lite` but not in Go.
            Some('s') => self.write_char_set(&[('\t', '\n'), ('\x0C', '\r'), (' ', ' ')]),
            Some('S') => self.write_char_set(&NOT_SPACE),
            Some(c @ ('p' | 'P')) => {
                self.count_unicode_class()?;
                let name = match self.rest.strip_prefix('{').map(|rest| rest.split_once('}')) {
                    Some(Some((name, rest))) => {
                        self.rest = rest;
                        name
                    }
                    Some(None) => return Err(invalid_range_error(format!("\\{before}"))),
                    None => {
                        let letter = self.rest;
                        self.next();
                        self.input_consumed_since(letter)
                    }
                };
                let (name, others) = name.strip_prefix('^').map_or((name, false), |name| (name, true));
                let set = chars_in_category(name, others != (c == 'P'));
                let mut set = set
                    .ok_or_else(|| invalid_range_error(format!("\\{}", self.input_consumed_since(before))))?;
                if self.fold {
                    add_case_variants(&mut set);
                }
                self.write_char_set(&set);
            }
            _ => {
                self.rest = before;
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn count_unicode_class(&mut self) -> Result<(), Problem> {
        let left = self.classes.checked_sub(1);
        self.classes = left.ok_or("it has too many Unicode character classes")?;
        Ok(())
    }

    /// Returns the character that an escape sequence stands for. The backslash has been read already.
    fn parse_escaped_char(&mut self) -> Result<char, Problem> {
        let before = self.rest;
        let c = match self.next() {
            Some('a') => Some('\x07'),
            Some('f') => Some('\x0C'),
            Some('n') => Some('\n'),
            Some('r') => Some('\r'),
            Some('t') => Some('\t'),
            Some('v') => Some('\x0B'),
            Some('x') => self.parse_hex_escape(),
            Some(first @ '0'..='7') => {
                // A single digit other than 0 is a backreference, which Go does not support.
                let digits = before.bytes().take(3).take_while(|b| (b'0'..=b'7').contains(b)).count();
                let (number, rest) = before.split_at(digits);
                self.rest = rest;
                let refers = digits == 1 && first != '0';
                u32::from_str_radix(number, 8).ok().filter(|_| !refers).and_then(char::from_u32)
            }
            Some(c) if c.is_ascii() && !c.is_ascii_alphanumeric() => Some(c),
            Some(_) | None => None,
        };
        c.ok_or_else(|| problem!("invalid escape sequence: `\\{}`", self.input_consumed_since(before)))
    }

    fn parse_hex_escape(&mut self) -> Option<char> {
        let (digits, rest) = match self.rest.strip_prefix('{') {
            Some(rest) => rest.split_once('}')?,
            None => self.rest.split_at_checked(2)?,
        };
        self.rest = rest;
        let valid = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_hexdigit());
        u32::from_str_radix(digits, 16).ok().filter(|_| valid).and_then(char::from_u32)
    }

    /// Translates a set in brackets. The opening bracket has been read already.
    fn translate_bracket_set(&mut self) -> Result<(), Problem> {
        let before = self.rest;
        let no_end = || format!("missing closing ]: `[{before}`");
        self.out.push('[');
        if self.consume_prefix("^") {
            self.out.push('^');
        }
        let mut first = true;
        while first || !self.consume_prefix("]") {
            first = false;
            let item = self.rest;
            if self.translate_posix_class()?
                || self.consume_prefix("\\") && self.translate_character_class()?
            {
                continue;
            }
            self.rest = item;
            let low = self.parse_set_member().ok_or_else(no_end)??;
            let is_range = self.rest.starts_with('-') && !self.rest.starts_with("-]") && self.rest != "-";
            let high = if is_range && self.consume_prefix("-") {
                self.parse_set_member().ok_or_else(no_end)??
            } else {
                low
            };
            if high < low {
                return Err(invalid_range_error(self.input_consumed_since(item)));
            }
            let mut set = vec![(low, high)];
            if self.fold && low == high {
                set.extend(case_variants(low).map(|c| (c, c)));
            } else if self.fold {
                self.count_unicode_class()?;
                add_case_variants(&mut set);
            }
            self.write_char_set(&set);
        }
        self.out.push(']');
        Ok(())
    }

    /// Returns the next character of a set, or `None` at the end of the expression.
    fn parse_set_member(&mut self) -> Option<Result<char, Problem>> {
        match self.next()? {
            '\\' => Some(self.parse_escaped_char()),
            c => Some(Ok(c)),
        }
    }

    /// Translates a class such as `[:alpha:]` inside a set. Returns `false` if the input does not continue with such a
    /// class.
    fn translate_posix_class(&mut self) -> Result<bool, Problem> {
        let Some((name, rest)) = self.rest.strip_prefix("[:").and_then(|rest| rest.split_once(":]")) else {
            return Ok(false);
        };
        if !NAMED_CLASSES.contains(&name.trim_prefix('^')) {
            return Err(invalid_range_error(format!("[:{name}:]")));
        }
        self.rest = rest;
        self.out.push_str(&format!("[:{name}:]"));
        Ok(true)
    }

    /// Translates a group or flags. The opening parenthesis has been read already.
    fn translate_group(&mut self) -> Result<(), Problem> {
        let before = self.rest;
        let unsupported = |part: &str| problem!("invalid or unsupported Perl syntax: `({part}`");
        if !self.consume_prefix("?") {
            self.open_group("(?:");
            return Ok(());
        }
        if self.consume_prefix("P<") || self.consume_prefix("<") {
            let (name, rest) = self.rest.split_once('>').unwrap_or_default();
            if name.is_empty() || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_') {
                return Err(unsupported(before));
            }
            self.rest = rest;
            self.open_group("(?:");
            return Ok(());
        }
        let end = self.rest.find(|c| !"imsU-".contains(c)).unwrap_or(self.rest.len());
        let (flags, rest) = self.rest.split_at(end);
        self.rest = rest;
        let (on, off) = flags.split_once('-').unwrap_or((flags, ""));
        let fold = (self.fold || on.contains('i')) && !off.contains('i');
        match self.next() {
            Some(':') => self.open_group(&format!("(?{flags}:")),
            Some(')') => self.out.push_str(&format!("(?{flags})")),
            _ => return Err(unsupported(self.input_consumed_since(before))),
        }
        self.fold = fold;
        Ok(())
    }

    fn open_group(&mut self, head: &str) {
        self.outer.push(self.fold);
        self.out.push_str(head);
    }

    /// Writes a repetition operator, including the trailing `?` of a lazy repetition.
    fn write_repetition(&mut self, operator: &str, repeated: bool) -> Result<(), Problem> {
        if repeated {
            return Err(problem!("invalid nested repetition operator: `{operator}`"));
        }
        self.out.push_str(operator);
        if self.consume_prefix("?") {
            self.out.push('?');
        }
        self.repeated = true;
        Ok(())
    }

    /// Returns a counted repetition such as `{2}`, `{2,}` or `{2,3}`, or `None` if the text has a different
    /// syntax. The opening brace has already been read.
    fn parse_counted_repetition(&mut self) -> Result<Option<String>, Problem> {
        let Some((inside, rest)) = self.rest.split_once('}') else { return Ok(None) };
        let (low, high) = inside.split_once(',').unwrap_or((inside, ""));
        let is_number = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
        if low.is_empty() || !is_number(low) || !is_number(high) {
            return Ok(None);
        }
        let is_too_large =
            |text: &&str| !text.is_empty() && !text.parse().is_ok_and(|n: u32| n <= MAX_REPEAT);
        if [low, high].iter().any(is_too_large) {
            return Err(problem!("invalid repeat count: `{{{inside}}}`"));
        }
        self.rest = rest;
        Ok(Some(format!("{{{inside}}}")))
    }
}
