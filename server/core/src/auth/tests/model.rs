//! Random requests: state restored from the buckets decides like the running one with its cached
//! ranges.

use proptest::prelude::*;

use super::*;

/// A random request for users and roles. There are few names, so that requests affect each other.
fn any_request() -> impl Strategy<Value = InternalRaftRequest> {
    let user = prop_oneof![Just("root"), Just("a"), Just("b")];
    let role = prop_oneof![Just("root"), Just("r"), Just("s")];
    let key = prop::sample::select(vec![&b"a"[..], b"b", b"c"]);
    let end = prop::sample::select(vec![&b""[..], b"b", b"d", b"\0"]);
    let kind = prop_oneof![Just(Type::Read), Just(Type::Write), Just(Type::Readwrite)];
    let pair = (user.clone(), role.clone());
    prop_oneof![
        1 => Just(enable()),
        1 => Just(disable()),
        3 => user.clone().prop_map(user_add),
        1 => user.clone().prop_map(user_delete),
        1 => user.prop_map(change_password),
        5 => pair.clone().prop_map(|(user, role)| grant_role(user, role)),
        2 => pair.prop_map(|(user, role)| revoke_role(user, role)),
        3 => role.clone().prop_map(role_add),
        1 => role.clone().prop_map(role_delete),
        6 => (role.clone(), kind, key.clone(), end.clone())
            .prop_map(|(role, kind, key, end)| grant(role, kind, key, end)),
        2 => (role, key, end).prop_map(|(role, key, end)| revoke(role, key, end)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 200,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn restored_auth_decides_like_the_running_one(
        requests in prop::collection::vec(any_request(), 1..60),
    ) {
        let mut fixture = AuthFixture::new();
        for request in requests {
            let before = (fixture.auth.revision(), fixture.auth.is_enabled());
            let applied = fixture.as_root(request);
            let changed = applied.is_ok_and(|applied| !applied.changes.is_empty());
            let turned_on = !before.1 && fixture.auth.is_enabled();
            let raised = u64::from(changed && !turned_on);
            prop_assert_eq!(fixture.auth.revision(), before.0 + raised);

            // A store that was just restored has no cached ranges.
            let fresh = fixture.restored();
            prop_assert_eq!(fresh.revision(), fixture.auth.revision());
            prop_assert_eq!(fresh.is_enabled(), fixture.auth.is_enabled());
            for user in ["root", "a", "b", "c"] {
                let who = fixture.auth.token_identity(user.as_bytes());
                prop_assert_eq!(fresh.check_admin(&who), fixture.auth.check_admin(&who));
                for key in [&b"a"[..], b"b", b"c"] {
                    for end in [&b""[..], b"b", b"c", b"d", b"\0"] {
                        for access in [Access::Read, Access::Write] {
                            let expected = fresh.check_range(&who, key, end, access);
                            let got = fixture.auth.check_range(&who, key, end, access);
                            prop_assert_eq!(got, expected, "{} {:?} {:?}", user, key, end);
                        }
                    }
                }
            }
        }
    }
}
