//! Checks our XML against stricter parsers: namespace-aware ones, and ones limited to older XML editions.
//! They reject a whole page for one invalid name, so client input must never produce one.

use proptest::prelude::*;
use roxmltree::{Document, Node};

use super::arbitrary::registration;
use super::round_trip::{as_xml, page};
use crate::eureka::WireFormat;
use crate::eureka::xml::names;
use crate::registry::{DataCenter, Metadata, Registration};

/// Pairs of element name and text content.
type LeafElements = Vec<(String, String)>;

/// Parses a page with an independent XML parser.
fn parse(xml: &str) -> Document<'_> {
    Document::parse(xml).unwrap_or_else(|error| panic!("{error}: {xml}"))
}

fn child<'a, 'i>(node: Node<'a, 'i>, name: &str) -> Node<'a, 'i> {
    let mut children = node.children().filter(|child| child.has_tag_name(name));
    children.next().unwrap_or_else(|| panic!("no {name} in {node:?}"))
}

/// Collects the child elements that contain only text.
fn leaf_elements(node: Node<'_, '_>) -> LeafElements {
    let leaves = node.children().filter(|child| child.is_element() && child.attributes().len() == 0);
    let leaves = leaves.filter(|child| !child.children().any(|inner| inner.is_element()));
    let text = |leaf: Node<'_, '_>| leaf.text().unwrap_or_default().to_owned();
    leaves.map(|leaf| (leaf.tag_name().name().to_owned(), text(leaf))).collect()
}

/// Collects an element's metadata, decoding keys as XStream does.
fn pairs(node: Node<'_, '_>) -> LeafElements {
    leaf_elements(node).into_iter().map(|(name, text)| (names::decode(&name).into_owned(), text)).collect()
}

fn expected_pairs(metadata: &Metadata) -> LeafElements {
    metadata.iter().map(|(name, value)| (name.to_owned(), as_xml(value).into_string())).collect()
}

/// The expected leaf elements directly inside a full `<instance>`.
fn expected_leaf_elements(registration: &Registration) -> LeafElements {
    let instance = &registration.instance.decode();
    let number = |number: i64| Some(number.to_string());
    let text = |text: &str| Some(as_xml(text).into_string());
    let optional = |optional: &Option<Box<str>>| optional.as_deref().and_then(text);
    let all = [
        ("instanceId", optional(&instance.instance_id)),
        ("hostName", text(&instance.host_name)),
        ("app", text(instance.app.as_str())),
        ("ipAddr", text(&instance.ip_addr)),
        ("sid", optional(&instance.sid)),
        ("status", text(registration.status.as_str())),
        ("overriddenstatus", text(registration.overridden_status().as_str())),
        ("countryId", number(instance.country_id.into())),
        ("appGroupName", optional(&instance.app_group_name)),
        ("homePageUrl", optional(&instance.home_page_url)),
        ("statusPageUrl", optional(&instance.status_page_url)),
        ("healthCheckUrl", optional(&instance.health_check_url)),
        ("secureHealthCheckUrl", optional(&instance.secure_health_check_url)),
        ("vipAddress", optional(&instance.vip_address)),
        ("secureVipAddress", optional(&instance.secure_vip_address)),
        ("isCoordinatingDiscoveryServer", text("false")),
        ("lastUpdatedTimestamp", number(registration.last_updated_ms)),
        ("lastDirtyTimestamp", number(registration.last_dirty_ms)),
        ("actionType", text(&format!("{:?}", registration.action).to_uppercase())),
        ("asgName", optional(&instance.asg_name)),
    ];
    all.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text?))).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn independent_parser_sees_same_instance(registration in registration()) {
        let xml = page(WireFormat::Xml, &registration);
        let document = parse(&xml);
        let instances: Vec<_> = document.descendants().filter(|node| node.has_tag_name("instance")).collect();
        prop_assert_eq!(instances.len(), 2);
        for instance in instances {
            let metadata = child(instance, "metadata");
            prop_assert_eq!(pairs(metadata), expected_pairs(&registration.instance.decode().metadata));
            let fields = leaf_elements(instance).into_iter().filter(|(name, _)| name != "metadata");
            prop_assert_eq!(fields.collect::<LeafElements>(), expected_leaf_elements(&registration));
            let data_center = child(instance, "dataCenterInfo");
            if let DataCenter::Amazon(metadata) = &registration.instance.decode().data_center {
                prop_assert_eq!(pairs(child(data_center, "metadata")), expected_pairs(metadata));
            }
        }
    }

    #[test]
    fn independent_parser_accepts_compact_pages(registration in registration()) {
        let xml = page(WireFormat::CompactXml, &registration);
        let instances = parse(&xml).descendants().filter(|node| node.has_tag_name("instance")).count();
        prop_assert_eq!(instances, 2);
    }
}

/// Letters that expat (Python), Go's encoding/xml and Java's parsers accept at the start of a name. The fifth
/// edition of XML 1.0 allows more, but these parsers do not implement it.
fn portable_letter_ranges() -> Vec<(u32, u32)> {
    let text = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/xml/letters.txt"));
    let ranges = text.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace);
    let code = |text: &str| u32::from_str_radix(text, 16).unwrap();
    ranges.map(|range| range.split_once('-').unwrap()).map(|(from, to)| (code(from), code(to))).collect()
}

#[test]
fn element_names_are_valid_in_every_xml_edition() {
    let letters = portable_letter_ranges();
    let is_listed = |c: char| letters.iter().any(|(from, to)| (*from..=*to).contains(&u32::from(c)));
    let is_letter = |c: char| c.is_ascii_alphabetic() || (!c.is_ascii() && is_listed(c));
    let is_rest = |c: char| c.is_ascii_digit() || matches!(c, '.' | '-' | '_') || is_letter(c);
    for character in ('\0'..='\u{ffff}').chain(['\u{10000}', '😀', char::MAX]) {
        for key in [character.to_string(), format!("a{character}")] {
            let name = names::encode(&key);
            let is_valid = name.starts_with(|c| c == '_' || is_letter(c)) && name.chars().all(is_rest);
            assert!(is_valid, "{key:?} becomes {name:?}");
        }
    }
}

#[test]
fn reserved_namespace_names_round_trip() {
    for key in ["xml", "xmlns", "XML-a", "xmlns:a", "xml:lang", "a:b", ":", "a:", ":a", "a:b:c"] {
        let name = names::encode(key);
        let xml = format!("<m><{name}>v</{name}></m>");
        let document = parse(&xml);
        let found = document.root_element().first_element_child().unwrap().tag_name();
        assert_eq!((found.namespace(), names::decode(found.name()).as_ref()), (None, key));
    }
}
