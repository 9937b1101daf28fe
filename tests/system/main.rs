//! The suites that need external clients, servers or fault injection tools. They share one test binary so that the
//! harness is compiled and linked once. Run a suite with its script, for example `tests/system/chaos/run.sh`.

mod chaos;
mod clients;
mod dashboard;
mod differential;
mod dns;
mod identity;
mod linearizability;
mod migration;
mod openapi;
mod rolling;
mod xds;
