//! Finds the members on other machines, and asks each of them by itself.
//!
//! Ids change when a cluster is restored, and a node's files have none. So a member is known by its
//! peer URLs here, and an answer is its own if the answering id has those in the member list.

use std::collections::BTreeSet;

use futures::future::join_all;
use holdfast_api::client::{Client, Roster};
use holdfast_api::etcdserverpb::Member;

use super::probe::{MOST_MEMBERS, Prober, connect, connection};
use crate::recover::decide::{Data, Other, Seen, shares_url};

/// An entry of a member list, with the URLs at which to ask it.
struct Entry {
    member: Member,
    urls: Vec<String>,
    /// Whether it advertises those. Otherwise it may well listen somewhere else.
    is_addressable: bool,
    /// The URLs at which any member of its cluster may answer.
    shared: Vec<String>,
}

fn entries(members: Vec<Member>) -> Vec<Entry> {
    // The target of `--join` has only its URL, which may be another entry's too.
    let listed = members.iter().filter(|member| !member.peer_urls.is_empty());
    let roster = Roster::new(0, listed.cloned().collect());
    let entry = |member: Member| {
        let is_target = member.peer_urls.is_empty();
        let urls = if is_target { member.client_urls.clone() } else { roster.urls(&member) };
        let mut shared = roster.urls_of_cluster(&member);
        shared.retain(|url| !is_target && !urls.contains(url));
        Entry { urls, is_addressable: !roster.advertised(&member).is_empty(), shared, member }
    };
    members.into_iter().map(entry).collect()
}

/// The entry of the member that has answered.
fn answering(data: &Data) -> Option<&Member> {
    data.members.iter().find(|member| member.id == data.member_id)
}

/// Whether both are entries of one member, which may have moved.
fn is_same(one: &Member, other: &Member) -> bool {
    shares_url(&one.peer_urls, &other.peer_urls) || !one.name.is_empty() && one.name == other.name
}

fn rank(seen: &Seen) -> u8 {
    match seen {
        Seen::Absent(_) => 0,
        Seen::Mute(_) => 1,
        Seen::Serving(_) | Seen::Holding(_) => 2,
    }
}

impl Prober<'_> {
    /// Asks `known`, and then the members that their answers name. `own` is left out. `join`: the
    /// name or the URL of the one that is wanted.
    pub(crate) async fn others(
        &self,
        own: &Member,
        known: Vec<Member>,
        join: &[String],
    ) -> Vec<Other> {
        let mut next = entries([known, vec![own.clone()]].concat());
        let (mut others, mut asked) = (Vec::<Other>::new(), Vec::<(Vec<String>, String)>::new());
        let (mut shared, mut behind) = (BTreeSet::new(), Vec::new());
        while !next.is_empty() {
            let mut balancers = Vec::from_iter(next.iter().flat_map(|entry| entry.shared.clone()));
            balancers.retain(|url| shared.len() < MOST_MEMBERS && shared.insert(url.clone()));
            next.retain_mut(|Entry { member, urls, .. }| {
                let is_its = |peer_urls: &[String]| shares_url(peer_urls, &member.peer_urls);
                urls.retain(|url| !asked.iter().any(|it| is_its(&it.0) && it.1 == *url));
                let has_answered = |it: &Other| is_its(&it.peer_urls) && it.seen.data().is_some();
                let is_new = !is_its(&own.peer_urls)
                    && !urls.is_empty()
                    && !others.iter().any(has_answered)
                    && asked.len() < 4 * MOST_MEMBERS;
                let urls = urls.iter().filter(|_| is_new);
                asked.extend(urls.map(|url| (member.peer_urls.clone(), url.clone())));
                is_new
            });
            let answers = join_all(std::mem::take(&mut next).into_iter().map(|it| self.find(it)));
            let balanced = join_all(balancers.into_iter().map(|url| self.find_behind(url)));
            let (answers, balanced) = futures::join!(answers, balanced);
            for (found, named) in answers {
                next.extend(entries(named));
                add(&mut others, found, join);
            }
            for (found, named) in balanced {
                next.extend(entries(named));
                behind.extend(found.filter(|it| !shares_url(&it.peer_urls, &own.peer_urls)));
            }
        }
        // They come last, since a member's own URL is better.
        behind.into_iter().for_each(|found| add(&mut others, found, join));
        resolve_target(&mut others, own);
        others
    }

    /// The member that answers at a shared URL, and those that it names. They may all be newer
    /// than the backup.
    async fn find_behind(&self, url: String) -> (Option<Other>, Vec<Member>) {
        let seen = self.member(&url).await;
        if let (Seen::Mute(_), Ok(client)) = (&seen, Client::lazy(connection(self.login, &url))) {
            let listed = Roster::ask(client.any(), false).await;
            return (None, listed.map(|roster| roster.members).unwrap_or_default());
        }
        let named = seen.related().map(|data| data.members.clone()).unwrap_or_default();
        let found = seen.related().and_then(answering).cloned().map(
            |Member { name, peer_urls, .. }| {
                let seen = match seen {
                    Seen::Holding(_) => Seen::Mute("it answers only at a shared URL".to_owned()),
                    serving => serving,
                };
                Other { name, url, peer_urls, is_wanted: false, seen, agrees: None }
            },
        );
        (found, named)
    }

    /// What is at a member's URLs, and the members that were named there.
    async fn find(
        &self,
        Entry { member, urls, is_addressable, .. }: Entry,
    ) -> (Other, Vec<Member>) {
        let (mut named, mut is_hidden) = (Vec::new(), !is_addressable);
        let (mut peer_urls, mut found) = (member.peer_urls.clone(), Vec::new());
        for (url, mut seen) in
            urls.iter().zip(join_all(urls.iter().map(|it| self.member(it))).await)
        {
            let entry = seen.related().and_then(answering).cloned();
            named.extend(seen.related().iter().flat_map(|data| data.members.clone()));
            match entry.filter(|_| !member.peer_urls.is_empty()) {
                Some(entry) if is_same(&entry, &member) => peer_urls.extend(
                    entry.peer_urls.into_iter().filter(|it| !member.peer_urls.contains(it)),
                ),
                Some(entry) => {
                    let text = format!("{} answers there", entry.name.escape_debug());
                    (seen, is_hidden) = (Seen::Absent(text), true);
                }
                None => {}
            }
            found.push((url.clone(), seen));
        }
        let best = found.into_iter().min_by_key(|(_, seen)| std::cmp::Reverse(rank(seen)));
        let (url, mut seen) = best.unwrap_or_else(|| (String::new(), Seen::Absent(String::new())));
        // At a guessed URL, another cluster may run beside it.
        let is_neighbour = !is_addressable
            && seen.data().and_then(answering).is_some_and(|entry| !is_same(entry, &member));
        if (is_neighbour || is_hidden && rank(&seen) == 0)
            && join_all(member.peer_urls.iter().map(|it| connect(it)))
                .await
                .iter()
                .any(Result::is_ok)
        {
            seen = Seen::Mute("its peer port is open, but no client URL leads to it alone".into());
        }
        let name = if member.name.is_empty() { format!("{:x}", member.id) } else { member.name };
        (Other { name, url, peer_urls, is_wanted: false, seen, agrees: None }, named)
    }
}

/// Keeps the best answer of each member.
fn add(others: &mut Vec<Other>, mut found: Other, join: &[String]) {
    found.is_wanted |= join.contains(&found.name) || join.contains(&found.url);
    match others.iter_mut().find(|known| shares_url(&known.peer_urls, &found.peer_urls)) {
        Some(known) => {
            let is_wanted = known.is_wanted || found.is_wanted;
            if rank(&found.seen) > rank(&known.seen) {
                *known = found;
            }
            known.is_wanted = is_wanted;
        }
        None => others.push(found),
    }
}

/// The target of `--join` has no peer URLs. It becomes the member that has answered there.
fn resolve_target(others: &mut Vec<Other>, own: &Member) {
    let Some(place) = others.iter().position(|other| other.peer_urls.is_empty()) else { return };
    let mut target = others.remove(place);
    let same = others.iter().find(|other| other.url == target.url);
    let same = same.map(|other| (&other.name, &other.peer_urls));
    let entry = target.seen.related().and_then(answering).map(|it| (&it.name, &it.peer_urls));
    let entry = entry.filter(|(_, peer_urls)| !shares_url(peer_urls, &own.peer_urls));
    if let Some((name, peer_urls)) = entry.or(same).map(|it| (it.0.clone(), it.1.clone())) {
        (target.name, target.peer_urls) = (name, peer_urls);
    }
    add(others, target, &[]);
}
