//! Determines the active profiles and layers the matching documents and profile-specific files.

use std::collections::BTreeSet;
use std::fs;
use std::fs::File;
use std::io::{self, Read};
use std::iter::Peekable;
use std::path::{Path, PathBuf};

use rs_registry_support::input;

use super::environment::{Document, Environment, SyntaxError};
use super::{assumption, display_key, properties, yaml};

const ON_PROFILE: &str = "spring.config.activate.on-profile";
const ON_CLOUD_PLATFORM: &str = "spring.config.activate.on-cloud-platform";
const LEGACY_ON_PROFILE: &str = "spring.profiles";
/// In ascending precedence.
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "properties"];
/// Spring reads these without being asked to.
const BASE_NAMES: [&str; 2] = ["application", "bootstrap"];
const MAX_PROFILES: usize = 64;

pub(crate) struct LoadedConfig {
    pub environment: Environment,
    /// In ascending precedence.
    pub files: Vec<PathBuf>,
    pub active_profiles: Vec<String>,
    /// One line for each inactive document, with its position and condition.
    pub skipped_documents: Vec<String>,
    pub warnings: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error("cannot read {path:?}: {cause}")]
    File { path: PathBuf, cause: FileError },
    #[error("cannot read {path:?}: line {line}: invalid profile expression; write it like `a & (b | !c)`")]
    ProfileExpression { path: PathBuf, line: usize },
    #[error("no document or file matches --profile {requested:?}; available profiles: {available}")]
    UnknownProfile { requested: String, available: String },
    #[error("more than {MAX_PROFILES} profiles are active; pass fewer with --profile")]
    TooManyProfiles,
}

struct ConfigFile {
    path: PathBuf,
    documents: Vec<Document>,
}

/// Loads `paths` and their profile-specific siblings. `requested` replaces `spring.profiles.active` unless it is empty.
/// Fails if a file is unreadable or malformed, or if profiles are defined and none of them was requested.
pub(crate) fn load(
    paths: &[PathBuf],
    requested: &[String],
    variables: &Environment,
) -> Result<LoadedConfig, LoadError> {
    let base_files = paths.iter().map(|path| read(path)).collect::<Result<Vec<_>, _>>()?;
    let mut unconditional = variables.clone();
    let documents = || base_files.iter().flat_map(|file| &file.documents);
    documents()
        .filter(|document| condition(document).is_none())
        .for_each(|document| unconditional.apply(document));

    let mut warnings = Vec::new();
    let selected = match requested {
        [] => profile_list(&unconditional, "spring.profiles.active", &mut warnings),
        requested => requested.to_vec(),
    };
    let mut profiles = profile_list(&unconditional, "spring.profiles.include", &mut warnings);
    profiles.extend(selected.iter().cloned());
    if profiles.is_empty() {
        profiles = profile_list(&unconditional, "spring.profiles.default", &mut warnings);
    }
    if profiles.is_empty() {
        profiles.push("default".to_owned());
    }

    let mut available: BTreeSet<String> = paths.iter().flat_map(|path| sibling_profiles(path)).collect();
    let conditions =
        documents().filter_map(|document| document.get(ON_PROFILE).or(document.get(LEGACY_ON_PROFILE)));
    available.extend(conditions.flat_map(names).map(display_key));

    // Before Spring Boot 2.4, a profile could include further profiles, so repeat until no new one appears.
    let mut config = loop {
        profiles = with_groups(&profiles, &unconditional, &mut warnings)?;
        let config = layer(&base_files, &profiles, variables)?;
        let mut included = profile_list(&config.environment, "spring.profiles.include", &mut warnings);
        included.retain(|profile| !profiles.contains(profile));
        if included.is_empty() {
            break config;
        }
        profiles.extend(included);
    };

    let is_any_active = profiles.iter().any(|profile| available.contains(profile));
    if !available.is_empty() && !is_any_active {
        let available = Vec::from_iter(available).join(", ");
        if !requested.is_empty() {
            return Err(LoadError::UnknownProfile { requested: requested.join(","), available });
        }
        warnings.push(format!("none of the profiles {available} is active; select one with --profile"));
    } else {
        let is_known =
            |profile: &&String| available.contains(*profile) || unconditional.is_set(&group_key(profile));
        let unknown = requested.iter().filter(|profile| !is_known(profile));
        warnings.extend(unknown.map(|profile| format!("no document or file matches --profile {profile:?}")));
    }
    warnings.extend(paths.iter().flat_map(|path| file_assumptions(path, paths, &profiles)));
    warnings.sort();
    warnings.dedup();
    config.warnings = warnings;
    Ok(config)
}

/// Where Spring would select other files than `paths`, judging by `path` and its directory.
fn file_assumptions(path: &Path, paths: &[PathBuf], profiles: &[String]) -> Vec<String> {
    let base_files =
        BASE_NAMES.iter().flat_map(|base| EXTENSIONS.map(|extension| format!("{base}.{extension}")));
    let unread = base_files.filter(|name| {
        path.with_file_name(name).is_file() && !paths.iter().any(|passed| passed.ends_with(name))
    });
    let mut assumptions: Vec<String> =
        unread.map(|name| assumption(&format!("the server does not read {name}"), "pass it too")).collect();

    let stems: Vec<&str> = paths.iter().filter_map(|passed| passed.file_stem()?.to_str()).collect();
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    for base in BASE_NAMES.iter().chain(&stems) {
        if let Some(profile) = stem.strip_prefix(&format!("{base}-"))
            && !(stems.contains(base) && profiles.iter().any(|active| active == profile))
        {
            assumptions.push(assumption(
                &format!("{} applies as it is, although Spring reads it only in its profile", path.display()),
                &format!(
                    "pass {base}.yml or {base}.properties instead, and select the profiles with --profile"
                ),
            ));
        }
    }
    assumptions
}

fn read(path: &Path) -> Result<ConfigFile, LoadError> {
    let documents = read_documents(path).map_err(|cause| LoadError::File { path: path.to_owned(), cause })?;
    Ok(ConfigFile { path: path.to_owned(), documents })
}

/// Applies the base files, then each profile's files, skipping documents whose condition does not hold.
fn layer(
    base_files: &[ConfigFile],
    profiles: &[String],
    variables: &Environment,
) -> Result<LoadedConfig, LoadError> {
    let mut siblings = Vec::new();
    for profile in profiles.iter().filter(|profile| is_profile_name(profile)) {
        for base in base_files {
            let stem = base.path.file_stem().unwrap_or_default().to_string_lossy();
            let paths =
                EXTENSIONS.map(|extension| base.path.with_file_name(format!("{stem}-{profile}.{extension}")));
            for path in paths.iter().filter(|path| path.is_file()) {
                siblings.push(read(path)?);
            }
        }
    }
    let mut config = LoadedConfig {
        environment: variables.clone(),
        files: Vec::new(),
        active_profiles: profiles.to_vec(),
        skipped_documents: Vec::new(),
        warnings: Vec::new(),
    };
    for ConfigFile { path, documents } in base_files.iter().chain(&siblings) {
        config.files.push(path.clone());
        for document in documents {
            let line = document.first_line();
            let is_active = is_active(document, profiles, &config.environment);
            if is_active.ok_or_else(|| LoadError::ProfileExpression { path: path.clone(), line })? {
                config.environment.apply(document);
            } else if let Some((key, value)) = condition(document) {
                let names: Vec<String> = names(value).map(display_key).collect();
                let (path, names) = (path.display(), names.join(", "));
                config.skipped_documents.push(format!("{path}:{line}: inactive document ({key}: {names})"));
            }
        }
    }
    Ok(config)
}

/// The key and value that make a document conditional.
fn condition(document: &Document) -> Option<(&'static str, &str)> {
    let conditions =
        [ON_PROFILE, LEGACY_ON_PROFILE, ON_CLOUD_PLATFORM].map(|key| Some((key, document.get(key)?)));
    conditions.into_iter().flatten().find(|(_, value)| !value.trim().is_empty())
}

/// Returns `None` if the document's profile expression is malformed.
fn is_active(document: &Document, profiles: &[String], environment: &Environment) -> Option<bool> {
    let is_on_platform = document.get(ON_CLOUD_PLATFORM).is_none_or(|wanted| {
        let platform = environment.get("spring.main.cloud-platform");
        wanted.is_empty()
            || platform.is_some_and(|platform| platform.text.eq_ignore_ascii_case(wanted.trim()))
    });
    let matches_profiles = match condition(document) {
        Some((ON_PROFILE, expression)) => matches(expression, profiles)?,
        Some((LEGACY_ON_PROFILE, list)) => matches_legacy(list, profiles)?,
        _ => true,
    };
    Some(is_on_platform && matches_profiles)
}

/// Inserts the members of each profile group after the group, and removes duplicates.
fn with_groups(
    profiles: &[String],
    environment: &Environment,
    warnings: &mut Vec<String>,
) -> Result<Vec<String>, LoadError> {
    let mut pending: Vec<String> = profiles.iter().rev().cloned().collect();
    let mut expanded = Vec::new();
    while let Some(profile) = pending.pop() {
        if !expanded.contains(&profile) {
            pending.extend(profile_list(environment, &group_key(&profile), warnings).into_iter().rev());
            expanded.push(profile);
        }
        if expanded.len() > MAX_PROFILES {
            return Err(LoadError::TooManyProfiles);
        }
    }
    Ok(expanded)
}

fn group_key(profile: &str) -> String {
    format!("spring.profiles.group.{profile}")
}

fn profile_list(environment: &Environment, key: &str, warnings: &mut Vec<String>) -> Vec<String> {
    let list = environment.get(key).unwrap_or_default().text;
    let names = list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned);
    let (valid, invalid): (Vec<String>, Vec<String>) = names.partition(|name| is_profile_name(name));
    if !invalid.is_empty() {
        warnings.push(format!("{key} is only known at build or run time; pass the profiles with --profile"));
    }
    valid
}

/// Excludes unresolved placeholders, Maven tokens and path separators.
fn is_profile_name(name: &str) -> bool {
    name.chars().all(|c| c.is_alphanumeric() || "-_.+".contains(c))
}

/// The profiles that have a file next to `path`, such as `prod` for `application-prod.yml`.
fn sibling_profiles(path: &Path) -> Vec<String> {
    let prefix = format!("{}-", path.file_stem().unwrap_or_default().to_string_lossy());
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let profile = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let (profile, extension) = name.strip_prefix(&prefix)?.rsplit_once('.')?;
        (EXTENSIONS.contains(&extension) && is_profile_name(profile)).then(|| profile.to_owned())
    };
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(profile).collect()
}

const MAX_FILE_BYTES: u64 = 1024 * 1024;

#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the file exceeds the limit of {} MiB; pass application.yml or application.properties", MAX_FILE_BYTES >> 20)]
    TooLarge,
    #[error("not a text file; save it as UTF-8, or extract application.yml from a JAR first")]
    Binary,
    #[error(transparent)]
    Syntax(#[from] SyntaxError),
}

pub(crate) fn read_documents(path: &Path) -> Result<Vec<Document>, FileError> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        return Err(FileError::TooLarge);
    }
    let text = input::decode_lossy(&bytes).replace("\r\n", "\n").replace('\r', "\n");
    if text.contains('\0') {
        return Err(FileError::Binary);
    }
    let is_properties = match path.extension().map(|extension| extension.to_ascii_lowercase()) {
        Some(extension) if extension == "properties" => true,
        Some(extension) if extension == "yml" || extension == "yaml" => false,
        _ => looks_like_properties(&text),
    };
    let mut documents = if is_properties { properties::parse(&text) } else { yaml::parse(&text) }?;
    documents.retain(|document| !document.properties.is_empty());
    Ok(documents)
}

/// Detects the format of pipes and unknown extensions by whether the first entry is `key=value`.
fn looks_like_properties(text: &str) -> bool {
    let entry = text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with(['#', '!']));
    entry.and_then(|entry| entry.chars().find(|c| matches!(c, '=' | ':'))) == Some('=')
}

const OPERATORS: [char; 6] = ['!', '&', '|', ',', '(', ')'];
const MAX_DEPTH: usize = 32;

/// The profile names in an expression.
pub(crate) fn names(expression: &str) -> impl Iterator<Item = &str> {
    tokens(expression).filter(|token| !token.starts_with(OPERATORS))
}

/// A comma-separated list matches if any element does. Returns `None` if the expression is malformed.
pub(crate) fn matches(expression: &str, active: &[String]) -> Option<bool> {
    let mut tokens = tokens(expression).peekable();
    let mut result = chain(&mut tokens, active, 0)?;
    while tokens.next_if_eq(&",").is_some() {
        result |= chain(&mut tokens, active, 0)?;
    }
    tokens.next().is_none().then_some(result)
}

/// Evaluates `spring.profiles` of Spring Boot before 2.4, where every negated list element must hold.
pub(crate) fn matches_legacy(list: &str, active: &[String]) -> Option<bool> {
    let (negated, plain): (Vec<&str>, Vec<&str>) =
        list.split(',').partition(|item| item.trim().starts_with('!'));
    let mut result = plain.is_empty() || matches(&plain.join(","), active)?;
    for item in negated {
        result &= matches(item, active)?;
    }
    Some(result)
}

fn tokens(expression: &str) -> impl Iterator<Item = &str> {
    let parts = expression.split_inclusive(OPERATORS).flat_map(|part| {
        let name = part.strip_suffix(OPERATORS).unwrap_or(part);
        [name.trim(), &part[name.len()..]]
    });
    parts.filter(|token| !token.is_empty())
}

/// Operands joined by one kind of operator. Spring rejects mixing `&` and `|` without parentheses.
fn chain<'a>(
    tokens: &mut Peekable<impl Iterator<Item = &'a str>>,
    active: &[String],
    depth: usize,
) -> Option<bool> {
    let mut result = operand(tokens, active, depth)?;
    if let Some(operator @ ("&" | "|")) = tokens.peek().copied() {
        while tokens.next_if_eq(&operator).is_some() {
            let next = operand(tokens, active, depth)?;
            result = if operator == "&" { result && next } else { result || next };
        }
    }
    Some(result)
}

fn operand<'a>(
    tokens: &mut Peekable<impl Iterator<Item = &'a str>>,
    active: &[String],
    depth: usize,
) -> Option<bool> {
    match tokens.next().filter(|_| depth < MAX_DEPTH)? {
        "!" => operand(tokens, active, depth + 1).map(|result| !result),
        "(" => chain(tokens, active, depth + 1).filter(|_| tokens.next() == Some(")")),
        name => (!name.starts_with(OPERATORS)).then(|| active.iter().any(|profile| profile == name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evaluates_expressions() {
        let active = ["prod".to_owned(), "eu".to_owned()];
        for (expression, expected) in [
            ("prod", Some(true)),
            ("dev, eu", Some(true)),
            ("!prod", Some(false)),
            ("prod & us", Some(false)),
            ("prod & (us | !cloud)", Some(true)),
            ("prod & eu | us", None),
            ("(prod", None),
            ("prod &", None),
            (&"!".repeat(100_000), None),
        ] {
            assert_eq!(matches(expression, &active), expected, "{expression:.20}");
        }
        assert_eq!(matches("prod,!eu", &active), Some(true));
        assert_eq!(matches_legacy("prod,!eu", &active), Some(false));
        assert_eq!(matches_legacy("!dev", &active), Some(true));
    }
}
