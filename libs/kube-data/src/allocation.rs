//! The bitmaps below `ranges/`, in which a kube-apiserver records node ports and, without
//! `IPAddress` objects, the addresses of Services. It repairs them only every three minutes, and
//! meanwhile gives out whatever has no bit.

use std::net::IpAddr;

use prost::encoding::bytes::encode;

use crate::encoding::plain;
use crate::facts::ServiceAddress;
use crate::object::PROTOBUF_MAGIC;
use crate::protobuf::WireMessage;

/// A kube-apiserver takes no larger range for a bitmap.
const BITS_MAX: u128 = 1 << 20;

/// Returns a stored `RangeAllocation` with the bits of these addresses set. `None`: it has none of
/// them in its range, or it is no such object.
pub fn reserve(value: &[u8], addresses: &[ServiceAddress]) -> Option<Vec<u8>> {
    let value = plain(value).ok()?;
    let envelope = WireMessage::split(value.strip_prefix(PROTOBUF_MAGIC)?)?;
    let allocation = WireMessage::split(envelope.get(2).bytes)?;
    let range = allocation.text(2);
    let offsets: Vec<usize> = addresses.iter().filter_map(|address| offset(&range, *address)).collect();

    // The bitmap is one number, with its highest byte first.
    let mut bitmap: Vec<u8> = allocation.get(3).bytes.iter().rev().copied().collect();
    let bytes_needed = offsets.iter().max()? / 8 + 1;
    bitmap.resize(bitmap.len().max(bytes_needed), 0);
    for offset in &offsets {
        bitmap[offset / 8] |= 1 << (offset % 8);
    }
    bitmap.reverse();

    let allocation = with_field(&allocation, 3, &bitmap)?;
    let envelope = with_field(&envelope, 2, &allocation)?;
    Some([PROTOBUF_MAGIC, &envelope].concat())
}

/// Returns the bit of an address in a range such as `30000-32767` or `10.0.0.0/24`.
fn offset(range: &str, address: ServiceAddress) -> Option<usize> {
    let (at, first, count) = match address {
        ServiceAddress::NodePort(port) => {
            let (first, last) = range.split_once('-')?;
            let first: u16 = first.parse().ok()?;
            let last: u16 = last.parse().ok()?;
            (port.into(), first.into(), u128::from(last.checked_sub(first)?) + 1)
        }
        ServiceAddress::ClusterIp(ip) => {
            let (network, bits) = range.split_once('/')?;
            let network = network.parse().ok().filter(|of: &IpAddr| of.is_ipv4() == ip.is_ipv4())?;
            let all_bits: u32 = if ip.is_ipv4() { 32 } else { 128 };
            let free_bits = all_bits.checked_sub(bits.parse().ok()?)?;
            // The address of the network itself has no bit.
            (number_of(ip), number_of(network).checked_add(1)?, 1u128.checked_shl(free_bits)? - 1)
        }
    };

    at.checked_sub(first).filter(|offset| *offset < count.min(BITS_MAX))?.try_into().ok()
}

fn number_of(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => u128::from(ip.to_bits()),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

/// Encodes a message whose fields are all bytes, with another value of one.
fn with_field(message: &WireMessage<'_>, number: u64, bytes: &[u8]) -> Option<Vec<u8>> {
    let others = message.0.iter().filter(|field| field.number != number).map(|field| (field.number, field.bytes));
    let mut fields: Vec<_> = others.chain([(number, bytes)]).collect();
    fields.sort_by_key(|(number, _)| *number);

    let mut out = Vec::new();
    for (number, bytes) in fields {
        let number = u32::try_from(number).ok().filter(|number| (1..16).contains(number))?;
        encode(number, &bytes.to_vec(), &mut out);
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(range: &str, bitmap: &[u8]) -> Vec<u8> {
        let (mut allocation, mut value) = (Vec::new(), PROTOBUF_MAGIC.to_vec());
        encode(2, &range.as_bytes().to_vec(), &mut allocation);
        encode(3, &bitmap.to_vec(), &mut allocation);
        encode(1, &b"type".to_vec(), &mut value);
        encode(2, &allocation, &mut value);
        value
    }

    #[test]
    fn each_address_gets_the_bit_of_its_own_range() {
        let ip = |text: &str| ServiceAddress::ClusterIp(text.parse().unwrap());
        let addresses = [ServiceAddress::NodePort(30_009), ip("10.0.0.2"), ip("fd00::11"), ip("10.0.1.0")];
        for (range, after) in [("30000-32767", &[2, 1][..]), ("10.0.0.0/24", &[3]), ("fd00::/112", &[1, 0, 1])] {
            assert_eq!(reserve(&stored(range, &[1]), &addresses), Some(stored(range, after)), "{range}");
        }
        let (head, body) = (b"\0k8s\0", stored("30000-32767", &[1]));
        let checksum = crc32c::crc32c(&[head, &body[..]].concat()).to_le_bytes();
        assert_eq!(reserve(&[&head[..], &checksum, &body].concat(), &addresses), Some(stored("30000-32767", &[2, 1])));
        for range in ["30010-32767", "10.1.0.0/16", ""] {
            assert_eq!(reserve(&stored(range, &[1]), &addresses), None, "{range}");
        }
    }
}
