//! Validates log filters: comma-separated `LEVEL` and `MODULE=LEVEL` directives.
//!
//! `tracing-subscriber` treats any word that is not a level as a module name, and then logs only that module.
//! A misspelled level would therefore silence even errors, so it is rejected here.

use crate::input::closest_match;

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
const LEVEL_ALIASES: [(&str, &str); 3] = [("warning", "warn"), ("err", "error"), ("none", "off")];
/// Crates that emit logs. Their modules may appear in a filter without a level.
const KNOWN_CRATES: [&str; 13] = [
    CRATE_NAME,
    "openraft",
    "sled",
    "h2",
    "hyper",
    "hyper_util",
    "tonic",
    "tower",
    "rustls",
    "opentelemetry",
    "tokio",
    "mio",
    "axum",
];
const CRATE_NAME: &str = "rs_registry";
/// Validates a filter and normalizes it for `tracing-subscriber`. The error names the invalid directive and
/// the allowed values.
pub fn log_filter(input: &str) -> Result<String, String> {
    let parts = input.split(',').map(str::trim).filter(|part| !part.is_empty());
    let parts = parts.map(part).collect::<Result<Vec<_>, _>>()?;
    // `tracing-subscriber` treats an empty filter as `error`.
    if parts.is_empty() { Ok("error".to_owned()) } else { Ok(parts.join(",")) }
}

fn part(input: &str) -> Result<String, String> {
    let Some((target, level_name)) = input.split_once('=') else {
        return level(input).map(str::to_owned).or_else(|problem| {
            let module = module(input).map_err(|_| problem.clone())?;
            let is_known = KNOWN_CRATES.contains(&module.split("::").next().unwrap_or_default());
            if is_known { Ok(module) } else { Err(problem) }
        });
    };
    Ok(format!("{}={}", module(target.trim())?, level(level_name.trim())?))
}

fn level(input: &str) -> Result<&str, String> {
    let lower = input.to_ascii_lowercase();
    let alias = LEVEL_ALIASES.iter().find(|(word, _)| *word == lower).map(|(_, level)| *level);
    let known = LEVELS.into_iter().find(|level| *level == lower).or(alias);
    let number = || input.parse::<usize>().ok().and_then(|number| LEVELS.get(number).copied());
    known.or_else(number).ok_or_else(|| {
        format!(
            "{input:?} is not a level; use {}, or MODULE=LEVEL such as {CRATE_NAME}=debug",
            LEVELS.join(", ")
        )
    })
}

/// Parses a module path, treating hyphens as underscores. A bracketed suffix selects spans and fields.
fn module(input: &str) -> Result<String, String> {
    let (path, rest) = input.split_at(input.find("[{").unwrap_or(input.len()));
    let path = path.replace('-', "_");
    let is_path = path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_:".contains(&byte));
    let first = path.split("::").next().unwrap_or_default();
    if !is_path || (first != CRATE_NAME && closest_match(first, KNOWN_CRATES) == Some(CRATE_NAME)) {
        return Err(format!("{input:?} is not a module path; this binary's modules start with {CRATE_NAME}"));
    }
    Ok(path + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_levels_and_aliases() {
        for (input, expected) in [
            ("warning", "warn"),
            ("WARN", "warn"),
            (" warn , rs_registry = Info ,", "warn,rs_registry=info"),
            ("err,rs-registry::http=debug", "error,rs_registry::http=debug"),
            ("3", "info"),
            ("info,openraft,tokio", "info,openraft,tokio"),
            ("tokio=debug,rs_registry[{peer}]=trace", "tokio=debug,rs_registry[{peer}]=trace"),
            ("", "error"),
        ] {
            assert_eq!(log_filter(input).as_deref(), Ok(expected), "{input}");
        }
    }

    #[test]
    fn rejects_typos_that_would_silence_errors() {
        for (input, expected) in [
            ("loud", "\"loud\" is not a level; use off, error, warn, info, debug, trace"),
            ("rs_registry=loud", "\"loud\" is not a level"),
            ("warn;rs_registry=info", "\"warn;rs_registry\" is not a module"),
            ("rs_registy=info", "this binary's modules start with rs_registry"),
            ("rs_registry[span]=info", "is not a module"),
        ] {
            let problem = log_filter(input).unwrap_err();
            assert!(problem.contains(expected), "{problem}");
        }
    }
}
