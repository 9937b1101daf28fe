//! Instance document builders, and helpers that fetch a node's registry and metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde_json::{Map, Value, json};

use crate::http::Request;

/// Instance documents, keyed by application name and instance ID.
pub type Applications = BTreeMap<String, BTreeMap<String, Value>>;

/// Fetches a node's registry from `/eureka/apps`.
/// Panics if the response is not a 200 with a valid registry, or lists an application or instance twice.
pub fn applications(addr: SocketAddr) -> Applications {
    let response = Request::get("/eureka/apps").accept_json().expect(addr);
    assert_eq!(response.status, 200, "GET /eureka/apps at {addr}");
    let body = response.value();
    let mut all = Applications::new();
    for app in list(&body["applications"]["application"]) {
        let name = text(&app["name"]);
        let mut instances = BTreeMap::new();
        for instance in list(&app["instance"]) {
            let id = id_of(instance).unwrap_or_else(|| panic!("instance has no ID: {instance}"));
            assert!(instances.insert(id.clone(), instance.clone()).is_none(), "{name} lists {id} twice");
        }
        assert!(all.insert(name.clone(), instances).is_none(), "{name} is listed twice");
    }
    all
}

/// Returns an instance's effective ID: `instanceId`, then the Amazon instance ID, then the host name.
pub(crate) fn id_of(instance: &Value) -> Option<String> {
    let names = ["/instanceId", "/dataCenterInfo/metadata/instance-id", "/hostName"];
    let mut ids = names.iter().filter_map(|name| instance.pointer(name)?.as_str());
    ids.find(|id| !id.is_empty()).map(str::to_owned)
}

fn list(value: &Value) -> &Vec<Value> {
    value.as_array().unwrap_or_else(|| panic!("not a list: {value}"))
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}")).to_owned()
}

/// An instance to register: the required fields plus any that the test sets.
#[derive(Debug, Clone)]
pub struct Document {
    pub app: String,
    pub id: String,
    fields: Map<String, Value>,
}

impl Document {
    pub fn new(app: &str, id: &str) -> Self {
        let fields = json!({
            "instanceId": id,
            "hostName": "host.local",
            "app": app,
            "ipAddr": "10.2.2.2",
            "status": "UP",
            "port": {"$": 8080, "@enabled": "true"},
            "dataCenterInfo": {
                "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo",
                "name": "MyOwn",
            },
        });
        let Value::Object(fields) = fields else { unreachable!("literal is an object") };
        Self { app: app.to_owned(), id: id.to_owned(), fields }
    }

    pub fn set(mut self, name: &str, value: Value) -> Self {
        self.fields.insert(name.to_owned(), value);
        self
    }

    /// Sets a lease that expires this many seconds after its last renewal.
    pub fn lease_secs(self, duration: u32) -> Self {
        self.set("leaseInfo", json!({"renewalIntervalInSecs": 1, "durationInSecs": duration}))
    }

    pub fn json(&self) -> String {
        json!({"instance": self.fields}).to_string()
    }

    /// Returns the minimal document as XML. Fields added with [`Document::set`] are not included.
    pub fn xml(&self) -> String {
        let escape = |text| quick_xml::escape::escape(text);
        format!(
            "<instance><instanceId>{}</instanceId><hostName>host.local</hostName><app>{}</app>\
             <ipAddr>10.2.2.2</ipAddr><status>UP</status><port enabled=\"true\">8080</port>\
             <dataCenterInfo class=\"com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo\">\
             <name>MyOwn</name></dataCenterInfo></instance>",
            escape(&self.id),
            escape(&self.app),
        )
    }

    /// The path of this instance's application, percent-encoded.
    pub fn app_path(&self) -> String {
        format!("/eureka/apps/{}", encode(&self.app))
    }

    /// The path of this instance, percent-encoded.
    pub fn path(&self) -> String {
        format!("{}/{}", self.app_path(), encode(&self.id))
    }

    pub fn register(&self) -> Request {
        Request::post(&self.app_path()).accept_json().json(self.json())
    }

    pub fn read(&self) -> Request {
        Request::get(&self.path()).accept_json()
    }

    pub fn renew(&self) -> Request {
        Request::put(&self.path())
    }

    pub fn cancel(&self) -> Request {
        Request::delete(&self.path())
    }
}

pub(crate) fn encode(segment: &str) -> String {
    percent_encoding::utf8_percent_encode(segment, percent_encoding::NON_ALPHANUMERIC).to_string()
}

/// The samples of one scrape of `/metrics`.
#[derive(Debug)]
pub struct MetricSamples {
    /// Values keyed by name and labels, such as `name{label="value"}`.
    values: BTreeMap<String, f64>,
    /// All sample names implied by the `# TYPE` lines, including those with no samples yet.
    names: BTreeSet<String>,
}

impl MetricSamples {
    /// Panics if the response is not valid OpenMetrics text.
    pub fn scrape(addr: SocketAddr) -> Self {
        let response = Request::get("/metrics").header("Accept", "application/openmetrics-text").expect(addr);
        assert_eq!(response.status, 200, "GET /metrics at {addr}");
        let text = response.text();
        assert!(text.ends_with("# EOF\n"), "metrics are truncated:\n{text}");
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let value = |line: &str| {
            let (name, value) = line.rsplit_once(' ')?;
            Some((name.to_owned(), value.parse().ok()?))
        };
        let values =
            lines.map(|line| value(line).unwrap_or_else(|| panic!("not a sample: {line}"))).collect();
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
        let names = types.flat_map(|(name, kind)| sample_names(name, kind)).collect();
        Self { values, names }
    }

    /// The value of the sample with this name and these labels.
    /// Panics if there is no such sample.
    pub fn value(&self, sample: &str) -> f64 {
        *self.values.get(sample).unwrap_or_else(|| panic!("no {sample} in {self:#?}"))
    }

    /// Sums all samples with this name, across all labels.
    pub fn sum(&self, name: &str) -> f64 {
        let labeled = format!("{name}{{");
        let matching =
            self.values.iter().filter(|(sample, _)| *sample == name || sample.starts_with(&labeled));
        matching.map(|(_, value)| value).sum()
    }

    pub fn names(&self) -> &BTreeSet<String> {
        &self.names
    }
}

fn sample_names(name: &str, kind: &str) -> Vec<String> {
    let suffixes: &[&str] = match kind {
        "gauge" => &[""],
        "counter" => &["_total"],
        "info" => &["_info"],
        "histogram" => &["_bucket", "_count", "_sum"],
        other => panic!("{name} has unknown type {other}"),
    };
    suffixes.iter().map(|suffix| format!("{name}{suffix}")).collect()
}
