//! The law of restarts: a clean restart of an agent changes nothing but time. Each module runs an operation with a
//! restart at each of its steps, and shows that the law fails if a host forgets one of the pieces that it stores.

mod drains;
mod elections;
mod keys;
mod members;
mod rollouts;
