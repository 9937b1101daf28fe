//! Reads a saved `/eureka/apps` response from a file.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use rs_registry_core::eureka::{DecodeError, MAX_APPLICATIONS_BYTES, decode_dump};
use rs_registry_support::input::gunzip;

use super::source::SourceListing;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

#[derive(Debug)]
pub(crate) struct Dump {
    pub path: PathBuf,
    pub(super) reading: SourceListing,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum DumpError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it exceeds the limit of {} MiB, uncompressed; save it as JSON, which is smaller than XML", MAX_APPLICATIONS_BYTES >> 20)]
    TooLarge,
    #[error(
        "not a registry dump ({0}); save one with: curl -f -H 'Accept: application/json' -o apps.json \
         http://HOST:8761/eureka/apps"
    )]
    NotARegistry(String),
}

impl Dump {
    /// Reads JSON or XML, optionally gzip-compressed. The path `-` means stdin.
    ///
    /// # Errors
    /// If the file is unreadable, too large, or not a complete registry.
    pub(crate) fn read(path: &Path) -> Result<Self, DumpError> {
        let file: Box<dyn Read> =
            if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
        let mut bytes = Vec::new();
        if file.take(MAX_APPLICATIONS_BYTES as u64 + 1).read_to_end(&mut bytes)? > MAX_APPLICATIONS_BYTES {
            return Err(DumpError::TooLarge);
        }
        let bytes = if bytes.starts_with(&GZIP_MAGIC) {
            let unpacked = gunzip(&bytes, MAX_APPLICATIONS_BYTES);
            unpacked
                .map_err(|error| DumpError::NotARegistry(format!("corrupt gzip: {error}")))?
                .ok_or(DumpError::TooLarge)?
        } else {
            Bytes::from(bytes)
        };
        let mut reading = SourceListing::default();
        let decoded = decode_dump(&bytes, |entry| match entry {
            Ok(instance) => reading.add(instance),
            Err(unreadable) => reading.skipped.add_unreadable(unreadable),
        });
        decoded.map_err(|error| DumpError::NotARegistry(describe(error)))?;
        Ok(Self { path: path.to_owned(), reading })
    }
}

/// The decoder's messages are written for HTTP bodies.
fn describe(error: DecodeError) -> String {
    match error {
        DecodeError::Applications(reason) => reason.to_owned(),
        DecodeError::Json(reason) => format!("invalid JSON: {reason}"),
        DecodeError::Xml(reason) => format!("invalid XML: {reason}"),
        DecodeError::DocumentType => "it looks like an HTML page".to_owned(),
        other => other.to_string(),
    }
}
