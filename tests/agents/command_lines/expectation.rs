//! Structure of a command line and its expected result.

/// Agent that a command line uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum At {
    /// No agent: `SERF_RPC_ADDR` is an address without a listener.
    Nobody,
    /// Agent without encryption.
    Agent,
    /// Agent with encryption.
    Encrypted,
    /// Agent that requires an auth key.
    Guarded,
    /// Agent that the command line itself starts. Only the success of the start and the warnings are compared,
    /// because the two programs explain errors in different words.
    Start,
}

/// Expected relation between the results of the two programs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Expected {
    /// Same output and exit code.
    Same,
    /// Same exit code, but different output, for the given reason.
    Meant(&'static str),
    /// Different exit code, for the given reason.
    Otherwise(&'static str),
}

/// Command line and its expected result.
pub(super) struct Row {
    pub(super) at: At,
    pub(super) line: &'static str,
    pub(super) expected: Expected,
}

/// Creates a row for which both programs produce the same result.
pub(super) const fn same(at: At, line: &'static str) -> Row {
    Row { at, line, expected: Expected::Same }
}

/// Creates a row for which the programs' output differs intentionally.
pub(super) const fn meant(at: At, line: &'static str, reason: &'static str) -> Row {
    Row { at, line, expected: Expected::Meant(reason) }
}

/// Creates a row for which the programs' exit codes differ intentionally.
pub(super) const fn otherwise(at: At, line: &'static str, reason: &'static str) -> Row {
    Row { at, line, expected: Expected::Otherwise(reason) }
}
