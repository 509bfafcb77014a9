//! Elements of the table's sets and maps: all that Services and their endpoints come to. `Display` is what nft reads.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use crate::affinity::{Period, Tag};
use crate::node::Cidr;
use crate::observed::Protocol;
use crate::pick::Pick;

/// An address and a port.
pub type Place = (IpAddr, u16);

/// What a Service's port is called by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Front {
    /// A cluster IP, an external one or a load balancer's; `None`: any of the node's own, for a node port.
    pub address: Option<IpAddr>,
    /// The transport.
    pub protocol: Protocol,
    /// The port that is called.
    pub port: u16,
}

impl Front {
    /// As an operator says it.
    pub(crate) fn in_words(self) -> String {
        let Self { address, protocol, port } = self;
        match address {
            Some(address) => format!("{}/{protocol}", SocketAddr::new(address, port)),
            None => format!("node port {port}/{protocol}"),
        }
    }
}

impl fmt::Display for Front {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.iter().try_for_each(|address| write!(f, "{address} . "))?;
        write!(f, "{} . {}", self.protocol, self.port)
    }
}

/// For which callers of a front.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// For any but the next.
    Cluster,
    /// For strangers, who are neither pods nor this node, where the front is [`Key::Local`].
    Local,
}

/// Each way has sets and chains of its own; `Display` is what their names begin with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Way {
    pub(crate) by_node_port: bool,
    pub(crate) scope: Scope,
}

impl Way {
    pub(crate) fn to(scope: Scope, front: Front) -> Self {
        Self { by_node_port: front.address.is_none(), scope }
    }

    /// That of anybody, by the same fronts.
    pub(crate) fn common(self) -> Self {
        Self { scope: Scope::Cluster, ..self }
    }

    /// Where a packet has its front; `ip` is the name of its header.
    pub(crate) fn front(self, ip: &str) -> String {
        if self.by_node_port {
            "meta l4proto . th dport".to_owned()
        } else {
            format!("{ip} daddr . meta l4proto . th dport")
        }
    }
}

impl fmt::Display for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.by_node_port { "node-" } else { "" })?;
        f.write_str(if self.scope == Scope::Local { "local-" } else { "" })
    }
}

/// One of the table's sets or maps; `Display` is its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Set(Way, &'static str);

impl fmt::Display for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.0, self.1)
    }
}

/// What one element says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// A Service's address: whatever isn't translated is refused.
    ClusterIp(IpAddr),
    /// A front for those outside whose Service has no endpoints.
    Refused(Front),
    /// Its callers appear as the node, so that answers come back through it: the external policy `Cluster`.
    Masqueraded(Front),
    /// Strangers are led to this node's endpoints or nowhere, and appear as themselves: the external policy `Local`.
    Local(Front),
    /// It is open to some ranges only.
    Walled(Front),
    /// One of these. Those of one front don't overlap.
    Allowed(Front, Cidr),
    /// How an endpoint is picked for each connection.
    Service(Scope, Front),
    /// The endpoint of that number.
    Endpoint(Scope, Front, u32),
    /// Its clients stay with their endpoints.
    Affine(Front),
    /// For how long.
    Period(Front),
    /// The tag of the endpoint of that number.
    Tag(Scope, Front, u32),
    /// The endpoint of that tag.
    Tagged(Scope, Front, Tag),
}

impl Key {
    /// The set or map that it belongs to.
    pub fn set(&self) -> Set {
        let of = |front, name| Set(Way::to(Scope::Cluster, front), name);
        match *self {
            Self::ClusterIp(_) => Set(Way { by_node_port: false, scope: Scope::Cluster }, "cluster-ips"),
            Self::Refused(front) => of(front, "refused"),
            Self::Masqueraded(front) => of(front, "masqueraded"),
            Self::Local(front) => of(front, "kept-local"),
            Self::Walled(front) => of(front, "walled"),
            Self::Allowed(front, _) => of(front, "allowed"),
            Self::Affine(front) => of(front, "affine"),
            Self::Period(front) => of(front, "periods"),
            Self::Service(scope, front) => Set(Way::to(scope, front), "services"),
            Self::Endpoint(scope, front, _) => Set(Way::to(scope, front), "endpoints"),
            Self::Tag(scope, front, _) => Set(Way::to(scope, front), "tags"),
            Self::Tagged(scope, front, _) => Set(Way::to(scope, front), "tagged"),
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClusterIp(address) => write!(f, "{address}"),
            Self::Refused(front)
            | Self::Masqueraded(front)
            | Self::Local(front)
            | Self::Walled(front)
            | Self::Affine(front)
            | Self::Period(front)
            | Self::Service(_, front) => write!(f, "{front}"),
            Self::Allowed(front, range) => write!(f, "{front} . {range}"),
            Self::Endpoint(_, front, number) | Self::Tag(_, front, number) => write!(f, "{front} . {number}"),
            Self::Tagged(_, front, tag) => write!(f, "{front} . {tag}"),
        }
    }
}

/// What a map has for a key; `Display` is what follows the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value {
    /// Nothing: being in the set is enough.
    Member,
    /// On to one of the chains that draw an endpoint.
    Pick(Pick),
    /// Lost: the Service is for local endpoints only and has none here.
    Drop,
    /// An endpoint.
    Endpoint(Place),
    /// An endpoint's tag.
    Tag(Tag),
    /// Through the chain that remembers a client for so long.
    Remember(Period),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member => Ok(()),
            Self::Pick(chain) => write!(f, " : goto {chain}"),
            Self::Drop => f.write_str(" : drop"),
            Self::Endpoint((address, port)) => write!(f, " : {address} . {port}"),
            Self::Tag(tag) => write!(f, " : {tag}"),
            Self::Remember(chain) => write!(f, " : jump {chain}"),
        }
    }
}
