//! Compares the salvage of a member whose root page is lost with upstream's restore of a snapshot.

use crate::Setup;
use crate::cluster::{self, Cluster, upstream_restore};
use crate::figures::{self, Result, against, mebibytes, median, median_ratio, seconds};
use crate::process::{Run, measure};
use crate::store::StoreSpec;
use holdfast_bolt::{Db, MappedFile};
use holdfast_core::buckets::SmallBuckets;
use holdfast_core::database::DatabaseRecords;
use holdfast_core::hashkv::RecordSource;
use holdfast_core::record::KeyValue;
use holdfast_restore::export::Export;
use holdfast_restore::rebuild::{RecordSink, SourceRecord};
use holdfast_tests::etcd::run;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

/// The upper bound for the time, as a ratio to upstream's.
const BOUND: f64 = 3.0;
/// They fill the five WAL files that etcd keeps.
const UPDATES: u64 = 70_000;

/// Writes a snapshot with copies of real objects, since a salvage decodes them.
fn write_objects(to: &Path, size_bytes: u64) -> Result<()> {
    let packed = fs::File::open(concat!(env!("CARGO_MANIFEST_DIR"), "/data/k8s/k8s.db.zst"))?;
    let (source, mut objects) = (Db::open(zstd::decode_all(packed)?)?, Vec::new());
    DatabaseRecords::new(&source).scan(&mut |record| {
        let content = record.key_value()?;
        objects.push((content.key.to_vec(), content.value.to_vec()));
        Ok(())
    })?;
    let (mut export, mut written) = (Export::begin(to, SmallBuckets::empty(), None)?, 0);
    for (main, (key, value)) in (2..).zip(objects.iter().cycle()) {
        let key = &[key, format!("-{main}").as_bytes()].concat();
        let record = KeyValue {
            key,
            create_revision: main,
            mod_revision: main,
            version: 1,
            value,
            lease: 0,
        };
        export.push(&SourceRecord { main, sub: 0, tombstone: false, value: &record.to_bytes() })?;
        written += value.len() as u64;
        if written > size_bytes {
            break;
        }
    }
    Ok(export.finish().map(drop)?)
}

pub(crate) async fn compare(setup: &Setup, size_mb: u64, runs: usize) -> Result<()> {
    let (plain, spec) = (&setup.dir.join("objects.db"), StoreSpec::of_size(size_mb));
    // The updates and the unused ends of pages take the rest.
    write_objects(plain, (size_mb - 300.min(size_mb / 3)) * 900_000)?;
    let mut cluster = Cluster::boot(setup, plain, &spec).await?;
    for _ in 0..2 {
        cluster.compact().await?;
        cluster.update(UPDATES.min(spec.keys) / 2, 100).await?;
    }
    fs::remove_file(plain)?;
    cluster::save(cluster.etcd(), plain);
    cluster.stop().await;
    let damaged = cluster.etcd().data_dir();
    let database = cluster::database(damaged);
    let meta = *Db::open(MappedFile::open(&database)?)?.meta();
    let (zeros, offset) =
        (vec![0; meta.page_size as usize], meta.root.root * u64::from(meta.page_size));
    fs::File::options().write(true).open(&database)?.write_all_at(&zeros, offset)?;

    let (restored, rescued) = (setup.dir.join("restored"), setup.dir.join("rescued.db"));
    let mut salvage = Command::new(&setup.holdfast);
    salvage.arg("salvage").arg(damaged).arg("--to").arg(&rescued);
    let (mut theirs, mut ours) = (Vec::new(), Vec::new());
    for _ in 0..=runs {
        run(&mut Command::new("sync"));
        theirs.push(measure(
            &mut upstream_restore(plain, &restored),
            &setup.dir.join("etcdutl.log"),
        )?);
        fs::remove_dir_all(&restored)?;
        run(&mut Command::new("sync"));
        ours.push(measure(&mut salvage, &setup.dir.join("salvage.log"))?);
        fs::remove_file(&rescued)?;
    }
    // The first round fills the page cache.
    let took = |runs: &[Run]| Vec::from_iter(runs[1..].iter().map(|run| run.took));
    let row = |name: &str, runs: &[Run], bound| {
        let peak = runs.iter().map(|run| run.peak_anonymous).max().unwrap_or(0);
        let ratio = against(median_ratio(&took(runs), &took(&theirs)), bound);
        [name.to_owned(), seconds(median(&took(runs))), ratio, mebibytes(peak)]
    };
    let rows = [
        row("etcdutl snapshot restore", &theirs, None),
        row("holdfast salvage --to", &ours, Some(BOUND)),
    ];
    let title = format!("Salvage of {}", mebibytes(fs::metadata(&database)?.len()));
    figures::print(&title, ["", "time", "ratio", "peak RssAnon"], &rows);
    fs::remove_file(plain)?;
    Ok(fs::remove_dir_all(damaged)?)
}
