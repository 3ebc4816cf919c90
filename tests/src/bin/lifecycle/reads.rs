//! The ways to get a state other than a restore: `get` and `vault export`.

use crate::causes::Cause;
use crate::clients::{check_leases, check_watch};
use crate::cluster;
use crate::failure::{Checked, fail};
use crate::life::Life;
use crate::restores::{Choice, NEVER_HAD};
use crate::site::{self, Output};
use crate::status::items;
use crate::users::Users;
use crate::verdict::Owed;
use base64::prelude::{BASE64_STANDARD, Engine};
use holdfast_api::mvccpb::KeyValue;
use holdfast_tests::contents::Contents;
use serde_json::Value;
use std::process::Command;

/// All keys of a sequence begin with it.
const PREFIX: &str = "/registry/";

/// A command that gives a state, or a part of it.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Way {
    Restore,
    GetPrefix,
    Export,
    GetKey,
}

impl Way {
    pub(crate) fn any(number: usize) -> Way {
        use Way::*;
        [Restore, GetPrefix, Export, Restore, GetKey, Restore][number % 6]
    }
}

impl Life {
    /// Asks for a state in this way, and then also by a restore.
    pub(crate) async fn ask(&self, way: Way, choice: &Choice) -> Checked {
        match way {
            Way::Restore => {}
            Way::GetPrefix => self.get(choice, None).await?,
            Way::GetKey => self.get(choice, self.last_written_key(choice)).await?,
            Way::Export => self.try_export(choice).await?,
        }
        self.try_out(choice).await.map(drop)
    }

    /// The key that best tells the requested state from older ones.
    fn last_written_key(&self, choice: &Choice) -> Option<String> {
        let state = (0..self.model.states.len()).rfind(|at| self.is_asked_for(choice, *at))?;
        let records = self.model.states[state].contents.records.values();
        let record = records.max_by_key(|record| record.mod_revision)?;
        String::from_utf8(record.key.to_vec()).ok()
    }

    /// Reads one key, or all.
    async fn get(&self, choice: &Choice, key: Option<String>) -> Checked {
        let flags = choice.flags(self);
        let mut args = vec!["get", key.as_deref().unwrap_or(PREFIX), "-o", "json"];
        args.extend(key.is_none().then_some("--prefix"));
        args.extend(flags.iter().map(String::as_str));
        let output = self.holdfast(&args).await;
        let all = 0..self.model.states.len();
        let records = |state: &usize| {
            let records = self.model.states[*state].contents.records.iter();
            records.filter(|(name, _)| key.as_ref().is_none_or(|key| key.as_bytes() == *name))
        };
        if !output.has_result() {
            self.site.note(&format!("  {}: {}", args.join(" "), output.error()));
            // It also fails if it finds no key, as in the older state after a doubt.
            let mut right = all.filter(|state| self.is_asked_for(choice, *state));
            let may_be_absent = right.any(|state| records(&state).next().is_none());
            let owed = self.owed(choice);
            let is_excused = may_be_absent || owed == Owed::Result;
            return self.check_owed(&output, if is_excused { Owed::Nothing } else { owed });
        }
        self.check_owed(&output, self.owed(choice))?;
        let found = parse(&output);
        let is_same = |state: &usize| {
            self.model.revision(*state) == found.revision && records(state).eq(&found.records)
        };
        let states: Vec<usize> = all.filter(is_same).collect();
        if states.is_empty() {
            return fail(NEVER_HAD, format!("{}\n{}", self.model.nearest(&found), output.text));
        }
        self.judge(choice, &output, &states, None)
    }

    /// Runs `vault export`, which writes `export.db`. `None`: it failed, and owed nothing.
    pub(crate) async fn export(&self, choice: &Choice) -> Checked<Option<Output>> {
        let (file, flags) = (self.site.path("export.db"), choice.flags(self));
        let _ = std::fs::remove_file(&file);
        let mut args = vec!["vault", "export", "--to", &file];
        args.extend(flags.iter().map(String::as_str));
        let command = |more: &[&str]| self.command(&[&args, more].concat());
        self.change(command, &file, self.owed(choice)).await
    }

    /// Exports a state, restores the file with upstream's tool, and checks the member.
    async fn try_export(&self, choice: &Choice) -> Checked {
        let Some(output) = self.export(choice).await? else { return Ok(()) };
        let (file, data_dir) = (self.site.path("export.db"), self.site.path("exported"));
        site::remove(&data_dir);
        let mut etcdutl = Command::new(holdfast_peers::program("etcdutl", "3.6"));
        holdfast_peers::run(etcdutl.args(["snapshot", "restore", &file, "--data-dir", &data_dir]));
        let mut etcd = cluster::start_member(self.production.etcd.version(), &data_dir).await;
        let client = cluster::client(&etcd);
        let (found, users) = (cluster::read(&client).await, Users::read(&client).await);
        check_leases(&client, &found, &output).await?;
        // An export knows only the revisions that the vault has heard of.
        if self.is_known
            && choice.store == 0
            && !self.has_any(&[Cause::Loss, Cause::Rival, Cause::Promotion])
        {
            let seen = &self.model.states[self.production.state()].contents;
            check_watch(&client, seen, &output).await?;
        }
        etcd.kill().await;
        self.judge(choice, &output, &self.states_with(&found, &output)?, Some(&users))
    }
}

/// Reads the JSON of `etcdctl get`.
fn parse(output: &Output) -> Contents {
    let document: Value = serde_json::from_str(&output.out).expect(&output.text);
    let record = |item: &Value| {
        let bytes = |name: &str| {
            BASE64_STANDARD.decode(item[name].as_str().unwrap_or_default()).expect(&output.text)
        };
        let number = |name: &str| item[name].as_i64().unwrap_or_default();
        let record = KeyValue {
            key: bytes("key").into(),
            value: bytes("value").into(),
            create_revision: number("create_revision"),
            mod_revision: number("mod_revision"),
            version: number("version"),
            lease: number("lease"),
        };
        (bytes("key"), record)
    };
    let revision = document["header"]["revision"].as_i64().unwrap_or_default();
    Contents { revision, records: items(&document["kvs"]).map(record).collect() }
}
