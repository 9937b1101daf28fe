//! XML registrations.

use rs_registry_core::eureka::{RequestFormat, decode_document};

use super::{InputShape, MAX_BODY_BYTES, fill_to};

/// An unclosed instance with all required elements, to which more can be appended.
const INSTANCE_PREFIX: &str = "<instance><app>a</app><hostName>h</hostName><ipAddr>i</ipAddr><dataCenterInfo><name>MyOwn</name></dataCenterInfo>";
const INSTANCE_SUFFIX: &str = "</instance>";

pub fn shapes() -> Vec<InputShape> {
    [elements(), texts(), malformed()].into_iter().flatten().collect()
}

fn document(name: &'static str, input: fn(usize) -> Vec<u8>) -> InputShape {
    let parse = |input: &[u8]| {
        let Ok(document) = decode_document(RequestFormat::Xml, input) else { return false };
        document.into_registration("a").is_ok()
    };
    InputShape { name, max_bytes: MAX_BODY_BYTES, input, parse, accepted: true }
}

fn elements() -> Vec<InputShape> {
    vec![
        document("XML: unknown elements", |n| {
            fill_to(n, INSTANCE_PREFIX, |i| format!("<k{i}/>"), INSTANCE_SUFFIX)
        }),
        document("XML: a text repeated", |n| {
            fill_to(n, INSTANCE_PREFIX, |_| "<vipAddress>v</vipAddress>".to_owned(), INSTANCE_SUFFIX)
        }),
        document("XML: ports repeated", |n| {
            fill_to(n, INSTANCE_PREFIX, |_| "<port enabled='true'>1</port>".to_owned(), INSTANCE_SUFFIX)
        }),
        document("XML: metadata repeated", |n| {
            fill_to(n, INSTANCE_PREFIX, |_| "<metadata><k>v</k></metadata>".to_owned(), INSTANCE_SUFFIX)
        }),
        document("XML: metadata of many names", |n| metadata(n, |i| format!("<k{i:x}/>"))),
        document("XML: metadata of one name", |n| metadata(n, |_| "<k/>".to_owned())),
        document("XML: metadata of names of codes", |n| {
            metadata(n, |i| format!("<k{i}{}/>", "__".repeat(100)))
        }),
        document("XML: metadata of @class", |n| metadata(n, |_| "<_.0040class/>".to_owned())),
        document("XML: metadata with elements in it", |n| metadata(n, |_| "<k>a<b>c</b>d</k>".to_owned())),
        document("XML: data centers repeated", |n| {
            let one = "<dataCenterInfo><name>Amazon</name><metadata><k/></metadata></dataCenterInfo>";
            fill_to(n, INSTANCE_PREFIX, |_| one.to_owned(), INSTANCE_SUFFIX)
        }),
        document("XML: nested and wide", |n| {
            fill_to(
                n,
                INSTANCE_PREFIX,
                |_| format!("{}{}", "<a>".repeat(30), "</a>".repeat(30)),
                INSTANCE_SUFFIX,
            )
        }),
        document("XML: attributes", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX}<port"), |i| format!(" a{i}='b'"), ">1</port></instance>")
        }),
        document("XML: attributes of one name", |n| {
            fill_to(
                n,
                &format!("{INSTANCE_PREFIX}<port"),
                |_| " enabled='&lt;'".to_owned(),
                ">1</port></instance>",
            )
        }),
        document("XML: an attribute of references", |n| {
            fill_to(
                n,
                &format!("{INSTANCE_PREFIX}<port enabled='"),
                |_| "&#65;".to_owned(),
                "'>1</port></instance>",
            )
        }),
        document("XML: namespaces", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX}<a"), |i| format!(" xmlns:n{i}='b'"), "/></instance>")
        }),
        document("XML: an element's long name", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX}<"), |_| "a:_.0041".to_owned(), "/></instance>")
        }),
        document("XML: comments", |n| fill_to(n, INSTANCE_PREFIX, |_| "<!---->".to_owned(), INSTANCE_SUFFIX)),
        document("XML: a comment of minus signs", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX}<!-- "), |_| "- ".to_owned(), " --></instance>")
        }),
        document("XML: instructions", |n| {
            fill_to(n, INSTANCE_PREFIX, |_| "<?a?>".to_owned(), INSTANCE_SUFFIX)
        }),
        document("XML: an instruction of question marks", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX}<?a "), |_| "?".to_owned(), "?></instance>")
        }),
        document("XML: space", |n| fill_to(n, INSTANCE_PREFIX, |_| " \r\n".to_owned(), INSTANCE_SUFFIX)),
        document("XML: space before the root", |n| {
            fill_to(n, "", |_| "\n".to_owned(), &format!("{INSTANCE_PREFIX}{INSTANCE_SUFFIX}"))
        }),
        document("XML: space after the root", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX}{INSTANCE_SUFFIX}"), |_| "\n".to_owned(), "")
        }),
        document("XML: space in a tag", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX}<a"), |_| " ".to_owned(), "/></instance>")
        }),
    ]
}

fn texts() -> Vec<InputShape> {
    vec![
        document("XML: a long text", |n| text(n, "x")),
        document("XML: a text of entities", |n| text(n, "&lt;")),
        document("XML: a text of references", |n| text(n, "&#65;")),
        document("XML: a text of line ends", |n| text(n, "\r\n\r")),
        document("XML: a text of comments", |n| text(n, "x<!---->")),
        document("XML: a text of elements", |n| text(n, "x<a/>")),
        document("XML: a text of CDATA", |n| text(n, "<![CDATA[x]]>")),
        document("XML: a text of one CDATA", |n| {
            fill_to(
                n,
                &format!("{INSTANCE_PREFIX}<homePageUrl><![CDATA["),
                |_| "]] ]>".to_owned(),
                "]]></homePageUrl></instance>",
            )
        }),
        document("XML: a long reference", |n| {
            fill_to(
                n,
                &format!("{INSTANCE_PREFIX}<homePageUrl>&#"),
                |_| "0".to_owned(),
                "65;</homePageUrl></instance>",
            )
        }),
        document("XML: capitals that grow", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX}<status>"), |_| "ΐ".to_owned(), "</status></instance>")
        }),
        document("XML: a time of digits", |n| {
            fill_to(
                n,
                &format!("{INSTANCE_PREFIX}<lastDirtyTimestamp>1."),
                |_| "0".to_owned(),
                "</lastDirtyTimestamp></instance>",
            )
        }),
    ]
}

fn malformed() -> Vec<InputShape> {
    let shape = |name, input| InputShape { accepted: false, ..document(name, input) };
    vec![
        shape("XML: less-than signs", |n| vec![b'<'; n]),
        shape("XML: open elements", |n| fill_to(n, "", |_| "<a>".to_owned(), "")),
        shape("XML: ampersands", |n| fill_to(n, INSTANCE_PREFIX, |_| "&".to_owned(), INSTANCE_SUFFIX)),
        shape("XML: an open reference", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX}&"), |_| "a".to_owned(), "")
        }),
        shape("XML: an open comment", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX}<!--"), |_| "--".to_owned(), "")
        }),
        shape("XML: an open CDATA", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX}<![CDATA["), |_| "]]".to_owned(), "")
        }),
        shape("XML: an open instruction", |n| fill_to(n, "<?", |_| "a".to_owned(), "")),
        shape("XML: an open tag", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX}<a"), |_| " b='<'".to_owned(), "")
        }),
        shape("XML: an open quote", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX}<a b='"), |_| ">".to_owned(), "")
        }),
        shape("XML: a document type of brackets", |n| {
            fill_to(n, "<!DOCTYPE a [", |_| "<[\"'".to_owned(), "")
        }),
        shape("XML: a document type of entities", |n| {
            fill_to(n, "<!DOCTYPE a [", |i| format!("<!ENTITY e{i} '&e{};'>", i.saturating_sub(1)), "]><a/>")
        }),
        shape("XML: closing tags", |n| fill_to(n, INSTANCE_PREFIX, |_| "</a>".to_owned(), "")),
        shape("XML: a wrong end", |n| fill_to(n, INSTANCE_PREFIX, |i| format!("<k{i}/>"), "</b>")),
        shape("XML: a foreign entity at the end", |n| {
            fill_to(n, INSTANCE_PREFIX, |_| "&lt;".to_owned(), "&a;</instance>")
        }),
        shape("XML: a metadata name of codes", |n| {
            fill_to(
                n,
                &format!("{INSTANCE_PREFIX}<metadata><a"),
                |_| "__".to_owned(),
                "/></metadata></instance>",
            )
        }),
    ]
}

fn metadata(length: usize, pair: fn(usize) -> String) -> Vec<u8> {
    fill_to(length, &format!("{INSTANCE_PREFIX}<metadata>"), pair, "</metadata></instance>")
}

fn text(length: usize, piece: &str) -> Vec<u8> {
    fill_to(
        length,
        &format!("{INSTANCE_PREFIX}<homePageUrl>"),
        |_| piece.to_owned(),
        "</homePageUrl></instance>",
    )
}
