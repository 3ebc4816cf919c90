//! A running agent takes a changed configuration and renewed credentials.
