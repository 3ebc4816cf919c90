//! The families of one type, by name. The number of series in each is limited.

use super::names::FamilySpec;
use prometheus::core::{Collector, MetricVec, MetricVecBuilder};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

/// Maximum number of series per family, because some labels come from clients.
pub(super) const MAX_SERIES: usize = 1_000;

type Series<M> = Box<dyn Fn(&[&str]) -> prometheus::Result<M> + Send + Sync>;

struct Family<M> {
    series: Series<M>,
    reset: Box<dyn Fn() + Send + Sync>,
    labels: Mutex<BTreeSet<Vec<String>>>,
}

pub(super) struct Families<M> {
    by_name: BTreeMap<&'static str, Family<M>>,
    /// Stands in for a series that is not on the page.
    hidden: M,
}

impl<M: Clone + Send + Sync> Families<M> {
    pub(super) fn new(hidden: M) -> Families<M> {
        Families { by_name: BTreeMap::new(), hidden }
    }

    /// Adds a family, with its single series if it has no labels.
    pub(super) fn add(
        &mut self,
        row: &FamilySpec,
        series: MetricVec<impl MetricVecBuilder<M = M> + 'static>,
    ) -> Box<dyn Collector> {
        let (to_read, to_reset) = (series.clone(), series.clone());
        let family = Family {
            series: Box::new(move |labels| to_read.get_metric_with_label_values(labels)),
            reset: Box::new(move || to_reset.reset()),
            labels: Mutex::default(),
        };
        self.by_name.insert(row.name, family);
        if row.labels.is_empty() {
            self.series(row.name, &[]);
        }
        Box::new(series)
    }

    pub(super) fn series(&self, name: &str, labels: &[&str]) -> M {
        let shown = self.by_name.get(name).and_then(|family| {
            let key = Vec::from_iter(labels.iter().map(|label| (*label).to_owned()));
            let mut known = family.labels.lock().unwrap_or_else(PoisonError::into_inner);
            (known.len() < MAX_SERIES || known.contains(&key)).then(|| known.insert(key))?;
            let series = (family.series)(labels);
            debug_assert!(series.is_ok(), "labels of {name}");
            series.ok()
        });
        shown.unwrap_or_else(|| self.hidden.clone())
    }

    pub(super) fn clear(&self, name: &str) {
        if let Some(family) = self.by_name.get(name) {
            family.labels.lock().unwrap_or_else(PoisonError::into_inner).clear();
            (family.reset)();
        }
    }
}
