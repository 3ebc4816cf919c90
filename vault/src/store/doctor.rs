//! The conformance suite: checks that a store has the properties that a vault needs.
//!
//! The tests run it against every back end, and `holdfast store doctor URL` against one store. It
//! works below `doctor/<random>/` and removes its objects afterwards. A failed check names the
//! consequence and what to do.

use super::unfinished::ABANDONED_MS;
use super::{ObjectInfo, PART_BYTES, Store, StoreError, masked};
use bytes::Bytes;
use futures::StreamExt;
use serde::{Deserialize, Serialize};

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The store behaves as required.
    Pass,
    /// Safe, but the operator should know about it.
    Warn,
    /// This store is not fit for its purpose.
    Fail,
}

/// What a store is to hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A vault. Its store decides between the commits of two writers.
    Vault,
    /// A replica, which only gets copies.
    Replica,
}

/// One check and its result.
#[derive(Debug, Clone, Serialize)]
pub struct CheckOutcome {
    /// What was checked.
    pub check: &'static str,
    /// Its result.
    pub verdict: Verdict,
    /// What was observed.
    pub detail: String,
    /// What to do; empty if nothing is wrong.
    pub advice: &'static str,
}

/// All results, in the order of the checks.
#[derive(Debug, Clone, Serialize)]
pub struct DoctorReport {
    /// The store's address, printable.
    pub address: String,
    /// One result per check.
    pub outcomes: Vec<CheckOutcome>,
    /// The store's clock minus this machine's, in milliseconds; `None`: not measured.
    pub clock_ahead_ms: Option<i64>,
    /// The checks that warn only because this kind of store gives no answer to them.
    #[serde(skip)]
    pub unchecked: Vec<&'static str>,
}

impl DoctorReport {
    /// Whether no check failed.
    pub fn is_fit(&self) -> bool {
        self.outcomes.iter().all(|outcome| outcome.verdict != Verdict::Fail)
    }

    /// Whether no check failed that matters to a replica.
    pub fn is_fit_for_replica(&self) -> bool {
        let mut outcomes = self.outcomes.iter();
        outcomes.all(|outcome| outcome.verdict != Verdict::Fail || outcome.advice == UNSAFE)
    }

    /// The result of the check named `check`.
    pub fn outcome(&self, check: &str) -> Option<&CheckOutcome> {
        self.outcomes.iter().find(|outcome| outcome.check == check)
    }
}

/// [`examine_for`] a vault.
pub async fn examine(store: &Store, token: &str, now_ms: i64) -> DoctorReport {
    examine_for(Purpose::Vault, store, token, now_ms).await
}

/// Runs all checks below `doctor/<token>/`. `token` is random, `now_ms` is this machine's time.
/// Errors of the store become failed checks, so the report is always complete.
#[crate::boxed]
pub async fn examine_for(
    purpose: Purpose,
    store: &Store,
    token: &str,
    now_ms: i64,
) -> DoctorReport {
    let mut doctor = Doctor {
        store,
        folder: format!("doctor/{token}"),
        outcomes: vec![],
        clock_ahead_ms: None,
        unchecked: vec![],
    };
    doctor.check_write_and_read(now_ms).await;
    // If the first write and read fail, all other checks would report the same.
    if doctor.outcomes.iter().all(|outcome| outcome.verdict != Verdict::Fail) {
        match purpose {
            Purpose::Vault => doctor.check_creates().await,
            Purpose::Replica => doctor.check_copy().await,
        }
        doctor.overwrite().await;
        doctor.ranges().await;
        doctor.missing().await;
        doctor.multipart().await;
        doctor.list().await;
        doctor.delete().await;
        doctor.hidden().await;
        doctor.unfinished(now_ms).await;
        doctor.withdraw_replica_advice();
    }
    doctor.clean().await;
    DoctorReport {
        address: store.address().to_owned(),
        outcomes: doctor.outcomes,
        clock_ahead_ms: doctor.clock_ahead_ms,
        unchecked: doctor.unchecked,
    }
}

/// How many names the test of the store tries, and how often it writes one to a busy store.
const PROBE_NAMES: u32 = 4;
/// R2 and Google refuse a second write to a name within a second.
const WRITE_INTERVAL: std::time::Duration = std::time::Duration::from_millis(1100);

/// Tests whether the store refuses to create an existing name: creates an object, creates it again
/// with other bytes, and reads it back. The object is deleted afterwards if the store allows it.
/// Every process runs this before its first write.
pub async fn probe_collision(store: &Store, name: &str) -> Result<bool, StoreError> {
    Ok(while_probing(store, name, async {}).await?.is_some())
}

/// Does `work` if the store passes that test, and deletes the object only afterwards.
///
/// A gateway to a file system removes a folder with its last object. A create in that folder then
/// fails, and Versity's may refuse its name for good. So a failed first create is repeated under
/// another name, and the object keeps its folders for the creates of `work`.
pub(crate) async fn while_probing<T>(
    store: &Store,
    first_name: &str,
    work: impl Future<Output = T>,
) -> Result<Option<T>, StoreError> {
    let (first, second) = (Bytes::from_static(b"first"), Bytes::from_static(b"second"));
    let delete = async |name: &str| {
        if let Err(error) = store.delete(name).await {
            tracing::debug!(%error, "cannot delete the test object");
        }
    };
    let mut name = first_name.to_owned();
    for attempt in 1.. {
        match store.put_if_absent(&name, first.clone()).await {
            Ok(()) => break,
            // The response to this create may be lost. The bytes that are read back decide.
            Err(StoreError::AlreadyExists { .. }) if attempt == PROBE_NAMES => break,
            Err(StoreError::AlreadyExists { .. }) => delete(&name).await,
            Err(error) if error.is_temporary() && attempt == 1 => {}
            Err(error) => return Err(error),
        }
        name = format!("{first_name}-{attempt}");
    }
    let mut answer = store.put_if_absent(&name, second.clone()).await;
    for _ in 1..PROBE_NAMES {
        if matches!(answer, Err(StoreError::Busy { .. })) {
            tokio::time::sleep(WRITE_INTERVAL).await;
            answer = store.put_if_absent(&name, second.clone()).await;
        }
    }
    let is_kept = store.get(&name, 64).await? == first;
    let result = match answer {
        Err(StoreError::AlreadyExists { .. }) if is_kept => Ok(Some(work.await)),
        Err(error) if !error.is_already_exists() && (is_kept || !error.is_temporary()) => {
            Err(error)
        }
        _ => Ok(None),
    };
    delete(&name).await;
    result
}

struct Doctor<'a> {
    store: &'a Store,
    folder: String,
    outcomes: Vec<CheckOutcome>,
    clock_ahead_ms: Option<i64>,
    unchecked: Vec<&'static str>,
}

const UNSAFE: &str = "use another store for the vault; this one can only have a replica";
const BROKEN: &str = "do not store a vault here; report this to the operator of the store";

impl Doctor<'_> {
    fn name(&self, leaf: &str) -> String {
        format!("{}/{leaf}", self.folder)
    }

    fn note(&mut self, check: &'static str, ok: bool, detail: String, advice: &'static str) {
        let verdict = if ok { Verdict::Pass } else { Verdict::Fail };
        let advice = if ok { "" } else { advice };
        self.outcomes.push(CheckOutcome { check, verdict, detail, advice });
    }

    /// Records the result of a check: what was observed and whether it is correct.
    fn record(
        &mut self,
        check: &'static str,
        answer: Result<(bool, String), StoreError>,
        advice: &'static str,
    ) {
        match answer {
            Ok((ok, detail)) => self.note(check, ok, detail, advice),
            Err(error) => self.note(check, false, error.to_string(), advice),
        }
    }

    /// Like [`Doctor::record`], for what a store may forbid without harm. The first advice is for
    /// that case.
    fn record_unless_refused(
        &mut self,
        check: &'static str,
        answer: Result<(bool, String), StoreError>,
        (advice, if_broken): (&'static str, &'static str),
    ) {
        let (detail, advice) = match answer {
            Err(error @ StoreError::Denied { .. }) => (error.to_string(), advice),
            Err(error @ StoreError::Retained { .. }) => {
                (error.to_string(), "a vault works all the same, and takes more space")
            }
            answer => return self.record(check, answer, if_broken),
        };
        self.outcomes.push(CheckOutcome { check, verdict: Verdict::Warn, detail, advice });
    }

    async fn check_write_and_read(&mut self, now_ms: i64) {
        let name = self.name("reach");
        let bytes = Bytes::from_static(b"holdfast");
        let answer = async {
            self.store.put(&name, bytes.clone()).await?;
            let found = self.store.get(&name, 64).await?;
            let info = self.store.head(&name).await?;
            Ok((found == bytes && info.size_bytes == bytes.len() as u64, info))
        }
        .await;
        let seen = answer.as_ref().ok().map(|(_, info): &(bool, ObjectInfo)| info.clone());
        let answer = answer.map(|(ok, _)| (ok, "wrote an object and read it back".to_owned()));
        self.record("write and read", answer, "check address, credentials, rights and network");
        if let Some(info) = seen {
            self.clock(&info, now_ms);
            self.versions(&info);
        }
    }

    fn clock(&mut self, info: &ObjectInfo, now_ms: i64) {
        let ahead = info.modified_ms - now_ms;
        self.clock_ahead_ms = Some(ahead);
        let verdict = if ahead.abs() > 60_000 { Verdict::Warn } else { Verdict::Pass };
        let advice = match verdict {
            Verdict::Pass => "",
            _ => "synchronise both clocks with NTP; above 10 minutes, a prune removes nothing",
        };
        // A bucket tells whole seconds, and the write itself takes time.
        let detail = format!("the store's clock differs by about {} s", ahead / 1000);
        self.outcomes.push(CheckOutcome { check: "clock", verdict, detail, advice });
    }

    fn versions(&mut self, info: &ObjectInfo) {
        let versioned = info.version.as_deref().is_some_and(|version| version != "null");
        let (verdict, detail, advice) = if versioned {
            (
                Verdict::Warn,
                "the bucket keeps versions: a delete only hides an object and frees no space",
                "add a lifecycle rule that expires noncurrent versions after the grace period",
            )
        } else if self.store.may_refuse_overwrites() {
            self.unchecked.push("versions");
            (
                Verdict::Warn,
                "not checked: this service does not tell whether it keeps deleted objects",
                "look at the bucket's versioning and soft delete; what they keep is billed",
            )
        } else if self.store.local_file("").is_some() {
            (Verdict::Pass, "a directory keeps no versions; its file system may keep snapshots", "")
        } else {
            (Verdict::Pass, "the bucket keeps no versions: a delete frees the space", "")
        };
        let detail = detail.to_owned();
        self.outcomes.push(CheckOutcome { check: "versions", verdict, detail, advice });
    }

    async fn check_creates(&mut self) {
        let answer = probe_collision(self.store, &self.name("collide")).await;
        let answer = answer.map(|refused| {
            let detail = if refused {
                "a second create of the same name is refused and changes nothing"
            } else {
                "a second create of the same name is NOT refused: writers could overwrite others"
            };
            (refused, detail.to_owned())
        });
        self.record("put if absent", answer, UNSAFE);
        let race = self.race().await;
        self.record("concurrent creates", race, UNSAFE);
        if self.outcomes.iter().any(|outcome| outcome.advice == UNSAFE) {
            self.check_copy().await;
        }
    }

    /// Writes an object as a copy to a replica does.
    async fn check_copy(&mut self) {
        let (name, bytes) = (self.name("copy"), Bytes::from_static(b"holdfast"));
        let answer = async {
            match self.store.put_new(&name, bytes.clone()).await {
                // The response to the first request was lost.
                Err(StoreError::AlreadyExists { .. }) => {}
                answer => answer?,
            }
            let found = self.store.get(&name, 64).await?;
            Ok((found == bytes, "wrote an object as for a replica".to_owned()))
        }
        .await;
        self.record("copy", answer, BROKEN);
    }

    /// A store can have a replica only if it lacks nothing but put-if-absent.
    fn withdraw_replica_advice(&mut self) {
        let is_broken =
            |outcome: &CheckOutcome| outcome.verdict == Verdict::Fail && outcome.advice != UNSAFE;
        if self.outcomes.iter().any(is_broken) {
            let advised = self.outcomes.iter_mut().filter(|outcome| outcome.advice == UNSAFE);
            advised.for_each(|outcome| outcome.advice = BROKEN);
        }
    }

    /// Eight concurrent creates of one name: at most one may succeed, and if one does, the object
    /// must have its bytes.
    async fn race(&self) -> Result<(bool, String), StoreError> {
        let name = self.name("race");
        let creates = (0u8..8).map(|index| {
            let bytes = Bytes::from(vec![index; 32]);
            let name = name.clone();
            async move { (index, self.store.put_if_absent(&name, bytes).await) }
        });
        let answers = futures::future::join_all(creates).await;
        let winners: Vec<u8> =
            answers.iter().filter(|(_, answer)| answer.is_ok()).map(|(index, _)| *index).collect();
        let found = self.store.get(&name, 64).await?;
        let holds = found.first().copied();
        let ok = winners.len() <= 1 && winners.first().is_none_or(|winner| holds == Some(*winner));
        Ok((ok, format!("{} of 8 concurrent creates succeeded", winners.len())))
    }

    async fn overwrite(&mut self) {
        let name = self.name("overwrite");
        let answer = async {
            self.store.put(&name, Bytes::from_static(b"old")).await?;
            self.store.put(&name, Bytes::from_static(b"newer")).await?;
            let found = self.store.get(&name, 64).await?;
            Ok((found == Bytes::from_static(b"newer"), format!("read back {} bytes", found.len())))
        }
        .await;
        let advice = "a vault works all the same; old commits and statuses stay longer";
        self.record_unless_refused("overwrite", answer, (advice, BROKEN));
    }

    async fn ranges(&mut self) {
        let name = self.name("range");
        let bytes: Vec<u8> =
            (0..1_048_576u32).map(|i| i.wrapping_mul(2_654_435_761).to_be_bytes()[0]).collect();
        let answer = async {
            self.store.put(&name, Bytes::from(bytes.clone())).await?;
            let whole = self.store.get(&name, 2 << 20).await?;
            let middle = self.store.get_range(&name, 4096..70_001).await?;
            let last = self.store.get_range(&name, 1_048_575..1_048_576).await?;
            let ok = whole == bytes && middle == bytes[4096..70_001] && last == bytes[1_048_575..];
            Ok((ok, "read 1 MiB, a range inside it, and its last byte".to_owned()))
        }
        .await;
        self.record("ranges", answer, BROKEN);
    }

    async fn missing(&mut self) {
        let name = self.name("missing");
        let get = self.store.get(&name, 64).await;
        let head = self.store.head(&name).await;
        let both = matches!(get, Err(StoreError::NotFound { .. }))
            && matches!(head, Err(StoreError::NotFound { .. }));
        let detail = match (get, head) {
            (Err(error), _) if !error.is_not_found() => error.to_string(),
            (_, Err(error)) if !error.is_not_found() => error.to_string(),
            _ => "a missing object is reported as missing".to_owned(),
        };
        self.note(
            "absent names",
            both,
            detail,
            "grant the right to list the bucket; without it, missing objects appear as denied",
        );
    }

    async fn multipart(&mut self) {
        let name = self.name("multipart");
        let answer = async {
            let mut upload = self.store.upload(&name);
            let part: Vec<u8> = (0..=250).cycle().take(PART_BYTES).collect();
            upload.write(&part).await?;
            upload.write(&part[..PART_BYTES / 2]).await?;
            upload.write(b"the end").await?;
            let written = upload.written();
            upload.finish().await?;
            let info = self.store.head(&name).await?;
            let end = self.store.get_range(&name, written - 7..written).await?;
            let seam = PART_BYTES as u64;
            let middle = self.store.get_range(&name, seam - 4..seam + 4).await?;
            let expected: Vec<u8> =
                part[PART_BYTES - 4..].iter().chain(&part[..4]).copied().collect();
            let ok = info.size_bytes == written && end == Bytes::from_static(b"the end");
            Ok((ok && middle == expected, format!("wrote {written} bytes in parts")))
        }
        .await;
        self.record("multipart upload", answer, BROKEN);
    }

    async fn list(&mut self) {
        let answer = self.list_semantics().await;
        self.record(
            "listing",
            answer,
            "opening a vault and finding orphans need correct listings; use another store",
        );
    }

    async fn list_semantics(&self) -> Result<(bool, String), StoreError> {
        let names: Vec<String> = ["a", "b", "c/x", "c/y", "d"]
            .iter()
            .map(|leaf| self.name(&format!("list/{leaf}")))
            .collect();
        for name in &names {
            self.store.put(name, Bytes::from_static(b"x")).await?;
        }
        let folder = self.name("list");
        let mut all: Vec<String> =
            self.store.list_all(&folder, 100).await?.into_iter().map(|item| item.name).collect();
        all.sort();
        if all != names {
            return Ok((false, format!("{} of {} new objects are listed", all.len(), names.len())));
        }
        let mut after = Vec::new();
        let mut stream = self.store.list(&folder, Some(&names[1]));
        while let Some(item) = stream.next().await {
            after.push(item?.name);
        }
        after.sort();
        if after != names[2..] {
            let detail =
                format!("a listing after a given name returns {} names instead of 3", after.len());
            return Ok((false, detail));
        }
        let folders = self.store.folders(&folder).await?;
        Ok((
            folders == ["c"],
            "lists new objects immediately, from a given name on, and by folder".to_owned(),
        ))
    }

    async fn delete(&mut self) {
        let name = self.name("delete");
        let answer = async {
            self.store.put(&name, Bytes::from_static(b"x")).await?;
            self.store.delete(&name).await?;
            self.store.delete(&name).await?;
            let gone = matches!(self.store.get(&name, 64).await, Err(StoreError::NotFound { .. }));
            Ok((gone, "deleted an object twice; it is gone".to_owned()))
        }
        .await;
        let advice = "these credentials cannot prune: grant delete, or prune from another machine";
        self.record_unless_refused("delete", answer, (advice, advice));
    }

    /// Looks for commits that are hidden by newer versions in a versioned bucket.
    async fn hidden(&mut self) {
        match masked::search(self.store).await {
            Ok(None) => {}
            Ok(Some((ok, detail))) => {
                self.note("commit versions", ok, detail, masked::ADVICE);
            }
            Err(error) => self.outcomes.push(CheckOutcome {
                check: "commit versions",
                verdict: Verdict::Warn,
                detail: error.to_string(),
                advice: "grant the right to list versions if the bucket keeps versions",
            }),
        }
    }

    /// Looks for abandoned uploads, where the store lists them.
    async fn unfinished(&mut self, now_ms: i64) {
        const CHECK: &str = "unfinished uploads";
        if !self.store.is_s3() || self.store.lists_uploads(&self.name("begun")).await == Ok(false) {
            return;
        }
        let store_ms = now_ms + self.clock_ahead_ms.unwrap_or(0);
        let (verdict, detail, advice) = match self.store.unfinished_uploads("").await {
            Ok(uploads) => {
                let old = |begun_ms: i64| begun_ms < store_ms.saturating_sub(ABANDONED_MS);
                let old = uploads.iter().filter(|upload| old(upload.begun_ms)).count();
                let detail = format!("{} in progress, {old} abandoned", uploads.len() - old);
                match old {
                    0 => (Verdict::Pass, detail, ""),
                    _ => (
                        Verdict::Warn,
                        format!(
                            "{detail}: their parts use billed space, but no listing shows them"
                        ),
                        "`holdfast vault prune` aborts those of its cluster; a lifecycle rule \
                         (AbortIncompleteMultipartUpload) aborts all of them",
                    ),
                }
            }
            Err(error) => (
                Verdict::Warn,
                error.to_string(),
                "grant the right to list uploads (s3:ListBucketMultipartUploads), or add a \
                 lifecycle rule that aborts them (AbortIncompleteMultipartUpload)",
            ),
        };
        self.outcomes.push(CheckOutcome { check: CHECK, verdict, detail, advice });
    }

    async fn clean(&self) {
        let Ok(left) = self.store.list_all(&self.folder, 1000).await else { return };
        for item in left {
            if let Err(error) = self.store.delete(&item.name).await {
                tracing::debug!(%error, "cannot delete a test object");
            }
        }
    }
}
