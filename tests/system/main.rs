//! The suites that need external clients, servers or fault injection tools. They share one test binary so that the
//! harness is compiled and linked once. Run a suite with its script, for example `tests/chaos/run.sh`.

#[path = "../linearizability/mod.rs"]
mod linearizability;

#[path = "../chaos/mod.rs"]
mod chaos;
#[path = "../clients/mod.rs"]
mod clients;
#[path = "../dashboard/mod.rs"]
mod dashboard;
#[path = "../differential/mod.rs"]
mod differential;
#[path = "../dns/mod.rs"]
mod dns;
#[path = "../migration/mod.rs"]
mod migration;
#[path = "../rolling/mod.rs"]
mod rolling;
#[path = "../xds/mod.rs"]
mod xds;
