//! A broken rule.

/// Why a sequence failed.
pub(crate) struct Failure {
    /// What went wrong, without names and numbers. A shorter sequence must fail with the same.
    pub(crate) rule: String,
    /// The evidence.
    pub(crate) detail: String,
}

pub(crate) type Checked<T = ()> = Result<T, Failure>;

pub(crate) fn fail<T>(rule: impl Into<String>, detail: impl Into<String>) -> Checked<T> {
    Err(Failure { rule: rule.into(), detail: detail.into() })
}
