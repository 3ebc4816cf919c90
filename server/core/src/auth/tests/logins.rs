//! Passwords: hashed before they are proposed, checked outside of the state machine, never printed.

use holdfast_api::authpb::UserAddOptions;

use super::*;

#[test]
fn login_entries_carry_no_password_and_debug_output_hides_it() {
    let salt = [7; password::SALT_LEN];
    let mut add = AuthUserAddRequest {
        name: "root".into(),
        password: "correct horse".into(),
        ..Default::default()
    };
    password::hash_user_add_password(&mut add, 4, salt).unwrap();
    assert!(add.password.is_empty() && !add.hashed_password.is_empty());
    let mut fixture = AuthFixture::new();
    fixture.as_root(request!(auth_user_add: add)).unwrap();
    assert_eq!(fixture.auth.login_check(b"root").unwrap_err(), AuthError::NotEnabled);
    fixture.as_root(grant_role("root", "root")).unwrap();
    let options = Some(UserAddOptions { no_password: true });
    let mut certified = AuthUserAddRequest { name: "cn".into(), options, ..Default::default() };
    password::hash_user_add_password(&mut certified, 4, salt).unwrap();
    assert_eq!(certified.hashed_password, b"");
    fixture.as_root(request!(auth_user_add: certified)).unwrap();
    fixture.as_root(enable()).unwrap();

    let stored = authpb::User::decode(fixture.stored.get(AUTH_USERS, b"root").unwrap()).unwrap();
    assert!(stored.password.starts_with(b"$2a$04$"), "the format of Go's bcrypt");
    assert_eq!(stored.password.len(), 60);
    let check = fixture.auth.login_check(b"root").unwrap();
    assert_eq!(check.verify(b"correct horse"), Ok(fixture.auth.revision()));
    assert_eq!(check.verify(b"Correct horse"), Err(AuthError::AuthFailed));
    assert_eq!(fixture.auth.login_check(b"mallory").unwrap_err(), AuthError::AuthFailed);
    assert_eq!(fixture.auth.login_check(b"cn").unwrap_err(), AuthError::NoPasswordUser);
    let login = |name: &str| {
        let login = InternalAuthenticateRequest { name: name.into(), ..Default::default() };
        request!(authenticate: login)
    };
    let nobody = Identity::default();
    let root = fixture.apply(&nobody, login("root")).unwrap().answer;
    assert_eq!(root, Answer::LogIn(fixture.auth.server_identity()));
    assert_eq!(fixture.apply(&nobody, login("cn")), Err(AuthError::AuthFailed));
    assert_eq!(fixture.apply(&nobody, login("mallory")), Err(AuthError::AuthFailed));

    let mut change =
        AuthUserChangePasswordRequest { name: "root".into(), ..change_of("x".repeat(73)) };
    let too_long = password::hash_password_change(&mut change, 4, salt);
    assert_eq!(too_long, Err(AuthError::PasswordTooLong));
    let mut change =
        AuthUserChangePasswordRequest { name: "root".into(), ..change_of("x".repeat(72)) };
    password::hash_password_change(&mut change, 4, salt).unwrap();
    let applied = fixture.as_root(request!(auth_user_change_password: change)).unwrap();
    assert_eq!(applied.logged_out, LoggedOut::User("root".into()));
    assert!(
        check.verify(b"correct horse").unwrap() != fixture.auth.revision(),
        "the login has to be checked again"
    );
    let check = fixture.auth.login_check(b"root").unwrap();
    assert!(
        check.verify(b"correct horse").is_err() && check.verify("x".repeat(72).as_bytes()).is_ok()
    );
    for shown in [format!("{:?}", fixture.auth), format!("{check:?}"), format!("{applied:?}")] {
        assert!(!shown.contains("$2a") && !shown.contains("36, 50, 97"), "{shown}");
    }
    assert_eq!([0, 3, 4, 31, 32].map(password::effective_cost), [10, 10, 4, 31, 10]);
}

fn change_of(password: String) -> AuthUserChangePasswordRequest {
    AuthUserChangePasswordRequest { password: password.into(), ..Default::default() }
}

#[test]
fn plain_password_entry_gives_the_same_hash_on_all_members() {
    let add =
        AuthUserAddRequest { name: "old".into(), password: "plain".into(), ..Default::default() };
    let stored = || {
        let mut fixture = AuthFixture::new();
        fixture.as_root(request!(auth_user_add: add.clone())).unwrap();
        fixture.stored.get(AUTH_USERS, b"old").unwrap().to_vec()
    };
    assert_eq!(stored(), stored());
    let user = authpb::User::decode(&stored()[..]).unwrap();
    assert!(bcrypt::verify("plain", std::str::from_utf8(&user.password).unwrap()).unwrap());
}
