//! The kernel's main routing table and the tunnel's device, by netlink.
//!
//! Source: rtnetlink(7).

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;

use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_REPLACE, NetlinkMessage, NetlinkPayload};
use netlink_packet_route::address::{AddressAttribute, AddressMessage};
use netlink_packet_route::link::{InfoData, InfoKind, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteIp6Tunnel, RouteIp6TunnelFlags, RouteIpTunnel, RouteIpTunnelFlags,
    RouteLwEnCapType, RouteLwTunnelEncap as Encap, RouteMessage, RouteScope, RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage as Message};
use nix::errno::Errno;
use nix::net::if_::if_nametoindex;
use nix::sys::socket::SockProtocol;
use proxy_core::routes::{Routes, Way};

use super::Cidr;
use crate::netlink;

/// By which number the kernel knows our ways; not one of those that /etc/iproute2/rt_protos names. It is the tunnel's too.
const PROTOCOL: u8 = 75;
const TUNNEL: &str = "keelson-vxlan";
/// IANA's for VXLAN-GPE.
const TUNNEL_PORT: u16 = 4790;
/// Leaves room for its headers on links of 1,460 bytes, which some clouds have.
const TUNNEL_MTU: u32 = 1400;

pub(super) struct Table(OwnedFd);

impl Table {
    pub(super) fn open() -> io::Result<Self> {
        netlink::open(SockProtocol::NetlinkRoute).map(Self)
    }

    /// The ranges that no router is needed for, and our ways.
    pub(super) fn read(&self) -> io::Result<(Vec<Cidr>, Routes)> {
        let (mut links, mut ours) = (Vec::new(), Routes::new());
        self.ask(Message::GetRoute(RouteMessage::default()), NLM_F_DUMP, |said| {
            let Ok(NetlinkPayload::InnerMessage(Message::NewRoute(route))) =
                NetlinkMessage::deserialize(said).map(|said| said.payload)
            else {
                return;
            };
            match (range(&route), route.attributes.iter().find_map(way)) {
                (Some(range), None) => links.push(range),
                (Some(range), Some(way)) if u8::from(route.header.protocol) == PROTOCOL => _ = ours.insert(range, way),
                _ => {}
            }
        })?;
        Ok((links, ours))
    }

    /// Makes, changes or removes the way to a range.
    pub(super) fn set(&self, range: Cidr, way: Option<Way>) -> io::Result<()> {
        let mut route = RouteMessage::default();
        let header = &mut route.header;
        (header.address_family, header.destination_prefix_length) = (family(range.first()), range.prefix());
        (header.table, header.protocol, header.kind) =
            (RouteHeader::RT_TABLE_MAIN, PROTOCOL.into(), RouteType::Unicast);
        route.attributes.push(RouteAttribute::Destination(range.first().into()));
        match way {
            Some(Way::Via(next)) => route.attributes.push(RouteAttribute::Gateway(next.into())),
            Some(Way::Tunnel(to)) => route.attributes.extend(through_tunnel(to)?),
            None => {
                header.scope = RouteScope::NoWhere;
                // It may have gone with the tunnel.
                return unless(Errno::ESRCH, self.ask(Message::DelRoute(route), NLM_F_ACK, |_| {}));
            }
        }
        self.ask(Message::NewRoute(route), NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE, |_| {})
    }

    /// The tunnel has the addresses of the gateways of this node's pods, so that what the node itself asks through it is answered
    /// through it.
    pub(super) fn open_tunnel(&self, pods: &[Cidr]) -> io::Result<()> {
        if if_nametoindex(TUNNEL).is_err() {
            let mut link = tunnel();
            (link.header.flags, link.header.change_mask) = (LinkFlags::Up, LinkFlags::Up);
            let vxlan = vec![
                InfoVxlan::CollectMetadata(true),
                InfoVxlan::Learning(false),
                InfoVxlan::Gpe,
                InfoVxlan::Port(TUNNEL_PORT),
            ];
            let kind = vec![LinkInfo::Kind(InfoKind::Vxlan), LinkInfo::Data(InfoData::Vxlan(vxlan))];
            link.attributes.extend([LinkAttribute::Mtu(TUNNEL_MTU), LinkAttribute::LinkInfo(kind)]);
            self.ask(Message::NewLink(link), NLM_F_ACK | NLM_F_CREATE, |_| {})?;
        }
        for (own, bits) in pods.iter().filter_map(|range| Some((range.nth(1)?, range.family().bits()))) {
            let mut address = AddressMessage::default();
            (address.header.family, address.header.prefix_len, address.header.index) =
                (family(own), bits, if_nametoindex(TUNNEL)?);
            address.attributes.push(AddressAttribute::Local(own));
            unless(Errno::EEXIST, self.ask(Message::NewAddress(address), NLM_F_ACK | NLM_F_CREATE, |_| {}))?;
        }
        Ok(())
    }

    pub(super) fn close_tunnel(&self) -> io::Result<()> {
        unless(Errno::ENODEV, self.ask(Message::DelLink(tunnel()), NLM_F_ACK, |_| {}))
    }

    fn ask(&self, message: Message, flags: u16, hear: impl FnMut(&[u8])) -> io::Result<()> {
        let mut message = NetlinkMessage::from(message);
        message.header.flags = netlink::REQUEST | flags;
        message.finalize();
        let mut bytes = vec![0; message.buffer_len()];
        message.serialize(&mut bytes);
        netlink::ask(&self.0, &bytes, hear)
    }
}

/// The error that says that it is so already is none.
fn unless(harmless: Errno, told: io::Result<()>) -> io::Result<()> {
    told.or_else(|error| if error.raw_os_error() == Some(harmless as i32) { Ok(()) } else { Err(error) })
}

fn family(address: IpAddr) -> AddressFamily {
    if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }
}

fn tunnel() -> LinkMessage {
    let mut link = LinkMessage::default();
    link.attributes.push(LinkAttribute::IfName(TUNNEL.to_owned()));
    link
}

/// With checksums: over IPv6 datagrams without one are dropped (RFC 8200 §8.1).
fn through_tunnel(to: IpAddr) -> io::Result<[RouteAttribute; 3]> {
    use {RouteIp6Tunnel as V6, RouteIpTunnel as V4};
    let (kind, header) = match to {
        IpAddr::V4(to) => (
            RouteLwEnCapType::Ip,
            [V4::Id(PROTOCOL.into()), V4::Destination(to), V4::Flags(RouteIpTunnelFlags::Checksum)].map(Encap::Ip),
        ),
        IpAddr::V6(to) => (
            RouteLwEnCapType::Ip6,
            [V6::Id(PROTOCOL.into()), V6::Destination(to), V6::Flags(RouteIp6TunnelFlags::Checksum)].map(Encap::Ip6),
        ),
    };
    Ok([
        RouteAttribute::Oif(if_nametoindex(TUNNEL)?),
        RouteAttribute::EncapType(kind),
        RouteAttribute::Encap(header.into()),
    ])
}

fn address(address: &RouteAddress) -> Option<IpAddr> {
    match *address {
        RouteAddress::Inet(address) => Some(address.into()),
        RouteAddress::Inet6(address) => Some(address.into()),
        _ => None,
    }
}

/// Where a route of the main table leads, if it leaves by one device.
fn range(RouteMessage { header, attributes, .. }: &RouteMessage) -> Option<Cidr> {
    let first = attributes
        .iter()
        .find_map(|one| if let RouteAttribute::Destination(first) = one { address(first) } else { None });
    let is_plain = (header.table, header.kind) == (RouteHeader::RT_TABLE_MAIN, RouteType::Unicast)
        && !attributes.iter().any(|one| matches!(one, RouteAttribute::MultiPath(_) | RouteAttribute::Via(_)));
    Cidr::new(first.filter(|_| is_plain)?, header.destination_prefix_length)
}

fn way(attribute: &RouteAttribute) -> Option<Way> {
    match attribute {
        RouteAttribute::Gateway(next) => address(next).map(Way::Via),
        RouteAttribute::Encap(header) => header.iter().find_map(|field| match *field {
            Encap::Ip(RouteIpTunnel::Destination(to)) => Some(Way::Tunnel(to.into())),
            Encap::Ip6(RouteIp6Tunnel::Destination(to)) => Some(Way::Tunnel(to.into())),
            _ => None,
        }),
        _ => None,
    }
}
