//! The names of one cluster's objects, and the ids that such names contain.

use crate::format::{
    ClusterId, ObjectId, SealingKeyId, WrapId, cluster_prefix, commit_name, hex, hint_name,
    object_name, parse_commit_name, status_name, wrap_folders, wrap_names,
};
use crate::proto::{LogEpoch, ObjectKind};

/// The names of one cluster's objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Names {
    cluster: ClusterId,
}

impl Names {
    /// For the cluster `cluster`.
    pub fn new(cluster: ClusterId) -> Names {
        Names { cluster }
    }

    /// The cluster's folder, without a slash at the end.
    pub fn folder(&self) -> String {
        cluster_prefix(self.cluster).trim_end_matches('/').to_owned()
    }

    /// The folder of the cluster's commits, of all eras.
    pub fn commits(&self) -> String {
        format!("{}commit", cluster_prefix(self.cluster))
    }

    /// The name of commit `number` of `era`.
    pub fn commit(&self, era: u64, number: u64) -> String {
        commit_name(self.cluster, era, number)
    }

    /// Era and number of the commit with this name; `None` if it is no commit's name.
    pub fn parse_commit(&self, name: &str) -> Option<(u64, u64)> {
        parse_commit_name(self.cluster, name)
    }

    /// The folder of the revision log.
    pub fn logs(&self) -> String {
        format!("{}log", cluster_prefix(self.cluster))
    }

    /// The folder of an epoch of the log.
    pub fn epoch(&self, epoch: u64) -> String {
        format!("{}/{epoch}", self.logs())
    }

    /// The name of log object `number` of `epoch`.
    pub fn log(&self, epoch: u64, number: u64) -> String {
        format!("{}/{epoch}/{number:020}", self.logs())
    }

    /// Epoch and number of the log object with this name.
    pub fn parse_log(&self, name: &str) -> Option<(u64, u64)> {
        let mut parts = name.rsplit('/').map(|part| part.parse().ok());
        let (number, epoch) = (parts.next()??, parts.next()??);
        (self.log(epoch, number) == name).then_some((epoch, number))
    }

    /// The folder of the bundles of log objects.
    pub fn bundles(&self) -> String {
        format!("{}bundle", cluster_prefix(self.cluster))
    }

    /// The name of the bundle that ends with this log object. The data key stands for the epoch,
    /// whose number can be used again after a rollback.
    pub fn bundle(&self, epoch: &LogEpoch, number: u64) -> String {
        format!("{}/{}-{number:020}", self.bundles(), hex(&epoch.data_key_id))
    }

    /// The data key and the number in the name of a bundle.
    pub(crate) fn parse_bundle(&self, name: &str) -> Option<(SealingKeyId, u64)> {
        let (key, number) = name.strip_prefix(&(self.bundles() + "/"))?.split_once('-')?;
        Some((key.parse().ok()?, number.parse().ok()?))
    }

    /// The name of an object with a random id.
    ///
    /// # Panics
    /// For kinds that have no such name: commit, log, status.
    pub fn object(&self, kind: ObjectKind, id: ObjectId) -> String {
        object_name(self.cluster, kind, id).expect("the caller passes only kinds with random names")
    }

    /// The folder of the objects of a kind with random ids.
    pub fn objects(&self, kind: ObjectKind) -> String {
        let name = self.object(kind, ObjectId::from_bytes(&[1; 16]).expect("an id has 16 bytes"));
        name.rsplit_once('/').map_or(&*name, |(folder, _)| folder).to_owned()
    }

    /// Kind and id in an object's name.
    pub fn parse_object(&self, name: &str) -> Option<(ObjectKind, ObjectId)> {
        let id = name.rsplit('/').next()?.parse().ok()?;
        let kinds = RANDOM_KINDS.into_iter();
        kinds.map(|kind| (kind, id)).find(|(kind, id)| self.object(*kind, *id) == name)
    }

    /// The folder of all wraps, and that of their second copies.
    pub fn keys(&self) -> [String; 2] {
        wrap_folders(self.cluster)
    }

    /// The folders of one sealing key's wraps.
    pub fn sealing_key(&self, key: SealingKeyId) -> [String; 2] {
        self.keys().map(|folder| format!("{folder}/{key}"))
    }

    /// Both names of one wrap.
    pub fn wrap(&self, key: SealingKeyId, wrap: WrapId) -> [String; 2] {
        wrap_names(self.cluster, key, wrap)
    }

    /// Whether this is the name of a wrap, in either folder.
    pub fn is_wrap(&self, name: &str) -> bool {
        let below = |folder: &String| name.strip_prefix(folder)?.strip_prefix('/');
        self.keys().iter().find_map(below).and_then(|rest| rest.split_once('/')).is_some_and(
            |(key, wrap)| key.parse::<SealingKeyId>().is_ok() && wrap.parse::<WrapId>().is_ok(),
        )
    }

    /// The hint object. It is overwritten at any time and never trusted. Its time stamp shows the
    /// store's clock.
    pub fn hint(&self) -> String {
        hint_name(self.cluster)
    }

    /// The agent's status object. It is overwritten at any time and, like the hint, never trusted.
    pub fn status(&self) -> String {
        status_name(self.cluster)
    }

    /// The folder for statuses in a store that refuses to overwrite [`Names::status`].
    pub fn statuses(&self) -> String {
        format!("{}statuses", cluster_prefix(self.cluster))
    }

    /// The folder with an object for each agent.
    pub fn agents(&self) -> String {
        format!("{}agents", cluster_prefix(self.cluster))
    }

    /// The object that marks a store as a replica, to which no command commits.
    pub fn replica(&self) -> String {
        format!("{}replica", cluster_prefix(self.cluster))
    }

    /// A new name for testing put-if-absent.
    pub fn probe(&self, id: ObjectId) -> String {
        format!("{}probe/{id}", cluster_prefix(self.cluster))
    }
}

/// The kinds of objects that have random names.
pub(crate) const RANDOM_KINDS: [ObjectKind; 8] = [
    ObjectKind::Segment,
    ObjectKind::Body,
    ObjectKind::Spill,
    ObjectKind::Page,
    ObjectKind::Ledger,
    ObjectKind::Report,
    ObjectKind::Files,
    ObjectKind::Pack,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_parse_back() {
        let names = Names::new(ClusterId::from_bytes(&[0xab; 16]).unwrap());
        let name = names.commit(0, 17);
        assert_eq!(names.parse_commit(&name), Some((0, 17)));
        assert!(name.starts_with(&names.commits()));
        let id = ObjectId::from_bytes(&[7; 16]).unwrap();
        for kind in RANDOM_KINDS {
            assert_eq!(names.parse_object(&names.object(kind, id)), Some((kind, id)));
        }
        for other in [
            "c/x/seg/1",
            "vault",
            &names.hint(),
            &names.status(),
            &names.sealing_key(SealingKeyId::from_bytes(&[1; 16]).unwrap())[0],
        ] {
            assert_eq!(names.parse_object(other), None, "{other}");
            assert!(!names.is_wrap(other), "{other}");
        }
        let wrap = names.wrap(
            SealingKeyId::from_bytes(&[1; 16]).unwrap(),
            WrapId::from_bytes(&[2; 16]).unwrap(),
        );
        assert!(wrap[0] != wrap[1] && wrap.iter().all(|name| names.is_wrap(name)));
        assert!(wrap.iter().all(|name| names.parse_object(name).is_none()));
    }
}
