//! Tests of users, roles and permissions.

mod fixture;
mod logins;
mod model;
mod operations;

use holdfast_api::authpb::permission::Type;
use holdfast_api::etcdserverpb::*;

use super::*;
use fixture::*;

#[test]
fn enabling_auth_needs_root_and_keeps_the_revision() {
    let mut fixture = AuthFixture::new();
    assert_eq!(fixture.auth.revision(), 1, "a new store starts at 1");
    assert_eq!(fixture.stored.get(AUTH, b"authRevision"), Some(&1u64.to_be_bytes()[..]));
    assert_eq!(fixture.stored.get(AUTH, b"authEnabled"), None);
    assert_eq!(fixture.as_root(enable()), Err(AuthError::RootUserNotExist));
    fixture.as_root(user_add("root")).unwrap();
    assert_eq!(fixture.as_root(enable()), Err(AuthError::RootRoleNotExist));
    assert_eq!(fixture.as_root(disable()).unwrap().changes, [], "it is already off");
    fixture.as_root(grant_role("root", "root")).unwrap();
    fixture.as_root(enable()).unwrap();
    assert_eq!((fixture.auth.revision(), fixture.auth.is_enabled()), (3, true));
    assert_eq!(fixture.as_root(enable()).unwrap().changes, []);
    assert_eq!(fixture.stored.get(AUTH, b"authEnabled"), Some(&[1u8][..]));
    let off = fixture.as_root(disable()).unwrap();
    assert_eq!((fixture.auth.revision(), off.logged_out), (4, LoggedOut::Everybody));
    assert_eq!(fixture.stored.get(AUTH, b"authEnabled"), Some(&[0u8][..]));
}

#[test]
fn root_cannot_be_removed_while_auth_is_enabled() {
    let mut fixture = AuthFixture::enabled();
    let before = fixture.auth.revision();
    for request in [user_delete("root"), role_delete("root"), revoke_role("root", "root")] {
        assert_eq!(fixture.as_root(request), Err(AuthError::InvalidManagement));
    }
    assert_eq!(fixture.auth.revision(), before);
    fixture.as_root(disable()).unwrap();
    for request in [revoke_role("root", "root"), role_delete("root"), user_delete("root")] {
        fixture.apply(&Identity::default(), request).unwrap();
    }
}

#[test]
fn invalid_auth_changes_are_refused_without_effect() {
    let mut fixture = AuthFixture::enabled();
    let no_perm = AuthRoleGrantPermissionRequest { name: "reader".into(), perm: None };
    let bad_hash = AuthUserAddRequest {
        name: "bob".into(),
        hashed_password: "?".into(),
        ..Default::default()
    };
    for (request, refusal) in [
        (user_add(""), AuthError::UserEmpty),
        (user_add("alice"), AuthError::UserAlreadyExists),
        (request!(auth_user_add: bad_hash), AuthError::NoPasswordUser),
        (user_delete("bob"), AuthError::UserNotFound),
        (change_password("bob"), AuthError::UserNotFound),
        (grant_role("bob", "reader"), AuthError::UserNotFound),
        (grant_role("alice", "writer"), AuthError::RoleNotFound),
        (revoke_role("bob", "reader"), AuthError::UserNotFound),
        (revoke_role("alice", "root"), AuthError::RoleNotGranted),
        (role_add(""), AuthError::RoleEmpty),
        (role_add("reader"), AuthError::RoleAlreadyExists),
        (role_delete("writer"), AuthError::RoleNotFound),
        (request!(auth_role_grant_permission: no_perm), AuthError::PermissionNotGiven),
        (grant("reader", Type::Read, b"", b""), AuthError::InvalidManagement),
        (grant("reader", Type::Read, b"b", b"a"), AuthError::InvalidManagement),
        (grant("reader", Type::Read, b"b", b"b"), AuthError::InvalidManagement),
        (grant("writer", Type::Read, b"b", b""), AuthError::RoleNotFound),
        (revoke("writer", b"b", b""), AuthError::RoleNotFound),
        (revoke("reader", b"b", b""), AuthError::PermissionNotGranted),
    ] {
        let before = fixture.auth.revision();
        assert_eq!(fixture.as_root(request.clone()), Err(refusal), "{request:?}");
        assert_eq!(fixture.auth.revision(), before, "a refusal changes nothing");
        let alice = fixture.alice();
        assert_eq!(fixture.apply(&alice, request.clone()), Err(AuthError::PermissionDenied));
        assert_eq!(fixture.apply(&Identity::default(), request), Err(AuthError::UserEmpty));
    }
    let ghost = Identity { user: "ghost".into(), revision: 99 };
    assert_eq!(fixture.apply(&ghost, user_add("x")), Err(AuthError::UserNotFound));
    let none = InternalRaftRequest::default();
    assert_eq!(fixture.auth.apply(&ghost, &none), None, "not an entry for users or roles");
}

#[test]
fn granting_a_role_twice_changes_nothing() {
    let mut fixture = AuthFixture::enabled();
    let before = fixture.auth.revision();
    assert_eq!(fixture.as_root(grant_role("alice", "reader")).unwrap().changes, []);
    assert_eq!(fixture.auth.revision(), before);
    let same = grant("reader", Type::Read, b"k", b"");
    fixture.as_root(same.clone()).unwrap();
    fixture.as_root(same).unwrap();
    assert_eq!(
        fixture.auth.revision(),
        before + 2,
        "granting a permission again raises the revision, as in etcd"
    );
}

#[test]
fn permissions_are_stored_in_the_order_of_etcd() {
    let mut fixture = AuthFixture::enabled();
    for (kind, key, end) in [
        (Type::Read, &b"m"[..], &b"z"[..]),
        (Type::Write, b"a", b""),
        (Type::Write, b"m", b"n"),
        (Type::Readwrite, b"m", b"z"),
        (Type::Write, b"m", b"n"),
    ] {
        fixture.as_root(grant("reader", kind, key, end)).unwrap();
    }
    let get = request!(auth_role_get: AuthRoleGetRequest { role: "reader".into() });
    let Answer::Permissions(permissions) = fixture.as_root(get).unwrap().answer else { panic!() };
    assert_eq!(
        permissions,
        [
            permission(Type::Write, b"a", b""),
            // The first permission of its key: its type is replaced.
            permission(Type::Readwrite, b"m", b"z"),
            permission(Type::Write, b"m", b"n"),
            // A later permission of the key is not compared, so it is added again.
            permission(Type::Write, b"m", b"n"),
        ]
    );
    fixture.as_root(revoke("reader", b"m", b"n")).unwrap();
    let get = request!(auth_role_get: AuthRoleGetRequest { role: "reader".into() });
    let alice = fixture.alice();
    let Answer::Permissions(left) = fixture.apply(&alice, get).unwrap().answer else { panic!() };
    assert_eq!(left.len(), 2, "both are removed; a user with the role can list its permissions");
}

#[test]
fn users_can_read_only_themselves_and_their_roles() {
    let mut fixture = AuthFixture::enabled();
    fixture.as_root(user_add("bob")).unwrap();
    let user = |name: &str| request!(auth_user_get: AuthUserGetRequest { name: name.into() });
    let role = |role: &str| request!(auth_role_get: AuthRoleGetRequest { role: role.into() });
    let alice = fixture.alice();
    let own = fixture.apply(&alice, user("alice")).unwrap().answer;
    assert_eq!(own, Answer::UserRoles(vec!["reader".into()]));
    assert!(fixture.apply(&alice, role("reader")).is_ok());
    assert_eq!(fixture.apply(&alice, user("bob")), Err(AuthError::PermissionDenied));
    assert_eq!(fixture.apply(&alice, role("root")), Err(AuthError::PermissionDenied));
    assert_eq!(fixture.as_root(user("carol")), Err(AuthError::UserNotFound));
    assert_eq!(fixture.as_root(role("carol")), Err(AuthError::RoleNotFound));
    let everything = permission(Type::Readwrite, b"", b"\0");
    let root = fixture.as_root(role("root")).unwrap().answer;
    assert_eq!(root, Answer::Permissions(vec![everything]), "regardless of what is stored");
    let users = request!(auth_user_list: AuthUserListRequest {});
    let names = ["alice", "bob", "root"].map(Vec::from).to_vec();
    assert_eq!(fixture.as_root(users.clone()).unwrap().answer, Answer::Users(names));
    assert_eq!(fixture.apply(&alice, users), Err(AuthError::PermissionDenied));
    let roles = request!(auth_role_list: AuthRoleListRequest {});
    let names = ["reader", "root"].map(Vec::from).to_vec();
    assert_eq!(fixture.as_root(roles).unwrap().answer, Answer::Roles(names));
    let status = request!(auth_status: AuthStatusRequest {});
    let revision = fixture.auth.revision();
    assert_eq!(fixture.as_root(status).unwrap().answer, Answer::Status { enabled: true, revision });
}

#[test]
fn deleting_a_role_removes_it_from_its_users() {
    let mut fixture = AuthFixture::enabled();
    fixture.as_root(grant("reader", Type::Read, b"k", b"")).unwrap();
    let alice = fixture.alice();
    assert_eq!(fixture.auth.check_range(&alice, b"k", b"", Access::Read), Ok(()));
    let before = fixture.auth.revision();
    let applied = fixture.as_root(role_delete("reader")).unwrap();
    assert_eq!((applied.changes.len(), fixture.auth.revision()), (3, before + 1));
    assert_eq!(
        fixture.auth.check_range(&alice, b"k", b"", Access::Read),
        Err(AuthError::OldRevision),
        "an identity from before the change is refused"
    );
    let alice = fixture.alice();
    let denied = Err(AuthError::PermissionDenied);
    assert_eq!(fixture.auth.check_range(&alice, b"k", b"", Access::Read), denied);
    assert_eq!(fixture.auth.check_fresh(&alice), Ok(()));
    fixture.as_root(user_add("new")).unwrap();
    assert_eq!(fixture.auth.check_fresh(&alice), Err(AuthError::OldRevision));
    assert_eq!(fixture.auth.check_fresh(&Identity::default()), Ok(()));
}

#[test]
fn permission_changes_take_effect_at_once() {
    let mut fixture = AuthFixture::enabled();
    let may =
        |fixture: &AuthFixture| fixture.auth.check_range(&fixture.alice(), b"k", b"", Access::Read);
    // Each check caches the merged ranges. A change has to drop them, or the old permissions stay
    // in force.
    assert_eq!(may(&fixture), Err(AuthError::PermissionDenied));
    fixture.as_root(grant("reader", Type::Read, b"k", b"")).unwrap();
    assert_eq!(may(&fixture), Ok(()));
    fixture.as_root(revoke("reader", b"k", b"")).unwrap();
    assert_eq!(may(&fixture), Err(AuthError::PermissionDenied));
}

#[test]
fn damaged_auth_entries_are_named_in_the_error() {
    let none: [(&[u8], &[u8]); 0] = [];
    let restore = |auth: &[(&'static [u8], &'static [u8])],
                   users: &[(&'static [u8], &'static [u8])]| {
        Auth::restore(auth.to_vec(), users.to_vec(), none.to_vec()).map(|_| ())
    };
    let short = restore(&[(b"authRevision", &[1])], &[]).unwrap_err();
    assert_eq!(short, RestoreError::Revision { len: 1 });
    let damaged = restore(&[], &[(b"root", &[10])]).unwrap_err();
    assert!(damaged.to_string().contains("authUsers, entry root"), "{damaged}");
    let swapped = restore(&[], &[(b"root", &[10, 1, b'a'])]).unwrap_err();
    assert!(matches!(swapped, RestoreError::Misplaced { .. }));
    let (auth, changes) = Auth::restore(none, none, none).unwrap();
    assert_eq!((auth.revision(), changes.len()), (1, 1), "a database without auth data");
}
