//! `holdfast fleet` on vaults whose log fills a long window.
//!
//! Each has about 20,000 objects, so only one is stored, and the proxy shows it in many folders.

use super::{Row, row};
use crate::Setup;
use crate::figures::{Result, against, ratio};
use crate::process::measure;
use crate::proxy::{Proxy, alias};
use crate::vault::Vault as Folder;
use crate::year::{past, upload};
use holdfast_restore::readiness::Holdings;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::recorder::providers;
use holdfast_tests::s3::{Kind, S3};
use holdfast_vault::proto::{LogPosition, Report, Status};
use holdfast_vault::{Store, StoreOptions, Vault, VaultOptions};
use object_store::ObjectStoreExt;

const BUCKET: &str = "history";
const SECONDS: f64 = 45.0;

pub(super) async fn measure_window(
    setup: &Setup,
    vaults: u64,
    days: u32,
    runs: usize,
) -> Result<Row> {
    let (s3, etcd) = (S3::start(Kind::Minio, &[BUCKET]).await, Etcd::start("3.6").await);
    let folder = Folder::of(setup, &format!("fleet-{days}"), &etcd.endpoint(), "1d")?;
    let (objects, bucket) = (past::live(&etcd, &folder, days).await?, s3.client(BUCKET));
    let store = Store::with_backend(objects.clone(), "memory", StoreOptions::default());
    let options = VaultOptions::new(providers(&folder.path("keys.yaml")));
    add_drill_and_status(Vault::open(store, options).await?).await?;
    upload(&objects, &bucket, &alias(0)).await?;

    let (proxy, log) = (Proxy::caching(&s3.endpoint())?, folder.path("fleet.log"));
    let run = |below: &str, count: u64| {
        let address = format!("s3://{BUCKET}/{below}");
        let mut command = folder.command(&["fleet", &address, "--keys", "keys.yaml"]);
        command.envs(s3.environment()).env("AWS_ENDPOINT_URL", proxy.url());
        let (run, all) = (measure(&mut command, &log)?, format!("{count} of {count}"));
        match std::fs::read_to_string(&log)?.contains(&all) {
            true => Ok(run),
            false => Result::Err(format!("{} does not say {all}", log.display()).into()),
        }
    };
    run(&alias(0), 1)?;
    for number in 1..vaults {
        bucket.put(&format!("{}/vault", alias(number)).into(), "".into()).await?;
    }
    proxy.take_requests();
    let measured = (0..runs).map(|_| run("", vaults)).collect::<Result<Vec<_>>>()?;
    let each = against(ratio(proxy.take_requests().len() as u64, vaults * runs as u64), None);
    Ok(row(&format!("fleet, with {days} d of log"), &measured, &each, Some(SECONDS)))
}

/// As an agent leaves them.
async fn add_drill_and_status(mut vault: Vault) -> Result<()> {
    let snapshot = vault.snapshots().pop().ok_or("no snapshot")?.number;
    let finished_ms = jiff::Timestamp::now().as_millisecond();
    vault
        .report(&Report { snapshot, finished_ms, passed: true, level: 6, ..Report::default() })
        .await?;
    let (epoch, number) = Holdings::of(vault.chain()).await?.log_end.ok_or("no log")?;
    let log_end = Some(LogPosition { epoch, number, ..LogPosition::default() });
    Ok(vault.write_status(&Status { log_end, ..Status::default() }).await?)
}
