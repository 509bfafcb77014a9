//! What the policies of one namespace may cost a node.
//!
//! Problem. No pod starts before the table is written, and a tenant's one policy can ask for 40,000 sets of all pods.
//! Idea.    Policies only allow. So those that their namespace can't pay for still isolate their pods, and allow nothing.
//!
//! Prices are in looks at a pod's labels, a tenth of a microsecond each. They are measured: nft and the kernel took 0.4 s for
//! 20,000 rules, 1.1 s for 200,000 elements, 0.2 s for 2,000 sets and 3.6 s for 8,000.

/// Three seconds, and some thirty sets of all pods.
const ALLOWANCE: usize = 30_000_000;
const ALLOWANCE_FOR_EACH_POD: usize = 2000;
const RULE: usize = 200;
/// Of a rule or a set's elements.
const BYTE: usize = 5;

/// What a namespace has left.
pub(super) struct Budget {
    left: usize,
    /// How many it has paid for: each is sought among those before it.
    sets: usize,
}

/// Nothing is left.
pub(super) struct Spent;

impl Budget {
    /// In a cluster of so many pods.
    pub(super) fn among(pods: usize) -> Self {
        Self { left: ALLOWANCE + ALLOWANCE_FOR_EACH_POD * pods, sets: 0 }
    }

    pub(super) fn looks(&mut self, looks: usize) -> Result<(), Spent> {
        let left = self.left.checked_sub(looks);
        self.left = left.unwrap_or(0);
        left.map(drop).ok_or(Spent)
    }

    /// Short ones.
    pub(super) fn rules(&mut self, rules: usize) -> Result<(), Spent> {
        self.looks(RULE * rules)
    }

    /// One that may hold a set without a name.
    pub(super) fn rule(&mut self, rule: &str) -> Result<(), Spent> {
        if rule.contains('{') { self.set(rule) } else { self.looks(RULE + BYTE * rule.len()) }
    }

    pub(super) fn set(&mut self, elements: &str) -> Result<(), Spent> {
        self.sets += 1;
        self.looks(RULE + self.sets + BYTE * elements.len())
    }
}
