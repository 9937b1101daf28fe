//! Decodes a saved response to `GET apps`. A file has no `Content-Type`, so its first character gives the format.

use super::applications::{
    InvalidInstance, ListedInstance, MAX_APPLICATIONS_BYTES, MAX_LISTED_INSTANCES, decode_applications,
    printable_name,
};
use crate::eureka::decode::DecodeError;
use crate::eureka::format::RequestFormat;
use crate::eureka::xml::reader::{XmlNode, XmlReader};
use crate::eureka::{body_text, xml};

type Entry = Result<ListedInstance, InvalidInstance>;

/// Calls `each` on every instance in a JSON or XML dump. An invalid instance does not affect the others.
/// Fails if the dump is not a registry, is truncated, or exceeds a limit, possibly after calling `each`.
pub fn decode_dump(dump: &[u8], each: impl FnMut(Entry)) -> Result<(), DecodeError> {
    let text = match body_text::decode(RequestFormat::Xml, None, dump, MAX_APPLICATIONS_BYTES) {
        Err(DecodeError::NotUtf8 { line }) => return Err(DecodeError::FileNotUtf8 { line }),
        // UTF-16 without a byte order mark.
        Ok(text) if text.contains('\0') => return Err(DecodeError::FileNotUtf8 { line: 1 }),
        text => text?,
    };
    match text.trim_start().chars().next() {
        Some('{') => decode_applications(text.as_bytes(), each).map(drop),
        Some('<') => decode_xml(&text, each),
        Some(_) => Err(DecodeError::Applications("it is neither JSON nor XML")),
        None => Err(DecodeError::Applications("it is empty")),
    }
}

fn decode_xml(text: &str, mut each: impl FnMut(Entry)) -> Result<(), DecodeError> {
    let mut reader = XmlReader::new(text)?;
    if reader.root()?.name().into_inner() != "applications" {
        return Err(DecodeError::Applications("its root element is not <applications>"));
    }
    let mut count = 0;
    for_each_child_element(&mut reader, |reader, name, _| {
        if name != "application" {
            return reader.skip();
        }
        for_each_child_element(reader, |reader, name, start| {
            if name != "instance" {
                return reader.skip();
            }
            count += 1;
            if count > MAX_LISTED_INSTANCES {
                return Err(DecodeError::TooManyInstances { limit: MAX_LISTED_INSTANCES });
            }
            // Find the end of the element first, so that the reader can continue after an invalid instance.
            let name = read_instance_name(reader)?;
            let document = xml::decode::decode(text.get(start..reader.position()).unwrap_or_default());
            let listed = document.map(|document| ListedInstance {
                document,
                action: None,
                renewed_ms: 0,
                updated_ms: 0,
            });
            each(listed.map_err(|reason| InvalidInstance { name, reason }));
            Ok(())
        })
    })?;
    reader.finish()
}

/// Consumes an `<instance>` element and returns `APP(id)` for error messages.
fn read_instance_name(reader: &mut XmlReader<'_>) -> Result<String, DecodeError> {
    let (mut app, mut id, mut host) = (None, None, None);
    for_each_child_element(reader, |reader, name, _| {
        let slot = match name {
            "app" => &mut app,
            "instanceId" => &mut id,
            "hostName" => &mut host,
            _ => return reader.skip(),
        };
        *slot = Some(printable_name(&reader.text()?));
        Ok(())
    })?;
    Ok(format!("{}({})", app.as_deref().unwrap_or("?"), id.or(host).as_deref().unwrap_or("?")))
}

/// Calls `each` with the name and byte offset of every child element. `each` must consume the child.
fn for_each_child_element<'a>(
    reader: &mut XmlReader<'a>,
    mut each: impl FnMut(&mut XmlReader<'a>, &str, usize) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    loop {
        let start = reader.position();
        match reader.next()? {
            XmlNode::Open(child) => each(reader, child.name().into_inner(), start)?,
            XmlNode::Text(_) => {}
            XmlNode::Close => return Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(dump: &[u8]) -> Result<Vec<String>, DecodeError> {
        let mut ids = Vec::new();
        decode_dump(dump, |entry| {
            ids.push(entry.map_or_else(
                |error| error.to_string(),
                |listed| listed.document.effective_id().unwrap().to_owned(),
            ));
        })?;
        Ok(ids)
    }

    #[test]
    fn invalid_xml_instance_does_not_affect_others() {
        let xml = "<applications><versions__delta>1</versions__delta><application><name>A</name>\n\
                   <instance><port>${PORT}</port><app>A</app><instanceId>a-1</instanceId></instance><!-- c -->\
                   <instance><app>A</app><hostName>h&amp;</hostName></instance></application></applications>";
        let expected = ["A(a-1): field \"port\" is not a 32-bit integer", "h&"];
        assert_eq!(ids(xml.as_bytes()).unwrap(), expected);
    }

    #[test]
    fn truncated_or_unrelated_document_is_rejected() {
        assert_eq!(ids(b"<applications><apps__hashcode/></applications>"), Ok(Vec::new()));
        for dump in [
            "",
            "HTTP/1.1 200",
            "<html/>",
            "<application/>",
            "<applications><application>",
            "{}",
            "{\"applications\":{",
        ] {
            assert!(ids(dump.as_bytes()).is_err(), "{dump}");
        }
    }

    #[test]
    fn undeclared_encoding_is_rejected() {
        let xml = |id: &[u8]| {
            let start = b"<applications><application>\n<instance><app>A</app><instanceId>";
            [start, id, b"</instanceId></instance></application></applications>"].concat()
        };
        let gbk = xml(b"\xb6\xa9\xb5\xa5");
        assert_eq!(ids(&gbk), Err(DecodeError::FileNotUtf8 { line: 2 }));
        assert_eq!(ids(&[b"<?xml version='1.0' encoding='GBK'?>", &gbk[..]].concat()).unwrap(), ["订单"]);
        let utf16: Vec<u8> = xml(b"a").into_iter().flat_map(|byte| [byte, 0]).collect();
        assert_eq!(ids(&utf16), Err(DecodeError::FileNotUtf8 { line: 1 }));
    }

    #[test]
    fn xml_instance_count_is_bounded() {
        let instances = "<instance/>".repeat(MAX_LISTED_INSTANCES + 1);
        let xml = format!("<applications><application>{instances}</application></applications>");
        assert_eq!(ids(xml.as_bytes()), Err(DecodeError::TooManyInstances { limit: MAX_LISTED_INSTANCES }));
    }
}
