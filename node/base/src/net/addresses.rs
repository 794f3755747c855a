//! Decides which addresses a node may call for a workflow: public ones, and those that its operator
//! allows.
//!
//! The author of a workflow chooses the URLs, but must not reach everything that the node can
//! reach: its own ports, its neighbours in the network, and the metadata service of its cloud.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub use ipnet::IpNet;
use ipnet::{Ipv4Net, Ipv6Net};
use reqwest::Url;

use super::http_url;

/// Parses a range of addresses such as `10.0.0.0/8` or `fd00::/8`, or a single address.
///
/// # Errors
/// If the text is neither.
pub fn range(text: &str) -> Result<IpNet, String> {
    let range = if text.contains('/') { text.parse().ok() } else { text.parse::<IpAddr>().ok().map(IpNet::from) };
    range.ok_or_else(|| format!("'{text}' is not a range of addresses; write for example 10.0.0.0/8 or 192.168.1.7"))
}

/// Ranges that are treated as not public. IANA's registry of special-purpose addresses calls some
/// of them globally reachable.
const SPECIAL_V4: &[([u8; 4], u8)] = &[
    ([0, 0, 0, 0], 8),       // this network
    ([10, 0, 0, 0], 8),      // private
    ([100, 64, 0, 0], 10),   // carriers' own
    ([127, 0, 0, 0], 8),     // loopback
    ([169, 254, 0, 0], 16),  // link-local, and clouds' metadata
    ([172, 16, 0, 0], 12),   // private
    ([192, 0, 0, 0], 24),    // protocol assignments
    ([192, 0, 2, 0], 24),    // documentation
    ([192, 88, 99, 0], 24),  // old relays
    ([192, 168, 0, 0], 16),  // private
    ([198, 18, 0, 0], 15),   // benchmarks
    ([198, 51, 100, 0], 24), // documentation
    ([203, 0, 113, 0], 24),  // documentation
    ([224, 0, 0, 0], 4),     // multicast
    ([240, 0, 0, 0], 4),     // reserved, broadcast
];

const SPECIAL_V6: &[([u16; 8], u8)] = &[
    ([0, 0, 0, 0, 0, 0, 0, 0], 96),          // unspecified, loopback, IPv4 of old
    ([0x64, 0xff9b, 1, 0, 0, 0, 0, 0], 48),  // local translation
    ([0x100, 0, 0, 0, 0, 0, 0, 0], 64),      // discard
    ([0x2001, 0, 0, 0, 0, 0, 0, 0], 23),     // protocol assignments, Teredo
    ([0x2001, 0xdb8, 0, 0, 0, 0, 0, 0], 32), // documentation
    ([0xfc00, 0, 0, 0, 0, 0, 0, 0], 7),      // private
    ([0xfe80, 0, 0, 0, 0, 0, 0, 0], 10),     // link-local
    ([0xfec0, 0, 0, 0, 0, 0, 0, 0], 10),     // site-local of old
    ([0xff00, 0, 0, 0, 0, 0, 0, 0], 8),      // multicast
];

/// Addresses at which clouds give a machine its own credentials, as the clouds document them. No
/// step may call them, even if the operator allows their range: it would get the identity of the
/// node.
const METADATA_V4: &[[u8; 4]] = &[
    [169, 254, 169, 254], // AWS, Azure, Google Cloud, OpenStack and others
    [169, 254, 170, 2],   // AWS: tasks of ECS
    [169, 254, 170, 23],  // AWS: pods of EKS
    [168, 63, 129, 16],   // Azure: the machine's agent; the only public one
    [100, 100, 100, 200], // Alibaba Cloud
    [192, 0, 0, 192],     // Oracle Cloud
];

const METADATA_V6: &[[u16; 8]] = &[
    [0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254], // AWS
    [0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23],  // AWS: pods of EKS
    [0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254],  // Google Cloud
];

/// Why an address must not be called.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The address is private. The setting `http_allow_private` can allow it.
    #[error(
        "is not a public address; to call it, the step must say `allow_private` and the node's setting `http_allow_private` must have it"
    )]
    Private,
    /// The address is a metadata service. No setting can allow it.
    #[error("is where a cloud tells the node its own credentials; no step may call it, and no setting allows it")]
    Metadata,
    /// The node is that of a drill, whose settings don't name the host.
    #[error("is not among the hosts that the drill may call; if it is a test system, name it with `--allow-host`")]
    NotInDrill,
}

/// The addresses that a node may call.
#[derive(Clone, Debug, Default)]
pub struct AllowedAddresses {
    allowed: Vec<IpNet>,
    /// If set, URLs may have no other hosts.
    hosts: Option<Vec<String>>,
}

impl AllowedAddresses {
    /// Allows public addresses, and the given ranges.
    pub fn new(allowed: Vec<IpNet>) -> Self {
        Self { allowed, hosts: None }
    }

    /// Allows these hosts, whether they are private or not, and no others.
    pub fn of_drill(hosts: &[String]) -> Self {
        Self { hosts: Some(hosts.iter().map(|host| http_url::named_host(host)).collect()), ..Self::everywhere() }
    }

    /// The same without private addresses.
    pub fn only_public(&self) -> Self {
        Self { allowed: Vec::new(), hosts: self.hosts.clone() }
    }

    /// Returns an error if the host of the URL must not be called, whatever its address is.
    pub fn check_host(&self, url: &Url) -> Result<(), Refusal> {
        if self.hosts.as_ref().is_none_or(|hosts| hosts.contains(&http_url::host(url))) { Ok(()) } else { Err(Refusal::NotInDrill) }
    }

    /// Allows every address except metadata services.
    pub fn everywhere() -> Self {
        Self::new(vec![Ipv4Net::default().into(), Ipv6Net::default().into()])
    }

    /// Returns an error if the address must not be called.
    pub fn check(&self, address: IpAddr) -> Result<(), Refusal> {
        if is_metadata(address) {
            return Err(Refusal::Metadata);
        }
        // If an IPv6 address contains an IPv4 address, the IPv4 address is checked instead.
        let address = match address {
            IpAddr::V6(six) => embedded_v4(six).map_or(address, IpAddr::V4),
            IpAddr::V4(_) => address,
        };
        let special = match address {
            IpAddr::V4(four) => SPECIAL_V4.iter().any(|(range, bits)| Ipv4Net::new_assert((*range).into(), *bits).contains(&four)),
            IpAddr::V6(six) => SPECIAL_V6.iter().any(|(range, bits)| Ipv6Net::new_assert((*range).into(), *bits).contains(&six)),
        };
        if !special || self.allowed.iter().any(|range| range.contains(&address)) { Ok(()) } else { Err(Refusal::Private) }
    }
}

fn is_metadata(address: IpAddr) -> bool {
    let is_v4 = |four: Ipv4Addr| METADATA_V4.contains(&four.octets());
    match address {
        IpAddr::V4(four) => is_v4(four),
        IpAddr::V6(six) => METADATA_V6.contains(&six.segments()) || embedded_v4(six).is_some_and(is_v4) || translated_v4(six).any(is_v4),
    }
}

/// The IPv4 addresses that a NAT64 translator could read from an IPv6 address. Each network chooses
/// its translator's prefix, so any prefix counts. RFC 6052, section 2.2, defines where the IPv4
/// address is after a prefix of each length. The longest prefix also covers other notations that
/// end with the IPv4 address.
fn translated_v4(address: Ipv6Addr) -> impl Iterator<Item = Ipv4Addr> {
    const PREFIX_BYTES: [usize; 6] = [4, 5, 6, 7, 8, 12];
    /// Byte 8 of the IPv6 address is always zero, and not part of the IPv4 address in it.
    const RESERVED_BYTE: usize = 8;
    let bytes = address.octets();
    PREFIX_BYTES.into_iter().filter_map(move |prefix| {
        let mut rest = (prefix..bytes.len()).filter(|at| *at != RESERVED_BYTE).map(|at| bytes[at]);
        let four = [rest.next()?, rest.next()?, rest.next()?, rest.next()?];
        rest.all(|byte| byte == 0).then(|| Ipv4Addr::from(four))
    })
}

/// The IPv4 address that an IPv6 address stands for: mapped, translated with the well-known NAT64
/// prefix, or tunnelled by 6to4.
fn embedded_v4(address: Ipv6Addr) -> Option<Ipv4Addr> {
    let [a, b, c, d, e, f, g, h] = address.segments();
    let four = |high: u16, low: u16| Ipv4Addr::from((u32::from(high) << 16) | u32::from(low));
    match (a, b, c, d, e, f) {
        (0, 0, 0, 0, 0, 0xffff) | (0x64, 0xff9b, 0, 0, 0, 0) => Some(four(g, h)),
        (0x2002, ..) => Some(four(b, c)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(allowed_addresses: &AllowedAddresses, address: &str) -> bool {
        allowed_addresses.check(address.parse().unwrap()).is_ok()
    }

    #[test]
    fn only_public_addresses_are_called() {
        let allowed_addresses = AllowedAddresses::default();
        for public in ["1.1.1.1", "93.184.216.34", "172.32.0.1", "2606:4700::1111", "64:ff9b::101:101"] {
            assert!(allows(&allowed_addresses, public), "{public}");
        }
        let special = [
            "127.0.0.1",
            "127.9.9.9",
            "0.0.0.0",
            "10.1.2.3",
            "172.31.255.255",
            "192.168.0.1",
            "169.254.169.254",
            "100.64.0.1",
            "224.0.0.1",
            "255.255.255.255",
            "::1",
            "::",
            "fd00:ec2::254",
            "fe80::1",
            "ff02::1",
            "::ffff:127.0.0.1",
            "::ffff:169.254.169.254",
            "64:ff9b::a9fe:a9fe",
            "2002:7f00:1::",
            "::127.0.0.1",
        ];
        for special in special {
            assert!(!allows(&allowed_addresses, special), "{special}");
        }
    }

    #[test]
    fn an_operator_can_allow_ranges() {
        let allowed_addresses = AllowedAddresses::new(vec!["10.1.0.0/16".parse().unwrap(), range("::1").unwrap()]);
        assert!(
            allows(&allowed_addresses, "10.1.255.1") && allows(&allowed_addresses, "::ffff:10.1.0.1") && allows(&allowed_addresses, "::1")
        );
        assert!(!allows(&allowed_addresses, "10.2.0.1") && !allows(&allowed_addresses, "127.0.0.1"));
        let all = AllowedAddresses::everywhere();
        assert!(allows(&all, "127.0.0.1") && allows(&all, "fe80::1"));
    }

    #[test]
    fn metadata_of_clouds_is_refused_whatever_is_allowed_and_however_it_is_written() {
        let all = AllowedAddresses::new(vec!["0.0.0.0/0".parse().unwrap(), "::/0".parse().unwrap(), range("169.254.169.254").unwrap()]);
        let metadata = [
            "169.254.169.254",
            "169.254.170.2",
            "169.254.170.23",
            "168.63.129.16",
            "100.100.100.200",
            "192.0.0.192",
            "fd00:ec2::254",
            "fd00:ec2::23",
            "fd20:ce::254",
            "::ffff:169.254.169.254",      // mapped
            "::169.254.169.254",           // compatible, of old
            "::ffff:0:169.254.169.254",    // translated, of old
            "64:ff9b::168.63.129.16",      // NAT64
            "64:ff9b:1::a9fe:a9fe",        // NAT64 of a network's own
            "64:ff9b:1:a9fe:a9:fe00::",    // the same after a prefix of 48 bits
            "2001:db8:a9fe:a9fe::",        // and of 32
            "2001:db8:0:0:a9:fea9:fe00:0", // and of 64
            "2002:a9fe:a9fe::1",           // 6to4
            "fe80::5efe:169.254.169.254",  // ISATAP
            "fd00:c1::a9fe:a9fe",          // Oracle Cloud's own
        ];
        for address in metadata {
            for allowed_addresses in [&AllowedAddresses::default(), &all] {
                assert_eq!(allowed_addresses.check(address.parse().unwrap()), Err(Refusal::Metadata), "{address}");
            }
        }
        for neighbour in ["169.254.169.253", "168.63.129.17", "fd00:ec2::253", "::ffff:169.254.1.1", "2001:db8::1"] {
            assert!(allows(&all, neighbour), "{neighbour}");
        }
        assert!(allows(&AllowedAddresses::default(), "168.63.129.15") && !allows(&AllowedAddresses::default(), "169.254.169.253"));
    }

    #[test]
    fn ranges_are_read_and_written_back() {
        for text in ["10.0.0.0/8", "127.0.0.1/32", "fd00::/8"] {
            assert_eq!(range(text).unwrap().to_string(), text);
        }
        assert_eq!(range("10.0.0.1").unwrap().to_string(), "10.0.0.1/32");
        for wrong in ["", "10.0.0.0/33", "ten", "10.0.0.0/-1", "::/129", "10.0.0.0/8/8"] {
            assert!(range(wrong).is_err(), "{wrong}");
        }
    }
}
