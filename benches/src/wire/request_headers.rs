//! The headers of a request, compressed against the server's header table (HPACK, RFC 7541).

use bytes::BytesMut;
use loona_hpack::encoder::encode_integer;

/// Writes header blocks; a header that the server has seen costs one byte.
pub(super) struct RequestHeaders {
    scheme_index: u8,
    authority: String,
    /// Headers in the server's table, in the order in which they were added.
    in_table: Vec<(&'static str, Option<&'static str>)>,
}

/// Headers of every call beside its method, scheme and path. `None` stands for the authority.
const FIXED_HEADERS: [(&str, Option<&str>); 4] = [
    (":authority", None),
    ("content-type", Some("application/grpc")),
    ("te", Some("trailers")),
    ("user-agent", Some("tenure-bench")),
];

impl RequestHeaders {
    /// Size of the server's table that this client needs. It adds far less.
    pub(super) const TABLE_BYTES: u32 = 2048;
    const STATIC_ENTRIES: usize = 61;

    pub(super) fn new(scheme: &str, authority: &str) -> Self {
        let scheme_index = if scheme == "https" { 7 } else { 6 };
        RequestHeaders { scheme_index, authority: authority.to_string(), in_table: Vec::new() }
    }

    pub(super) fn encode(&mut self, path: &'static str, out: &mut BytesMut) {
        // `:method: POST` and the scheme are in the static table.
        out.extend_from_slice(&[0x80 | 3, 0x80 | self.scheme_index]);
        self.header(":path", Some(path), out);
        for (name, value) in FIXED_HEADERS {
            self.header(name, value, out);
        }
    }

    fn header(&mut self, name: &'static str, value: Option<&'static str>, out: &mut BytesMut) {
        if let Some(at) = self.in_table.iter().rposition(|known| *known == (name, value)) {
            let index = Self::STATIC_ENTRIES + self.in_table.len() - at;
            assert!(index < 127, "an index in one byte: this client makes a handful of calls");
            out.extend_from_slice(&[0x80 | u8::try_from(index).expect("below 127")]);
            return;
        }
        // A literal that the server adds to its table.
        out.extend_from_slice(&[0x40]);
        string(name, out);
        string(value.unwrap_or(&self.authority), out);
        self.in_table.push((name, value));
    }
}

fn string(text: &str, out: &mut BytesMut) {
    out.extend(encode_integer(text.len(), 7));
    out.extend_from_slice(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_remembered_and_read_back() {
        let mut headers = RequestHeaders::new("http", "127.0.0.1:2379");
        let mut decoder = loona_hpack::Decoder::new();
        for path in ["/a/One", "/a/Two", "/a/One", "/a/Two"] {
            let mut block = BytesMut::new();
            headers.encode(path, &mut block);
            let read = decoder.decode(&block).unwrap();
            let value = |name: &str| read.iter().find(|(at, _)| at == name.as_bytes()).map(|(_, value)| value.clone());
            assert_eq!(value(":path").unwrap(), path.as_bytes());
            assert_eq!(value(":authority").unwrap(), b"127.0.0.1:2379");
            assert_eq!(value("te").unwrap(), b"trailers");
        }
        let mut block = BytesMut::new();
        headers.encode("/a/One", &mut block);
        assert_eq!(block.len(), 7, "all of it by index");
    }
}
