//! A canonical text for IP addresses, in which a block is an interval. An IPv6 address has many spellings, so its own
//! text cannot be indexed.

use crate::Test;
use std::net::IpAddr;

/// Returns the version and all hexadecimal digits of an address, such as `4:0a000001`.
pub(super) fn canonical(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => format!("4:{:08x}", address.to_bits()),
        IpAddr::V6(address) => format!("6:{:032x}", address.to_bits()),
    }
}

/// Returns the test for the canonical texts of the addresses in a block.
pub(super) fn block(address: IpAddr, prefix_bits: u32) -> Test {
    let ends = match address {
        IpAddr::V4(address) => {
            let host = u32::MAX.unbounded_shr(prefix_bits);
            [address.to_bits() & !host, address.to_bits() | host].map(|bits| IpAddr::V4(bits.into()))
        }
        IpAddr::V6(address) => {
            let host = u128::MAX.unbounded_shr(prefix_bits);
            [address.to_bits() & !host, address.to_bits() | host].map(|bits| IpAddr::V6(bits.into()))
        }
    };
    let [first, last] = ends.map(canonical);
    Test::between(&*first, &*last)
}
