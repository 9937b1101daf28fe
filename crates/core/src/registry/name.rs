//! Application names, instance IDs and keys, validated once on input.

use std::borrow::{Borrow, Cow};
use std::fmt;

use arcstr::ArcStr;

/// Maximum name length in UTF-8 bytes.
pub const MAX_NAME_BYTES: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("{what} is empty")]
    Empty { what: &'static str },
    #[error("{what} is {bytes} bytes long; at most {MAX_NAME_BYTES} are accepted")]
    TooLong { what: &'static str, bytes: usize },
    #[error("{what} contains a NUL character")]
    Nul { what: &'static str },
}

/// Validates a name: it must be non-empty, at most [`MAX_NAME_BYTES`] long, and free of NUL, which is the
/// separator in storage keys.
pub fn check_name(what: &'static str, text: &str) -> Result<(), NameError> {
    if text.is_empty() {
        return Err(NameError::Empty { what });
    }
    if text.len() > MAX_NAME_BYTES {
        return Err(NameError::TooLong { what, bytes: text.len() });
    }
    if text.contains('\0') {
        return Err(NameError::Nul { what });
    }
    Ok(())
}

/// An application name, normalized to uppercase.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AppName(ArcStr);

impl AppName {
    /// Uppercases and validates a name.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        Ok(Self(Self::normalize(text)?.as_ref().into()))
    }

    pub(super) fn normalize(text: &str) -> Result<Cow<'_, str>, NameError> {
        // Fast path: most names are already uppercase.
        let is_upper = text.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_lowercase());
        let upper = if is_upper { Cow::Borrowed(text) } else { Cow::Owned(text.to_uppercase()) };
        check_name("application name", &upper)?;
        Ok(upper)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// An instance ID, unique within its application. Case-sensitive and never normalized.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceId(ArcStr);

impl InstanceId {
    pub fn parse(text: &str) -> Result<Self, NameError> {
        check_name("instance ID", text)?;
        Ok(Self(text.into()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

macro_rules! text_like {
    ($name:ident) => {
        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
        impl AsRef<[u8]> for $name {
            fn as_ref(&self) -> &[u8] {
                self.0.as_bytes()
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&*self.0, f)
            }
        }
    };
}
text_like!(AppName);
text_like!(InstanceId);

/// Identifies an instance and its lease.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceKey {
    pub app: AppName,
    pub id: InstanceId,
}

impl InstanceKey {
    pub fn new(app: AppName, id: InstanceId) -> Self {
        Self { app, id }
    }
}

impl fmt::Display for InstanceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}({})", self.app, self.id)
    }
}

impl fmt::Debug for InstanceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn application_names_are_uppercased() {
        for (input, expected) in [
            ("demo-1", "DEMO-1"),
            ("DEMO_1", "DEMO_1"),
            ("DEMo", "DEMO"),
            ("ŻÓŁW", "ŻÓŁW"),
            ("żółw", "ŻÓŁW"),
            ("ß", "SS"),
        ] {
            assert_eq!(AppName::parse(input).unwrap().as_str(), expected);
        }
        assert_eq!(AppName::parse(""), Err(NameError::Empty { what: "application name" }));
    }
}
