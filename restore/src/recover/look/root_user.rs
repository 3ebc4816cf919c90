//! Switches authentication on in a member that has not started yet.

use std::path::Path;
use std::sync::Arc;

use holdfast_api::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserGrantRoleRequest, InternalRaftRequest,
};
use holdfast_bolt::{Store, StoreOptions};
use holdfast_core::auth::password::{SALT_LEN, hash_password_change};
use holdfast_core::auth::{Auth, AuthError, Identity};
use holdfast_core::backend::{Backend, BoltBase};
use holdfast_core::buckets::{AUTH, AUTH_ROLES, AUTH_USERS};
use holdfast_core::datadir;

use crate::recover::{RecoverError, failed};

/// Gives the user `root` this password and the role `root`, unless authentication is on.
///
/// # Errors
/// The database cannot be written, or the password is too long.
pub fn enable_authentication(
    dir: &Path,
    password: &[u8],
    (cost, salt): (u32, [u8; SALT_LEN]),
) -> Result<(), RecoverError> {
    let store =
        Store::open_path(&datadir::db_path(dir), StoreOptions::default()).map_err(failed)?;
    let backend = Backend::new(Box::new(BoltBase::new(Arc::new(store)))).map_err(failed)?;
    let mut stored = Vec::new();
    for bucket in [AUTH, AUTH_USERS, AUTH_ROLES] {
        backend.create_bucket(bucket);
        stored.push(backend.latest().entries(bucket).map_err(failed)?);
    }
    let entries = |at: usize| stored[at].iter().map(|(key, value)| (&key[..], &value[..]));
    let (mut auth, first) = Auth::restore(entries(0), entries(1), entries(2)).map_err(failed)?;
    if auth.is_enabled() {
        return Ok(());
    }
    backend.change(first);
    let root = || b"root".to_vec();
    let mut change = AuthUserChangePasswordRequest {
        name: root(),
        password: password.to_vec(),
        ..Default::default()
    };
    hash_password_change(&mut change, cost, salt).map_err(failed)?;
    let add = AuthUserAddRequest {
        name: root(),
        hashed_password: change.hashed_password.clone(),
        ..Default::default()
    };
    let grant = AuthUserGrantRoleRequest { user: root(), role: root() };
    let none = InternalRaftRequest::default;
    for request in [
        InternalRaftRequest { auth_user_add: Some(add), ..none() },
        InternalRaftRequest { auth_user_change_password: Some(change), ..none() },
        InternalRaftRequest { auth_role_add: Some(AuthRoleAddRequest { name: root() }), ..none() },
        InternalRaftRequest { auth_user_grant_role: Some(grant), ..none() },
        InternalRaftRequest { auth_enable: Some(AuthEnableRequest {}), ..none() },
    ] {
        match auth.apply(&Identity::default(), &request) {
            Some(Err(AuthError::UserAlreadyExists | AuthError::RoleAlreadyExists)) | None => {}
            Some(applied) => backend.change(applied.map_err(failed)?.changes),
        }
    }
    backend.publish();
    backend.commit().map_err(failed)
}
