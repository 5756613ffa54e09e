//! Encoder and checked decoder of commands and row values: LEB128 numbers, length-prefixed
//! strings.

use bytes::{Buf, Bytes};

use crate::error::Fault;

/// Room for the small fields after a long one. Otherwise the first of them would double the buffer.
const FOLLOWING_BYTES: usize = 128;

/// Encoder of commands and row values.
pub(crate) struct Encoder(Vec<u8>);

impl Encoder {
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Encoder(Vec::with_capacity(bytes))
    }

    pub(crate) fn u8(&mut self, value: u8) {
        self.0.push(value);
    }

    pub(crate) fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push((value & 0x7f) as u8 | 0x80);
            value >>= 7;
        }
        self.0.push((value & 0x7f) as u8);
    }

    /// Writes a number in zigzag encoding, so that small negative numbers stay short.
    pub(crate) fn i64(&mut self, value: i64) {
        self.varint(((value << 1) ^ (value >> 63)).cast_unsigned());
    }

    pub(crate) fn bytes(&mut self, value: &[u8]) {
        if value.len() > self.0.spare_capacity_mut().len() {
            self.0.reserve(value.len() + FOLLOWING_BYTES);
        }
        self.varint(value.len() as u64);
        self.0.extend_from_slice(value);
    }

    pub(crate) fn strings(&mut self, values: &[String]) {
        self.varint(values.len() as u64);
        for value in values {
            self.bytes(value.as_bytes());
        }
    }

    /// Writes the last field of a row: the rest of the buffer, without a length.
    pub(crate) fn tail(&mut self, value: &[u8]) {
        self.0.extend_from_slice(value);
    }

    /// Returns everything written so far.
    pub(crate) fn written(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn finish(self) -> Bytes {
        self.0.into()
    }
}

/// Decoder of the bytes that an [`Encoder`] wrote. Missing or wrong bytes are a [`Fault::Corrupt`]
/// that names `what`.
pub(crate) struct Decoder<B = Bytes> {
    rest: B,
    what: &'static str,
}

/// Numbers are also read from borrowed bytes, so that a scan need not copy each row.
impl<B: Buf + AsRef<[u8]>> Decoder<B> {
    pub(crate) fn new(bytes: B, what: &'static str) -> Self {
        Decoder { rest: bytes, what }
    }

    pub(crate) fn corrupt(&self, detail: &'static str) -> Fault {
        tracing::error!(what = self.what, detail, "undecodable bytes");
        Fault::Corrupt { what: detail, key: self.rest.as_ref().iter().take(32).copied().collect() }
    }

    pub(crate) fn u8(&mut self) -> Result<u8, Fault> {
        if !self.rest.has_remaining() {
            return Err(self.corrupt(self.what));
        }
        Ok(self.rest.get_u8())
    }

    pub(crate) fn bool(&mut self) -> Result<bool, Fault> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(self.corrupt("boolean")),
        }
    }

    pub(crate) fn varint(&mut self) -> Result<u64, Fault> {
        let mut value = 0u64;
        for (place, byte) in self.rest.as_ref().iter().enumerate() {
            // The tenth byte has only the highest bit of the number.
            if place == 9 && *byte > 1 {
                return Err(self.corrupt("number"));
            }
            value |= u64::from(byte & 0x7f) << (7 * place);
            if byte & 0x80 == 0 {
                self.rest.advance(place + 1);
                return Ok(value);
            }
        }
        Err(self.corrupt(self.what))
    }

    pub(crate) fn varint_u32(&mut self) -> Result<u32, Fault> {
        let value = self.varint()?;
        u32::try_from(value).map_err(|_| self.corrupt("32-bit number"))
    }

    pub(crate) fn i64(&mut self) -> Result<i64, Fault> {
        let value = self.varint()?;
        Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }

    pub(crate) fn end(&self) -> Result<(), Fault> {
        if self.rest.has_remaining() { Err(self.corrupt("trailing bytes")) } else { Ok(()) }
    }
}

impl Decoder {
    pub(crate) fn bytes(&mut self) -> Result<Bytes, Fault> {
        let length = self.varint()?;
        match usize::try_from(length) {
            Ok(length) if length <= self.rest.len() => Ok(self.rest.split_to(length)),
            _ => Err(self.corrupt("length")),
        }
    }

    pub(crate) fn string(&mut self) -> Result<String, Fault> {
        let bytes = self.bytes()?;
        String::from_utf8(bytes.to_vec()).map_err(|_| self.corrupt("text"))
    }

    /// Reads a list with its length. A length greater than the number of bytes left is refused, so
    /// that it cannot cause a large allocation.
    pub(crate) fn list<T>(&mut self, mut element: impl FnMut(&mut Self) -> Result<T, Fault>) -> Result<Vec<T>, Fault> {
        let count = self.varint()?;
        if count > self.rest.len() as u64 {
            return Err(self.corrupt("count"));
        }
        (0..count).map(|_| element(self)).collect()
    }

    pub(crate) fn tail(&mut self) -> Bytes {
        std::mem::take(&mut self.rest)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }
}
