//! Object locks.
