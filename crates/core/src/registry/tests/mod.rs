//! Unit, property and model-based tests of the registry state machine.
mod against_model;
mod authoritative_clients;
mod authors;
mod bounds;
mod churn;
mod drains;
mod health;
mod heartbeats;
mod instance_count;
mod marks;
mod model;
mod newer_documents;
mod replay;
mod status_precedence;
