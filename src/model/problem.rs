//! Error type for errors that are only reported, and never matched on.

use std::fmt::{self, Display};

/// An error that is only printed, logged, or passed on to a user.
///
/// The text of a problem cannot be searched or compared with a string, so rewording a message cannot change the
/// program's behaviour. Use an enum instead for errors that callers need to tell apart.
#[derive(Clone, PartialEq, Eq)]
pub struct Problem(String);

impl Problem {
    /// Returns a problem with the text of another error.
    pub fn new(cause: impl Display) -> Problem {
        Problem(cause.to_string())
    }
}

impl Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl std::error::Error for Problem {}

impl From<String> for Problem {
    fn from(text: String) -> Problem {
        Problem(text)
    }
}

impl From<&str> for Problem {
    fn from(text: &str) -> Problem {
        Problem(text.into())
    }
}

/// Exposes the error text only in tests, so that production code cannot depend on its wording.
#[cfg(test)]
impl std::ops::Deref for Problem {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
impl PartialEq<&str> for Problem {
    fn eq(&self, text: &&str) -> bool {
        self.0 == *text
    }
}

/// Creates a [`Problem`] from the arguments of `format!`.
macro_rules! problem {
    ($($argument:tt)*) => {
        $crate::model::problem::Problem::from(format!($($argument)*))
    };
}
pub(crate) use problem;

/// Extension trait that prefixes an error with a description of the failed operation.
pub trait Context<T> {
    /// Converts the error to a [`Problem`] with the text `WHAT: CAUSE`.
    fn context(self, what: impl Display) -> Result<T, Problem>;
}

impl<T, E: Display> Context<T> for Result<T, E> {
    fn context(self, what: impl Display) -> Result<T, Problem> {
        self.map_err(|cause| problem!("{what}: {cause}"))
    }
}
