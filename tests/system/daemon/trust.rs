//! What commands on a trusted machine believe of a vault.
