//! Request and response body formats.

/// The format of a response body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum WireFormat {
    Json,
    Xml,
    /// Only the fields needed to connect to an instance, like [`WireFormat::CompactXml`].
    CompactJson,
    CompactXml,
}

impl WireFormat {
    pub const ALL: [WireFormat; 4] =
        [WireFormat::Json, WireFormat::Xml, WireFormat::CompactJson, WireFormat::CompactXml];

    pub const fn name(self) -> &'static str {
        match self {
            WireFormat::Json => "Json",
            WireFormat::Xml => "Xml",
            WireFormat::CompactJson => "CompactJson",
            WireFormat::CompactXml => "CompactXml",
        }
    }

    /// The `Content-Type` value. It omits the charset because the Java client rejects most charsets.
    pub const fn media_type(self) -> &'static str {
        match self {
            WireFormat::Json | WireFormat::CompactJson => "application/json",
            WireFormat::Xml | WireFormat::CompactXml => "application/xml",
        }
    }

    /// The non-compact variant of this format, for responses that have no compact form.
    pub const fn full(self) -> WireFormat {
        match self {
            WireFormat::Json | WireFormat::CompactJson => WireFormat::Json,
            WireFormat::Xml | WireFormat::CompactXml => WireFormat::Xml,
        }
    }

    /// The compact variant of this format.
    pub const fn compact(self) -> WireFormat {
        match self {
            WireFormat::Json | WireFormat::CompactJson => WireFormat::CompactJson,
            WireFormat::Xml | WireFormat::CompactXml => WireFormat::CompactXml,
        }
    }
}

/// The format of a request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RequestFormat {
    Json,
    Xml,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn media_types_have_no_parameters() {
        let media_types = WireFormat::ALL.map(WireFormat::media_type);
        assert_eq!(
            media_types,
            ["application/json", "application/xml", "application/json", "application/xml"]
        );
    }

    #[test]
    fn full_and_compact_preserve_media_type() {
        for format in WireFormat::ALL {
            assert_eq!(format.full().media_type(), format.media_type());
            assert_eq!(format.compact().media_type(), format.media_type());
            assert_eq!(format.compact().full(), format.full());
        }
        assert_eq!(WireFormat::CompactXml.full(), WireFormat::Xml);
        assert_eq!(WireFormat::Json.compact(), WireFormat::CompactJson);
    }
}
