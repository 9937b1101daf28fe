//! Sample bodies: recordings from a real Eureka server (Spring Cloud Netflix 5.0.2), and the variants that
//! third-party clients send.

use serde_json::Value;

use crate::eureka::{RequestFormat, decode_document};
use crate::registry::{Action, Lease, LeaseOwner, Registration, Status};

macro_rules! recorded {
    ($name:literal) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/eureka/", $name))
    };
}

pub const APPS_JSON: &str = recorded!("apps.json");
pub const APPS_XML: &str = recorded!("apps.xml");
/// The compact recordings originally included `registeredApplicationsEmpty`, a getter that recent Eureka
/// versions leak into responses. It is removed here.
pub const APPS_COMPACT_JSON: &str = recorded!("apps_compact.json");
pub const APPS_COMPACT_XML: &str = recorded!("apps_compact.xml");
pub const REGISTER_ALL_FIELDS: &str = recorded!("register_all_fields.json");
pub const INSTANCE_ALL_FIELDS_JSON: &str = recorded!("instance_all_fields.json");
pub const INSTANCE_ALL_FIELDS_XML: &str = recorded!("instance_all_fields.xml");
/// The original recording also had a `<>` element, which is not valid XML.
pub const INSTANCE_XML: &str = recorded!("instance_odd_keys.xml");
/// One item per action, taken from batches that a real server sent to its peer.
pub const BATCH_SENT: &str = recorded!("batch_sent.json");

pub const REGISTER_AMAZON: &str = r#"{"instance":{"instanceId":"i-0123456789abcdef0","hostName":"mini.local","app":"AWSAPP","ipAddr":"10.2.2.2","dataCenterInfo":{"@class":"com.netflix.appinfo.AmazonInfo","name":"Amazon","metadata":{"ami-id":"ami-0abcdef1","instance-id":"i-0123456789abcdef0","availability-zone":"us-east-1a"}}}}"#;

/// fargo's default registration: no class, an empty override, and an all-zero lease.
pub const FARGO_XML: &str = "<instance><instanceId>i-1</instanceId><hostName>h1</hostName><app>BILLING</app>\
<ipAddr>10.1.2.3</ipAddr><vipAddress>billing</vipAddress><secureVipAddress></secureVipAddress>\
<status>UP</status><overriddenstatus></overriddenstatus><port enabled=\"true\">7101</port>\
<securePort enabled=\"false\">0</securePort><countryId>1</countryId><dataCenterInfo><name>MyOwn</name>\
</dataCenterInfo><leaseInfo><renewalIntervalInSecs>0</renewalIntervalInSecs><durationInSecs>0\
</durationInSecs><registrationTimestamp>0</registrationTimestamp><lastRenewalTimestamp>0\
</lastRenewalTimestamp><evictionTimestamp>0</evictionTimestamp><serviceUpTimestamp>0\
</serviceUpTimestamp></leaseInfo><metadata></metadata></instance>";

/// The same instance (application `billing`, port 7101) as sent by various non-Netflix clients.
pub const OTHER_CLIENTS: [&str; 7] = [
    // Spring: native JSON types, nulls for unset fields, ports and metadata last.
    r#"{"instance":{"instanceId":"h1:billing:7101","app":"BILLING","appGroupName":null,"ipAddr":"10.1.2.3","sid":"na","homePageUrl":"http://h1:7101/","statusPageUrl":null,"healthCheckUrl":null,"secureHealthCheckUrl":null,"vipAddress":"billing","secureVipAddress":"billing","countryId":1,"dataCenterInfo":{"@class":"com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo","name":"MyOwn"},"hostName":"h1","status":"UP","overriddenStatus":"UNKNOWN","leaseInfo":{"renewalIntervalInSecs":30,"durationInSecs":90,"registrationTimestamp":0,"lastRenewalTimestamp":0,"evictionTimestamp":0,"serviceUpTimestamp":0},"isCoordinatingDiscoveryServer":false,"lastUpdatedTimestamp":1700000000000,"lastDirtyTimestamp":1700000000000,"actionType":null,"asgName":null,"port":{"$":7101,"@enabled":"true"},"securePort":{"$":443,"@enabled":"false"},"metadata":{"management.port":"7102"}}}"#,
    // Steeltoe: lowercase `overriddenstatus`, lease timestamps as strings.
    r#"{"instance":{"instanceId":"h1:billing:7101","app":"BILLING","ipAddr":"10.1.2.3","sid":"na","port":{"@enabled":"true","$":7101},"securePort":{"@enabled":"false","$":0},"vipAddress":"billing","secureVipAddress":"billing","countryId":1,"dataCenterInfo":{"@class":"com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo","name":"MyOwn"},"hostName":"h1","status":"UP","overriddenstatus":"UNKNOWN","leaseInfo":{"renewalIntervalInSecs":30,"durationInSecs":90,"registrationTimestamp":"0","lastRenewalTimestamp":"0","renewalTimestamp":"0","evictionTimestamp":"0","serviceUpTimestamp":"0"},"metadata":{"@class":"java.util.Collections$EmptyMap"},"lastUpdatedTimestamp":"1700000000000","lastDirtyTimestamp":"1700000000000"}}"#,
    // py-eureka-client.
    r#"{"instance": {"instanceId": "h1:billing:7101", "hostName": "h1", "app": "BILLING", "ipAddr": "10.1.2.3", "port": {"$": 7101, "@enabled": "true"}, "securePort": {"$": 9443, "@enabled": "false"}, "countryId": 1, "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"}, "leaseInfo": {"renewalIntervalInSecs": 30, "durationInSecs": 90, "registrationTimestamp": 0, "lastRenewalTimestamp": 0, "evictionTimestamp": 0, "serviceUpTimestamp": 0}, "metadata": {}, "homePageUrl": "", "vipAddress": "billing", "isCoordinatingDiscoveryServer": "false", "lastUpdatedTimestamp": "1700000000000", "lastDirtyTimestamp": "1700000000000", "status": "UP", "overriddenstatus": "UNKNOWN"}}"#,
    // fargo in JSON mode: ports as strings, a different data center class.
    r#"{"instance":{"instanceId":"i-1","hostName":"h1","app":"BILLING","ipAddr":"10.1.2.3","vipAddress":"billing","secureVipAddress":"","status":"UP","overriddenstatus":"","port":{"$":"7101","@enabled":"true"},"securePort":{"$":"0","@enabled":"false"},"homePageUrl":"","statusPageUrl":"","healthCheckUrl":"","countryId":0,"dataCenterInfo":{"name":"MyOwn","@class":"com.netflix.appinfo.MyDataCenterInfo"},"leaseInfo":{"renewalIntervalInSecs":0,"durationInSecs":0,"registrationTimestamp":0,"lastRenewalTimestamp":0,"evictionTimestamp":0,"serviceUpTimestamp":0},"metadata":null}}"#,
    // go-eureka-client: no ID, no timestamps, and a lease with one nonstandard field.
    r#"{"instance":{"hostName":"h1","app":"billing","ipAddr":"10.1.2.3","vipAddress":"billing","secureVipAddress":"billing","status":"UP","port":{"$":7101,"@enabled":true},"securePort":{"$":0,"@enabled":false},"dataCenterInfo":{"name":"MyOwn","@class":"com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo"},"leaseInfo":{"evictionDurationInSecs":30},"metadata":{"foo":"bar"}}}"#,
    // eureka-js-client: sends the user's configuration verbatim.
    r#"{"instance":{"app":"billing","hostName":"h1","ipAddr":"10.1.2.3","port":{"$":7101,"@enabled":true},"vipAddress":"billing","dataCenterInfo":{"@class":"com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo","name":"MyOwn"},"registerWithEureka":true,"tags":["a"],"status":"UP"}}"#,
    // Old Java clients (via Jettison) and handwritten scripts: bare ports, values as strings.
    r#"{"hostName":"h1","app":"BILLING","ipAddr":"10.1.2.3","port":"7101","securePort":7102,"countryId":"1","dataCenterInfo":{"@class":"com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo","name":"MyOwn"},"leaseInfo":{"renewalIntervalInSecs":"30","durationInSecs":"90"},"isCoordinatingDiscoveryServer":"false","identifyingAttribute":{"a":"b"},"lastDirtyTimestamp":"1700000000000"}"#,
];

/// The instance in [`APPS_JSON`].
pub fn demo() -> Registration {
    let page: Value = serde_json::from_str(APPS_JSON).unwrap();
    let raw = &APPS_JSON[APPS_JSON.find(r#"{"instanceId""#).unwrap()..APPS_JSON.rfind("]}]}}").unwrap()];
    let times = &page["applications"]["application"][0]["instance"][0];
    with_recorded_timestamps(&format!(r#"{{"instance":{raw}}}"#), times)
}

/// Builds a registration from a recorded response.
pub fn from_response(response: &str) -> Registration {
    let document: Value = serde_json::from_str(response).unwrap();
    with_recorded_timestamps(response, &document["instance"])
}

/// Builds a registration from a recorded request.
pub fn from_request(request: &str) -> Registration {
    let document = decode_document(RequestFormat::Json, request.as_bytes()).unwrap();
    let app = document.app.clone();
    let accepted = document.into_registration(&app).unwrap();
    Registration {
        status: accepted.instance.status,
        overridden: Some(accepted.instance.overridden_status).filter(|status| *status != Status::Unknown),
        override_origin: None,
        client_dirty_ms: None,
        lost_address: false,
        reported: None,
        drained: false,
        last_dirty_ms: accepted.last_dirty_ms.unwrap_or(1_700_000_000_000),
        last_updated_ms: 1_700_000_000_000,
        action: Action::Added,
        lease: Lease {
            duration_ms: u64::from(accepted.instance.duration_secs) * 1000,
            registered_ms: 1_700_000_000_000,
            renewed_ms: 1_700_000_000_000,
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
        instance: accepted.instance.into(),
    }
}

fn with_recorded_timestamps(response: &str, document: &Value) -> Registration {
    let mut registration = from_request(response);
    let lease = &document["leaseInfo"];
    let time = |value: &Value| value.as_i64().unwrap();
    registration.lease.registered_ms = time(&lease["registrationTimestamp"]);
    registration.lease.renewed_ms = time(&lease["lastRenewalTimestamp"]);
    registration.lease.evicted_ms = time(&lease["evictionTimestamp"]);
    registration.lease.service_up_ms = time(&lease["serviceUpTimestamp"]);
    registration.last_updated_ms = document["lastUpdatedTimestamp"].as_str().unwrap().parse().unwrap();
    registration
}
