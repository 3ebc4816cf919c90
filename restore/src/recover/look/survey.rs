//! Looks at the vault, this machine and the other members, and changes none of them.
//!
//! A member that was added after the last snapshot is known only through its stored files or
//! another member.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};

use holdfast_api::client::{ClientConfig, Credentials, Pem, Tls};
use holdfast_api::etcdserverpb::Member;
use holdfast_core::bootstrap::MemberDirs;
use holdfast_policies::outcome::{Answer, Kind, Noted};
use holdfast_vault::Vault;
use holdfast_vault::proto::{Facts, NodeFiles};

use super::agreement;
use super::damage::Damage;
use super::earlier;
use super::file;
use super::local::Look;
use super::stopped::StoppedMember;
use super::timelines::{self, StateCaveats};
use crate::member::swap::Place;
use crate::node::Command;
use crate::node::control_plane::certificate::Certificate;
use crate::node::control_plane::coverage::StoredNodes;
use crate::node::control_plane::files::{Disk, FileSet, Files, resolve};
use crate::node::control_plane::layout::{Etcd, Layout, host_of};
use crate::node::start::is_https;
use crate::read::candidates;
use crate::read::select::Selected;
use crate::read::state::StateReader;
use crate::recover::contents::{CONFIG_MAPS, Contents, History};
use crate::recover::decide::{Details, Other, Seen, Situation, Way, shares_url};
use crate::recover::files::checks::Checks;
use crate::recover::files::folders;
use crate::recover::files::installation::{AGENT_CONFIG, Agent, Supply, config_path, field};
use crate::recover::files::journal::{self, Journal, State, Swaps};
use crate::recover::files::kubeadm::{Kubeadm, config_map};
use crate::recover::files::prepare::{Identity, Prepared, choose};
use crate::recover::files::stored::check_same_cluster;
use crate::recover::machine::probe::{Prober, host_and_port};
use crate::recover::{RecoverError, failed};
use crate::support::origin::Origin;

/// Of how many of the newest timelines the members are asked.
const ASKED_TIMELINES: usize = 3;

/// The last snapshot of each timeline, and the contents of those that were read.
struct Timelines {
    last: Vec<(u64, Facts)>,
    contents: BTreeMap<u64, Option<Contents>>,
}

/// What the operator has asked for.
#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub struct Request {
    /// Who this machine is.
    pub identity: Identity,
    /// A member of the cluster to join: its name, its host or its client URL.
    pub join: Option<String>,
    /// Whether a moment was chosen, and the writes after it are given up. That accepts no doubt.
    pub goes_back: bool,
    /// Whether this node's data counts, whatever the vault has.
    pub keeps_survivor: bool,
    /// Whether only files are put back, and the data must stay as it is.
    pub keeps_data: bool,
    /// Whether to restore although some values cannot be decrypted.
    pub accepts_missing_keys: bool,
    /// How far a new cluster's revision is raised.
    pub bump: crate::member::plan::BumpChoice,
    /// What the agent needs; `None`: the backup is a snapshot file, and no agent is set up.
    pub supply: Option<Supply>,
    /// This machine's clock.
    pub now_ms: i64,
}

impl Request {
    /// Whether the vault only stands for a snapshot file.
    pub(crate) fn is_of_file(&self) -> bool {
        self.supply.is_none()
    }

    /// What its flags settle. A decision is made only if `--lost` names every silent member.
    pub(crate) fn answers(&self) -> Vec<Answer> {
        let given = [
            Some(Answer::Lost),
            self.keeps_survivor.then_some(Answer::Survivor),
            self.join.as_ref().map(|_| Answer::Join),
            self.accepts_missing_keys.then_some(Answer::MissingKeys),
        ];
        given.into_iter().flatten().collect()
    }
}

/// The node with the vault's files, before any member is asked.
pub struct Node {
    /// Its files.
    pub prepared: Prepared,
    pub(crate) all: Vec<NodeFiles>,
    /// The journal of a run that was interrupted.
    pub(crate) unfinished: Option<Journal>,
    /// The user for etcd, unless the node's files name one.
    credentials: Option<Credentials>,
}

/// All that was seen.
pub struct Survey {
    /// What the decision depends on.
    pub situation: Situation,
    pub(crate) request: Request,
    pub(crate) node: Node,
    pub(crate) etcd: Etcd,
    pub(crate) place: Place,
    pub(crate) agent: Option<Agent>,
    pub(crate) kubeadm: Option<Kubeadm>,
    pub(crate) checks: Checks,
    pub(crate) selected: Selected,
    pub(crate) of_state: StateCaveats,
    pub(crate) state: StateReader,
    pub(crate) contents: Contents,
    /// The connection to any member; it has no endpoint.
    pub(crate) login: ClientConfig,
    /// What is wrong with the files of this node's member.
    pub(crate) damage: Option<Damage>,
    pub(in crate::recover) details: Details,
    /// The last salvage of those files.
    pub(crate) rescued: Mutex<Option<Arc<StoppedMember>>>,
    known: Vec<Member>,
}

pub(crate) fn member_of(command: &Command) -> Member {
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
        Node::read_at(vault, identity, None).await
    }

    /// The same. With a time, the vault's files of that time replace the machine's. A run that
    /// continues an interrupted one keeps that one's time.
    ///
    /// # Errors
    /// See [`RecoverError`].
    pub async fn read_at(
        vault: &Vault,
        identity: &Identity,
        files_at_ms: Option<i64>,
    ) -> Result<Node, RecoverError> {
        let last = Journal::last(Path::new(journal::FOLDER))?;
        if last.as_ref().is_some_and(|it| it.state == State::Undoing) {
            let text = "an undo was interrupted here: finish it with `holdfast undo`";
            return Err(RecoverError::Unfit(text.to_owned()));
        }
        let unfinished = last.filter(Journal::is_unfinished);
        let files_at_ms =
            files_at_ms.or(unfinished.as_ref().and_then(|journal| journal.files_at_ms));
        let StoredNodes { current, unreadable } =
            StoredNodes::usable(vault.chain()).await.map_err(failed)?;
        let mut stored = choose(&current, &Disk::own(), identity).cloned();
        if unfinished.as_ref().is_none_or(|journal| journal.had_control_plane) {
            stored.iter().try_for_each(|node| check_same_cluster(node, &Disk::own()))?;
        }
        let mut damage = Vec::new();
        if let Some(time_ms) = files_at_ms {
            stored =
                Some(earlier::version(vault.chain(), stored.as_ref(), time_ms, &mut damage).await?);
        }
        let mut prepared = Prepared::combine(
            Disk::own(),
            &identity.host,
            stored,
            files_at_ms,
            unfinished.as_ref(),
        )
        .adapt(identity)?;
        earlier::keep_membership(&mut prepared)?;
        prepared.origin = Origin::of(vault.chain());
        prepared.note(Kind::FilesDamaged, damage);
        for (node, error) in unreadable {
            // A machine that has its files takes only what it lacks.
            let is_needed =
                !prepared.is_installed && [&prepared.name, &prepared.host].contains(&&node);
            let kind = if is_needed { Kind::FilesOutdated } else { Kind::NodeFiles };
            prepared.note(kind, [format!("the newest files of {node} cannot be read: {error}")]);
        }
        Ok(Node { prepared, all: current, unfinished, credentials: None })
    }

    /// Gives it the user of a configuration that is not among its files.
    pub fn offer_login(&mut self, credentials: Option<Credentials>) {
        self.credentials = credentials;
    }

    /// The path and the content of its agent's configuration.
    pub fn agent_config(&self) -> Option<(String, bytes::Bytes)> {
        let path = config_path(&self.prepared);
        self.prepared.files.content(&path).map(|content| (path, content))
    }

    /// The name of the member that runs on the node `name`. Any other name stays as it is.
    pub fn member_name(&self, name: &str) -> String {
        let layouts = Vec::from_iter(self.all.iter().map(|node| (node, Layout::of(node))));
        let is_member = layouts.iter().any(|(_, layout)| layout.member_name() == Some(name));
        let found = layouts
            .iter()
            .find(|(node, _)| !is_member && [&*node.node, &node.host].contains(&name));
        found.and_then(|(_, layout)| layout.member_name()).unwrap_or(name).to_owned()
    }

    /// The host name of each member whose files are stored.
    pub fn hosts(&self) -> BTreeMap<String, String> {
        self.all
            .iter()
            .filter_map(|node| {
                Some((Layout::of(node).member_name()?.to_owned(), host_of(node).to_owned()))
            })
            .collect()
    }

    /// Completes the files for this data, and checks the machine.
    pub(crate) async fn complete(
        &mut self,
        vault: &Vault,
        request: &Request,
        (state, contents): (&StateReader, &Contents),
    ) -> Result<(Option<Agent>, Option<Kubeadm>, Checks), RecoverError> {
        self.check_earlier_files(request, &state.reader.facts(), contents).await?;
        if !request.accepts_missing_keys {
            self.match_authority(vault, &request.identity, contents).await?;
        }
        let (node, now_ms) = (&mut self.prepared, request.now_ms);
        let agent = Agent::of(node, request.supply.as_ref())?;
        let kubeadm = Kubeadm::complete(node, &request.identity, contents, now_ms).await?;
        Ok((agent, kubeadm, Checks::run(node, now_ms).await?))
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
        let is_chosen = self.prepared.files_at_ms.is_some();
        if self.prepared.is_installed || older.is_empty() || is_chosen {
            let advice = match older.is_empty() {
                _ if is_chosen => "choose the files of another time",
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
        let stored = choose(&older, &Disk::own(), identity).cloned();
        self.prepared =
            Prepared::combine(Disk::own(), &identity.host, stored, None, self.unfinished.as_ref())
                .adapt(identity)?;
        let text = "the newest files in the vault have another CA than this data";
        self.prepared.note(Kind::NodeFiles, [format!("{text}, so older ones are used")]);
        self.all = older;
        Ok(())
    }

    fn etcd(&self) -> Result<Etcd, RecoverError> {
        let nodes = Vec::from_iter(self.all.iter().map(|it| it.node.as_str())).join(", ");
        self.prepared.layout().etcd.ok_or_else(|| {
            RecoverError::Unfit(match nodes.is_empty() {
                true => format!(
                    "this machine has neither a manifest nor a unit of etcd, and {}: put your \
                     copies in place",
                    self.prepared
                        .origin
                        .choose("the vault has no files of nodes", "a snapshot has none")
                ),
                false => format!(
                    "neither this machine nor the vault has a member of etcd for {}; the vault has \
                     the files of {nodes}: choose one with --name",
                    self.prepared.name
                ),
            })
        })
    }

    /// The agent's login if it has one of its own, else the certificates `own`, for these URLs.
    pub(crate) fn login(
        &self,
        urls: &[String],
        own: Option<[String; 3]>,
        agent: Option<&Agent>,
    ) -> ClientConfig {
        let (files, config) = (&self.prepared.files, agent.map_or(AGENT_CONFIG, |it| &it.config));
        let named = |name| Some(resolve(config, &field(files, config, "etcd", name)?));
        let pem = |path: &String| Some(Pem::text(files.content(path)?.to_vec()));
        let tls = |[ca, cert, key]: [String; 3]| {
            Some(Tls { identity: Some((pem(&cert)?, pem(&key)?)), ..Tls::new(pem(&ca)?) })
        };
        let of_agent = || tls([named("caFile")?, named("certFile")?, named("keyFile")?]);
        let mut login = ClientConfig::new(Vec::<String>::new());
        login.tls = of_agent().or_else(|| tls(own?));
        login.tls.take_if(|_| urls.iter().all(|it| it.starts_with("http:")));
        let password = named("passwordFile").and_then(|path| files.text(&path));
        match field(files, config, "etcd", "user").zip(password) {
            Some((user, password)) => {
                login.with_credentials(&user, password.trim_end_matches(['\r', '\n']))
            }
            None => ClientConfig { credentials: self.credentials.clone(), ..login },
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
        selected: Noted<Selected>,
        mut node: Node,
        request: Request,
    ) -> Result<Survey, RecoverError> {
        let (selected, of_state, (state, mut contents)) =
            timelines::read_state(vault, selected, request.goes_back).await?;
        let of_file = request.is_of_file().then(|| state.reader.facts());
        contents.cluster_id = of_file.as_ref().map_or(contents.cluster_id, file::founded_id);
        let (agent, kubeadm, checks) = node.complete(vault, &request, (&state, &contents)).await?;
        let etcd = node.etcd()?;
        let place = folders::place(&node.prepared, &etcd)?;
        let login = node.login(
            &etcd.command.client_urls(),
            etcd.client_files(&node.prepared.files),
            agent.as_ref(),
        );

        let newest = vault.newest_facts().await.map_err(failed)?;
        check_tls(&mut node.prepared, &etcd, &newest)?;
        let chosen = (!request.goes_back).then(|| state.reader.facts());
        let listed = [newest].into_iter().chain(chosen).flat_map(members_in);
        let stored = node.all.iter().filter_map(|it| Layout::of(it).etcd);
        let known = listed.chain(stored.map(|it| member_of(&it.command))).collect();
        let situation = Situation {
            own: member_of(&etcd.command),
            local: Seen::Absent(String::new()),
            others: Vec::new(),
            revision: contents.revision,
            cluster_id: contents.cluster_id,
            former_ids: BTreeSet::new(),
            goes_back: request.goes_back,
            join: request.join.clone(),
            is_placed: false,
            keeps_survivor: request.keeps_survivor,
        };
        let noted = Noted::new(selected.clone()).with(of_state.of_vault());
        let stored = candidates::state(vault, noted, &state.reader.facts()).await;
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
            of_state,
            state,
            contents,
            login,
            damage: None,
            details: Details { stores: vec![stored.candidate], ..Details::default() },
            rescued: Mutex::default(),
            known,
        };
        survey.ask_members(vault).await?;
        let seen_id = of_file
            .and_then(|facts| file::seen_id(&facts, &survey.situation, survey.damage.is_some()));
        if let Some(id) = seen_id.filter(|id| *id != survey.contents.cluster_id) {
            (survey.contents.cluster_id, survey.situation.cluster_id) = (id, id);
            survey.ask_members(vault).await?;
        }
        survey.check_data_dir().await?;
        Ok(survey)
    }

    pub(crate) fn dirs(&self) -> MemberDirs {
        MemberDirs::new(&self.place.data_dir, self.place.log_dir.as_deref())
    }

    pub(crate) fn local_url(&self) -> String {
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
            Timelines { last: timelines::last_snapshots(vault).await, contents: BTreeMap::new() };
        // Members of earlier clusters count only if they answer, or are to be joined.
        let earlier = read.last.iter().take(ASKED_TIMELINES).map(|it| it.1.clone());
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
        let here = self.look_here(&self.contents);
        let (here, mut others, former) = futures::join!(
            here,
            prober.others(own, known.clone(), &join),
            prober.others(own, former, &[])
        );
        let mut here = here?;
        self.recognise(vault, &mut read, None, &mut here.seen).await;
        let local = &here.seen;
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
            if other.seen.related().is_some()
                && others
                    .iter()
                    .all(|it| it.url != other.url && !shares_url(&it.peer_urls, &other.peer_urls))
            {
                others.push(other);
            }
        }
        for other in others.iter_mut().filter(|_| !self.request.goes_back) {
            other.agrees = self.agrees(local, other).await;
        }
        self.situation.former_ids = read.last.iter().map(|it| it.1.etcd_cluster_id).collect();
        self.situation.is_placed = self.is_placed(local)? && here.damage.is_none();
        self.situation.others = others;
        self.note_members(here).await;
        Ok(())
    }

    /// See [`Other::agrees`].
    async fn agrees(&self, local: &Seen, other: &Other) -> Option<bool> {
        let (own, login, url) = (local.related()?, &self.login, other.url.as_str());
        let theirs = other.seen.related().filter(|it| it.cluster_id == own.cluster_id)?;
        let may_be_ahead = other.seen.living().is_some() && own.revision > theirs.revision;
        // A new member is at revision 1 until it has the leader's snapshot.
        let may_be_old = (2..theirs.revision).contains(&own.revision);
        if may_be_ahead && agreement::is_behind(login, url, own.revision).await
            || may_be_old && agreement::is_raised_above(login, url, own.revision).await
        {
            return Some(false);
        }
        let found = match agreement::of_running(login, [&self.local_url(), url]).await {
            None => agreement::of_stopped(login, &self.dirs(), (url, theirs)).await,
            known => known,
        };
        let has_differed = self.node.unfinished.iter().any(|it| it.differing.contains(&other.name));
        found.or(has_differed.then_some(false))
    }

    /// Whether the member gets another data directory than the one in the machine's settings.
    pub(crate) fn moves_data(&self) -> bool {
        let present = self.node.prepared.present_layout().etcd;
        present.is_some_and(|etcd| {
            (etcd.is_configured() || self.node.prepared.files_at_ms.is_some())
                && etcd.command.data_dir() != self.etcd.command.data_dir()
        })
    }

    async fn look_here(&self, contents: &Contents) -> Result<Look, RecoverError> {
        match (Prober { login: &self.login, contents }).member(&self.local_url()).await {
            seen if seen.data().is_some() && !self.moves_data() => Ok(Look::of(seen)),
            _ => self.look_in(&self.dirs(), contents).await,
        }
    }

    /// A member that shares nothing with the selected state may be of another of the vault's
    /// histories. `url`: `None` for this node's.
    async fn recognise(
        &self,
        vault: &mut Vault,
        read: &mut Timelines,
        url: Option<&str>,
        seen: &mut Seen,
    ) {
        let (Seen::Serving(data) | Seen::Holding(data)) = seen else { return };
        if matches!(data.history, History::Same | History::Diverged) {
            return;
        }
        for (number, id) in read.last.iter().map(|it| (it.0, it.1.etcd_cluster_id)) {
            // Without a WAL, a member knows neither its own id nor its cluster's.
            if number == self.selected.number || id != data.cluster_id && data.member_id != 0 {
                continue;
            }
            if let Entry::Vacant(place) = read.contents.entry(number) {
                place.insert(timelines::contents_of(vault, number).await);
            }
            let is_real = |it: &&Contents| it.is_installed || !self.contents.is_installed;
            let Some(contents) = read.contents[&number].as_ref().filter(is_real) else { continue };
            let again = match url {
                Some(url) => Some(Prober { login: &self.login, contents }.member(url).await),
                None => self.look_here(contents).await.ok().map(|look| look.seen),
            };
            if again.is_some_and(|seen| seen.related().is_some()) {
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
        let is_same = journal.data_dir.as_ref() == Some(&self.place.data_dir)
            && journal.goes_back == self.request.goes_back
            && (!journal.goes_back || revision == self.contents.revision);
        let is_alone = local.related().is_some_and(|data| data.members.len() == 1);
        Ok(is_same && is_alone && Swaps::of(&self.place)?.follows(before))
    }
}

/// Data that was served only with TLS must not go to the open etcd of a new package.
fn check_tls(node: &mut Prepared, etcd: &Etcd, newest: &Facts) -> Result<(), RecoverError> {
    if is_https(&etcd.command.client_urls())
        || !newest.members.iter().any(|member| is_https(&member.client_urls))
    {
        return Ok(());
    }
    let text =
        format!("the cluster had TLS, but this node's etcd has none in {}", etcd.paths.join(", "));
    if !etcd.is_configured() {
        return Err(RecoverError::Unfit(format!(
            "{text}. Put your settings there, or choose a stored node with --name"
        )));
    }
    let is_loopback = |url: &String| {
        host_and_port(url).is_some_and(|(host, _)| {
            host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
        })
    };
    let is_private = etcd.command.urls("listen-client-urls").iter().all(is_loopback);
    node.note(if is_private { Kind::MemberSettings } else { Kind::TlsLost }, [text]);
    Ok(())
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
