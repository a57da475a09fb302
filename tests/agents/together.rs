//! All features together on five hosts of `serf init`, under random actions of an operator and random faults. Features
//! that pass their own tests can still rely on something that another one loses in a restart.
//!
//! A round has some seconds of disorder. Then all faults end, and the `laws` are checked.

mod cluster;
mod disorder;
mod laws;
mod release;
