//! Generates a sequence of calls of all services from a seed. Most sequences turn authentication on
//! half way.

use super::keys::{Generator, LEASES};
use super::steps::{Account, Call, Contest, LAST_CAMPAIGN, OWN_MEMBER, Step, Who, bytes, since};
use holdfast_api::authpb::{Permission, UserAddOptions};
use holdfast_api::etcdserverpb::{
    AlarmRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, CompactionRequest,
    DowngradeRequest, LeaseGrantRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest,
};
use holdfast_api::v3electionpb::{CampaignRequest, LeaderKey};
use holdfast_api::v3lockpb::LockRequest;

const USERS: [&str; 6] = ["root", "alice", "zoë", "zoé", "nobody", ""];
const ROLES: [&str; 5] = ["root", "r1", "rôle", "none", ""];
/// The bcrypt hash of "pw", in base64.
const HASHED: &str =
    "JDJhJDA0JHQxQ3p0cGhCMU0yeVhIUGhGRUV2dWVUWVlPQ0MxTkpXa0RpQThBSXZPUDV4ZDB5ZjFkbDdp";

/// The steps of a seed.
pub fn sequence(seed: u64, length: usize) -> Vec<Step> {
    let mut generator = Generator::new(seed);
    let anonymous = |call| Step { who: Who::Anonymous, call };
    let mut steps = Vec::new();
    for (at, id) in LEASES[..3].iter().enumerate() {
        let grant = LeaseGrantRequest { id: *id, ttl: 600 + i64::try_from(at).unwrap() };
        steps.push(anonymous(Call::Grant(grant)));
    }
    let with_users = generator.percent(70);
    let half = if with_users { length / 2 } else { length };
    while steps.len() < half {
        steps.push(anonymous(call(&mut generator)));
    }
    if with_users {
        steps.extend(users(&mut generator));
        while steps.len() < length {
            let who = who(&mut generator);
            generator.limited_rights = who != Who::User("root");
            let mut call = call(&mut generator);
            if let Call::Watch(_, create) = &mut call {
                // The stream may belong to another user, with limited rights.
                generator.limited_rights = true;
                *create = generator.watch();
            }
            steps.push(Step { who, call });
        }
    }
    let root = if with_users { Who::User("root") } else { Who::Anonymous };
    for last in [Call::HashKv(0), Call::HashKv(since(-4)), Call::Range(all()), Call::Leases] {
        steps.push(Step { who: root, call: last });
    }
    steps
}

pub fn all() -> RangeRequest {
    RangeRequest { key: vec![0], range_end: vec![0], ..RangeRequest::default() }
}

fn who(generator: &mut Generator) -> Who {
    match generator.below(10) {
        0..=3 => Who::User("root"),
        4..=6 => Who::User("alice"),
        7 | 8 => Who::User("zoë"),
        _ if generator.percent(30) => Who::InvalidToken,
        _ => Who::Anonymous,
    }
}

/// Steps that add users, some with limited rights, and turn authentication on.
fn users(generator: &mut Generator) -> Vec<Step> {
    let mut calls = Vec::new();
    for name in ["root", "alice", "zoë"] {
        calls.push(Account::UserAdd(AuthUserAddRequest {
            name: bytes(name),
            password: "pw".into(),
            ..AuthUserAddRequest::default()
        }));
    }
    calls.push(Account::RoleAdd("root"));
    calls.push(Account::RoleAdd("r1"));
    calls.push(Account::RoleAdd("rôle"));
    calls.push(Account::UserGrant("root", "root"));
    for _ in 0..4 {
        let role = generator.pick(&["r1", "rôle"]);
        calls.push(Account::RoleGrant(role, Some(permission(generator))));
    }
    calls.push(Account::UserGrant("alice", "r1"));
    calls.push(Account::UserGrant("zoë", generator.pick(&["r1", "rôle"])));
    calls.push(Account::Enable);
    for name in ["root", "alice", "zoë"] {
        calls.push(Account::Login(name, "pw"));
    }
    let step = |account| Step { who: Who::Anonymous, call: Call::Account(account) };
    calls.into_iter().map(step).collect()
}

fn permission(generator: &mut Generator) -> Permission {
    let careful = std::mem::replace(&mut generator.limited_rights, true);
    let key = generator.key();
    let range_end = generator.end(&key);
    generator.limited_rights = careful;
    Permission { perm_type: generator.pick(&[0, 1, 2, 2, 2]), key, range_end }
}

fn call(generator: &mut Generator) -> Call {
    match generator.below(100) {
        0..=21 => Call::Put(generator.put()),
        22..=39 => Call::Range(generator.range()),
        40..=46 => Call::Delete(generator.delete()),
        47..=60 => Call::Txn(generator.txn()),
        61..=63 => {
            let revision = match generator.below(10) {
                0 => generator.pick(&[0, -1, i64::MAX]),
                1 => since(1),
                2 => since(0),
                _ => since(-i64::try_from(generator.below(20)).unwrap()),
            };
            Call::Compact(CompactionRequest { revision, physical: generator.percent(60) })
        }
        64..=72 => lease(generator),
        73..=80 => Call::Watch(usize::try_from(generator.below(3)).unwrap(), generator.watch()),
        81 => {
            let id = generator.pick(&[0, 0, 1, 1, 2, 3, 77, -1, -3, 99]);
            Call::Cancel(usize::try_from(generator.below(3)).unwrap(), id)
        }
        82..=90 => Call::Account(account(generator)),
        91..=94 => Call::Contest(contest(generator)),
        95 => Call::HashKv(generator.revision()),
        96 => Call::Alarm(alarm(generator)),
        _ => upkeep(generator),
    }
}

fn lease(generator: &mut Generator) -> Call {
    let id = generator.pick(&LEASES);
    match generator.below(12) {
        0..=2 => Call::Grant(LeaseGrantRequest {
            id: generator.pick(&[7, 8, 9, -5, i64::MAX, i64::MIN]),
            ttl: generator.pick(&[600, 1000, 9_000_000_000, 9_000_000_001, i64::MAX]),
        }),
        3 | 4 => Call::GrantBriefly(LeaseGrantRequest {
            id: generator.pick(&[0, 0, 20, 21, -20]),
            ttl: generator.pick(&[0, -1, 1, 2, 60, i64::MIN, i64::MAX]),
        }),
        5 | 6 => Call::Revoke(generator.pick(&[id, id, 0, -1])),
        7..=9 => Call::TimeToLive(LeaseTimeToLiveRequest {
            id: generator.pick(&[id, id, id, 0]),
            keys: generator.percent(60),
        }),
        10 => Call::Leases,
        _ => Call::KeepAlive(
            (0..=generator.below(2)).map(|_| generator.pick(&[id, 0, 99, 8])).collect(),
        ),
    }
}

fn account(generator: &mut Generator) -> Account {
    let (user, role) = (generator.pick(&USERS), generator.pick(&ROLES));
    let password = generator.pick(&["pw", "pw", "pw", "", "wröng"]);
    let hashed = generator.pick(&["", "", "", HASHED, "no hash"]);
    match generator.below(36) {
        0..=3 => Account::UserAdd(AuthUserAddRequest {
            name: bytes(user),
            password: bytes(password),
            options: generator.pick(&[
                None,
                None,
                Some(UserAddOptions { no_password: false }),
                Some(UserAddOptions { no_password: true }),
            ]),
            hashed_password: hashed.into(),
        }),
        4 | 5 => Account::UserGet(user),
        6 => Account::UserList,
        7 => Account::UserDelete(user),
        8 | 9 => Account::UserChange(AuthUserChangePasswordRequest {
            name: bytes(user),
            password: generator.pick(&["pw", "pw", ""]).into(),
            hashed_password: hashed.into(),
        }),
        10..=12 => Account::UserGrant(user, role),
        13 => Account::UserRevoke(user, role),
        14..=16 => Account::RoleAdd(role),
        17 | 18 => Account::RoleGet(role),
        19 => Account::RoleList,
        20 => Account::RoleDelete(role),
        21..=25 => {
            let permission = if generator.percent(95) { Some(permission(generator)) } else { None };
            Account::RoleGrant(role, permission)
        }
        26 | 27 => {
            let permission = permission(generator);
            Account::RoleRevoke(role, permission.key, permission.range_end)
        }
        28..=32 => Account::Login(user, password),
        33 => Account::Status,
        34 => Account::Enable,
        _ => Account::Disable,
    }
}

/// The key of a leader, in rare cases an invalid one.
fn leader(generator: &mut Generator) -> Option<LeaderKey> {
    let (name, lease) = (generator.pick(&[&b"e1"[..], b"e2", b""]), generator.pick(&[7, 8, 9, 99]));
    let key = [name, format!("/{lease:x}").as_bytes()].concat();
    let rev = generator.pick(&[LAST_CAMPAIGN, LAST_CAMPAIGN, LAST_CAMPAIGN, 0, 3]);
    generator.percent(95).then(|| LeaderKey { name: name.to_vec(), key, rev, lease })
}

fn contest(generator: &mut Generator) -> Contest {
    let lease = generator.pick(&[7, 8, 9, 99, -5]);
    let value = generator.pick(&[&b"v"[..], b"w", b""]).to_vec();
    match generator.below(9) {
        0 | 1 => Contest::Lock(LockRequest {
            name: generator.pick(&[&b"l"[..], b"m", b""]).to_vec(),
            lease,
        }),
        2 => Contest::Unlock(
            generator.pick(&[&b"l/7"[..], b"l/8", b"m/7", b"/7", b"m/9", b""]).to_vec(),
        ),
        3 | 4 => Contest::Campaign(CampaignRequest {
            name: generator.pick(&[&b"e1"[..], b"e2", b""]).to_vec(),
            lease,
            value,
        }),
        5 => Contest::Proclaim(leader(generator), value),
        6 | 7 => Contest::Leader(generator.pick(&[&b"e1"[..], b"e2", b""]).to_vec()),
        _ => Contest::Resign(leader(generator)),
    }
}

fn alarm(generator: &mut Generator) -> AlarmRequest {
    AlarmRequest {
        // Mostly off, because an alarm blocks many other calls. Upstream panics at an unknown
        // action.
        action: generator.pick(&[0, 0, 1, 2, 2, 2]),
        member_id: generator.pick(&[0, OWN_MEMBER, OWN_MEMBER, 99]),
        alarm: generator.pick(&[0, 1, 1, 2, 3]),
    }
}

fn upkeep(generator: &mut Generator) -> Call {
    let member = generator.pick(&[0, OWN_MEMBER, 99]);
    let bad = generator.pick(&[&[][..], &[""], &["http://127.0.0.1"], &["x"], &["ftp://a:1"]]);
    let urls: Vec<String> = bad.iter().map(|url: &&str| (*url).to_owned()).collect();
    match generator.below(22) {
        0..=2 => Call::Members(generator.percent(50)),
        3 => Call::RemoveMember(member),
        4 => Call::PromoteMember(member),
        5 => Call::AddMember(urls),
        // For an existing member upstream accepts any text as a URL.
        6 => Call::UpdateMember(generator.pick(&[0, 99]), urls),
        7..=9 => Call::Status,
        10 => Call::Hash,
        11 => Call::Defragment,
        12 => Call::MoveLeader(generator.pick(&[0, 99])),
        13 => Call::Downgrade(DowngradeRequest {
            action: generator.pick(&[0, 2, 3]),
            version: generator.pick(&["", "x", "3.5.0", "3.6.0", "3.4.0", "3.5"]).to_owned(),
        }),
        14 | 15 => Call::Alarm(AlarmRequest { action: 2, member_id: 0, alarm: 0 }),
        _ => Call::Put(PutRequest { key: generator.key(), ..PutRequest::default() }),
    }
}
