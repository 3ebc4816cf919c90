//! compaction, move-leader, downgrade.

use super::session::{Call, check};
use crate::failure::Failure;
use crate::go::number;
use crate::print::Answer;
use holdfast_api::etcdserverpb::downgrade_request::DowngradeAction;
use holdfast_api::etcdserverpb::{
    CompactionRequest, DowngradeRequest, MoveLeaderRequest, StatusRequest,
};

/// `compaction`
pub(super) async fn compaction(call: &Call) -> Result<(), Failure> {
    let [revision] = call.args.arguments() else {
        return Err(Failure::arguments("compaction command needs 1 argument"));
    };
    let revision = number::int(revision, 10).map_err(Failure::error)?;
    let session = call.session()?;
    let request = CompactionRequest { revision, physical: call.args.bool("physical") };
    session.check(session.client.kv().compact(request).await)?;
    session.console.line(format!("compacted revision {revision}"))
}

/// `move-leader`: finds the leader among the endpoints, and sends it the request.
pub(super) async fn move_leader(call: &Call) -> Result<(), Failure> {
    let [target] = call.args.arguments() else {
        return Err(Failure::arguments("move-leader command needs 1 argument"));
    };
    let target_id = number::uint(target, 16).map_err(Failure::arguments)?;
    let endpoints = call.args.list("endpoints");
    for endpoint in &endpoints {
        let client = call.client_at(endpoint)?;
        let status = check(&call.console, client.maintenance().status(StatusRequest {}).await)?;
        if status.header.is_none_or(|header| header.member_id != status.leader) {
            continue;
        }
        let request = MoveLeaderRequest { target_id };
        let response = check(&call.console, client.maintenance().move_leader(request).await)?;
        let message = format!("Leadership transferred from {:x} to {target_id:x}", status.leader);
        return call.print(&Answer::Done { message, header: response.header, has_fields: false });
    }
    let shown = endpoints.join(" ");
    Err(Failure::arguments(format!("no leader endpoint given at [{shown}]")))
}

/// `downgrade validate`, `enable`, `cancel`
pub(super) async fn downgrade(call: &Call, verb: &str) -> Result<(), Failure> {
    let arguments = call.args.arguments();
    let (action, name) = match verb {
        "downgrade validate" => (DowngradeAction::Validate, "validate"),
        "downgrade enable" => (DowngradeAction::Enable, "enable"),
        _ => (DowngradeAction::Cancel, "cancel"),
    };
    let version = match (action, arguments) {
        (DowngradeAction::Cancel, _) => "",
        (_, []) => return Err(Failure::arguments("TARGET_VERSION not provided")),
        (_, [version]) if version.is_empty() => {
            return Err(Failure::arguments("target version not provided"));
        }
        (_, [version]) => version,
        _ => return Err(Failure::arguments("too many arguments")),
    };
    let session = call.session()?;
    let request = DowngradeRequest { action: action as i32, version: version.to_owned() };
    let response = session.check(session.client.maintenance().downgrade(request).await)?;
    let message = format!("Downgrade {name} success, cluster version {}", response.version);
    session.print(&Answer::Downgrade { message, response: &response })
}
