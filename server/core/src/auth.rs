//! Users, roles and permissions.
//!
//! A pure state machine. Changes of users and roles are entries of the raft log. [`Auth::apply`]
//! returns the response and the changes to store, and the buckets `auth`, `authUsers` and
//! `authRoles` get the same bytes as from etcd. Each such change raises the auth revision. A
//! request that was authorized at an earlier revision is refused when it is applied, and the client
//! has to send it again.
//!
//! Invariants:
//! - The same entries lead to the same state on all members: no clock and no randomness is used.
//! - A user's merged ranges ([`spans`]) match the current roles: each change drops the merged
//!   ranges of all affected users.
//! - Passwords and their hashes are never printed, and are wiped from memory when they are dropped.
//!
//! How the server uses it:
//! - Identity: the token in the metadata ([`token::METADATA`]), either a simple one, looked up
//!   after its index is applied, or a signed one. Without a token, the client certificate
//!   ([`Auth::certificate_identity`]). Otherwise the request is anonymous. While authentication is
//!   off, tokens are ignored and all requests are anonymous.
//! - A read that does not go through the log: [`Auth::check_range`] or [`Auth::check_txn`], then
//!   the read, then [`Auth::check_fresh`].
//! - An entry: its header carries user and auth revision, which form its [`Identity`] at apply.
//!   [`Auth::apply`] handles entries for users and roles. For all others etcd checks first the
//!   alarms, then [`Auth::check_operation`], then the quota.
//! - A login: [`Auth::login_check`], then the entry without the password, then the token at apply.

mod apply;
mod check;
mod error;
pub mod jwt;
pub mod options;
pub mod password;
mod roles;
mod spans;
pub mod token;
mod users;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;

use holdfast_api::authpb;
use prost::Message;
use zeroize::{Zeroize, Zeroizing};

use crate::buckets::{AUTH, AUTH_ROLES, AUTH_USERS};
use crate::change::BucketChange;
pub use apply::{Answer, Applied, LoggedOut};
pub use check::Access;
pub use error::{AuthError, RestoreError};
use spans::Spans;

/// The user that every cluster with authentication has.
pub(crate) const ROOT_USER: &[u8] = b"root";
/// The role with all permissions.
pub(crate) const ROOT_ROLE: &[u8] = b"root";
/// Key in the bucket `auth`: one byte, 1 if authentication is on.
const ENABLED_KEY: &[u8] = b"authEnabled";
/// Key in the bucket `auth`: the auth revision, 8 bytes big-endian.
const REVISION_KEY: &[u8] = b"authRevision";

/// The name of a user or a role: any bytes, like Go's strings.
pub type Name = Vec<u8>;

/// Users and roles, and whether authentication is on.
#[derive(Debug)]
pub struct Auth {
    enabled: bool,
    revision: u64,
    users: BTreeMap<Name, User>,
    roles: BTreeMap<Name, Role>,
}

/// The user that a request acts as, and the auth revision at which this was determined. The default
/// is an anonymous request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identity {
    /// The user's name.
    pub user: Name,
    /// The auth revision; 0 for an anonymous request.
    pub revision: u64,
}

/// A user.
#[derive(Default)]
struct User {
    /// A bcrypt hash; empty if the user has no password.
    password_hash: Zeroizing<Vec<u8>>,
    /// Sorted.
    roles: Vec<Name>,
    options: Option<authpb::UserAddOptions>,
    /// The ranges that its roles grant together. Computed at the first check.
    merged: OnceLock<Merged>,
}

/// A role's permissions in stored order: sorted by key.
#[derive(Debug, Default)]
struct Role {
    permissions: Vec<authpb::Permission>,
}

#[derive(Debug)]
struct Merged {
    read: Spans,
    write: Spans,
}

impl Auth {
    /// Reads the buckets `auth`, `authUsers` and `authRoles`. Also returns the changes that a new
    /// database needs: an auth revision of 1.
    ///
    /// # Errors
    /// An entry cannot be read.
    pub fn restore<'a, E>(
        auth: E,
        users: E,
        roles: E,
    ) -> Result<(Self, Vec<BucketChange>), RestoreError>
    where
        E: IntoIterator<Item = (&'a [u8], &'a [u8])>,
    {
        let mut out =
            Auth { enabled: false, revision: 0, users: BTreeMap::new(), roles: BTreeMap::new() };
        for (key, value) in auth {
            match key {
                ENABLED_KEY => out.enabled = value == [1],
                REVISION_KEY => out.revision = revision_from(value)?,
                _ => {}
            }
        }
        for (key, value) in users {
            let stored = authpb::User::decode(value)
                .map_err(|source| RestoreError::damaged(AUTH_USERS, key, source))?;
            let name = name_of(AUTH_USERS, key, &stored.name)?;
            out.users.insert(name, User::from_stored(stored));
        }
        for (key, value) in roles {
            let stored = authpb::Role::decode(value)
                .map_err(|source| RestoreError::damaged(AUTH_ROLES, key, source))?;
            let name = name_of(AUTH_ROLES, key, &stored.name)?;
            out.roles.insert(name, Role { permissions: stored.key_permission });
        }
        let changes = if out.revision == 0 { vec![out.next_revision()] } else { Vec::new() };
        Ok((out, changes))
    }

    /// The state of a new cluster: no users, no roles, authentication off, revision 1.
    pub fn new() -> (Self, Vec<BucketChange>) {
        let mut out =
            Auth { enabled: false, revision: 0, users: BTreeMap::new(), roles: BTreeMap::new() };
        let change = out.next_revision();
        (out, vec![change])
    }

    /// Whether authentication is on.
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// The auth revision.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The identity from a client certificate: its common name, whether or not such a user exists.
    /// Use it only with `--client-cert-auth`, if the request carries no token, and never for
    /// requests of the JSON gateway (those with the metadata `grpcgateway-accept`), since their
    /// certificate is the gateway's own.
    pub fn certificate_identity(&self, common_name: &str) -> Identity {
        Identity { user: common_name.into(), revision: self.revision }
    }

    /// The identity for a simple token: its user, at the current auth revision.
    pub fn token_identity(&self, user: &[u8]) -> Identity {
        Identity { user: user.to_owned(), revision: self.revision }
    }

    /// The identity of the server's own proposals, such as revoking an expired lease: root, or
    /// anonymous while authentication is off.
    pub fn server_identity(&self) -> Identity {
        match self.enabled {
            true => Identity { user: ROOT_USER.to_owned(), revision: self.revision },
            false => Identity::default(),
        }
    }

    /// The users of `before` who no longer exist or have another password, or all of them if
    /// authentication is off: for a member that has skipped the entries between the two states.
    pub fn logged_out_since(&self, before: &Auth) -> Vec<LoggedOut> {
        if !self.enabled {
            return vec![LoggedOut::Everybody];
        }
        let has_changed = |(name, old): &(&Name, &User)| {
            self.users.get(*name).is_none_or(|new| new.password_hash != old.password_hash)
        };
        let changed = before.users.iter().filter(has_changed);
        changed.map(|(name, _)| LoggedOut::User(name.clone())).collect()
    }

    /// Raises the revision.
    fn next_revision(&mut self) -> BucketChange {
        self.revision += 1;
        BucketChange::put(AUTH, REVISION_KEY, self.revision.to_be_bytes())
    }

    fn store_enabled(&self) -> BucketChange {
        BucketChange::put(AUTH, ENABLED_KEY, [u8::from(self.enabled)])
    }

    fn store_user(&self, name: &[u8]) -> Option<BucketChange> {
        let user = self.users.get(name)?;
        let mut stored = authpb::User {
            name: name.to_vec(),
            password: user.password_hash.to_vec(),
            roles: user.roles.clone(),
            options: user.options,
        };
        let value = stored.encode_to_vec();
        stored.password.zeroize();
        Some(BucketChange::put(AUTH_USERS, name, value))
    }

    fn store_role(&self, name: &[u8]) -> Option<BucketChange> {
        let key_permission = self.roles.get(name)?.permissions.clone();
        let stored = authpb::Role { name: name.to_vec(), key_permission };
        Some(BucketChange::put(AUTH_ROLES, name, stored.encode_to_vec()))
    }
}

impl User {
    fn from_stored(stored: authpb::User) -> Self {
        User {
            password_hash: Zeroizing::new(stored.password),
            roles: stored.roles,
            options: stored.options,
            merged: OnceLock::new(),
        }
    }

    fn has_role(&self, role: &[u8]) -> bool {
        self.roles.iter().any(|own| own == role)
    }

    fn has_no_password(&self) -> bool {
        self.options.is_some_and(|options| options.no_password)
    }
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("roles", &self.roles).finish_non_exhaustive()
    }
}

/// The name stored in an entry. It must be equal to the entry's key.
fn name_of(bucket: &[u8], key: &[u8], name: &[u8]) -> Result<Name, RestoreError> {
    if name == key { Ok(name.to_vec()) } else { Err(RestoreError::misplaced(bucket, key)) }
}

fn revision_from(value: &[u8]) -> Result<u64, RestoreError> {
    let bytes: Result<[u8; 8], _> = value.try_into();
    bytes.map(u64::from_be_bytes).map_err(|_| RestoreError::Revision { len: value.len() })
}

#[cfg(test)]
mod tests;
