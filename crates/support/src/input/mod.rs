//! Parsers for human-written input: text encodings, TOML files, lists, durations, paths and misspelled names.
//! Also reloads files when they change. Error messages never echo a value that might be a secret.

mod duration;
mod gunzip;
mod integer;
mod list;
mod name_pattern;
mod path;
mod printable;
mod quantity;
mod secret_parser;
mod suggest;
mod text;
mod toml_file;
mod watched_file;

pub use duration::{DURATION_UNITS, DurationError, parse_duration};
pub use gunzip::gunzip;
pub use integer::integer_in_range;
pub use list::{CommaList, ListError};
pub use name_pattern::NamePattern;
pub use path::{PathError, PathParser, expand_path};
pub use printable::{escape_unprintable, printable};
pub use quantity::parse_quantity;
pub use secret_parser::SecretParser;
pub use suggest::closest_match;
pub use text::{TextEncodingError, decode, unquoted};
pub use toml_file::{TomlError, TomlFile, TomlLayout, word};
pub use watched_file::{FileWatcher, Watched};
