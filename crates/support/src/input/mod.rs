//! Parsers for human-written input: text encodings, TOML files, lists, durations, addresses, paths and misspelled
//! names. Also reads files within limits, and reloads them when they change. Error messages never echo a value
//! that might be a secret.

mod address;
mod arguments;
mod duration;
mod file;
mod names;
mod text;
mod time;
mod toml_file;
mod watched_file;

use std::io::{self, Read};

pub use address::{AddressError, HostPort, InitialCluster};
pub use arguments::{
    CommaList, ListError, PathError, PathParser, SecretParser, expand_path, integer_in_range, is_pem,
};
use bytes::Bytes;
pub use duration::{DurationError, parse_duration};
pub use file::{MAX_FILE_BYTES, MAX_SECRET_FILE_BYTES, read_file};
use flate2::read::MultiGzDecoder;
pub use names::{NamePattern, closest_match, matches_wildcard, typo_count};
pub use text::{TextEncodingError, decode, decode_lossy, escape_unprintable, printable, unquoted};
pub use time::{PointInTime, TimeError, format_time, local_time_today};
pub use toml_file::{TomlError, TomlFile, TomlLayout, without_input, word};
pub use watched_file::{FileReadError, FileWatcher, ReloadCheck, Reloading, Watched, reload_failures};

/// Decompresses single- or multi-member gzip data. Returns `None` if the output would exceed `max_bytes`.
/// Fails if the input is not gzip, is truncated, or has a bad checksum.
pub fn gunzip(compressed: &[u8], max_bytes: usize) -> io::Result<Option<Bytes>> {
    let mut decompressed = Vec::new();
    MultiGzDecoder::new(compressed).take(max_bytes as u64 + 1).read_to_end(&mut decompressed)?;
    Ok((decompressed.len() <= max_bytes).then(|| decompressed.into()))
}
