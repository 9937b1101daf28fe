//! Redacts credentials that clients put into their registration, such as Spring Boot Admin's `user.password` metadata.
//!
//! Registry reads and watches return them unchanged, as Eureka does. Anything that copies a registration elsewhere (logs, the
//! event history, the dashboard, webhooks, Prometheus targets, xDS) must redact it first.
//!
//! The rules differ between versions, so applying the log must never use them. Each rule finds byte ranges in the original
//! text, independently of the others and in linear time.

use std::borrow::Cow;
use std::net::Ipv4Addr;
use std::ops::Range;

use super::instance::{DataCenter, Instance, Metadata};
use super::lease::Registration;
use super::summary::InstanceSummary;

pub const REDACTED: &str = "******";

/// Keywords that mark a metadata key as secret. Matching ignores case and punctuation.
const SECRET_WORDS: [&str; 12] = [
    "password",
    "passwd",
    "passphrase",
    "pwd",
    "secret",
    "token",
    "credential",
    "authorization",
    "apikey",
    "accesskey",
    "privatekey",
    "signingkey",
];

const QUOTES: [char; 2] = ['"', '\''];
/// How a Go DSN continues after its password.
const GO_NETWORKS: [&str; 4] = ["@tcp(", "@tcp4(", "@tcp6(", "@unix("];
const WEB_SCHEMES: [&str; 4] = ["http", "https", "ws", "wss"];

fn normalized(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|letter| letter.to_ascii_lowercase()).collect()
}

fn is_secret_name(name: &str) -> bool {
    let letters = normalized(name);
    SECRET_WORDS.iter().any(|word| letters.contains(word))
}

/// The value of a metadata entry as it may be displayed.
pub fn redact_value<'v>(name: &str, value: &'v str) -> Cow<'v, str> {
    if !value.is_empty() && is_secret_name(name) { Cow::Borrowed(REDACTED) } else { redact_text(value) }
}

/// Redacts the credentials of URLs and DSNs, and every value with a secret name in a query string, connection string, command
/// line, or JSON, YAML or XML document.
pub fn redact_text(text: &str) -> Cow<'_, str> {
    if !text.contains(['@', '=', ':', '>', ' ']) {
        return Cow::Borrowed(text);
    }
    let mut secrets = named_secrets(text, &['=', ':'], |before, _, after| quoted_field(before, after));
    secrets.extend(named_secrets(text, &['=', ':', '>', ' '], unquoted_field));
    if text.contains('@') {
        secrets.extend(url_credentials(text));
        secrets.extend(dsn_credentials(text));
        secrets.extend(go_dsn_credentials(text));
    }
    secrets.retain(|secret| !secret.is_empty());
    if secrets.is_empty() {
        return Cow::Borrowed(text);
    }
    // This merges a few sorted runs, which takes linear time.
    secrets.sort_by_key(|secret| secret.start);
    let mut redacted = String::new();
    let mut position = 0;
    for secret in secrets {
        if secret.start >= position {
            redacted.extend([&text[position..secret.start], REDACTED]);
        }
        position = position.max(secret.end);
    }
    Cow::Owned(redacted + &text[position..])
}

/// Like [`redact_text`], for the start of a longer text. The cut may have removed the `@` that identifies a password.
pub fn redact_prefix(prefix: &str) -> String {
    const ADDRESS: &str = "@host/";
    let completed = format!("{prefix}{ADDRESS}");
    let redacted = redact_text(&completed);
    redacted.strip_suffix(ADDRESS).unwrap_or(&redacted).to_owned()
}

fn url_credentials(text: &str) -> Vec<Range<usize>> {
    let mut secrets = Vec::new();
    let mut parts = text.split("://");
    let mut previous = parts.next().unwrap_or_default();
    let mut start = 0;
    for part in parts {
        start += previous.len() + "://".len();
        let scheme = previous.rsplit(|letter: char| !letter.is_ascii_alphabetic()).next().unwrap_or_default();
        secrets.extend(user_info_length(scheme, leading_url(part)).map(|length| start..start + length));
        previous = part;
    }
    secrets
}

/// A URL ends at whitespace, or with the JSON string that contains it.
fn leading_url(text: &str) -> &str {
    let word = text.split(char::is_whitespace).next().unwrap_or_default();
    let mut quotes = word.match_indices('"').map(|(index, _)| index);
    let end = quotes.find(|index| word[index + 1..].starts_with([',', '}', ']']));
    &word[..end.unwrap_or(word.len())]
}

/// `url` starts after `://`. Passwords often contain an unescaped `/`, `?`, `#` or `@`, so one extends to the last `@`.
fn user_info_length(scheme: &str, url: &str) -> Option<usize> {
    let last_at = url.rfind('@')?;
    let authority = url.split(['/', '?', '#']).next().unwrap_or_default();
    if let Some((user_info, host)) = authority.rsplit_once('@') {
        let has_password = user_info.contains(':') || user_info == REDACTED || has_invalid_port(host);
        return Some(if has_password { last_at } else { user_info.len() });
    }
    if has_invalid_port(authority) {
        return Some(last_at);
    }
    // `a:12/b@c` is either a host, port and path, or a user, password and host. An `@` is common in the path of a web URL,
    // in any query, and before an image digest.
    let is_web = WEB_SCHEMES.iter().any(|web| scheme.eq_ignore_ascii_case(web));
    let at = url.split('?').next()?.rfind('@')?;
    let address = &url[at + 1..];
    let is_address = has_port(address) || !(is_web || address.starts_with("sha256:"));
    (authority.contains(':') && is_address).then_some(at)
}

fn has_invalid_port(host: &str) -> bool {
    let after_ipv6 = if host.starts_with('[') { host.rsplit(']').next().unwrap_or_default() } else { host };
    after_ipv6.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_err())
}

/// Splits off a leading host name or IPv4 address.
fn split_host(address: &str) -> (&str, &str) {
    let rest = address.trim_start_matches(|letter: char| letter.is_alphanumeric() || ".-_".contains(letter));
    address.split_at(address.len() - rest.len())
}

fn has_port(address: &str) -> bool {
    split_host(address).1.strip_prefix(':').is_some_and(starts_with_port)
}

fn starts_with_port(text: &str) -> bool {
    let digits = text.split(|letter: char| !letter.is_alphanumeric()).next().unwrap_or_default();
    digits.parse::<u16>().is_ok()
}

/// Finds `user:password@address` without a scheme, and Oracle's `jdbc:oracle:thin:user/password@address`.
fn dsn_credentials(text: &str) -> Vec<Range<usize>> {
    let mut secrets = Vec::new();
    let mut start = 0;
    for word in text.split(|letter: char| letter.is_ascii_whitespace() || letter == '"') {
        secrets.extend(word_credentials(word).map(|secret| start + secret.start..start + secret.end));
        start += word.len() + 1;
    }
    secrets
}

fn word_credentials(word: &str) -> Option<Range<usize>> {
    if let Some((_, driver)) = word.split_once("jdbc:oracle:") {
        let (_, credentials) = driver.split_once(':')?;
        return Some(word.len() - credentials.len()..word.rfind('@')?);
    }
    if word.contains("@sha256:") {
        return None;
    }
    let mut ats = word.rmatch_indices('@').map(|(index, _)| index);
    let at = ats.find(|at| is_server_address(&word[at + 1..]))?;
    let (user, password) = word[..at].split_once(':')?;
    let is_url = password.starts_with("//");
    let start = user.rfind('=').map_or(0, |index| index + 1);
    (!password.is_empty() && !is_url).then_some(start..at)
}

/// A bare name is not enough: `owner:ann@example.com` is an email address, and `npm:react@latest` is a version.
fn is_server_address(address: &str) -> bool {
    let (host, rest) = split_host(address);
    rest.starts_with(['(', '/', '[']) || has_port(address) || host.parse::<Ipv4Addr>().is_ok()
}

/// If the whole text is a Go DSN, its password can also contain spaces and quotes.
fn go_dsn_credentials(text: &str) -> Option<Range<usize>> {
    let password = split_host(text).1.strip_prefix(':')?;
    if password.starts_with(' ') || password.starts_with("//") {
        return None;
    }
    let at = GO_NETWORKS.iter().filter_map(|network| text.rfind(network)).max()?;
    Some(0..at)
}

/// Finds the values that follow a secret name. `find` takes a separator and the text on both sides of it, and returns a
/// range in the text after it.
fn named_secrets(
    text: &str,
    separators: &[char],
    find: fn(&str, &str, &str) -> Option<Range<usize>>,
) -> Vec<Range<usize>> {
    let mut secrets: Vec<Range<usize>> = Vec::new();
    for (index, separator) in text.match_indices(separators) {
        if secrets.last().is_some_and(|secret| index < secret.end) {
            continue;
        }
        let start = index + separator.len();
        let secret = find(&text[..index], separator, &text[start..]);
        secrets.extend(secret.map(|secret| start + secret.start..start + secret.end));
    }
    secrets
}

fn unquoted_field(before: &str, separator: &str, after: &str) -> Option<Range<usize>> {
    match separator {
        "=" => assignment(before, after),
        ":" => plain_field(before, after),
        ">" => element(before, after),
        _ => option_argument(before, after),
    }
}

/// Splits off a trailing name.
fn split_name(text: &str) -> (&str, &str) {
    let prefix = text.trim_end_matches(|letter: char| letter.is_alphanumeric() || "._-[]".contains(letter));
    text.split_at(prefix.len())
}

/// `"password": value`, `'password' = value` or `"password" => value`.
fn quoted_field(before: &str, after: &str) -> Option<Range<usize>> {
    let before = before.trim_end();
    let quote = before.chars().next_back().filter(|last| QUOTES.contains(last))?;
    let (_, name) = before[..before.len() - 1].rsplit_once(quote)?;
    if !is_secret_name(name) {
        return None;
    }
    let value = after.trim_start_matches('>').trim_start();
    let start = after.len() - value.len();
    // JSON within a JSON string has escaped quotes.
    let length = if name.ends_with('\\') { None } else { json_value_length(value) };
    Some(match length {
        Some(length) if value.starts_with(QUOTES) => start + 1..start + length - 1,
        Some(length) => start..start + length,
        None => start..after.len(),
    })
}

/// `None` if the value is unterminated.
fn json_value_length(value: &str) -> Option<usize> {
    if !value.starts_with(['"', '\'', '{', '[']) {
        return value.find([',', '}', ']']);
    }
    let mut depth = 0_usize;
    let mut open_quote = None;
    let mut bytes = value.bytes().enumerate();
    while let Some((index, byte)) = bytes.next() {
        match (open_quote, byte) {
            (Some(_), b'\\') => {
                bytes.next();
            }
            (Some(quote), _) if byte == quote => open_quote = None,
            (None, b'"' | b'\'') => open_quote = Some(byte),
            (None, b'{' | b'[') => depth += 1,
            (None, b'}' | b']') => depth -= 1,
            _ => {}
        }
        if depth == 0 && open_quote.is_none() {
            return Some(index + 1);
        }
    }
    None
}

/// `password=value`.
fn assignment(before: &str, after: &str) -> Option<Range<usize>> {
    let (prefix, name) = split_name(before.trim_end());
    if !is_secret_name(name) {
        return None;
    }
    Some(0..assigned_length(after, prefix.ends_with(['?', '&']), name.starts_with('-')))
}

/// A value in a connection string may contain spaces and ampersands, so only a semicolon ends it.
fn assigned_length(after: &str, is_in_query: bool, is_option: bool) -> usize {
    let value = after.trim_start();
    let end = match value.chars().next() {
        Some(quote @ ('"' | '\'')) => value[1..].rfind(quote).map(|index| index + 2),
        Some('{') => value.rfind('}').map(|index| index + 1),
        _ if is_in_query => value.find(['&', ' ']),
        _ if is_option => value.find(" -"),
        _ => value.find(';'),
    };
    after.len() - value.len() + end.unwrap_or(value.len())
}

/// `password: value`, as in YAML or an HTTP header. Such a value has no reliable end.
fn plain_field(before: &str, after: &str) -> Option<Range<usize>> {
    let (prefix, name) = split_name(before);
    let is_secret = if after.starts_with(char::is_whitespace) {
        is_secret_name(name)
    } else {
        // `token-service:latest` and `auth-token:8080` are not fields.
        let letters = normalized(name);
        SECRET_WORDS.iter().any(|word| letters.ends_with(word)) && !starts_with_port(after)
    };
    if !is_secret {
        return None;
    }
    // Excludes prose, and the inner parts of a URL or an ARN.
    let previous = prefix.trim_end_matches([' ', '\t', '-']).chars().next_back();
    let starts_field = previous.is_none_or(|previous| "\n{,;\"'".contains(previous));
    starts_field.then(|| after.len() - after.trim_start().len()..after.len())
}

/// `<password>value</password>`.
fn element(before: &str, after: &str) -> Option<Range<usize>> {
    let (prefix, name) = split_name(before);
    if !prefix.ends_with('<') || !is_secret_name(name) {
        return None;
    }
    Some(0..after.find(&format!("</{name}>")).unwrap_or(after.len()))
}

/// `--password value`.
fn option_argument(before: &str, after: &str) -> Option<Range<usize>> {
    let (_, name) = split_name(before);
    let is_secret = name.starts_with("--") && is_secret_name(name) && !after.starts_with('-');
    is_secret.then(|| 0..assigned_length(after, false, true))
}

impl Metadata {
    fn redacted(&self) -> Self {
        Self::from_pairs(self.iter().map(|(name, value)| (name, redact_value(name, value))))
    }
}

impl Instance {
    #[must_use]
    pub fn redacted(mut self) -> Self {
        self.metadata = self.metadata.redacted();
        if let DataCenter::Amazon(metadata) = &mut self.data_center {
            *metadata = metadata.redacted();
        }
        let urls = [
            &mut self.home_page_url,
            &mut self.status_page_url,
            &mut self.health_check_url,
            &mut self.secure_health_check_url,
        ];
        for url in urls.into_iter().flatten() {
            *url = redact_text(url).into();
        }
        self
    }
}

impl Registration {
    #[must_use]
    pub fn redacted(&self) -> Self {
        Self { instance: self.instance.decode().redacted().into(), ..self.clone() }
    }
}

impl<'i> InstanceSummary<'i> {
    /// The application version from the `version` metadata, as it may be displayed.
    pub fn redacted_version(&self) -> Option<Cow<'i, str>> {
        self.version.map(redact_text)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn secrets_are_recognized_by_name_in_any_spelling() {
        for name in [
            "user.password",
            "userpassword",
            "DB_PASSWORD",
            "client-secret",
            "apiKey",
            "x.api-key",
            "authToken",
        ] {
            assert_eq!(redact_value(name, "hunter2"), REDACTED, "{name}");
        }
        for name in ["user.name", "version", "zone", "shard.key", "management.port"] {
            assert_eq!(redact_value(name, "visible"), "visible", "{name}");
        }
    }

    #[test]
    fn credentials_inside_values_are_redacted() {
        for (text, expected) in [
            ("https://ops:p@ss@host:1/health", "https://******@host:1/health"),
            ("http://host/a@b?x=1", "http://host/a@b?x=1"),
            ("ssh://git@host/orders@v1", "ssh://******@host/orders@v1"),
            ("http://host/?token=abc&x=1", "http://host/?token=******&x=1"),
            ("jdbc:sqlserver://db;user=a;password=b", "jdbc:sqlserver://db;user=a;password=******"),
            ("http://a:b@one/,http://c:d@two/", "http://******@one/,http://******@two/"),
            ("Server=db;Password=a b&c;Pooling=true", "Server=db;Password=******;Pooling=true"),
            ("Uid=a; PWD = {x;y}; Port=1", "Uid=a; PWD =******; Port=1"),
            ("-Xmx1g -Ddb.password=a;b=ż -Dport=1", "-Xmx1g -Ddb.password=****** -Dport=1"),
            ("--api-key='a -b' --debug", "--api-key=****** --debug"),
            ("token rotation, ticket=7", "token rotation, ticket=7"),
            ("team@example.com", "team@example.com"),
        ] {
            assert_eq!(redact_value("management.url", text), expected);
        }
    }

    #[test]
    fn url_and_dsn_passwords_may_contain_delimiters() {
        for (text, expected) in [
            ("postgres://app:hun/ter2@db/orders", "postgres://******@db/orders"),
            ("https://app:hun?t#er2@host/", "https://******@host/"),
            ("amqp://app:h@un/ter2@mq", "amqp://******@mq"),
            ("postgres://ann@corp:hun/ter2@db", "postgres://******@db"),
            ("redis://:/hunter2@cache", "redis://******@cache"),
            ("redis://app:12/hunter2@cache", "redis://******@cache"),
            ("http://app:12/hunter2@host:8080/", "http://******@host:8080/"),
            ("jdbc:sqlserver://db;password=hun@ter2", "jdbc:sqlserver://******"),
            ("app:hunter2@tcp(db:3306)/orders?tls=true", "******@tcp(db:3306)/orders?tls=true"),
            ("app:h@u/n \"ter2@unix(/run/db)/orders", "******@unix(/run/db)/orders"),
            ("app:hunter2@/orders", "******@/orders"),
            ("app:hunter2@10.0.0.1", "******@10.0.0.1"),
            ("-Ddsn=app:hun=ter2@db:5432 -Dż=1", "-Ddsn=******@db:5432 -Dż=1"),
            (r#"{"dsn":"app:hunter2@tcp(db)/a","b":1}"#, r#"{"dsn":"******@tcp(db)/a","b":1}"#),
            (r#"{"a":"x://app:hun/ter2@db","b":"c@d"}"#, r#"{"a":"x://******@db","b":"c@d"}"#),
            ("jdbc:oracle:thin:app/hunter2@db:1521:a", "jdbc:oracle:thin:******@db:1521:a"),
        ] {
            assert_eq!(redact_text(text), expected);
            assert_eq!(redact_text(expected), expected);
        }
    }

    #[test]
    fn nested_secrets_are_redacted() {
        for (text, expected) in [
            (r#"{"password":"hunter2","user":"a"}"#, r#"{"password":"******","user":"a"}"#),
            (r#"[{"db": {"API key" : "hun\"t,er2"}}]"#, r#"[{"db": {"API key" : "******"}}]"#),
            (r#"{"credentials":{"a":["}hunter2"]},"b":1}"#, r#"{"credentials":******,"b":1}"#),
            (r#"{"a":"?token=b","pwd":"hun ter2"}"#, r#"{"a":"?token=******"}"#),
            (r#"{"pwd":1234,"b":1}"#, r#"{"pwd":******,"b":1}"#),
            (r#"{"a":"{\"token\":\"hun,ter2\"}"}"#, r#"{"a":"{\"token\":******"#),
            (r#"{"password":"hunt"#, r#"{"password":******"#),
            ("{'secret' => 'hunter2', 'a' => 1}", "{'secret' => '******', 'a' => 1}"),
            ("db:\n  user: a\n  password: |\n    hunter2", "db:\n  user: a\n  password: ******"),
            ("Authorization: Bearer hunter2", "Authorization: ******"),
            ("user:a,password:hunter2", "user:a,password:******"),
            ("<db><password>hunter2</password></db>", "<db><password>******</password></db>"),
            ("run --password hunter2 --port 1", "run --password ****** --port 1"),
        ] {
            assert_eq!(redact_text(text), expected);
        }
    }

    #[test]
    fn harmless_values_are_unchanged() {
        for text in [
            "2.0.1+build@7",
            "/actuator/prometheus",
            "ann@example.com, bob@example.com",
            "mailto:ann@example.com",
            "owner:ann@example.com",
            "git@github.com:shop/orders.git",
            "npm:@scope/orders@1.2",
            "shop/orders:1.2@sha256:0123456789abcdef",
            "oci://registry:5000/orders@sha256:0123456789abcdef",
            "https://registry.npmjs.org/@scope/orders",
            "http://orders:8080/users/ann@example.com",
            "http://[::1]/a@b",
            "http://token-service:8080/a:b@c/d",
            "jdbc:postgresql://db:5432/orders?user=ann@corp",
            "jdbc:oracle:thin:@db:1521:orders",
            "root@tcp(db:3306)/orders",
            "auth-token:8080",
            "token-service:orders:8080",
            "arn:aws:secretsmanager:eu-west-1:1:secret:orders",
            "leaked password: see ticket 7",
            "run --no-password --port 1",
            r#"{"url":"http://orders:8080","owner":"ann@example.com","kind":"token","secret":""}"#,
        ] {
            assert_eq!(redact_text(text), text);
        }
    }

    #[test]
    fn a_prefix_hides_a_password_that_was_cut() {
        for (prefix, expected) in [
            ("postgres://app:hun/te", "postgres://******"),
            ("app:hunter2@tc", "******"),
            (r#"{"password":"hunt"#, r#"{"password":******"#),
            ("https://orders:8443/a/long/pa", "https://orders:8443/a/long/pa"),
            ("shop/orders:1.2@sha256:0123", "shop/orders:1.2@sha256:0123"),
            (r#"{"owner":"ann"#, r#"{"owner":"ann"#),
        ] {
            assert_eq!(redact_prefix(prefix), expected);
        }
    }

    #[test]
    fn no_sequence_of_delimiters_exposes_a_password_or_changes_other_text() {
        let parts = [
            "", "@", ":", "=", " ", "\"", "'", "{", "]", "\\", "://", "ż", "-", "1", "pwd", "<pwd>", "--pwd ",
        ];
        for first in parts {
            for second in parts {
                for third in parts {
                    let delimiters = [first, second, third].concat();
                    assert_only_redacts(&delimiters.repeat(3));
                    assert_only_redacts(&format!("\"pwd\":{delimiters}"));
                }
            }
        }
    }

    /// In quadratic time, this would take hours.
    #[test]
    fn long_repetitions_are_redacted_in_linear_time() {
        let redaction = std::thread::spawn(|| {
            for unit in
                ["a:b@", "a://b:", "\"pwd\":{", "\"a\":", "pwd='", "<pwd>", " ", "a pwd:", "--a ", "pwd"]
            {
                assert_only_redacts(&format!("{}@ =", unit.repeat(500_000 / unit.len())));
            }
        });
        let deadline = Instant::now() + Duration::from_mins(5);
        while !redaction.is_finished() {
            assert!(Instant::now() < deadline, "the redaction is still running");
            std::thread::sleep(Duration::from_millis(10));
        }
        redaction.join().unwrap();
    }

    /// Appends a password, which must be hidden. The rest of the result must be parts of the text, in order.
    fn assert_only_redacts(prefix: &str) {
        let text = format!("{prefix} https://ann:hunter2@host/");
        let redacted = redact_text(&text);
        assert!(!redacted.contains("hunter2"), "{prefix:.40}");
        let mut rest = text.as_str();
        for part in redacted.split(REDACTED) {
            rest = rest.split_once(part).unwrap_or_else(|| panic!("{prefix:.40} has no {part:.40}")).1;
        }
    }
}
