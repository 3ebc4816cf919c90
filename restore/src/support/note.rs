//! The label of a warning in a plan.

/// What is printed in front of a warning.
pub const WARNING: &str = "WARNING: ";
