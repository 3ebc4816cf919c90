//! Checks that the configuration's types cannot express: contradictions and limits. Also resolves
//! relative paths.

use super::credentials::Credentials;
use super::{Config, DrillConfig, HooksConfig, Sealing};
use holdfast_vault::StoreError;
use holdfast_vault::store::{Address, PathContext};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

impl Config {
    /// Checks contradictions and limits; gives the field and the reason.
    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        let wrong = |field, reason: &str| Err((field, reason.to_owned()));
        let etcd = &self.etcd;
        if etcd.endpoints.is_empty() {
            return wrong("etcd.endpoints", "give at least one client URL");
        }
        let https = etcd.endpoints.iter().any(|endpoint| endpoint.starts_with("https://"));
        if https && etcd.ca_file.is_none() && !etcd.insecure_skip_tls_verify {
            return wrong(
                "etcd.caFile",
                "https endpoints need this field (kubeadm: /etc/kubernetes/pki/etcd/ca.crt)",
            );
        }
        if etcd.cert_file.is_some() != etcd.key_file.is_some() {
            return wrong("etcd.certFile", "certFile and keyFile must be given together");
        }
        if etcd.user.is_some() != etcd.password_file.is_some() {
            return wrong("etcd.user", "user and passwordFile must be given together");
        }
        if self.vault.sealing == Sealing::Sealed && self.vault.encryption_config.is_none() {
            return wrong(
                "vault.encryptionConfig",
                "name the EncryptionConfiguration file, or set `sealing: none` if the vault was \
                 created without encryption",
            );
        }
        self.check_addresses()?;
        self.run.check()?;
        self.vault.check_object_lock()?;
        self.revision_log.map_or(Ok(()), |log| log.check())?;
        self.control_plane.as_ref().map_or(Ok(()), |it| it.check(self.vault.sealing))?;
        if !(1..=19).contains(&self.vault.compression_level) {
            return wrong("vault.compressionLevel", "1 to 19");
        }
        if self.vault.sensitive_prefixes.iter().any(String::is_empty) {
            return wrong(
                "vault.sensitivePrefixes",
                "an empty prefix would match every key, and nothing would be compressed",
            );
        }
        if self.vault.upload_limit.is_some_and(|limit| limit.bytes() < 64 << 10) {
            return wrong("vault.uploadLimit", "at least 64KiB per second");
        }
        self.hooks.as_ref().map_or(Ok(()), HooksConfig::check)?;
        match self.hooks.as_ref().and_then(|hooks| hooks.deletions) {
            Some(_) if self.revision_log.is_none() => {
                return wrong(
                    "hooks.deletions",
                    "it needs the revision log, which is switched off",
                );
            }
            Some(0 | 1_000_001..) => return wrong("hooks.deletions", "1 to 1000000"),
            _ => {}
        }
        self.check_times()
    }

    /// Only the form is checked here; the stores are opened later.
    fn check_addresses(&self) -> Result<(), (&'static str, String)> {
        let around = PathContext { folder: Path::new("/"), home: &|_| Some(PathBuf::from("/")) };
        let replicas = self.vault.replicas.iter().map(|url| ("vault.replicas", url));
        let mut known = Vec::new();
        for (field, url) in std::iter::once(("vault.url", &self.vault.url)).chain(replicas) {
            match Address::parse(OsStr::new(url), &around) {
                Err(StoreError::Configuration { detail }) => return Err((field, detail)),
                address if known.contains(&address) => {
                    return Err((field, format!("{url} is named twice")));
                }
                _ if known.len() > 4 => return Err((field, "at most 4".to_owned())),
                address => known.push(address),
            }
        }
        Ok(())
    }

    fn check_times(&self) -> Result<(), (&'static str, String)> {
        let positive = [
            ("etcd.dialTimeout", self.etcd.dial_timeout),
            ("etcd.requestTimeout", self.etcd.request_timeout),
            ("etcd.snapshotTimeout", self.etcd.snapshot_timeout),
            ("etcd.stallTimeout", self.etcd.stall_timeout),
            ("etcd.hashTimeout", self.etcd.hash_timeout),
            ("schedule.retryAfter", self.schedule.retry_after),
            ("drill.timeout", self.drill.as_ref().map_or(Duration::MAX, |drill| drill.timeout)),
        ];
        if let Some((field, _)) = positive.iter().find(|(_, time)| *time < Duration::from_secs(1)) {
            return Err((field, "at least 1s".to_owned()));
        }
        if self.schedule.jitter > holdfast_policies::schedule::LONGEST_JITTER {
            return Err(("schedule.jitter", "at most 1d".to_owned()));
        }
        if self.schedule.longest_retry < self.schedule.retry_after {
            return Err((
                "schedule.longestRetry",
                "must not be shorter than retryAfter".to_owned(),
            ));
        }
        // A backup is stopped after six hours: docs/internals/format.md.
        if self.etcd.snapshot_timeout > Duration::from_secs(4 * 3600) {
            return Err((
                "etcd.snapshotTimeout",
                "at most 4h, because a whole backup may take 6h".to_owned(),
            ));
        }
        if self.prune.grace < Duration::from_secs(3600) {
            let reason = "at least 1h, because a restore may still read the objects".to_owned();
            return Err(("prune.grace", reason));
        }
        Ok(())
    }

    pub(super) fn resolve(&mut self, directory: &Path) {
        self.vault.folder = directory.to_owned();
        self.vault.credentials = Credentials::beside(directory);
        let unnamed = |drill: &&mut DrillConfig| drill.directory.as_os_str().is_empty();
        if let Some(drill) = self.drill.as_mut().filter(unnamed) {
            drill.directory = self.state_directory.join("drills");
        }
        let etcd = &mut self.etcd;
        let optional = [
            &mut etcd.ca_file,
            &mut etcd.cert_file,
            &mut etcd.key_file,
            &mut etcd.password_file,
            &mut self.vault.encryption_config,
            &mut self.spool.directory,
            &mut self.run.root_password_file,
            &mut self.run.server_binary,
            &mut self.care.data_dir,
        ];
        let mut paths: Vec<&mut PathBuf> = optional.into_iter().flatten().collect();
        paths.push(&mut self.state_directory);
        paths.extend(self.control_plane.as_mut().and_then(|it| it.root.as_mut()));
        if let Some(drill) = &mut self.drill {
            paths.push(&mut drill.directory);
            paths.extend(&mut drill.encryption_config);
            // A name without a slash is looked up in PATH, as for `--server`.
            let named = drill.server_binary.iter_mut().chain(&mut drill.api_server_binary);
            paths.extend(named.filter(|file| file.components().count() > 1));
        }
        if let Some(from) = &mut self.run.restore_from {
            paths.extend(from.file.iter_mut().chain(&mut from.encryption_config));
        }
        if let Some(hooks) = &mut self.hooks {
            hooks.resolve(directory);
        }
        for path in paths {
            *path = directory.join(&*path);
        }
    }
}
