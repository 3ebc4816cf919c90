//! Looks at the vault, this machine and the other members, and changes none of them.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use holdfast_api::client::{ClientConfig, Pem, Tls};
use holdfast_api::etcdserverpb::Member;
use holdfast_core::bootstrap::MemberDirs;
use holdfast_vault::Vault;
use holdfast_vault::proto::{Facts, NodeFiles};

use super::checks::Checks;
use super::contents::{CONFIG_MAPS, Contents, History};
use super::decide::{Other, Seen, Situation, Way};
use super::installation::{AGENT_CONFIG, Agent, Supply, config_path, field};
use super::journal::{self, Journal, State, Swaps};
use super::kubeadm::{Kubeadm, config_map};
use super::prepare::{Identity, Prepared};
use super::probe::{Prober, host_and_port};
use super::{RecoverError, agreement, failed, file, lineages, local};
use crate::member::swap::Place;
use crate::node::Command;
use crate::node::control_plane::certificate::Certificate;
use crate::node::control_plane::coverage::StoredNodes;
use crate::node::control_plane::files::{Disk, FileSet, Files, resolve};
use crate::node::control_plane::layout::{Etcd, Layout};
use crate::read::select::Selected;
use crate::read::state::StateReader;
use crate::support::origin::Origin;

/// Of how many of the newest lineages the members are asked.
const ASKED_LINEAGES: usize = 3;

/// The last snapshot of each lineage, and the contents of those that were read.
struct Lineages {
    last: Vec<(u64, Facts)>,
    contents: BTreeMap<u64, Option<Contents>>,
}

/// What the operator has asked for.
#[derive(Clone)]
pub struct Request {
    /// Who this machine is.
    pub identity: Identity,
    /// A member of the cluster to join: its name, its host or its client URL.
    pub join: Option<String>,
    /// Whether the state was chosen, and is not simply the newest.
    pub has_moment: bool,
    /// Whether this node's data counts, whatever the vault has.
    pub keeps_survivor: bool,
    /// Whether to restore although some values cannot be decrypted.
    pub accepts_missing_keys: bool,
    /// What the agent needs; `None`: the backup is a snapshot file, and no agent is set up.
    pub supply: Option<Supply>,
    /// This machine's clock.
    pub now_ms: i64,
}

impl Request {
    /// Whether the vault only stands for a snapshot file.
    pub fn is_of_file(&self) -> bool {
        self.supply.is_none()
    }
}

/// The node with the vault's files, before any member is asked.
pub struct Node {
    /// Its files.
    pub prepared: Prepared,
    pub(super) all: Vec<NodeFiles>,
    /// The journal of a run that was interrupted.
    pub(super) unfinished: Option<Journal>,
}

/// All that was seen.
pub struct Survey {
    /// What the decision depends on.
    pub situation: Situation,
    pub(super) request: Request,
    pub(super) node: Node,
    pub(super) etcd: Etcd,
    pub(super) place: Place,
    pub(super) agent: Option<Agent>,
    pub(super) kubeadm: Option<Kubeadm>,
    pub(super) checks: Checks,
    pub(super) selected: Selected,
    pub(super) state: StateReader,
    pub(super) contents: Contents,
    /// The connection to any member; it has no endpoint.
    pub(super) login: ClientConfig,
    known: Vec<Member>,
}

pub(super) fn member_of(command: &Command) -> Member {
    Member {
        name: command.name().unwrap_or_default().to_owned(),
        peer_urls: command.peer_urls(),
        client_urls: command.client_urls(),
        ..Member::default()
    }
}

impl Node {
    /// Reads this machine's files and the vault's.
    ///
    /// # Errors
    /// See [`RecoverError`].
    pub async fn read(vault: &Vault, identity: &Identity) -> Result<Node, RecoverError> {
        let last = Journal::last(Path::new(journal::FOLDER))?;
        if last.as_ref().is_some_and(|it| it.state == State::Undoing) {
            let text = "an undo was interrupted here: finish it with `holdfast undo`";
            return Err(RecoverError::Unfit(text.to_owned()));
        }
        let unfinished = last.filter(|it| it.state == State::Begun);
        let is_new = unfinished.as_ref().is_some_and(|it| !it.had_control_plane);
        let StoredNodes { current, unreadable } =
            StoredNodes::usable(vault.chain()).await.map_err(failed)?;
        let mut prepared = Prepared::new(Disk::own(), identity, &current, is_new)?;
        prepared.origin = Origin::of(vault.chain());
        let warning = |(node, error)| format!("the newest files of {node} cannot be read: {error}");
        prepared.warnings.extend(unreadable.into_iter().map(warning));
        Ok(Node { prepared, all: current, unfinished })
    }

    /// The path and the content of its agent's configuration.
    pub fn agent_config(&self) -> Option<(String, bytes::Bytes)> {
        let path = config_path(&self.prepared);
        self.prepared.files.content(&path).map(|content| (path, content))
    }

    /// The newest files may be those of a cluster that was installed anew. Under its authority,
    /// the workers and the tokens of this data would be shut out.
    async fn match_authority(
        &mut self,
        vault: &Vault,
        identity: &Identity,
        contents: &Contents,
    ) -> Result<(), RecoverError> {
        let published = config_map(&self.prepared, contents, CONFIG_MAPS[2], "ca.crt");
        let wanted = Certificate::all_in(&published.unwrap_or_default());
        let fits = |files: &dyn Files| {
            let layout = Layout::find(files, &identity.host);
            let command = layout.pod("kube-controller-manager")?;
            let path = command.host_path(command.flag("root-ca-file")?);
            let own = Certificate::all_in(&files.content(path.to_str()?)?);
            Some(own.iter().any(|own| wanted.iter().any(|it| it.public_key == own.public_key)))
        };
        if wanted.is_empty() || fits(&self.prepared.files) != Some(false) {
            return Ok(());
        }
        let older = StoredNodes::newest(vault.chain(), |it| fits(&FileSet::of(it)) == Some(true));
        let older = older.await.map_err(failed)?.current;
        if self.prepared.is_installed || older.is_empty() {
            let advice = match older.is_empty() {
                true => "put your copies of its files in /etc/kubernetes",
                false => {
                    "stop this node, move /etc/kubernetes and etcd's data away, and run this again"
                }
            };
            return Err(RecoverError::Unfit(format!(
                "the {}'s data is of a cluster with another CA than this \
                 node's: {advice}. If the authority was only rotated since, give \
                 --accept-missing-keys",
                self.prepared.origin
            )));
        }
        self.prepared = Prepared::new(Disk::own(), identity, &older, self.unfinished.is_some())?;
        let text = "the newest files in the vault have another CA than this data";
        self.prepared.warnings.push(format!("{text}, so older ones are used"));
        self.all = older;
        Ok(())
    }

    fn etcd(&self) -> Result<Etcd, RecoverError> {
        let stored =
            self.prepared.stored.as_ref().map(|it| Layout::find(&FileSet::of(it), &it.node));
        let unit = stored.and_then(|layout| layout.etcd?.unit);
        let nodes = Vec::from_iter(self.all.iter().map(|it| it.node.as_str())).join(", ");
        self.prepared.layout().etcd.ok_or_else(|| {
            RecoverError::Unfit(match unit {
                Some(unit) => format!("{unit}.service is not installed: install etcd as it was"),
                None if nodes.is_empty() => format!(
                    "this machine has neither a manifest nor a unit of etcd, and {}: put your \
                     copies in place",
                    self.prepared
                        .origin
                        .choose("the vault has no files of nodes", "a snapshot has none")
                ),
                None => format!(
                    "neither this machine nor the vault has a member of etcd for {}; the vault has \
                     the files of {nodes}: choose one with --name",
                    self.prepared.name
                ),
            })
        })
    }

    /// The agent's login if it has one of its own, else the certificates beside etcd's.
    fn login(&self, etcd: &Etcd, agent: Option<&Agent>) -> ClientConfig {
        let (files, config) = (&self.prepared.files, agent.map_or(AGENT_CONFIG, |it| &it.config));
        let named = |name| Some(resolve(config, &field(files, config, "etcd", name)?));
        let pem = |path: &String| Some(Pem::text(files.content(path)?.to_vec()));
        let tls = |[ca, cert, key]: [String; 3]| {
            Some(Tls { identity: Some((pem(&cert)?, pem(&key)?)), ..Tls::new(pem(&ca)?) })
        };
        let of_agent = || tls([named("caFile")?, named("certFile")?, named("keyFile")?]);
        let mut login = ClientConfig::new(Vec::<String>::new());
        login.tls = of_agent().or_else(|| tls(etcd.client_files(files)?));
        login.tls.take_if(|_| etcd.command.client_urls().iter().all(|it| it.starts_with("http:")));
        let password = named("passwordFile").and_then(|path| files.text(&path));
        match field(files, config, "etcd", "user").zip(password) {
            Some((user, password)) => {
                login.with_credentials(&user, password.trim_end_matches(['\r', '\n']))
            }
            None => login,
        }
    }

    fn place(&self, etcd: &Etcd) -> Result<Place, RecoverError> {
        let mut place =
            Place::inspect(&etcd.command.data_dir().unwrap_or_default()).map_err(failed)?;
        if !place.data_dir.exists() {
            let disk = &self.prepared.files.disk;
            let id = |table| disk.accounts(table).into_iter().find(|it| it.0 == etcd.user);
            let owner =
                id("/etc/passwd").map(|user| (user.1, id("/etc/group").map_or(0, |it| it.1)));
            place.owner = owner.or(place.owner);
        }
        match etcd.command.wal_dir() {
            Some(dir) => place.with_log_dir(&dir).map_err(failed),
            None => Ok(place),
        }
    }
}

impl Survey {
    /// Looks at everything.
    ///
    /// # Errors
    /// This machine cannot run the node, or the vault cannot be read.
    pub async fn take(
        vault: &mut Vault,
        mut selected: Selected,
        mut node: Node,
        request: Request,
    ) -> Result<Survey, RecoverError> {
        let (state, mut contents) =
            lineages::read_state(vault, &mut selected, request.has_moment).await?;
        let of_file = request.is_of_file().then(|| state.reader.facts());
        contents.cluster_id = of_file.as_ref().map_or(contents.cluster_id, file::founded_id);
        if !request.accepts_missing_keys {
            node.match_authority(vault, &request.identity, &contents).await?;
        }
        let agent = Agent::of(&mut node.prepared, request.supply.as_ref())?;
        let (identity, now_ms) = (&request.identity, request.now_ms);
        let kubeadm = Kubeadm::complete(&mut node.prepared, identity, &contents, now_ms).await?;
        let etcd = node.etcd()?;
        let checks = Checks::run(&node.prepared, &etcd, now_ms).await?;
        let (place, login) = (node.place(&etcd)?, node.login(&etcd, agent.as_ref()));

        let newest = vault.newest_facts().await.map_err(failed)?;
        let chosen = (!request.has_moment).then(|| state.reader.facts());
        let listed = [newest].into_iter().chain(chosen).flat_map(members_in);
        let stored = node.all.iter().filter_map(|it| Layout::find(&FileSet::of(it), &it.node).etcd);
        let known = listed.chain(stored.map(|it| member_of(&it.command))).collect();
        let situation = Situation {
            own: member_of(&etcd.command),
            local: Seen::Absent(String::new()),
            others: Vec::new(),
            revision: contents.revision,
            cluster_id: contents.cluster_id,
            former_ids: BTreeSet::new(),
            has_moment: request.has_moment,
            join: request.join.clone(),
            is_placed: false,
            keeps_survivor: request.keeps_survivor,
        };
        let mut survey = Survey {
            situation,
            request,
            node,
            etcd,
            place,
            agent,
            kubeadm,
            checks,
            selected,
            state,
            contents,
            login,
            known,
        };
        survey.ask_members(vault).await?;
        let seen_id = of_file.and_then(|facts| file::seen_id(&facts, &survey.situation));
        if let Some(id) = seen_id.filter(|id| *id != survey.contents.cluster_id) {
            (survey.contents.cluster_id, survey.situation.cluster_id) = (id, id);
            survey.ask_members(vault).await?;
        }
        Ok(survey)
    }

    pub(super) fn dirs(&self) -> MemberDirs {
        MemberDirs::new(&self.place.data_dir, self.place.log_dir.as_deref())
    }

    pub(super) fn local_url(&self) -> String {
        self.etcd.local_url().unwrap_or_default()
    }

    /// Asks the members, again if the operator took time to answer.
    ///
    /// # Errors
    /// The vault or the journal of the data directory cannot be read.
    pub async fn ask_members(&mut self, vault: &mut Vault) -> Result<(), RecoverError> {
        let prober = Prober { login: &self.login, contents: &self.contents };
        let (own, mut known) = (&self.situation.own, self.known.clone());
        let mut join = Vec::from_iter(self.request.join.clone());
        let mut read =
            Lineages { last: lineages::last_snapshots(vault).await, contents: BTreeMap::new() };
        // Members of earlier clusters count only if they answer, or are to be joined.
        let earlier = read.last.iter().take(ASKED_LINEAGES).map(|it| it.1.clone());
        let mut former =
            Vec::from_iter(earlier.chain([self.state.reader.facts()]).flat_map(members_in));
        former.retain(|it| known.iter().all(|own| own.peer_urls != it.peer_urls));
        if known.iter().all(|it| !join.contains(&it.name)) {
            known.extend(former.iter().find(|it| join.contains(&it.name)).cloned());
        }
        if let Some(target) = join.pop_if(|name| known.iter().all(|it| it.name != *name)) {
            join.push(client_url(&target, own));
            known.push(Member { name: target, client_urls: join.clone(), ..Member::default() });
        }
        let here = self.look_here(&self.contents, !self.request.has_moment);
        let (mut local, mut others, former) = futures::join!(
            here,
            prober.others(own, known.clone(), &join),
            prober.others(own, former, &[])
        );
        self.recognise(vault, &mut read, None, &mut local).await;
        let is_known = |it: &Member| {
            it.peer_urls == own.peer_urls
                || others.iter().any(|other| other.peer_urls == it.peer_urls)
        };
        if let Some(data) = local.related().filter(|data| !data.members.iter().all(is_known)) {
            others = prober.others(own, [known, data.members.clone()].concat(), &join).await;
        }
        for other in &mut others {
            self.recognise(vault, &mut read, Some(&other.url), &mut other.seen).await;
        }
        for mut other in former {
            self.recognise(vault, &mut read, Some(&other.url), &mut other.seen).await;
            if other.seen.related().is_some() && others.iter().all(|it| it.url != other.url) {
                others.push(other);
            }
        }
        for other in others.iter_mut().filter(|_| !self.request.has_moment) {
            other.agrees = self.agrees(&local, other).await;
        }
        self.situation.former_ids = read.last.iter().map(|it| it.1.etcd_cluster_id).collect();
        self.situation.is_placed = self.is_placed(&local)?;
        (self.situation.local, self.situation.others) = (local, others);
        Ok(())
    }

    /// See [`Other::agrees`].
    async fn agrees(&self, local: &Seen, other: &Other) -> Option<bool> {
        let (own, login, url) = (local.related()?, &self.login, other.url.as_str());
        let theirs = other.seen.related().filter(|it| it.cluster_id == own.cluster_id)?;
        let may_be_ahead = other.seen.living().is_some() && own.revision > theirs.revision;
        if may_be_ahead && agreement::is_behind(login, url, own.revision).await {
            return Some(false);
        }
        let found = match agreement::of_running(login, [&self.local_url(), url]).await {
            None => agreement::of_stopped(login, &self.dirs(), (url, theirs)).await,
            known => known,
        };
        let has_differed = self.node.unfinished.iter().any(|it| it.differing.contains(&other.name));
        found.or(has_differed.then_some(false))
    }

    async fn look_here(&self, contents: &Contents, may_replay: bool) -> Seen {
        match (Prober { login: &self.login, contents }).member(&self.local_url()).await {
            seen if seen.data().is_some() => seen,
            _ => local::look(&self.dirs(), contents, may_replay).await,
        }
    }

    /// A member that shares nothing with the selected state may be of another of the vault's
    /// histories. `url`: `None` for this node's.
    async fn recognise(
        &self,
        vault: &mut Vault,
        read: &mut Lineages,
        url: Option<&str>,
        seen: &mut Seen,
    ) {
        let (Seen::Serving(data) | Seen::Holding(data)) = seen else { return };
        if matches!(data.history, History::Same | History::Diverged) {
            return;
        }
        for (number, id) in read.last.iter().map(|it| (it.0, it.1.etcd_cluster_id)) {
            if number == self.selected.number || id != data.cluster_id && data.member_id != 0 {
                continue;
            }
            if let Entry::Vacant(place) = read.contents.entry(number) {
                place.insert(lineages::contents_of(vault, number).await);
            }
            let is_real = |it: &&Contents| it.is_installed || !self.contents.is_installed;
            let Some(contents) = read.contents[&number].as_ref().filter(is_real) else { continue };
            let again = match url {
                Some(url) => Prober { login: &self.login, contents }.member(url).await,
                None => self.look_here(contents, false).await,
            };
            if again.related().is_some() {
                data.history = History::Diverged;
                return;
            }
        }
    }

    fn is_placed(&self, local: &Seen) -> Result<bool, RecoverError> {
        let Some(journal) = &self.node.unfinished else { return Ok(false) };
        let (Some((Way::Restore | Way::Survivor, revision)), Some((_, before))) =
            (journal.way, &journal.swaps)
        else {
            return Ok(false);
        };
        let is_same = journal.has_moment == self.request.has_moment
            && (!journal.has_moment || revision == self.contents.revision);
        let is_alone = local.related().is_some_and(|data| data.members.len() == 1);
        Ok(is_same && is_alone && Swaps::of(&self.place)?.follows(before))
    }
}

fn members_in(facts: Facts) -> impl Iterator<Item = Member> {
    facts.members.into_iter().map(|it| Member {
        id: it.member_id,
        name: it.name,
        peer_urls: it.peer_urls,
        client_urls: it.client_urls,
        is_learner: it.learner,
    })
}

/// The client URL that `--join` means: with the scheme and the port of this node's own.
fn client_url(target: &str, own: &Member) -> String {
    let url = own.client_urls.first().map_or("https://:2379", String::as_str);
    let (scheme, port) = (url.split(':').next().unwrap_or("https"), host_and_port(url));
    let port = port.map_or(2379, |it| it.1);
    match target {
        _ if target.contains("://") => target.to_owned(),
        _ if target.parse::<std::net::Ipv6Addr>().is_ok() => {
            format!("{scheme}://[{target}]:{port}")
        }
        _ if target.contains(':') => format!("{scheme}://{target}"),
        _ => format!("{scheme}://{target}:{port}"),
    }
}
