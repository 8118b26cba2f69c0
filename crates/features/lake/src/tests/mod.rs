//! Lakes of a real hub. `.ci/test-lake` reads them with DuckDB, and `testnet/cluster/lake` uses a real S3 server.

mod s3;
mod tables;
mod updates;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use cresset_gateway::accounts::AccountKind;
use cresset_gateway::connector::{AccountPinError, ConnectorFailure};
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_hub::log::two_person::OperatorApproval;
use cresset_hub::policy::national;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use cresset_tasks::block_in_place;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::Field;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use crate::error::LakeError;
use crate::job::LakeJob;

/// Small, so that a few objects fill several parts.
const PART_WEIGHT: u64 = 100;
/// The name of every account of the fixture.
const ACCOUNT: &str = "a client";

type Row = BTreeMap<String, String>;

struct Fixture {
    hub: TestGateway,
    folder: TempDir,
}

impl Fixture {
    async fn start(kind: AccountKind, rights: &[TestPermission]) -> Self {
        let hub = TestGateway::start().await;
        hub.account(kind, rights);
        Self { hub, folder: tempfile::tempdir().unwrap() }
    }

    fn lake(&self) -> PathBuf {
        self.folder.path().join("lake")
    }

    /// A job for [`Self::lake`], as after a start of the hub.
    fn job(&self) -> LakeJob {
        self.job_with(json!({ "name": "test", "account": ACCOUNT, "directory": self.lake() }))
    }

    fn job_with(&self, config: Value) -> LakeJob {
        LakeJob::new(
            &self.hub.context,
            &self.hub.hub.services.log,
            &serde_json::from_value(config).unwrap(),
            &[],
            PART_WEIGHT,
        )
    }

    /// Publishes a version of a TLP:GREEN event with domains.
    async fn publish(&self, number: u8, version: u64, values: &[impl AsRef<str>]) {
        let attributes = values.iter().map(|value| json!({ "type": "domain", "value": value.as_ref() })).collect();
        self.publish_event(number, version, &["tlp:green"], attributes).await;
    }

    async fn publish_event(&self, number: u8, version: u64, tags: &[&str], attributes: Value) {
        let event = json!({ "Event": {
            "uuid": uuid(number).hyphenated(), "timestamp": (1_780_000_000 + version).to_string(), "info": "A campaign",
            "distribution": "3", "Orgc": { "name": "CERT Example" }, "Attribute": attributes,
            "Tag": tags.iter().map(|name| json!({ "name": name })).collect::<Value>(),
        }});
        let answer = self.hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
        assert!(answer.objects[0].release.is_some(), "{answer:?}");
    }

    fn withdraw(&self, number: u8) {
        let order = LocalWithdrawalRequest {
            uuid: uuid(number),
            class: Class::Error,
            reason: "a mistake".into(),
            by: "an operator".into(),
        };
        block_in_place(|| self.hub.context.withdrawals.withdraw(&order)).unwrap();
    }

    fn adopt(&self, policies: &str) {
        let proposal =
            national::NationalPolicyProposal { name: "law".into(), version: None, policies: policies.into() };
        let by = OperatorApproval {
            uid: 1_001,
            about: String::new(),
            reason: "the act".into(),
            at: self.hub.context.hub.now(),
        };
        block_in_place(|| national::adopt_bundle(&self.hub.hub.services.policy, &proposal, &by)).unwrap();
    }

    fn rows(&self, table: &str) -> Vec<Row> {
        files(&self.lake().join(table)).iter().flat_map(|file| read(file)).collect()
    }

    /// The column `value` of the observables, sorted.
    fn values(&self) -> Vec<String> {
        column(&self.rows("observables"), "value")
    }
}

fn uuid(number: u8) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(&format!("0b1c2d3e-0000-4000-8000-0000000000{number:02x}")).unwrap()
}

/// Updates a lake; returns how many files were written.
fn update(job: &LakeJob) -> u64 {
    try_update(job).unwrap();
    job.status().summary.unwrap().files_written
}

fn try_update(job: &LakeJob) -> Result<(), LakeError> {
    block_in_place(|| job.update_lake(&CancellationToken::new()))
}

/// Runs an update whose result is recorded in the lake's health status.
async fn update_now(job: &LakeJob) -> Result<(), ConnectorFailure> {
    job.handle.run_operator_command(async { try_update(job).map_err(|error| error.to_connector_failure()) }).await
}

fn files(folder: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// Nulls are left out.
fn read(file: &Path) -> Vec<Row> {
    let reader = SerializedFileReader::new(File::open(file).unwrap()).unwrap();
    let cell = |(name, field)| match field {
        Field::Null => None,
        Field::Str(text) => Some((name, text)),
        Field::TimestampMillis(time) => Some((name, (time / 1_000).to_string())),
        other => Some((name, other.to_string())),
    };
    let rows = reader.get_row_iter(None).unwrap();
    rows.map(|row| row.unwrap().into_columns().into_iter().filter_map(cell).collect()).collect()
}

fn column(rows: &[Row], name: &str) -> Vec<String> {
    let mut values: Vec<String> = rows.iter().filter_map(|row| row.get(name).cloned()).collect();
    values.sort();
    values
}

/// Forty domains: two such events fill a part.
fn many(number: u8) -> Vec<String> {
    (0..40).map(|n| format!("host-{n:02}.event-{number}.example")).collect()
}
