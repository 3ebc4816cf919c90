//! What the vault, this node's member and the other members have. Nothing here changes them.

pub(super) mod agreement;
pub(super) mod choice;
pub(super) mod damage;
pub(super) mod earlier;
pub mod elsewhere;
pub(super) mod file;
pub(super) mod local;
pub(super) mod root_user;
pub mod stopped;
pub mod survey;
pub(super) mod survivor;
pub(super) mod timelines;
