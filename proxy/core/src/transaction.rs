//! Transactions: what takes the kernel's table from one ruleset to the next, at once.
//!
//! Problem. The kernel refuses to delete what is in use and to name what isn't there, and takes a script's commands in
//!          order; one command refused is the whole script refused.
//! Idea.    Four steps: make what is new, change rules, change elements, then empty and delete what is left over.
//!
//! Invariants
//!   T1  No command names a chain or set that isn't there at that point; none is deleted while something names it.
//!   T2  Chains and elements that don't differ aren't touched: their packets never miss a rule, clients stay remembered.
//!   T3  Applied to the old ruleset's table it gives exactly the new one's.
//! Checked by: transaction/tests.rs against a model of the kernel's table; proxy/node/tests against the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use crate::node::{Family, Node};
use crate::observed::Protocol;
use crate::rule::{Action, MASQUERADE_MARK, Name, Rule, header, kind, table};
use crate::ruleset::{Key, Ruleset, Verdict};

#[cfg(test)]
mod tests;

/// One change of the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// The table goes, with everything in it, and is made anew with its fixed parts only.
    Reset(Node),
    /// A new set of clients, each forgotten after so many seconds.
    AddClients(Name, u32),
    /// A new chain without rules.
    AddChain(Name),
    /// A chain loses its rules.
    Flush(Name),
    /// A rule at the end of a chain.
    AddRule(Name, Rule),
    /// An element goes.
    DeleteElement(Key),
    /// A new element.
    AddElement(Key, Verdict),
    /// A chain goes.
    DeleteChain(Name),
    /// A set of clients goes.
    DeleteClients(Name),
}

/// Commands for one family's table that take effect together. `Display` is the script for `nft -f -`, which takes several
/// of them at once as well.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    family: Family,
    commands: Vec<Command>,
}

impl Transaction {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// The commands, in their order.
    pub fn commands(&self) -> &[Command] {
        &self.commands
    }

    /// Whose table it is for.
    pub fn family(&self) -> Family {
        self.family
    }

    /// Takes out what only adds or deletes elements. Of one that begins [`afresh`], that may follow the rest.
    #[must_use]
    pub fn split_off_elements(&mut self) -> Self {
        Self {
            family: self.family,
            commands: self.commands.extract_if(.., |command| command.element().is_some()).collect(),
        }
    }
}

/// What makes the table `new`, whatever it holds, or if there is none.
pub fn afresh(new: &Ruleset) -> Transaction {
    let nothing = Ruleset {
        node: new.node.clone(),
        chains: BTreeMap::new(),
        clients: BTreeMap::new(),
        elements: BTreeMap::new(),
    };
    let mut transaction = between(&nothing, new);
    transaction.commands.insert(0, Command::Reset(new.node.clone()));
    transaction
}

/// What takes a table that holds `old` to `new`; nothing if they are the same.
///
/// O(old + new) comparisons; the script is as long as what differs.
pub fn between(old: &Ruleset, new: &Ruleset) -> Transaction {
    if old.node != new.node {
        return afresh(new);
    }
    let mut commands = Vec::new();
    let added = |name: &&Name| !old.chains.contains_key(*name);
    let made_sets = new.clients.iter().filter(|(name, _)| !old.clients.contains_key(*name));
    commands.extend(made_sets.map(|(name, seconds)| Command::AddClients(name.clone(), *seconds)));
    commands.extend(new.chains.keys().filter(added).cloned().map(Command::AddChain));

    for (name, rules) in &new.chains {
        match old.chains.get(name) {
            Some(before) if before == rules => continue,
            Some(_) => commands.push(Command::Flush(name.clone())),
            None => {}
        }
        commands.extend(rules.iter().map(|rule| Command::AddRule(name.clone(), rule.clone())));
    }

    let gone = old.elements.iter().filter(|(key, verdict)| new.elements.get(key) != Some(*verdict));
    commands.extend(gone.map(|(key, _)| Command::DeleteElement(*key)));
    let come = new.elements.iter().filter(|(key, verdict)| old.elements.get(key) != Some(*verdict));
    commands.extend(come.map(|(key, verdict)| Command::AddElement(*key, verdict.clone())));

    // All are emptied before any is deleted: they name each other.
    let removed = || old.chains.keys().filter(|name| !new.chains.contains_key(*name)).cloned();
    commands.extend(removed().map(Command::Flush));
    commands.extend(removed().map(Command::DeleteChain));
    let unused = old.clients.keys().filter(|name| !new.clients.contains_key(*name)).cloned();
    commands.extend(unused.map(Command::DeleteClients));
    Transaction { family: new.node.family(), commands }
}

/// UDP endpoints that `old` sends to and `new` doesn't: for connections to them the kernel asks no rule any more.
pub fn left_behind(old: &Ruleset, new: &Ruleset) -> BTreeSet<(IpAddr, u16)> {
    let gone = old.chains.iter().filter(|(name, _)| !new.chains.contains_key(*name));
    let places = gone.flat_map(|(_, rules)| rules).filter_map(|rule| match rule.action {
        Action::Dnat(Protocol::Udp, address, port) => Some((address, port)),
        _ => None,
    });
    let picked = |ruleset: &Ruleset| -> BTreeSet<_> {
        let all = ruleset.elements.iter().filter_map(|element| match element {
            (Key::Endpoint(service, Protocol::Udp, number, _), Verdict::Dnat(address, port)) => {
                Some(((Some(*service), *number), (*address, *port)))
            }
            (Key::NodeEndpoint(Protocol::Udp, number, _), Verdict::Dnat(address, port)) => {
                Some(((None, *number), (*address, *port)))
            }
            _ => None,
        });
        all.collect()
    };
    places.chain(picked(old).difference(&picked(new)).map(|(_, place)| *place)).collect()
}

impl fmt::Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for command in &self.commands {
            command.write(f, self.family)?;
            writeln!(f)?;
        }
        Ok(())
    }
}

impl Command {
    /// The element that it is about, with where that leads unless it is deleted.
    pub fn element(&self) -> Option<(&Key, Option<&Verdict>)> {
        match self {
            Self::AddElement(key, verdict) => Some((key, Some(verdict))),
            Self::DeleteElement(key) => Some((key, None)),
            _ => None,
        }
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, family: Family) -> fmt::Result {
        let table = table(family);
        match self {
            Self::Reset(node) => reset(f, node),
            Self::AddClients(name, seconds) => write!(
                f,
                "add set {table} {name} {{ type {}; size {CLIENTS_MAX}; flags dynamic, timeout; timeout {seconds}s; }}",
                kind(family)
            ),
            Self::AddChain(name) => write!(f, "add chain {table} {name}"),
            Self::Flush(name) => write!(f, "flush chain {table} {name}"),
            Self::AddRule(name, rule) => write!(f, "add rule {table} {name} {rule}"),
            Self::DeleteElement(key) => write!(f, "delete element {table} {} {{ {key} }}", key.set()),
            Self::AddElement(key, verdict) => {
                let set = key.set();
                match verdict {
                    Verdict::Member => write!(f, "add element {table} {set} {{ {key} }}"),
                    Verdict::Goto(chain) => write!(f, "add element {table} {set} {{ {key} : goto {chain} }}"),
                    Verdict::Pick(chain) => write!(f, "add element {table} {set} {{ {key} : goto {chain} }}"),
                    Verdict::Dnat(address, port) => {
                        write!(f, "add element {table} {set} {{ {key} : {address} . {port} }}")
                    }
                    Verdict::Drop => write!(f, "add element {table} {set} {{ {key} : drop }}"),
                }
            }
            Self::DeleteChain(name) => write!(f, "delete chain {table} {name}"),
            Self::DeleteClients(name) => write!(f, "delete set {table} {name}"),
        }
    }
}

/// Clients remembered for one endpoint; those beyond are spread like new ones each time.
const CLIENTS_MAX: u32 = 65_535;

/// The script that removes a family's table, whether or not it is there.
pub fn removal(family: Family) -> String {
    let table = table(family);
    format!("add table {table}\ndelete table {table}\n")
}

/// The table's fixed parts.
///
/// The filters stand after the translation of destinations (priority -100): what still has a clusterIP then belongs to
/// no port, or to one without endpoints. Only a connection's first packet passes the `nat` chains.
fn reset(f: &mut fmt::Formatter<'_>, node: &Node) -> fmt::Result {
    let addresses: Vec<String> = node.addresses.iter().map(ToString::to_string).collect();
    let addresses =
        if addresses.is_empty() { String::new() } else { format!(" elements = {{ {} }};", addresses.join(", ")) };
    let (pods, mark, family) = (node.pods, MASQUERADE_MARK, node.family());
    let (table, ip, kind) = (table(family), header(family), kind(family));
    // It forwards questions: nobody but those who call the Service may have it do so.
    let dns = node.dns.map(|(address, port)| {
        let to_it = format!("{ip} daddr {address} meta l4proto {{ tcp, udp }} th dport {port}");
        format!("\n\t\tct state new {to_it} ct status & dnat == 0 reject")
    });
    let dns = dns.unwrap_or_default();
    let neighbours = format!(
        "\n\t\t{ip} saddr {pods} {ip} daddr {pods} ct original {ip} daddr @cluster-ips masquerade fully-random"
    );
    let neighbours = if node.masquerade_neighbours { neighbours } else { String::new() };
    let picks = crate::pick::chains(family);
    // nftables can't compare two fields, so a pod that calls notes its address twice in `hairpins`, and is found there if it
    // was sent to itself. A list of endpoints wouldn't do: one may leave it while a packet is between the two hooks.
    write!(
        f,
        "{removal}table {table} {{
	set cluster-ips {{ type {kind}; }}
	set node-ips {{ type {kind};{addresses} }}
	map services {{ type {kind} . inet_proto . inet_service : verdict; }}
	map node-ports {{ type inet_proto . inet_service : verdict; }}
	set refused-node-ports {{ type inet_proto . inet_service; }}
	set refused-services {{ type {kind} . inet_proto . inet_service; }}
	map endpoints {{ typeof {ip} daddr . meta l4proto . th dport . numgen random mod 1 : {ip} daddr . th dport; }}
	map node-endpoints {{ typeof meta l4proto . th dport . numgen random mod 1 : {ip} daddr . th dport; }}
	set hairpins {{ type {kind} . {kind}; size 65536; flags dynamic, timeout; timeout 1m; }}
{picks}	chain services {{
		{ip} daddr @cluster-ips {ip} saddr != {pods} meta mark set meta mark or {mark}
		{ip} daddr . meta l4proto . th dport vmap @services
		{ip} daddr @node-ips meta l4proto . th dport vmap @node-ports
	}}
	chain nat-prerouting {{
		type nat hook prerouting priority -100;
		jump services
	}}
	chain nat-output {{
		type nat hook output priority -100;
		jump services
	}}
	chain nat-postrouting {{
		type nat hook postrouting priority 100;
		meta mark and {mark} != 0 meta mark set meta mark xor {mark} masquerade fully-random
		{ip} saddr {pods} ct original {ip} daddr @cluster-ips update @hairpins {{ {ip} saddr . {ip} saddr }}
		ct status dnat {ip} saddr . {ip} daddr @hairpins masquerade fully-random{neighbours}
	}}
	chain refusals {{
		{ip} daddr @cluster-ips reject
		{ip} daddr @node-ips meta l4proto . th dport @refused-node-ports reject
		{ip} daddr . meta l4proto . th dport @refused-services reject
	}}
	chain filter-input {{
		type filter hook input priority -90;
		ct state new jump refusals{dns}
	}}
	chain filter-forward {{
		type filter hook forward priority -90;
		ct state new jump refusals
	}}
	chain filter-output {{
		type filter hook output priority -90;
		ct state new jump refusals
	}}
}}",
        removal = removal(family)
    )
}
