//! Differential test: sends random requests to Spring Cloud's Eureka server and to a cluster. The responses must
//! match, except for the intended differences listed in [`differences`].
//!
//! A sequence has up to 30 requests for up to four instances. It starts with two empty registries, targets one of
//! three nodes, and ends by reading everything. Responses are compared by status, media type, content encoding and
//! normalized body. The first mismatch fails the test, which shrinks the sequence and prints it.
//!
//! `tests/system/differential/run.sh` builds the server and runs this test, which is otherwise ignored.
//! - `EUREKA_TEST_SERVER_JAR`: the server's jar.
//! - `EUREKA_TEST_SEQUENCES`: the number of sequences (default 600).
//! - `EUREKA_TEST_SEED`: the seed of the first sequence, incremented for each later one (default random). To
//!   reproduce a failure, run `EUREKA_TEST_SEED=… EUREKA_TEST_SEQUENCES=1 tests/system/differential/run.sh`.
//!
//! Failing seeds are not saved, because any change to the generators maps them to different sequences. Each fixed
//! bug has a regression test next to the code instead.
//!
//! Some requests are never generated, because Eureka is not a valid oracle for them:
//! - overrides of an ID that two applications share: Eureka keys overrides by ID alone;
//! - writes to paths with `%2F` or `%5C`, which Tomcat rejects with 400: such instances are modified through
//!   batches, and their paths are only read;
//! - leases over 2,147,483 s, which overflow Eureka's 32-bit milliseconds, and leases short enough to expire during
//!   a sequence, which [`leases`] covers;
//! - a data center named Amazon with another class, after which Eureka cannot serialize its registry;
//! - lowercase statuses, which Eureka accepts only in XML, and numbers with surrounding spaces, which it accepts
//!   only in JSON;
//! - an uppercase `Accept` value, for which Eureka returns XML labeled as JSON;
//! - batches with an unparsable item, which Eureka rejects entirely;
//! - objects and lists as metadata values, which Eureka splits up;
//! - metadata keys with a colon, which produce XML with an undeclared namespace.

mod action;
mod cluster;
mod compare;
mod data_center;
mod differences;
mod document;
mod fields;
mod keep_alive;
mod leases;
mod reference;
mod run;
mod sequence;
mod step;
mod target;
mod text;
