//! A service account, and the check of the tokens that it signs for itself. openssl verifies them.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use http::Request;
use serde_json::{Value, json};
use std::process::Command;

const EMAIL: &str = "agent@project.iam.gserviceaccount.com";
const KEY_ID: &str = "key-1";
/// Google accepts no token that lasts longer.
const LIFETIME_SECONDS: i64 = 3600;

pub(super) struct Account {
    folder: tempfile::TempDir,
    /// The last token with a right signature.
    verified: String,
}

impl Account {
    pub(super) fn new() -> Account {
        let folder = tempfile::tempdir().expect("a folder");
        let account = Account { folder, verified: String::new() };
        assert!(account.openssl("genpkey -algorithm RSA -out key"));
        account
    }

    fn openssl(&self, line: &str) -> bool {
        let done = Command::new("openssl").args(line.split(' ')).current_dir(&self.folder).output();
        done.expect("openssl runs").status.success()
    }

    pub(super) fn key_file(&self) -> String {
        let key = std::fs::read_to_string(self.folder.path().join("key")).expect("the key");
        let file = json!({
            "type": "service_account",
            "client_email": EMAIL,
            "private_key_id": KEY_ID,
            "private_key": key,
        });
        format!("{file:#}")
    }

    pub(super) fn has_signed(&mut self, request: &Request<Bytes>) -> bool {
        let header = request.headers().get("authorization").and_then(|text| text.to_str().ok());
        header.and_then(|text| self.verify(text.strip_prefix("Bearer ")?)).unwrap_or(false)
    }

    fn verify(&mut self, token: &str) -> Option<bool> {
        let decode = |part| BASE64_URL_SAFE_NO_PAD.decode(part).ok();
        let (signed, signature) = token.rsplit_once('.')?;
        if token != self.verified {
            std::fs::write(self.folder.path().join("signed"), signed).ok()?;
            std::fs::write(self.folder.path().join("signature"), decode(signature)?).ok()?;
            self.openssl("dgst -sha256 -prverify key -signature signature signed").then_some(())?;
            token.clone_into(&mut self.verified);
        }
        let parse = |part| serde_json::from_slice::<Value>(&decode(part)?).ok();
        let (header, claims) = signed.split_once('.')?;
        let (header, claims) = (parse(header)?, parse(claims)?);
        let (from, until) = (claims["iat"].as_i64()?, claims["exp"].as_i64()?);
        Some(
            (header["alg"] == "RS256" && header["kid"] == KEY_ID)
                && (claims["iss"] == EMAIL && claims["sub"] == EMAIL)
                && claims["scope"].as_str()?.starts_with("https://www.googleapis.com/auth/")
                && (from..until).contains(&jiff::Timestamp::now().as_second())
                && until - from <= LIFETIME_SECONDS,
        )
    }
}
