//! Generates the names and registration documents of benchmark instances.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use super::plan::DocumentKind;

/// Derives an instance's name and document from its index.
#[derive(Debug, Clone)]
pub struct InstanceGenerator {
    kind: DocumentKind,
    app_prefix: String,
    per_app: usize,
    lease_secs: u32,
    renew_secs: u64,
    /// Constant for the whole run, because servers keep the document with the newer timestamp.
    dirty_ms: String,
}

const DEFAULT_RENEW_SECS: u64 = 30;
const DATA_CENTER_CLASS: &str = "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo";

impl InstanceGenerator {
    /// `per_app` must be at least 1.
    pub fn new(kind: DocumentKind, app_prefix: &str, per_app: usize, lease_secs: u32) -> Self {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let dirty_ms = since_epoch.as_millis().to_string();
        Self {
            kind,
            app_prefix: app_prefix.to_owned(),
            per_app,
            lease_secs,
            renew_secs: DEFAULT_RENEW_SECS,
            dirty_ms,
        }
    }

    /// Declares the interval, if there is one. It is rounded up, so that no heartbeat seems late.
    pub(super) fn with_renewal_interval(mut self, interval: Option<Duration>) -> Self {
        if let Some(interval) = interval {
            self.renew_secs = interval.as_secs() + u64::from(interval.subsec_nanos() > 0);
        }
        self
    }

    pub fn app(&self, number: usize) -> String {
        format!("{}-{}", self.app_prefix, number / self.per_app)
    }

    /// The number of applications that instances `0..count` belong to.
    pub fn apps(&self, count: usize) -> usize {
        count.div_ceil(self.per_app)
    }

    /// The index of an application's first instance.
    pub fn first_instance_of(&self, app: usize) -> usize {
        app * self.per_app
    }

    /// How many of the instances `0..count` are in the same application as instance `number`.
    pub fn app_size(&self, number: usize, count: usize) -> usize {
        let first = number / self.per_app * self.per_app;
        count.saturating_sub(first).min(self.per_app)
    }

    pub fn id(&self, number: usize) -> String {
        match self.kind {
            DocumentKind::Spring => format!("{}:{}:8080", host(number), self.app(number).to_lowercase()),
            DocumentKind::Small => format!("i-{number}"),
        }
    }

    pub fn json(&self, number: usize) -> String {
        let instance = match self.kind {
            DocumentKind::Spring => self.spring(number),
            DocumentKind::Small => self.small(number),
        };
        json!({ "instance": instance }).to_string()
    }

    fn small(&self, number: usize) -> Value {
        json!({
            "instanceId": self.id(number),
            "hostName": host(number),
            "app": self.app(number),
            "ipAddr": address(number),
            "status": "UP",
            "port": {"$": 8080, "@enabled": "true"},
            "dataCenterInfo": {"@class": DATA_CENTER_CLASS, "name": "MyOwn"},
            "leaseInfo": {"renewalIntervalInSecs": self.renew_secs, "durationInSecs": self.lease_secs},
        })
    }

    fn spring(&self, number: usize) -> Value {
        let home = format!("http://{}:8080/", host(number));
        let vip = self.app(number).to_lowercase();
        json!({
            "instanceId": self.id(number),
            "app": self.app(number),
            "appGroupName": null,
            "ipAddr": address(number),
            "sid": "na",
            "statusPageUrl": format!("{home}actuator/info"),
            "healthCheckUrl": format!("{home}actuator/health"),
            "homePageUrl": home,
            "secureHealthCheckUrl": null,
            "vipAddress": vip,
            "secureVipAddress": vip,
            "countryId": 1,
            "dataCenterInfo": {"@class": DATA_CENTER_CLASS, "name": "MyOwn"},
            "hostName": host(number),
            "status": "UP",
            "overriddenStatus": "UNKNOWN",
            "port": {"$": 8080, "@enabled": "true"},
            "securePort": {"$": 443, "@enabled": "false"},
            "leaseInfo": {
                "renewalIntervalInSecs": self.renew_secs,
                "durationInSecs": self.lease_secs,
                "registrationTimestamp": 0,
                "lastRenewalTimestamp": 0,
                "evictionTimestamp": 0,
                "serviceUpTimestamp": 0,
            },
            "isCoordinatingDiscoveryServer": false,
            "lastUpdatedTimestamp": self.dirty_ms,
            "lastDirtyTimestamp": self.dirty_ms,
            "actionType": null,
            "asgName": null,
            "metadata": {"management.port": "8080", "zone": format!("zone-{}", number % 3), "version": "2.31.0"},
        })
    }
}

fn host(number: usize) -> String {
    format!("10-{}-{}-{}.pods.example.internal", number / 62_500 % 250, number / 250 % 250, number % 250)
}

fn address(number: usize) -> String {
    format!("10.{}.{}.{}", number / 62_500 % 250, number / 250 % 250, number % 250)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn documents(kind: DocumentKind) -> InstanceGenerator {
        InstanceGenerator {
            kind,
            app_prefix: "BENCH".into(),
            per_app: 100,
            lease_secs: 90,
            renew_secs: DEFAULT_RENEW_SECS,
            dirty_ms: "1".into(),
        }
    }

    #[test]
    fn instances_are_spread_over_applications() {
        let documents = documents(DocumentKind::Small);
        assert_eq!((documents.app(99).as_str(), documents.app(100).as_str()), ("BENCH-0", "BENCH-1"));
        assert_eq!(documents.app_size(0, 250), 100);
        assert_eq!(documents.app_size(249, 250), 50);
        assert_eq!(documents.app_size(0, 7), 7);
    }

    #[test]
    fn lease_declares_the_renewal_interval() {
        for kind in [DocumentKind::Small, DocumentKind::Spring] {
            for (interval_ms, declared) in [(None, 30), (Some(5000), 5), (Some(1500), 2)] {
                let documents = documents(kind).with_renewal_interval(interval_ms.map(Duration::from_millis));
                let document: Value = serde_json::from_str(&documents.json(0)).expect("JSON");
                assert_eq!(document["instance"]["leaseInfo"]["renewalIntervalInSecs"], declared);
            }
        }
    }

    #[test]
    fn document_matches_instance_id_and_app() {
        for kind in [DocumentKind::Small, DocumentKind::Spring] {
            let documents = documents(kind);
            let document: Value = serde_json::from_str(&documents.json(123)).expect("JSON");
            assert_eq!(document["instance"]["instanceId"], documents.id(123));
            assert_eq!(document["instance"]["app"], documents.app(123));
            assert_eq!(document["instance"]["leaseInfo"]["durationInSecs"], 90);
        }
        let size = documents(DocumentKind::Spring).json(123).len();
        assert!((900..1500).contains(&size), "{size} bytes");
    }
}
