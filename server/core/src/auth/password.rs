//! Passwords: they are hashed before the request is proposed, and compared without holding a lock.
//!
//! A bcrypt hash takes tens of milliseconds on purpose, so neither the apply thread nor a lock
//! holder computes one. Hashes have the format of Go's bcrypt (`$2a$`).

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bcrypt::Version;
use holdfast_api::etcdserverpb::{AuthUserAddRequest, AuthUserChangePasswordRequest};
use sha2::{Digest, Sha256};
use zeroize::{Zeroize, Zeroizing};

use super::{Auth, AuthError};

/// The cost if `--bcrypt-cost` is not given: 2^10 rounds.
pub(crate) const DEFAULT_COST: u32 = 10;
/// The costs that bcrypt accepts.
const COSTS: std::ops::RangeInclusive<u32> = 4..=31;
/// Longest password in bytes: bcrypt ignores what follows.
const MAX_LEN: usize = 72;
/// Bytes of a salt.
pub const SALT_LEN: usize = 16;

/// The cost to use: the given one, or the default if that is out of range.
pub(crate) fn effective_cost(given: u32) -> u32 {
    if COSTS.contains(&given) { given } else { DEFAULT_COST }
}

/// Hashes a password.
///
/// # Errors
/// The password is longer than 72 bytes.
pub fn hash(plain: &[u8], cost: u32, salt: [u8; SALT_LEN]) -> Result<Zeroizing<String>, AuthError> {
    if plain.len() > MAX_LEN {
        return Err(AuthError::PasswordTooLong);
    }
    let parts = bcrypt::hash_with_salt(plain, effective_cost(cost), salt);
    // The cost is valid here, and no other error can occur.
    let parts = parts.map_err(|_| AuthError::PasswordTooLong)?;
    Ok(Zeroizing::new(parts.format_for_version(Version::TwoA)))
}

/// Replaces the password in a request to add a user with its hash, so that no password gets into
/// the log. `salt` has to be random.
///
/// # Errors
/// As [`hash`].
pub fn hash_user_add_password(
    request: &mut AuthUserAddRequest,
    cost: u32,
    salt: [u8; SALT_LEN],
) -> Result<(), AuthError> {
    if request.options.is_some_and(|options| options.no_password) {
        return Ok(());
    }
    request.hashed_password = take_and_hash(&mut request.password, cost, salt)?;
    Ok(())
}

/// Replaces the password in a request to change it with its hash. If the password is empty, the
/// request's own hash stays.
///
/// # Errors
/// As [`hash`].
pub fn hash_password_change(
    request: &mut AuthUserChangePasswordRequest,
    cost: u32,
    salt: [u8; SALT_LEN],
) -> Result<(), AuthError> {
    if !request.password.is_empty() {
        request.hashed_password = take_and_hash(&mut request.password, cost, salt)?;
    }
    Ok(())
}

/// Hashes a password and returns the hash in base64. The password is wiped.
fn take_and_hash(
    plain: &mut Vec<u8>,
    cost: u32,
    salt: [u8; SALT_LEN],
) -> Result<Vec<u8>, AuthError> {
    let mut plain = Zeroizing::new(std::mem::take(plain));
    let hashed = hash(&plain, cost, salt)?;
    plain.zeroize();
    Ok(STANDARD.encode(hashed.as_bytes()).into())
}

/// A salt that is the same on all members, for entries of etcd 3.4 and older that carry a password.
pub(super) fn derived_salt(user: &[u8], revision: u64) -> [u8; SALT_LEN] {
    let mut digest = Sha256::new();
    digest.update(revision.to_be_bytes());
    digest.update(user);
    let mut salt = [0; SALT_LEN];
    for (to, from) in salt.iter_mut().zip(digest.finalize()) {
        *to = from;
    }
    salt
}

/// A user's password hash and the auth revision at which it was read. It can be compared without
/// holding a lock.
pub struct LoginCheck {
    hash: Zeroizing<Vec<u8>>,
    revision: u64,
}

impl Auth {
    /// The hash to check a login against, before the login is proposed. If the auth revision at
    /// apply differs from the one that [`LoginCheck::verify`] returned, check again: the password
    /// may have been changed.
    ///
    /// # Errors
    /// Authentication is off, or the user does not exist or has no password.
    pub fn login_check(&self, user: &[u8]) -> Result<LoginCheck, AuthError> {
        if !self.enabled {
            return Err(AuthError::NotEnabled);
        }
        let user = self.users.get(user).ok_or(AuthError::AuthFailed)?;
        if user.has_no_password() {
            return Err(AuthError::NoPasswordUser);
        }
        Ok(LoginCheck { hash: user.password_hash.clone(), revision: self.revision })
    }
}

impl LoginCheck {
    /// Compares a password. Returns the auth revision at which the hash was read. Takes tens of
    /// milliseconds. The caller has to wipe the password.
    ///
    /// # Errors
    /// The password is wrong.
    pub fn verify(&self, plain: &[u8]) -> Result<u64, AuthError> {
        let hash = std::str::from_utf8(&self.hash).map_err(|_| AuthError::AuthFailed)?;
        match bcrypt::verify(plain, hash) {
            Ok(true) => Ok(self.revision),
            _ => Err(AuthError::AuthFailed),
        }
    }
}

impl fmt::Debug for LoginCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoginCheck").field("revision", &self.revision).finish_non_exhaustive()
    }
}
