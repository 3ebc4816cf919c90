//! Gives the Kubernetes objects in a vault to `holdfast_kube`, which knows no vault.

pub mod keys;
