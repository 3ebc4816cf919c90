//! Error responses of S3, Azure and Google: status, code, message, and the error that they mean.
//!
//! Messages contain only the code, the message and the fields named here. The server appears as
//! host and port.

use super::StoreError;
use super::error::Denial;

/// The texts of object_store before an error response.
const STATUS: &str = "Server returned non-2xx status code: ";
const INSIDE_SUCCESS: &str = "Server returned error response: ";
/// Its text for a redirect without a target, which S3 sends for a bucket in another region.
const REDIRECT: &str = "Received redirect without LOCATION";

/// Its text before the refusal of a deletion in Azure, which ends with `(code: STATUS)`.
const DELETION: &str = "Bulk delete request failed for key ";

/// What to do if credentials are refused.
pub(super) const CREDENTIALS: &str = "check the credentials and their rights";

/// An error response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ErrorResponse<'a> {
    /// 200 if the error was inside a successful response.
    pub(super) status: u16,
    /// Host and port of the server.
    pub(super) server: Option<&'a str>,
    pub(super) body: &'a str,
}

impl<'a> ErrorResponse<'a> {
    /// Finds the error response in an error text of object_store.
    pub(super) fn find(text: &'a str) -> Option<ErrorResponse<'a>> {
        let server = server(text);
        if let Some(start) = text.find(STATUS) {
            let rest = &text[start + STATUS.len()..];
            let status = rest.get(..3).and_then(|digits| digits.parse().ok())?;
            return Some(ErrorResponse {
                status,
                server,
                body: rest.split_once(": ").map_or("", |two| two.1),
            });
        }
        if let Some(start) = text.find(INSIDE_SUCCESS) {
            return Some(ErrorResponse {
                status: 200,
                server,
                body: &text[start + INSIDE_SUCCESS.len()..],
            });
        }
        if let Some((_, rest)) = text.split_once(DELETION) {
            let (body, status) = rest.split_once(": ")?.1.rsplit_once(" (code: ")?;
            return Some(ErrorResponse { status: status.get(..3)?.parse().ok()?, server, body });
        }
        text.contains(REDIRECT).then_some(ErrorResponse { status: 301, server, body: "" })
    }

    fn field(&self, name: &str) -> Option<&'a str> {
        let (open, close) = (format!("<{name}>"), format!("</{name}>"));
        let start = self.body.find(&open)? + open.len();
        let end = self.body[start..].find(&close)? + start;
        Some(self.body[start..end].trim()).filter(|text| !text.is_empty())
    }

    /// Such as `403 AccessDenied: Access Denied.`
    pub(super) fn brief(&self) -> String {
        let mut text = self.status.to_string();
        for (before, part) in [(" ", self.field("Code")), (": ", self.field("Message"))] {
            if let Some(part) = part {
                text.push_str(before);
                text.push_str(part);
            }
        }
        if let Some(words) =
            self.refused_login().or_else(|| self.is_phrase().then(|| self.body.to_owned()))
        {
            text = format!("{text} {words}");
        }
        super::error::shorten(text.lines().next().unwrap_or_default().to_owned())
    }

    /// The error of an OAuth server, which answers in JSON.
    fn refused_login(&self) -> Option<String> {
        let answer: serde_json::Value = serde_json::from_str(self.body.trim()).ok()?;
        let description = answer["error_description"].as_str().unwrap_or_default();
        Some(format!("{}: {description}", answer["error"].as_str()?))
    }

    /// Whether the body is only a sentence, as in Azure's refusal of a deletion.
    fn is_phrase(&self) -> bool {
        let is_plain = |letter: char| letter.is_ascii_alphabetic() || " .,".contains(letter);
        !self.body.is_empty() && self.body.chars().all(is_plain)
    }

    /// Whether a retention policy, a hold or a lock protects the object.
    fn is_retained(&self) -> bool {
        const SIGNS: [&str; 6] = [
            "retentionpolicynotmet",
            "underactivehold",
            "immutable",
            "worm protected",
            "protected by object lock",
            "retention policy",
        ];
        let text = self.brief().to_ascii_lowercase();
        (400..500).contains(&self.status) && SIGNS.iter().any(|sign| text.contains(sign))
    }

    /// The error that the response means for a call about `name`; `None` if the code has no special
    /// meaning.
    pub(super) fn store_error(&self, name: &str) -> Option<StoreError> {
        let code = self.field("Code").unwrap_or_default();
        // Only the answers of STS have this element.
        if self.body.contains("<ErrorResponse") && self.status < 500 && code != "Throttling" {
            return Some(self.of_sts(name.to_owned(), code));
        }
        let name = name.to_owned();
        let denied = |detail: String, advice: String| {
            Some(StoreError::Denied { name: name.clone(), detail, advice, kind: Denial::Other })
        };
        match (self.status, code) {
            (_, "NoSuchBucket" | "ContainerNotFound") => Some(StoreError::NoBucket {
                bucket: self.field("BucketName").map_or_else(|| bucket_of(&name), str::to_owned),
                server: self.server.map(|server| format!(" at {server}")).unwrap_or_default(),
                name,
            }),
            (_, "ExpiredToken" | "ExpiredTokenException" | "TokenRefreshRequired") => denied(
                "the session token has expired".to_owned(),
                "get new credentials and set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and \
                 AWS_SESSION_TOKEN together"
                    .to_owned(),
            ),
            (_, "RequestTimeTooSkewed") => denied(
                match self.field("ServerTime") {
                    Some(time) => {
                        format!("this machine's clock is wrong: the store's time is {time}")
                    }
                    None => "this machine's clock is wrong".to_owned(),
                },
                "set the clock with NTP, for example with `chronyc makestep`".to_owned(),
            ),
            (301 | 307, _) | (_, "PermanentRedirect" | "IllegalLocationConstraintException") => {
                Some(self.region(name))
            }
            (_, "AuthorizationHeaderMalformed")
                if self.field("Region").is_some() || self.brief().contains("region") =>
            {
                Some(self.region(name))
            }
            _ if self.is_retained() => Some(StoreError::Retained { name, detail: self.brief() }),
            (400 | 401 | 403, _) if self.refused_login().is_some() => {
                denied(self.brief(), "renew the credentials, or correct the identity".to_owned())
            }
            (
                409,
                "LeaseIdMissing"
                | "ContainerBeingDeleted"
                | "ContainerDisabled"
                | "InvalidBlobType"
                | "InvalidBlobTier"
                | "SnapshotsPresent"
                | "PathConflict",
            ) => denied(self.brief(), "check the state of the container and the blob".to_owned()),
            (_, "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated") => {
                Some(StoreError::archived(name))
            }
            (_, "SlowDown" | "ServiceUnavailable" | "TooManyRequests" | "Throttling")
            | (429 | 503, _) => Some(StoreError::Busy { name, detail: self.brief() }),
            _ if self.is_full(code) => Some(StoreError::Full { name, detail: self.brief() }),
            (401 | 403, _)
            | (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "InvalidToken") => {
                Some(self.of_rights(name))
            }
            (416, _) => Some(StoreError::Size { name, detail: self.brief() }),
            (405 | 501, _) => Some(StoreError::Unsupported { name, detail: self.brief() }),
            // Parts that arrive too slowly or damaged are sent again.
            (400, "" | "RequestTimeout" | "IncompleteBody" | "BadDigest")
            | (400, "XAmzContentSHA256Mismatch") => {
                Some(StoreError::Unreachable { name, detail: self.brief() })
            }
            (400, _) => Some(StoreError::Unsupported { name, detail: self.brief() }),
            _ => None,
        }
    }

    fn of_rights(&self, name: String) -> StoreError {
        let (detail, advice) = (self.brief(), CREDENTIALS.to_owned());
        StoreError::Denied { name, detail, advice, kind: Denial::Rights }
    }

    /// STS exchanges a web identity for keys.
    fn of_sts(&self, name: String, code: &str) -> StoreError {
        if code == "IDPCommunicationError" {
            return StoreError::Unreachable { name, detail: self.brief() };
        }
        let detail = format!("STS refuses the web identity: {}", self.brief());
        let advice = "check AWS_ROLE_ARN, the role's trust policy and identity provider, and the \
                      token in AWS_WEB_IDENTITY_TOKEN_FILE";
        StoreError::Denied { name, detail, advice: advice.to_owned(), kind: Denial::Other }
    }

    /// Stores report a full disk or quota with many codes: 403 QuotaExceeded, 507
    /// XMinioStorageFull, 403 AccessDenied with a storage cap in its message.
    fn is_full(&self, code: &str) -> bool {
        let message = self.field("Message").unwrap_or_default().to_ascii_lowercase();
        self.status == 507
            || ["QuotaExceeded", "StorageFull", "InsufficientCapacity", "EntityTooLarge"]
                .iter()
                .any(|word| code.contains(word))
            || self.status == 403 && ["cap exceeded", "quota"].iter().any(|it| message.contains(it))
    }

    fn region(&self, name: String) -> StoreError {
        let named = self.field("Region").or_else(|| {
            // "…; the region 'us-east-1' is wrong; expecting 'eu-west-1'"
            self.field("Message")?.split_once("expecting '")?.1.split('\'').next()
        });
        let (detail, advice) = match named {
            Some(region) => (format!("the bucket is in region {region}"), region.to_owned()),
            None => ("the bucket is in another region".to_owned(), "its region".to_owned()),
        };
        let advice = format!("set AWS_REGION to {advice}");
        StoreError::Denied { name, detail, advice, kind: Denial::Other }
    }
}

/// Finds host and port in `Error performing PUT https://HOST:PORT/bucket/…`.
pub(super) fn server(text: &str) -> Option<&str> {
    // For a list, the text begins with "Error performing list request: ".
    let (_, call) = text.rsplit_once("Error performing ")?;
    let url = call.split(' ').nth(1)?;
    let (_, place) = url.split_once("://")?;
    place.split(['/', '?']).next()?.rsplit('@').next()
}

fn bucket_of(name: &str) -> String {
    let place = name.split_once("://").map_or(name, |(_, place)| place);
    place.split('/').next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_responses_give_the_cause_and_advice() {
        for (status, body, words) in [
            (
                404,
                "<Code>NoSuchBucket</Code>",
                vec!["bucket \"backups\" does not exist at s3.example:9000"],
            ),
            (400, "<Code>ExpiredToken</Code>", vec!["has expired", "AWS_SESSION_TOKEN"]),
            (
                403,
                "<Code>RequestTimeTooSkewed</Code><ServerTime>2026-12-18T16:00:00Z</ServerTime>",
                vec!["clock is wrong", "2026-12-18T16:00:00Z", "NTP"],
            ),
            (
                400,
                "<Code>AuthorizationHeaderMalformed</Code><Message>the region 'us-east-1' is wrong; \
                 expecting 'eu-west-1'</Message>",
                vec!["region eu-west-1", "AWS_REGION to eu-west-1"],
            ),
            (
                400,
                "<ErrorResponse><Code>InvalidIdentityToken</Code><Message>No provider</Message>",
                vec!["denies access", "STS", "InvalidIdentityToken: No provider", "AWS_ROLE_ARN"],
            ),
            (400, "<ErrorResponse><Code>ExpiredTokenException</Code>", vec!["IDENTITY_TOKEN_FILE"]),
            (400, "<ErrorResponse><Code>Throttling</Code>", vec!["is busy"]),
            (301, "", vec!["another region", "AWS_REGION"]),
            (403, "<Code>QuotaExceeded</Code>", vec!["is full", "quota"]),
            (507, "<Code>XMinioStorageFull</Code>", vec!["is full"]),
            (
                403,
                "<Code>AccessDenied</Code><Message>Storage cap exceeded.</Message>",
                vec!["is full"],
            ),
            (403, "<Code>InvalidObjectState</Code>", vec!["archive"]),
            (403, "<Code>AccessDenied</Code>", vec!["denies access", "check the credentials"]),
            (503, "<Code>SlowDown</Code>", vec!["is busy", "503 SlowDown"]),
            (501, "<Code>NotImplemented</Code>", vec!["does not support"]),
        ] {
            let text = format!(
                "Error performing PUT https://key@s3.example:9000/backups/a?X-Amz-Signature=hidden \
                 in 2ms - {STATUS}{status} Some Words: <?xml version=\"1.0\"?><Error>{body}\
                 <AWSAccessKeyId>hidden</AWSAccessKeyId></Error>"
            );
            let answer = ErrorResponse::find(&text).unwrap();
            let message = answer.store_error("s3://backups/prod/a").unwrap().to_string();
            assert!(message.starts_with("s3://backups/prod/a: "), "{message}");
            assert!(
                words.iter().all(|words| message.contains(words)),
                "{status} {body}: {message}"
            );
            assert!(!message.contains("hidden"), "{message}");
        }
    }

    #[test]
    fn refusals_of_azure_and_google_keep_their_cause() {
        let xml =
            |status, code| format!("{STATUS}{status} Words: <Error><Code>{code}</Code></Error>");
        let login = r#"{"error":"invalid_grant","error_description":"Invalid JWT.\r\nTrace: 1"}"#;
        for (text, words) in [
            (xml(409, "BlobBeingRehydrated"), "archive"),
            (xml(409, "ContainerBeingDeleted"), "denies access: 409 ContainerBeingDeleted"),
            (xml(409, "BlobImmutableDueToPolicy"), "retention policy protects"),
            (xml(403, "RetentionPolicyNotMet"), "retention policy protects"),
            (format!("{STATUS}400 Bad Request: {login}"), "400 invalid_grant: Invalid JWT.; renew"),
            (
                format!("{DELETION}a/b: This request is not authorized. (code: 403)"),
                "denies access: 403 This",
            ),
            (
                format!("{DELETION}a/b: The blob is immutable due to a policy. (code: 409)"),
                "protects",
            ),
        ] {
            let error = ErrorResponse::find(&text).unwrap().store_error("a").unwrap();
            assert!(error.to_string().contains(words) && !error.is_temporary(), "{error}");
        }
        assert_eq!(
            ErrorResponse::find(&xml(409, "BlobAlreadyExists")).unwrap().store_error("a"),
            None
        );
    }

    #[test]
    fn slow_or_damaged_parts_are_temporary_errors() {
        for code in ["RequestTimeout", "BadDigest"] {
            let body = format!("<Error><Code>{code}</Code></Error>");
            let answer = ErrorResponse { status: 400, server: None, body: &body };
            assert!(answer.store_error("a").unwrap().is_temporary(), "{code}");
        }
        let body = "<Error><Code>InternalError</Code></Error>";
        assert_eq!(ErrorResponse { status: 500, server: None, body }.store_error("a"), None);
    }
}
