//! Encodes an instance as full or compact XML, in XStream's style: two-space indentation or a single line,
//! with no XML declaration. Elements and their order match Eureka's codecs.

use std::io::Write;

use super::names;
use crate::eureka::format::{COMPACT_AMAZON_KEYS, action_name, data_center_name};
use crate::registry::{DataCenter, Instance, Lease, Metadata, Port, Registration};

/// Appends elements to a buffer.
pub(crate) struct XmlWriter<'o> {
    out: &'o mut Vec<u8>,
    /// Depth of the next element; `None` to write everything on one line.
    level: Option<usize>,
}

impl<'o> XmlWriter<'o> {
    /// Creates a writer that indents its output, starting at `level`.
    pub(crate) fn indented(out: &'o mut Vec<u8>, level: usize) -> Self {
        Self { out, level: Some(level) }
    }

    pub(crate) fn single_line(out: &'o mut Vec<u8>) -> Self {
        Self { out, level: None }
    }

    /// Opens a container element. `attributes` must be empty or start with a space.
    pub(crate) fn open(&mut self, name: &str, attributes: &str) {
        self.start_line();
        self.tag(&[b"<", name.as_bytes(), attributes.as_bytes(), b">"]);
        self.end_line();
        self.level = self.level.map(|level| level + 1);
    }

    pub(crate) fn close(&mut self, name: &str) {
        self.level = self.level.map(|level| level.saturating_sub(1));
        self.start_line();
        self.tag(&[b"</", name.as_bytes(), b">"]);
        self.end_line();
    }

    /// Writes an empty element as `<name/>`.
    pub(crate) fn empty(&mut self, name: &str, attributes: &str) {
        self.start_line();
        self.tag(&[b"<", name.as_bytes(), attributes.as_bytes(), b"/>"]);
        self.end_line();
    }

    pub(crate) fn text(&mut self, name: &str, text: &str) {
        self.text_with(name, "", text);
    }

    pub(crate) fn optional_text(&mut self, name: &str, text: Option<&str>) {
        if let Some(text) = text {
            self.text(name, text);
        }
    }

    pub(crate) fn number(&mut self, name: &str, number: i64) {
        self.number_with(name, "", number);
    }

    pub(crate) fn number_with(&mut self, name: &str, attributes: &str, number: i64) {
        self.start_line();
        self.tag(&[b"<", name.as_bytes(), attributes.as_bytes(), b">"]);
        write!(self.out, "{number}").expect("writing to a Vec cannot fail");
        self.tag(&[b"</", name.as_bytes(), b">"]);
        self.end_line();
    }

    fn text_with(&mut self, name: &str, attributes: &str, text: &str) {
        self.start_line();
        self.tag(&[b"<", name.as_bytes(), attributes.as_bytes(), b">"]);
        escape(text, self.out);
        self.tag(&[b"</", name.as_bytes(), b">"]);
        self.end_line();
    }

    fn tag(&mut self, parts: &[&[u8]]) {
        for part in parts {
            self.out.extend_from_slice(part);
        }
    }

    fn start_line(&mut self) {
        for _ in 0..self.level.unwrap_or(0) {
            self.out.extend_from_slice(b"  ");
        }
    }

    fn end_line(&mut self) {
        if self.level.is_some() {
            self.out.push(b'\n');
        }
    }
}

/// Appends `text`, escaped as XStream does, except that characters illegal in XML become U+FFFD. XStream
/// emits character references for those, which makes most parsers reject the whole document.
pub(crate) fn escape(text: &str, out: &mut Vec<u8>) {
    // Fast path for almost all strings: a fold without short-circuiting is auto-vectorized.
    if !text.bytes().fold(false, |found, byte| found | may_need_escape(byte)) {
        return out.extend_from_slice(text.as_bytes());
    }
    let mut unwritten_start = 0;
    for (pos, character) in text.char_indices() {
        let replacement = match character {
            '&' => "&amp;",
            '<' => "&lt;",
            '>' => "&gt;",
            '"' => "&quot;",
            '\'' => "&apos;",
            '\r' => "&#xd;",
            '\t' | '\n' => continue,
            '\0'..='\u{1f}' | '\u{fffe}' | '\u{ffff}' => "\u{fffd}",
            '\u{7f}'..='\u{9f}' => "",
            _ => continue,
        };
        out.extend_from_slice(&text.as_bytes()[unwritten_start..pos]);
        unwritten_start = pos + character.len_utf8();
        if replacement.is_empty() {
            write!(out, "&#x{:x};", u32::from(character)).expect("writing to a Vec cannot fail");
        } else {
            out.extend_from_slice(replacement.as_bytes());
        }
    }
    out.extend_from_slice(&text.as_bytes()[unwritten_start..]);
}

/// Whether `byte` could be part of a character that needs escaping.
fn may_need_escape(byte: u8) -> bool {
    byte < b' ' || matches!(byte, b'&' | b'<' | b'>' | b'"' | b'\'' | 0x7f) || !byte.is_ascii()
}

const AMAZON_CLASS: &str = " class=\"com.netflix.appinfo.AmazonInfo\"";
const DEFAULT_CLASS: &str = " class=\"com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo\"";
const EMPTY_MAP_CLASS: &str = " class=\"java.util.Collections$EmptyMap\"";

/// Writes an `<instance>` with all fields.
pub(crate) fn instance(registration: &Registration, xml: &mut XmlWriter<'_>) {
    let instance = &registration.instance.decode();
    xml.open("instance", "");
    xml.optional_text("instanceId", instance.instance_id.as_deref());
    xml.text("hostName", &instance.host_name);
    xml.text("app", instance.app.as_str());
    xml.text("ipAddr", &instance.ip_addr);
    xml.optional_text("sid", instance.sid.as_deref());
    xml.text("status", registration.served_status().as_str());
    xml.text("overriddenstatus", registration.overridden_status().as_str());
    port("port", instance.port, xml);
    port("securePort", instance.secure_port, xml);
    xml.number("countryId", i64::from(instance.country_id));
    data_center(&instance.data_center, |_| true, xml);
    lease(instance, &registration.lease, xml);
    metadata(&instance.metadata, |_| true, xml);
    addresses(instance, xml);
    xml.text("isCoordinatingDiscoveryServer", "false");
    xml.number("lastUpdatedTimestamp", registration.last_updated_ms);
    xml.number("lastDirtyTimestamp", registration.last_dirty_ms);
    xml.text("actionType", action_name(registration.action));
    xml.optional_text("asgName", instance.asg_name.as_deref());
    xml.close("instance");
}

/// Writes an `<instance>` with only the fields needed to connect to it.
pub(crate) fn compact_instance(registration: &Registration, xml: &mut XmlWriter<'_>) {
    let instance = &registration.instance.decode();
    xml.open("instance", "");
    xml.optional_text("instanceId", instance.instance_id.as_deref());
    xml.text("app", instance.app.as_str());
    xml.text("ipAddr", &instance.ip_addr);
    xml.optional_text("vipAddress", instance.vip_address.as_deref());
    xml.optional_text("secureVipAddress", instance.secure_vip_address.as_deref());
    data_center(&instance.data_center, |key| COMPACT_AMAZON_KEYS.contains(&key), xml);
    xml.text("hostName", &instance.host_name);
    xml.text("status", registration.served_status().as_str());
    xml.number("lastUpdatedTimestamp", registration.last_updated_ms);
    xml.text("actionType", action_name(registration.action));
    xml.optional_text("asgName", instance.asg_name.as_deref());
    port("port", instance.port, xml);
    port("securePort", instance.secure_port, xml);
    xml.close("instance");
}

fn addresses(instance: &Instance, xml: &mut XmlWriter<'_>) {
    xml.optional_text("appGroupName", instance.app_group_name.as_deref());
    xml.optional_text("homePageUrl", instance.home_page_url.as_deref());
    xml.optional_text("statusPageUrl", instance.status_page_url.as_deref());
    xml.optional_text("healthCheckUrl", instance.health_check_url.as_deref());
    xml.optional_text("secureHealthCheckUrl", instance.secure_health_check_url.as_deref());
    xml.optional_text("vipAddress", instance.vip_address.as_deref());
    xml.optional_text("secureVipAddress", instance.secure_vip_address.as_deref());
}

fn port(name: &str, port: Port, xml: &mut XmlWriter<'_>) {
    let attributes = if port.enabled { " enabled=\"true\"" } else { " enabled=\"false\"" };
    xml.number_with(name, attributes, i64::from(port.number));
}

fn data_center(data_center: &DataCenter, keep: impl Fn(&str) -> bool, xml: &mut XmlWriter<'_>) {
    let amazon = matches!(data_center, DataCenter::Amazon(_));
    let class = if amazon { AMAZON_CLASS } else { DEFAULT_CLASS };
    xml.open("dataCenterInfo", class);
    xml.text("name", data_center_name(data_center));
    if let DataCenter::Amazon(pairs) = data_center {
        metadata(pairs, keep, xml);
    }
    xml.close("dataCenterInfo");
}

fn lease(instance: &Instance, lease: &Lease, xml: &mut XmlWriter<'_>) {
    xml.open("leaseInfo", "");
    xml.number("renewalIntervalInSecs", i64::from(instance.renewal_interval_secs));
    xml.number("durationInSecs", i64::from(instance.duration_secs));
    xml.number("registrationTimestamp", lease.registered_ms);
    xml.number("lastRenewalTimestamp", lease.renewed_ms);
    xml.number("evictionTimestamp", lease.evicted_ms);
    xml.number("serviceUpTimestamp", lease.service_up_ms);
    xml.close("leaseInfo");
}

fn metadata(pairs: &Metadata, keep: impl Fn(&str) -> bool, xml: &mut XmlWriter<'_>) {
    let mut included = pairs.iter().filter(|(key, _)| keep(key)).peekable();
    if included.peek().is_none() {
        xml.empty("metadata", EMPTY_MAP_CLASS);
        return;
    }
    xml.open("metadata", "");
    for (key, value) in included {
        xml.text(&names::encode(key), value);
    }
    xml.close("metadata");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn escaped(text: &str) -> String {
        let mut out = Vec::new();
        escape(text, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn escaping_matches_xstream() {
        assert_eq!(escaped("<a & \"b\">"), "&lt;a &amp; &quot;b&quot;&gt;");
        assert_eq!(escaped("it's\r\n\tso"), "it&apos;s&#xd;\n\tso");
        assert_eq!(escaped("żółć ☃ 😀$_"), "żółć ☃ 😀$_");
        assert_eq!(escaped("a\u{7f}\u{85}\u{9f}\u{a0}b"), "a&#x7f;&#x85;&#x9f;\u{a0}b");
    }

    #[test]
    fn fast_path_detects_every_escapable_character() {
        let changed: String =
            ('\0'..='\u{9f}').filter(|it| escaped(&it.to_string()) != it.to_string()).collect();
        let controls = |range: std::ops::RangeInclusive<char>| range.filter(|it| !matches!(it, '\t' | '\n'));
        let expected: String =
            controls('\0'..='\u{1f}').chain("\"&'<>".chars()).chain(controls('\u{7f}'..='\u{9f}')).collect();
        assert_eq!(changed, expected);
    }

    #[test]
    fn illegal_characters_are_replaced() {
        assert_eq!(escaped("a\0\u{1}\u{1f}\u{fffe}\u{ffff}b"), "a\u{fffd}\u{fffd}\u{fffd}\u{fffd}\u{fffd}b");
    }

    #[test]
    fn writes_indented_or_single_line() {
        let write = |mut xml: XmlWriter<'_>| {
            xml.open("a", "");
            xml.text("b", "<");
            xml.number_with("c", " d=\"1\"", -5);
            xml.empty("e", " f=\"2\"");
            xml.optional_text("g", None);
            xml.close("a");
        };
        let mut out = Vec::new();
        write(XmlWriter::indented(&mut out, 1));
        let expected = "  <a>\n    <b>&lt;</b>\n    <c d=\"1\">-5</c>\n    <e f=\"2\"/>\n  </a>\n";
        assert_eq!(String::from_utf8_lossy(&out), expected);
        out.clear();
        write(XmlWriter::single_line(&mut out));
        assert_eq!(out, b"<a><b>&lt;</b><c d=\"1\">-5</c><e f=\"2\"/></a>");
    }
}
