//! `Debug` for messages that hold a secret: the names are shown, the secrets are not.
//!
//! The list of these messages is `SECRET` in build.rs: a message missing here does not compile.

use crate::authpb::User;
use crate::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthenticateRequest, AuthenticateResponse,
    InternalAuthenticateRequest,
};
use crate::go_text;
use std::fmt;

/// The text in the place of a secret.
const HIDDEN: &str = "<hidden>";

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User")
            .field("name", &go_text(&self.name))
            .field("password", &HIDDEN)
            .field("roles", &self.roles.iter().map(|role| go_text(role)).collect::<Vec<_>>())
            .field("options", &self.options)
            .finish()
    }
}

impl fmt::Debug for AuthUserAddRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthUserAddRequest")
            .field("name", &go_text(&self.name))
            .field("password", &HIDDEN)
            .field("options", &self.options)
            .finish()
    }
}

impl fmt::Debug for AuthUserChangePasswordRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthUserChangePasswordRequest")
            .field("name", &go_text(&self.name))
            .field("password", &HIDDEN)
            .finish()
    }
}

impl fmt::Debug for AuthenticateRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthenticateRequest")
            .field("name", &go_text(&self.name))
            .field("password", &HIDDEN)
            .finish()
    }
}

impl fmt::Debug for AuthenticateResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthenticateResponse")
            .field("header", &self.header)
            .field("token", &HIDDEN)
            .finish()
    }
}

impl fmt::Debug for InternalAuthenticateRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InternalAuthenticateRequest")
            .field("name", &go_text(&self.name))
            .field("simple_token", &HIDDEN)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use crate::authpb::User;
    use crate::etcdserverpb::*;

    #[test]
    fn debug_output_shows_no_secrets() {
        let secret = || b"hunter2".to_vec();
        let name = || b"root".to_vec();
        let shown = [
            format!("{:?}", User { name: b"root".into(), password: secret(), ..User::default() }),
            format!(
                "{:?}",
                AuthUserAddRequest {
                    name: name(),
                    password: secret(),
                    hashed_password: secret(),
                    options: None
                }
            ),
            format!(
                "{:?}",
                AuthUserChangePasswordRequest {
                    name: name(),
                    password: secret(),
                    hashed_password: secret()
                }
            ),
            format!("{:?}", AuthenticateRequest { name: name(), password: secret() }),
            format!("{:?} root", AuthenticateResponse { header: None, token: "hunter2".into() }),
            format!(
                "{:?}",
                InternalRaftRequest {
                    authenticate: Some(InternalAuthenticateRequest {
                        name: name(),
                        password: secret(),
                        simple_token: secret()
                    }),
                    ..InternalRaftRequest::default()
                }
            ),
        ];
        for text in shown {
            // Debug prints bytes as numbers.
            assert!(!text.contains("hunter2") && !text.contains("104, 117, 110"), "{text}");
            assert!(text.contains("root"), "{text}");
        }
    }
}
