//! Encodes response bodies: the `applications` and `application` envelopes around instances.

use std::borrow::Borrow;

use super::format::WireFormat;
use super::json::encode::{compact_instance, instance, scalar};
use super::xml::writer as xml_encode;
use super::xml::writer::XmlWriter;
use crate::registry::{AppName, Registration};

/// Indentation depth inside `<applications>`.
const APPLICATION_LEVEL: usize = 1;
const INSTANCE_LEVEL: usize = APPLICATION_LEVEL + 1;

/// Receives the text of an application, which can be too large to hold in memory.
pub trait TextSink {
    /// The buffer to append to. It is requested again for each instance, so the sink can consume it in between.
    fn buffer(&mut self) -> &mut Vec<u8>;
}

impl TextSink for Vec<u8> {
    fn buffer(&mut self) -> &mut Vec<u8> {
        self
    }
}

/// Appends an instance as a child of an application.
pub fn instance_fragment(format: WireFormat, registration: &Registration, out: &mut Vec<u8>) {
    match format {
        WireFormat::Json => instance(registration, out),
        WireFormat::CompactJson => compact_instance(registration, out),
        WireFormat::Xml => xml_encode::instance(registration, &mut XmlWriter::indented(out, INSTANCE_LEVEL)),
        WireFormat::CompactXml => {
            xml_encode::compact_instance(registration, &mut XmlWriter::single_line(out));
        }
    }
}

/// How an application is encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApplicationLayout {
    /// As in a page of applications.
    Listed(WireFormat),
    /// As the root of an indented XML document.
    XmlRoot,
}

impl ApplicationLayout {
    /// The layout within [`application_wrapper`].
    pub fn of_document(format: WireFormat) -> Self {
        if format == WireFormat::Xml { Self::XmlRoot } else { Self::Listed(format) }
    }

    pub fn format(self) -> WireFormat {
        match self {
            Self::Listed(format) => format,
            Self::XmlRoot => WireFormat::Xml,
        }
    }
}

/// Where a run of instances is in its application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartPosition {
    pub is_first: bool,
    pub is_last: bool,
}

impl PartPosition {
    pub const WHOLE: Self = Self { is_first: true, is_last: true };
}

/// Appends an application; belongs between [`applications_header`] and [`applications_trailer`].
pub fn application_fragment<'r>(
    format: WireFormat,
    name: &AppName,
    instances: impl Iterator<Item = &'r Registration>,
    out: &mut dyn TextSink,
) {
    application_part(ApplicationLayout::Listed(format), name, PartPosition::WHOLE, instances, out);
}

/// Appends a run of instances. Joined by [`applications_separator`], non-empty runs form the application.
pub fn application_part(
    layout: ApplicationLayout,
    name: &AppName,
    position: PartPosition,
    instances: impl Iterator<Item = impl Borrow<Registration>>,
    out: &mut dyn TextSink,
) {
    match layout {
        ApplicationLayout::Listed(format @ (WireFormat::Json | WireFormat::CompactJson)) => {
            json_application(format, name, position, instances, out);
        }
        ApplicationLayout::Listed(format @ (WireFormat::Xml | WireFormat::CompactXml)) => {
            xml_application(format, name, position, instances, APPLICATION_LEVEL, out);
        }
        ApplicationLayout::XmlRoot => xml_application(WireFormat::Xml, name, position, instances, 0, out),
    }
}

/// Encodes the part of a page before the first application. `version` is `versions__delta` and `hash` is
/// `apps__hashcode`; the compact formats put both in the trailer instead.
pub fn applications_header(format: WireFormat, version: &str, hash: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(128);
    match format {
        WireFormat::Json => {
            out.extend_from_slice(b"{\"applications\":{");
            json_version_and_hash(version, hash, &mut out);
            out.extend_from_slice(b",\"application\":[");
        }
        WireFormat::CompactJson => out.extend_from_slice(b"{\"applications\":{\"application\":["),
        WireFormat::Xml => {
            let mut xml = XmlWriter::indented(&mut out, 0);
            xml.open("applications", "");
            xml_version_and_hash(version, hash, &mut xml);
        }
        WireFormat::CompactXml => out.extend_from_slice(b"<applications>"),
    }
    out
}

pub const fn applications_separator(format: WireFormat) -> &'static [u8] {
    match format {
        WireFormat::Json | WireFormat::CompactJson => b",",
        WireFormat::Xml | WireFormat::CompactXml => b"",
    }
}

/// Encodes the part of a page after the last application; see [`applications_header`].
pub fn applications_trailer(format: WireFormat, version: &str, hash: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(128);
    match format {
        WireFormat::Json => out.extend_from_slice(b"]}}"),
        WireFormat::CompactJson => {
            out.extend_from_slice(b"],");
            json_version_and_hash(version, hash, &mut out);
            out.extend_from_slice(b"}}");
        }
        WireFormat::Xml => out.extend_from_slice(b"</applications>"),
        WireFormat::CompactXml => {
            xml_version_and_hash(version, hash, &mut XmlWriter::single_line(&mut out));
            out.extend_from_slice(b"</applications>");
        }
    }
    out
}

/// Encodes the response body for a single application.
pub fn application_document<'r>(
    format: WireFormat,
    name: &AppName,
    instances: impl Iterator<Item = &'r Registration>,
) -> Vec<u8> {
    let (header, trailer) = application_wrapper(format);
    let mut out = header.to_vec();
    application_part(ApplicationLayout::of_document(format), name, PartPosition::WHOLE, instances, &mut out);
    out.extend_from_slice(trailer);
    out
}

/// The header and the trailer of an [`application_document`].
pub const fn application_wrapper(format: WireFormat) -> (&'static [u8], &'static [u8]) {
    match format {
        WireFormat::Json | WireFormat::CompactJson => (b"{\"application\":", b"}"),
        WireFormat::Xml | WireFormat::CompactXml => (b"", b""),
    }
}

/// Encodes the response body for a single instance. The compact formats fall back to the full encoding.
pub fn instance_document(format: WireFormat, registration: &Registration) -> Vec<u8> {
    let mut out = Vec::with_capacity(2048);
    match format {
        WireFormat::Json | WireFormat::CompactJson => {
            out.extend_from_slice(b"{\"instance\":");
            instance(registration, &mut out);
            out.push(b'}');
        }
        WireFormat::Xml | WireFormat::CompactXml => {
            xml_encode::instance(registration, &mut XmlWriter::indented(&mut out, 0));
            trim_trailing_newline(&mut out);
        }
    }
    out
}

fn json_application(
    format: WireFormat,
    name: &AppName,
    position: PartPosition,
    instances: impl Iterator<Item = impl Borrow<Registration>>,
    out: &mut dyn TextSink,
) {
    if position.is_first {
        out.buffer().extend_from_slice(b"{\"name\":");
        scalar(name.as_str(), out.buffer());
        out.buffer().extend_from_slice(b",\"instance\":[");
    }
    for (index, registration) in instances.enumerate() {
        let buffer = out.buffer();
        if index > 0 {
            buffer.push(b',');
        }
        instance_fragment(format, registration.borrow(), buffer);
    }
    if position.is_last {
        out.buffer().extend_from_slice(b"]}");
    }
}

fn xml_application(
    format: WireFormat,
    name: &AppName,
    position: PartPosition,
    instances: impl Iterator<Item = impl Borrow<Registration>>,
    level: usize,
    out: &mut dyn TextSink,
) {
    if position.is_first {
        let mut xml = xml_writer(format, level, out.buffer());
        xml.open("application", "");
        xml.text("name", name.as_str());
    }
    for registration in instances {
        let mut xml = xml_writer(format, level + 1, out.buffer());
        if format == WireFormat::CompactXml {
            xml_encode::compact_instance(registration.borrow(), &mut xml);
        } else {
            xml_encode::instance(registration.borrow(), &mut xml);
        }
    }
    if position.is_last {
        let buffer = out.buffer();
        xml_writer(format, level + 1, buffer).close("application");
        if level == 0 {
            trim_trailing_newline(buffer);
        }
    }
}

fn xml_writer(format: WireFormat, level: usize, out: &mut Vec<u8>) -> XmlWriter<'_> {
    if format == WireFormat::CompactXml {
        XmlWriter::single_line(out)
    } else {
        XmlWriter::indented(out, level)
    }
}

fn json_version_and_hash(version: &str, hash: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(b"\"versions__delta\":");
    scalar(version, out);
    out.extend_from_slice(b",\"apps__hashcode\":");
    scalar(hash, out);
}

fn xml_version_and_hash(version: &str, hash: &str, xml: &mut XmlWriter<'_>) {
    xml.text("versions__delta", version);
    xml.text("apps__hashcode", hash);
}

/// Eureka does not end a document with a newline.
fn trim_trailing_newline(out: &mut Vec<u8>) {
    if out.last() == Some(&b'\n') {
        out.pop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eureka::samples::{self, from_request};
    use crate::registry::Action;

    fn page(format: WireFormat, version: &str, hash: &str, applications: &[&[&Registration]]) -> String {
        let mut out = applications_header(format, version, hash);
        for (index, instances) in applications.iter().enumerate() {
            if index > 0 {
                out.extend_from_slice(applications_separator(format));
            }
            let name = &instances[0].instance.decode().app;
            application_fragment(format, name, instances.iter().copied(), &mut out);
        }
        out.extend(applications_trailer(format, version, hash));
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn empty_pages_match_eureka_recordings() {
        assert_eq!(
            page(WireFormat::Json, "1", "", &[]),
            r#"{"applications":{"versions__delta":"1","apps__hashcode":"","application":[]}}"#
        );
        assert_eq!(
            page(WireFormat::Xml, "-1", "", &[]),
            "<applications>\n  <versions__delta>-1</versions__delta>\n  <apps__hashcode></apps__hashcode>\n</applications>"
        );
        assert_eq!(
            page(WireFormat::CompactJson, "1", "", &[]),
            r#"{"applications":{"application":[],"versions__delta":"1","apps__hashcode":""}}"#
        );
        assert_eq!(
            page(WireFormat::CompactXml, "1", "", &[]),
            "<applications><versions__delta>1</versions__delta><apps__hashcode></apps__hashcode></applications>"
        );
    }

    #[test]
    fn single_instance_pages_match_eureka_recordings() {
        let demo = samples::demo();
        let write = |format| page(format, "1", "UP_1_", &[&[&demo]]);
        assert_eq!(write(WireFormat::Json), samples::APPS_JSON.trim_end());
        assert_eq!(write(WireFormat::Xml), samples::APPS_XML.trim_end());
        assert_eq!(write(WireFormat::CompactJson), samples::APPS_COMPACT_JSON.trim_end());
        assert_eq!(write(WireFormat::CompactXml), samples::APPS_COMPACT_XML.trim_end());
    }

    #[test]
    fn encodes_multiple_applications_and_instances() {
        let (one, two) = (samples::demo(), from_request(samples::REGISTER_ALL_FIELDS));
        let json = page(WireFormat::Json, "7", "UP_3_", &[&[&one, &one], &[&two]]);
        let value: serde_json::Value = serde_json::from_str(&json).unwrap();
        let applications = value["applications"]["application"].as_array().unwrap();
        assert_eq!(applications.len(), 2);
        assert_eq!(applications[0]["instance"].as_array().unwrap().len(), 2);
        assert_eq!(applications[1]["name"], "ALLF");
        for format in [WireFormat::Xml, WireFormat::CompactXml] {
            let xml = page(format, "7", "UP_3_", &[&[&one, &one], &[&two]]);
            assert_eq!(xml.matches("<instance>").count(), 3);
            assert_eq!(xml.matches("</application>").count(), 2);
        }
    }

    #[test]
    fn documents_are_complete_and_single_instance_is_never_compact() {
        let demo = samples::demo();
        let application = |format| {
            let instances = [&demo].into_iter();
            String::from_utf8(application_document(format, &demo.instance.decode().app, instances)).unwrap()
        };
        let page = samples::APPS_JSON;
        let inner = &page[page.find(r#"{"name""#).unwrap()..page.rfind("]}}").unwrap()];
        assert_eq!(application(WireFormat::Json), format!(r#"{{"application":{inner}}}"#));
        let xml = application(WireFormat::Xml);
        assert!(xml.starts_with("<application>\n  <name>DEMO</name>\n  <instance>\n    <instanceId>"));
        assert!(xml.ends_with("    <actionType>ADDED</actionType>\n  </instance>\n</application>"));
        assert!(application(WireFormat::CompactXml).starts_with("<application><name>DEMO</name><instance>"));
        assert!(
            application(WireFormat::CompactJson)
                .starts_with(r#"{"application":{"name":"DEMO","instance":[{"#)
        );

        for (compact, full) in
            [(WireFormat::CompactJson, WireFormat::Json), (WireFormat::CompactXml, WireFormat::Xml)]
        {
            assert_eq!(instance_document(compact, &demo), instance_document(full, &demo));
        }
    }

    #[test]
    fn field_order_matches_eureka() {
        let registration = samples::from_response(samples::INSTANCE_ALL_FIELDS_JSON);
        let json = String::from_utf8(instance_document(WireFormat::Json, &registration)).unwrap();
        assert_eq!(json, samples::INSTANCE_ALL_FIELDS_JSON.trim_end());
        let xml = String::from_utf8(instance_document(WireFormat::Xml, &registration)).unwrap();
        assert_eq!(xml, samples::INSTANCE_ALL_FIELDS_XML.trim_end());
    }

    #[test]
    fn unset_id_and_sid_are_omitted() {
        let mut registration = samples::demo();
        let json = |registration: &Registration| {
            String::from_utf8(instance_document(WireFormat::Json, registration)).unwrap()
        };
        let change = |registration: &mut Registration, id: Option<&str>, sid: Option<&str>| {
            let mut instance = registration.instance.decode();
            instance.instance_id = id.map(Box::from);
            instance.sid = sid.map(Box::from);
            registration.instance = instance.into();
        };
        change(&mut registration, None, None);
        assert!(json(&registration).starts_with(r#"{"instance":{"hostName":"host1.local","app""#));
        change(&mut registration, Some(""), Some("s-1"));
        assert!(json(&registration).starts_with(r#"{"instance":{"instanceId":"","hostName""#));
        assert!(json(&registration).contains(r#""ipAddr":"10.1.1.1","sid":"s-1","status""#));
    }

    #[test]
    fn compact_format_filters_amazon_metadata() {
        let registration = from_request(samples::REGISTER_AMAZON);
        let write = |format| {
            let mut out = Vec::new();
            instance_fragment(format, &registration, &mut out);
            String::from_utf8(out).unwrap()
        };
        assert!(write(WireFormat::Json).contains(concat!(
            r#""dataCenterInfo":{"@class":"com.netflix.appinfo.AmazonInfo","name":"Amazon","#,
            r#""metadata":{"ami-id":"ami-0abcdef1","instance-id":"i-0123456789abcdef0","availability-zone":"us-east-1a"}}"#
        )));
        assert!(write(WireFormat::CompactJson).contains(
            r#""metadata":{"instance-id":"i-0123456789abcdef0","availability-zone":"us-east-1a"}}"#
        ));
        assert!(write(WireFormat::CompactXml).contains(concat!(
            r#"<dataCenterInfo class="com.netflix.appinfo.AmazonInfo"><name>Amazon</name><metadata>"#,
            r#"<instance-id>i-0123456789abcdef0</instance-id><availability-zone>us-east-1a</availability-zone>"#,
            r#"</metadata></dataCenterInfo>"#
        )));
        assert!(
            write(WireFormat::Xml).contains("        <metadata>\n          <ami-id>ami-0abcdef1</ami-id>\n")
        );
    }

    #[test]
    fn deleted_instance_keeps_status_and_has_eviction_timestamp() {
        let mut registration = samples::demo();
        registration.action = Action::Deleted;
        registration.lease.evicted_ms = 1_795_347_385_108;
        let json = String::from_utf8(instance_document(WireFormat::Json, &registration)).unwrap();
        assert!(json.contains(r#""status":"UP""#) && json.contains(r#""actionType":"DELETED""#));
        assert!(json.contains(r#""evictionTimestamp":1795347385108,"#));
    }
}
