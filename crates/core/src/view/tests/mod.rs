//! View tests and their shared fixtures.
mod against_registry;
mod delta;
mod endpoints;
mod incremental;
mod instance;
mod java_client;
mod lanes;
mod large;
mod overlay;
mod partitions;
mod selection;
mod sharing;
mod stitching;
mod vip;

use std::io::Read;
use std::sync::Arc;

use super::{Page, View};
use crate::eureka::WireFormat;
use crate::registry::arbitrary::{key_of, plain_registration};
use crate::registry::{
    Action, AppName, Change, ChangeCause, DEFAULT_COUNTRY_ID, DEFAULT_PORT, DEFAULT_SECURE_PORT, DataCenter,
    Instance, InstanceId, InstanceKey, Lease, LeaseOwner, Metadata, Origin, Registration, Status,
};

const FORMATS: [WireFormat; 4] =
    [WireFormat::Json, WireFormat::Xml, WireFormat::CompactJson, WireFormat::CompactXml];

fn key(app: &str, id: &str) -> InstanceKey {
    InstanceKey::new(AppName::parse(app).unwrap(), InstanceId::parse(id).unwrap())
}

/// A builder for test instances.
#[derive(Clone)]
struct TestInstance {
    app: &'static str,
    id: &'static str,
    status: Status,
    vip: Option<String>,
    secure_vip: Option<String>,
    metadata: Metadata,
    renewed_ms: i64,
}

impl TestInstance {
    fn new(app: &'static str, id: &'static str) -> Self {
        Self {
            app,
            id,
            status: Status::Up,
            vip: None,
            secure_vip: None,
            metadata: Metadata::default(),
            renewed_ms: 1_700_000_000_000,
        }
    }

    fn status(self, status: Status) -> Self {
        Self { status, ..self }
    }

    fn vip(self, vip: &str) -> Self {
        Self { vip: Some(vip.into()), ..self }
    }

    fn secure_vip(self, vip: &str) -> Self {
        Self { secure_vip: Some(vip.into()), ..self }
    }

    fn metadata(self, name: &str, value: &str) -> Self {
        Self { metadata: Metadata::from_pairs([(name, value)]), ..self }
    }

    fn key(&self) -> InstanceKey {
        key(self.app, self.id)
    }

    fn put(&self) -> Change {
        put(&self.key(), self.registration())
    }

    fn removed(&self) -> Change {
        removed(self.key(), self.registration())
    }

    fn registration(&self) -> Registration {
        let instance = Instance {
            instance_id: Some(self.id.into()),
            host_name: format!("{}.example.org", self.id).into(),
            app: AppName::parse(self.app).unwrap(),
            ip_addr: "10.1.2.3".into(),
            sid: None,
            status: self.status,
            overridden_status: Status::Unknown,
            port: DEFAULT_PORT,
            secure_port: DEFAULT_SECURE_PORT,
            country_id: DEFAULT_COUNTRY_ID,
            data_center: DataCenter::MyOwn,
            renewal_interval_secs: 30,
            duration_secs: 90,
            metadata: self.metadata.clone(),
            app_group_name: None,
            home_page_url: None,
            status_page_url: None,
            health_check_url: None,
            secure_health_check_url: None,
            vip_address: self.vip.as_deref().map(Into::into),
            secure_vip_address: self.secure_vip.as_deref().map(Into::into),
            asg_name: None,
        };
        Registration {
            instance: instance.into(),
            status: self.status,
            last_dirty_ms: 1_699_999_999_000,
            last_updated_ms: 1_700_000_000_000,
            lease: Lease {
                duration_ms: 90_000,
                registered_ms: 1_700_000_000_000,
                renewed_ms: self.renewed_ms,
                evicted_ms: 0,
                service_up_ms: 1_700_000_000_000,
                renew_seq: 1,
                heartbeat: None,
                has_returned: false,
                had_renewed: false,
                mark: None,
                is_direct: false,
                owner: LeaseOwner::Client,
            },
            ..plain_registration(&key_of("APP", "template"))
        }
    }
}

fn put(key: &InstanceKey, registration: Registration) -> Change {
    Change::Put {
        key: key.clone(),
        registration: Arc::new(registration),
        previous: None,
        cause: ChangeCause::Registered(Origin::Client),
    }
}

fn removed(key: InstanceKey, previous: Registration) -> Change {
    Change::Removed { key, previous: Arc::new(previous), cause: ChangeCause::Cancelled(Origin::Client) }
}

fn renewed(sample: &TestInstance, renewed_ms: i64) -> Change {
    let lease = Lease { renewed_ms, ..sample.registration().lease };
    Change::Renewed { key: sample.key(), lease, cause: ChangeCause::Renewed(Origin::Client) }
}

fn delta_added(seq: u64, sample: &TestInstance) -> Change {
    let registration = Arc::new(sample.registration());
    Change::DeltaAdded { seq, key: sample.key(), registration }
}

fn delta_dropped(seq: u64, sample: &TestInstance) -> Change {
    Change::DeltaDropped { seq, key: sample.key() }
}

/// Builds a view that contains exactly these instances.
fn view_of(samples: &[TestInstance]) -> View {
    let changes: Vec<Change> = samples.iter().map(TestInstance::put).collect();
    View::default().update(&changes, 7)
}

fn text(page: Page) -> String {
    assert!(!page.gzip());
    String::from_utf8(page.into_bytes().to_vec()).unwrap()
}

/// Decompresses a page, asserting that it is exactly one gzip member with no trailing bytes.
fn gunzip(page: Page) -> String {
    assert!(page.gzip());
    let compressed = page.into_bytes();
    let mut one_member = String::new();
    let mut decoder = flate2::bufread::GzDecoder::new(&compressed[..]);
    decoder.read_to_string(&mut one_member).unwrap();
    assert_eq!(decoder.into_inner(), b"", "trailing bytes after the first gzip member");
    let mut all_members = String::new();
    flate2::read::MultiGzDecoder::new(&compressed[..]).read_to_string(&mut all_members).unwrap();
    assert_eq!(all_members, one_member);
    one_member
}
