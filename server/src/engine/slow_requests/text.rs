//! Requests in the form that upstream logs: protobuf's text format on one line.
//!
//! Invariants: of stored and compared values only the size is printed; passwords, their hashes and
//! tokens are never printed (see [`message`]).

use holdfast_api::etcdserverpb::request_op::Request as Step;
use holdfast_api::{etcdserverpb as pb, go_text};
use holdfast_core::request::EntryRequest;

use crate::engine::prototext::message;

/// An applied entry with its header.
pub(super) fn entry(entry: &EntryRequest) -> String {
    let header = pb::RequestHeader {
        id: entry.id,
        username: entry.username.clone(),
        auth_revision: entry.auth_revision,
    };
    let header = message("etcdserverpb.RequestHeader", &header);
    let request = &entry.request;
    let request_text = if let Some(put) = &request.put {
        format!("put:<{}>", message("etcdserverpb.PutRequest", put))
    } else if let Some(request) = &request.txn {
        format!("txn:<{}>", txn(request))
    } else if let Some(grant) = &request.lease_grant {
        format!("lease_grant:<ttl:{}-second id:{}>", grant.ttl, hex(grant.id))
    } else if let Some(revoke) = &request.lease_revoke {
        format!("lease_revoke:<id:{}>", hex(revoke.id))
    } else if let Some(login) = &request.authenticate {
        format!("authenticate:<name:{}>", go_text(&login.name))
    } else if let Some(add) = &request.auth_user_add {
        format!("auth_user_add:<name:{}>", go_text(&add.name))
    } else if let Some(change) = &request.auth_user_change_password {
        format!("auth_user_change_password:<name:{}>", go_text(&change.name))
    } else {
        let bare = pb::InternalRaftRequest { header: None, ..request.clone() };
        message("etcdserverpb.InternalRaftRequest", &bare)
    };
    format!("header:<{header}> {request_text}")
}

/// A transaction.
pub(super) fn txn(request: &pb::TxnRequest) -> String {
    let compares: Vec<String> =
        request.compare.iter().map(|one| message("etcdserverpb.Compare", one)).collect();
    let steps = |steps: &[pb::RequestOp]| {
        let steps: Vec<String> = steps.iter().map(step).collect();
        steps.join(" ")
    };
    let (success, failure) = (steps(&request.success), steps(&request.failure));
    format!("compare:<{}> success:<{success}> failure:<{failure}>", compares.join(" "))
}

fn step(step: &pb::RequestOp) -> String {
    match &step.request {
        Some(Step::RequestPut(put)) => {
            format!("request_put:<{}>", message("etcdserverpb.PutRequest", put))
        }
        Some(Step::RequestTxn(nested)) => format!("request_txn:<{}>", txn(nested)),
        _ => message("etcdserverpb.RequestOp", step),
    }
}

fn hex(id: i64) -> String {
    let sign = if id < 0 { "-" } else { "" };
    let width = 16 - sign.len();
    format!("{sign}{:0width$x}", id.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request_text(request: pb::InternalRaftRequest) -> String {
        let (username, auth_revision) = ("root".to_owned(), 8);
        entry(&EntryRequest { id: 5, username: username.into(), auth_revision, request })
    }

    /// Upstream logs the token here, so everyone who can read its log can act as that user.
    #[test]
    fn passwords_tokens_and_values_are_not_logged() {
        let secret = || "hidden".to_owned();
        let login = pb::InternalAuthenticateRequest {
            name: "u".into(),
            password: secret().into(),
            simple_token: secret().into(),
        };
        let add = pb::AuthUserAddRequest {
            name: "u".into(),
            password: secret().into(),
            hashed_password: secret().into(),
            ..Default::default()
        };
        let change = pb::AuthUserChangePasswordRequest {
            name: "u".into(),
            password: secret().into(),
            hashed_password: secret().into(),
        };
        let put = pb::PutRequest { key: b"k".into(), value: secret().into(), ..Default::default() };
        let value = pb::compare::TargetUnion::Value(secret().into());
        let compare =
            pb::Compare { key: b"c".into(), target_union: Some(value), ..Default::default() };
        let request_put = || pb::RequestOp { request: Some(Step::RequestPut(put.clone())) };
        let inner = pb::TxnRequest {
            compare: vec![compare.clone()],
            success: vec![request_put()],
            failure: vec![request_put()],
        };
        let outer = pb::TxnRequest {
            success: vec![pb::RequestOp { request: Some(Step::RequestTxn(inner.clone())) }],
            ..inner.clone()
        };
        // Also through the function that formats any message.
        let whole = pb::RequestOp { request: Some(Step::RequestTxn(outer.clone())) };
        let generic = message("etcdserverpb.RequestOp", &whole);
        let requests = [
            pb::InternalRaftRequest { authenticate: Some(login.clone()), ..Default::default() },
            pb::InternalRaftRequest { auth_user_add: Some(add.clone()), ..Default::default() },
            pb::InternalRaftRequest {
                auth_user_change_password: Some(change),
                ..Default::default()
            },
            pb::InternalRaftRequest { put: Some(put.clone()), ..Default::default() },
            pb::InternalRaftRequest { txn: Some(outer), ..Default::default() },
        ];
        let mut texts: Vec<String> = requests.into_iter().map(request_text).collect();
        assert_eq!(
            texts[0],
            "header:<ID:5 username:\"root\" auth_revision:8 > authenticate:<name:u>"
        );
        texts.push(generic);
        texts.push(message("etcdserverpb.InternalAuthenticateRequest", &login));
        texts.push(message("etcdserverpb.AuthUserAddRequest", &add));
        assert!(texts.iter().all(|text| !text.contains("hidden")), "{texts:#?}");
        assert!(texts[3].ends_with("put:<key:\"k\" value_size:6 >"), "{}", texts[3]);
        assert_eq!(texts[4].matches("value_size:6").count(), 5, "{}", texts[4]);
    }

    #[test]
    fn lease_ids_are_hexadecimal() {
        for (id, text) in [(7, "0000000000000007"), (-1, "-000000000000001")] {
            let revoke = pb::LeaseRevokeRequest { id };
            let request =
                pb::InternalRaftRequest { lease_revoke: Some(revoke), ..Default::default() };
            assert!(request_text(request).ends_with(&format!("lease_revoke:<id:{text}>")));
        }
    }
}
