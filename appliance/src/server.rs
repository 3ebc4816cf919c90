//! The member's server, which is the bundled one in this process, or upstream's etcd as a child.
//! Only this module and `running.rs` know which.

mod upstream;

pub use upstream::exec_server;

use crate::context::Context;
use crate::running::Running;
use crate::state::Data;
use crate::support::describe;
use holdfast_server::run::supervised;

/// Why a server has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum End {
    Stopped,
    /// It takes itself for removed. Upstream's etcd does so at any 403, also that of a proxy.
    Rejected,
    /// The leader has told it of entries that it once had, and has lost.
    LostEntries,
    Failed(String),
}

/// Runs the server until `stop`. `data`: what is known of its files. `flag`: one more for it.
pub(crate) async fn serve(
    context: &Context,
    (data, flag): (Data, Option<String>),
    stop: impl Future<Output = ()>,
) -> End {
    let mut flags = context.settings.flags.clone();
    flags.extend(flag);
    if let Some(program) = &context.settings.program {
        let ended = upstream::serve(context, program, (data, flags), stop).await;
        return ended.unwrap_or_else(|error| End::Failed(describe(&error)));
    }
    let ended = supervised::serve(&flags, context.status.clone(), stop).await;
    match (ended, context.status.get().server) {
        (Ok(true), _) => End::Stopped,
        (Ok(false), _) => End::Rejected,
        (Err(_), Some(Running::Bundled(member))) if member.has_lost_entries() => End::LostEntries,
        (Err(cause), _) => End::Failed(cause),
    }
}

/// Where a member with this peer URL has its pages while upstream's etcd has the peer port.
pub(crate) fn state_url(peer_url: &str) -> Option<String> {
    let (rest, port) = peer_url.trim_end_matches('/').rsplit_once(':')?;
    Some(format!("{rest}:{}", port.parse::<u16>().ok()?.checked_add(2)?))
}
