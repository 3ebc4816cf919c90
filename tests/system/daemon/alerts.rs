//! Alerts of a running agent at their receivers.
