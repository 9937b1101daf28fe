//! Unit, property and model-based tests of the registry state machine.
mod against_model;
mod authors;
mod bounds;
mod clients_word;
mod drains;
mod health;
mod last_word;
mod model;
mod newer_documents;
mod replay;
mod turnover;
