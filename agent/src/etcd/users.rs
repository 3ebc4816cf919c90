//! Tells whether users or roles have changed. No revision shows that, so the log does not have it.

use holdfast_api::client::{ClientError, Member};
use holdfast_api::etcdserverpb::{
    AuthRoleGetRequest, AuthRoleListRequest, AuthStatusRequest, AuthUserGetRequest,
    AuthUserListRequest,
};
use holdfast_core::buckets::SmallBuckets;
use holdfast_vault::proto::Facts;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The most users, and the most roles, whose grants etcd 3.4 is asked for. Each takes a raft entry.
const MAX_ASKED: usize = 32;

/// A value that changes with the users and roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Users {
    /// Whether authentication is on, and the number that each change raises.
    Revision(bool, u64),
    /// For etcd 3.4, which has no auth revision: a digest of names and grants, but not passwords.
    Digest(u64),
    /// etcd 3.4 has no users and no roles. It may have had some.
    Empty,
}

impl Users {
    /// The value for a cluster that has never had users or roles.
    pub(crate) const NONE: Users = Users::Revision(false, 1);

    /// Whether a snapshot is known to have these users and roles.
    pub(crate) fn are_in(self, facts: &Facts, small: &SmallBuckets) -> bool {
        let stored = Users::Revision(facts.auth_enabled, small.auth_revision());
        self == stored || self == Users::Empty && facts.user_count == 0 && facts.role_count == 0
    }

    /// Asks a running cluster for its value.
    pub(crate) async fn ask(member: &Member) -> Result<Users, ClientError> {
        match member.check("AuthStatus", member.auth().auth_status(AuthStatusRequest {}).await) {
            Ok(status) => Ok(Users::Revision(status.enabled, status.auth_revision)),
            Err(error) if error.code() == Some(tonic::Code::Unimplemented) => digest(member).await,
            Err(error) => Err(error),
        }
    }
}

/// The names of the users, and those of the roles.
pub(crate) async fn names(member: &Member) -> Result<[Vec<Vec<u8>>; 2], ClientError> {
    let users = member.check("UserList", member.auth().user_list(AuthUserListRequest {}).await)?;
    let roles = member.check("RoleList", member.auth().role_list(AuthRoleListRequest {}).await)?;
    Ok([users.users, roles.roles])
}

async fn digest(member: &Member) -> Result<Users, ClientError> {
    let (mut auth, mut hasher) = (member.auth(), DefaultHasher::new());
    let [users, roles] = names(member).await?;
    if users.is_empty() && roles.is_empty() {
        return Ok(Users::Empty);
    }
    (&users, &roles).hash(&mut hasher);
    for name in users.into_iter().take(MAX_ASKED) {
        let user = member.check("UserGet", auth.user_get(AuthUserGetRequest { name }).await)?;
        user.roles.hash(&mut hasher);
    }
    for role in roles.into_iter().take(MAX_ASKED) {
        let role = member.check("RoleGet", auth.role_get(AuthRoleGetRequest { role }).await)?;
        for grant in role.perm {
            (grant.perm_type, grant.key, grant.range_end).hash(&mut hasher);
        }
    }
    Ok(Users::Digest(hasher.finish()))
}
