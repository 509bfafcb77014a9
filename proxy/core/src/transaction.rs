//! Transactions: what takes the kernel's table from one ruleset to the next, at once.
//!
//! Problem. The kernel refuses to add an element that is there and to name a chain that isn't, and takes a script's commands in
//!          order; one command refused is the whole script refused.
//! Idea.    Three steps: chains for new periods, elements that go or change, elements that come.
//!
//! Invariants
//!   T1  No command names what isn't there at that point.
//!   T2  Elements that don't differ aren't touched: their packets never miss one.
//!   T3  Applied to the old ruleset's table it gives exactly the new one's elements. Chains of periods stay, as any Service may
//!       use them; there are as many at most as a day has seconds.
//! Checked by: transaction/tests.rs against a model of the kernel's table; proxy/node/tests against the kernel.

use std::collections::BTreeSet;
use std::fmt;

use crate::affinity::Period;
use crate::element::{Key, Place, Value};
use crate::node::{Family, Node};
use crate::ruleset::Ruleset;
use crate::table::{bare, header, table};

#[cfg(test)]
mod tests;

/// One change of the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// The table goes, with everything in it, and is made anew with its fixed parts only.
    Reset(Box<Node>),
    /// The chain that remembers clients for so long, whether or not it is there.
    AddPeriod(Period),
    /// An element goes.
    DeleteElement(Key),
    /// A new element.
    AddElement(Key, Value),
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

    /// Whether it takes away a table that may be serving.
    pub fn resets(&self) -> bool {
        matches!(self.commands.first(), Some(Command::Reset(_)))
    }

    /// Takes out what only adds or deletes elements, which may follow the rest. Packets see the difference only if it [`Self::resets`].
    #[must_use]
    pub fn split_off_elements(&mut self) -> Self {
        let rest = self.commands.iter().take_while(|command| command.element().is_none()).count();
        let rest = self.commands.drain(..rest).collect();
        Self { family: self.family, commands: std::mem::replace(&mut self.commands, rest) }
    }
}

/// What makes the table `new`, whatever it holds, or if there is none.
pub fn afresh(new: &Ruleset) -> Transaction {
    let mut transaction = between(&Ruleset::empty(&new.node), new);
    transaction.commands.insert(0, Command::Reset(Box::new(new.node.clone())));
    transaction
}

/// What takes a table that holds `old` to `new`; nothing if they are the same.
///
/// O(old + new) comparisons; the script is as long as what differs.
pub fn between(old: &Ruleset, new: &Ruleset) -> Transaction {
    if old.node != new.node {
        return afresh(new);
    }
    let periods = new.periods.difference(&old.periods).copied().map(Command::AddPeriod);
    let gone = old.elements.iter().filter(|(key, value)| new.elements.get(key) != Some(*value));
    let come = new.elements.iter().filter(|(key, value)| old.elements.get(key) != Some(*value));
    let gone = gone.map(|(key, _)| Command::DeleteElement(*key));
    let come = come.map(|(key, value)| Command::AddElement(*key, *value));
    Transaction { family: new.node.family(), commands: periods.chain(gone).chain(come).collect() }
}

/// UDP endpoints that serve a front in `old` and not in `new`: for connections to them the kernel asks no rule any more. One that
/// drains keeps its clients, and so does one that a traffic policy passes over. Source: kube-proxy `conntrack/cleanup.go`.
pub fn left_behind(old: &Ruleset, new: &Ruleset) -> BTreeSet<Place> {
    old.serving.difference(&new.serving).map(|(_, place)| *place).collect()
}

impl fmt::Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let table = table(self.family);
        self.commands.iter().try_for_each(|command| match command {
            Command::Reset(node) => writeln!(f, "{}", bare(node)),
            Command::AddPeriod(chain) => {
                writeln!(f, "add chain {table} {chain}\nflush chain {table} {chain}")?;
                writeln!(f, "add rule {table} {chain} {}", chain.rule(header(self.family)))
            }
            Command::DeleteElement(key) => writeln!(f, "delete element {table} {} {{ {key} }}", key.set()),
            Command::AddElement(key, value) => writeln!(f, "add element {table} {} {{ {key}{value} }}", key.set()),
        })
    }
}

impl Command {
    /// The element that it is about, with its value unless it is deleted.
    pub fn element(&self) -> Option<(&Key, Option<&Value>)> {
        match self {
            Self::AddElement(key, value) => Some((key, Some(value))),
            Self::DeleteElement(key) => Some((key, None)),
            Self::Reset(_) | Self::AddPeriod(_) => None,
        }
    }
}
