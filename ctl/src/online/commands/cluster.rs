//! The table of verbs for members and their databases.

use super::keys::CONSISTENCY;
use crate::args::Kind::{Bool, Int, Text, Uint};
use crate::args::{Command, Flag, group, verb};
use crate::offline::RESTORE_FLAGS;

const ABOUT_MEMBERS: &str = "use the endpoints of all members of the cluster";

pub(super) const ALARM: Command = group(
    "alarm",
    "<subcommand>",
    "Lists and disarms alarms",
    &[verb("disarm", "", "Disarms all alarms", &[]), verb("list", "", "Lists all alarms", &[])],
);

const PEER_URLS: Flag =
    Flag::new("peer-urls", Text, "", "the member's URLs for other members, separated by commas");

pub(super) const MEMBER: Command = group(
    "member",
    "<subcommand>",
    "Manages the members of the cluster",
    &[
        verb(
            "add",
            "<memberName> [options]",
            "Adds a member",
            &[
                Flag::new("learner", Bool, "false", "add it as a learner, without a vote"),
                PEER_URLS,
            ],
        ),
        Command {
            more: "The simple format prints ID, status, name, peer URLs, client URLs, is learner.",
            ..verb("list", "", "Lists all members", &[CONSISTENCY])
        },
        verb("promote", "<memberID>", "Makes a learner a voting member", &[]),
        verb("remove", "<memberID>", "Removes a member", &[]),
        verb("update", "<memberID> [options]", "Changes a member's peer URLs", &[PEER_URLS]),
    ],
);

pub(super) const ENDPOINT: Command = Command {
    inherited: &[Flag::new("cluster", Bool, "false", ABOUT_MEMBERS)],
    ..group(
        "endpoint",
        "<subcommand>",
        "Checks each endpoint separately",
        &[
            verb(
                "hashkv",
                "",
                "Prints the hash of each endpoint's key history",
                &[Flag::new("rev", Int, "0", "up to this revision; 0 for all")],
            ),
            verb("health", "", "Checks whether each endpoint is healthy", &[]),
            Command {
                more: "The simple format prints the columns of --write-out=table, separated by commas.",
                ..verb("status", "", "Prints each endpoint's status", &[])
            },
        ],
    )
};

pub(super) const DEFRAG: Command = Command {
    inherited: &[Flag::new("cluster", Bool, "false", ABOUT_MEMBERS)],
    ..verb(
        "defrag",
        "",
        "Defragments the members' databases, which frees disk space",
        &[
            Flag::new("exclusive", Bool, "false", "take turns with other runs that have this flag"),
            Flag::new("min-free-bytes", Uint, "0", "skip members that would free fewer bytes"),
            Flag::new(
                "min-free-percent",
                Uint,
                "0",
                "skip members that would free a smaller share",
            ),
        ],
    )
};

pub(super) const MOVE_LEADER: Command = verb(
    "move-leader",
    "<transferee-member-id>",
    "Transfers the leadership to another member",
    &[],
);

pub(super) const SNAPSHOT: Command = group(
    "snapshot",
    "<subcommand>",
    "Saves snapshots of a member's database",
    &[
        verb("save", "<filename>", "Saves one member's database into a file", &[]),
        verb("status", "<filename>", "Moved to etcdutl", &[]),
        verb("restore", "<filename>", "Moved to etcdutl", RESTORE_FLAGS),
    ],
);

pub(super) const DOWNGRADE: Command = group(
    "downgrade",
    "<TARGET_VERSION>",
    "Downgrades the cluster",
    &[
        verb("cancel", "", "Cancels a running downgrade", &[]),
        verb("enable", "<TARGET_VERSION>", "Starts a downgrade", &[]),
        verb("validate", "<TARGET_VERSION>", "Checks whether a downgrade is possible", &[]),
    ],
);

const LOAD: Flag =
    Flag::new("load", Text, "s", "size of the load: s(small), m(medium), l(large), xl(xLarge)");

const AUTO_COMPACT: Flag = Flag::new("auto-compact", Bool, "false", "compact afterwards");

const AUTO_DEFRAG: Flag = Flag::new("auto-defrag", Bool, "false", "defragment afterwards");

pub(super) const CHECK: Command = group(
    "check",
    "<subcommand>",
    "Checks a cluster under load",
    &[
        verb(
            "datascale",
            "[options]",
            "Measures how much the database grows under a known load",
            &[
                AUTO_COMPACT,
                AUTO_DEFRAG,
                LOAD,
                Flag::new("prefix", Text, "/etcdctl-check-datascale/", "prefix of the keys"),
            ],
        ),
        verb(
            "perf",
            "[options]",
            "Measures the performance of puts under a known load for a minute",
            &[
                AUTO_COMPACT,
                AUTO_DEFRAG,
                LOAD,
                Flag::new("prefix", Text, "/etcdctl-check-perf/", "prefix of the keys"),
            ],
        ),
    ],
);
