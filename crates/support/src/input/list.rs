//! Comma-separated lists in flags and environment variables.

use std::fmt::Display;
use std::str::FromStr;

/// A non-empty list. Whitespace and extra commas are ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommaList<T>(pub Vec<T>);

impl<T: Clone> CommaList<T> {
    /// Concatenates the values of a repeated flag.
    pub fn concat(lists: &[Self]) -> Vec<T> {
        lists.iter().flat_map(|list| list.0.iter().cloned()).collect()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ListError<E: Display> {
    #[error("the list is empty")]
    Empty,
    #[error("item {number} {cause}")]
    InvalidItem { number: usize, cause: E },
}

impl<T: FromStr<Err: Display>> FromStr for CommaList<T> {
    type Err = ListError<T::Err>;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty()).enumerate();
        let parts = parts.map(|(index, part)| {
            part.parse().map_err(|cause| ListError::InvalidItem { number: index + 1, cause })
        });
        let parts = parts.collect::<Result<Vec<T>, _>>()?;
        if parts.is_empty() { Err(ListError::Empty) } else { Ok(Self(parts)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_whitespace_and_extra_commas() {
        assert_eq!(" 1, 2 ,3,".parse(), Ok(CommaList(vec![1, 2, 3])));
        assert_eq!(" , ".parse::<CommaList<u32>>(), Err(ListError::Empty));
        let error = "1,,two".parse::<CommaList<u32>>().unwrap_err().to_string();
        assert!(error.starts_with("item 2 "), "{error}");
    }
}
