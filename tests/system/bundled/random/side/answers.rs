//! Formats answers and errors.

use holdfast_api::etcdserverpb as pb;
use tonic::Status;

/// All responses have a header.
pub trait Answer: std::fmt::Debug {
    fn header(&self) -> Option<&pb::ResponseHeader>;
}

macro_rules! answers {
    ($($message:path),* $(,)?) => {
        $(impl Answer for $message {
            fn header(&self) -> Option<&pb::ResponseHeader> {
                self.header.as_ref()
            }
        })*
    };
}

answers!(
    pb::RangeResponse,
    pb::PutResponse,
    pb::DeleteRangeResponse,
    pb::TxnResponse,
    pb::CompactionResponse,
    pb::LeaseGrantResponse,
    pb::LeaseRevokeResponse,
    pb::LeaseTimeToLiveResponse,
    pb::LeaseLeasesResponse,
    pb::LeaseKeepAliveResponse,
    pb::MemberListResponse,
    pb::MemberRemoveResponse,
    pb::MemberPromoteResponse,
    pb::MemberAddResponse,
    pb::MemberUpdateResponse,
    pb::AlarmResponse,
    pb::StatusResponse,
    pb::HashResponse,
    pb::HashKvResponse,
    pb::DefragmentResponse,
    pb::MoveLeaderResponse,
    pb::DowngradeResponse,
    pb::AuthEnableResponse,
    pb::AuthDisableResponse,
    pb::AuthStatusResponse,
    pb::AuthenticateResponse,
    pb::AuthUserAddResponse,
    pb::AuthUserGetResponse,
    pb::AuthUserListResponse,
    pb::AuthUserDeleteResponse,
    pb::AuthUserChangePasswordResponse,
    pb::AuthUserGrantRoleResponse,
    pb::AuthUserRevokeRoleResponse,
    pb::AuthRoleAddResponse,
    pb::AuthRoleGetResponse,
    pb::AuthRoleListResponse,
    pb::AuthRoleDeleteResponse,
    pb::AuthRoleGrantPermissionResponse,
    pb::AuthRoleRevokePermissionResponse,
    holdfast_api::v3lockpb::LockResponse,
    holdfast_api::v3lockpb::UnlockResponse,
    holdfast_api::v3electionpb::CampaignResponse,
    holdfast_api::v3electionpb::ProclaimResponse,
    holdfast_api::v3electionpb::LeaderResponse,
    holdfast_api::v3electionpb::ResignResponse,
);

/// The prefix of an error.
const REFUSED: &str = "refused: ";

/// Formats an error.
pub fn describe_error(status: &Status) -> String {
    let details = String::from_utf8_lossy(status.details()).into_owned();
    format!("{REFUSED}{:?}: {:?} {details:?}", status.code(), status.message())
}

/// Whether the text is an error.
pub fn is_refusal(text: &str) -> bool {
    text.starts_with(REFUSED)
}
