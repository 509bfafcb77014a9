//! Chance that is the same each time, unless `KEELSON_SEED` says otherwise.

/// Not the library's: that may roll otherwise in its next version. Source: Knuth's MMIX, TAOCP §3.3.4.
pub(super) struct Dice(u64);

impl Dice {
    pub(super) fn of(name: &str) -> Self {
        let seed = std::env::var("KEELSON_SEED").unwrap_or_default();
        Self(crc32fast::hash((seed + name).as_bytes()).into())
    }

    pub(super) fn roll(&mut self, sides: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % sides.max(1)
    }

    pub(super) fn pick<'a, T>(&mut self, among: &'a [T]) -> Option<&'a T> {
        among.get(self.roll(among.len()))
    }

    /// One of the alternatives that `|` parts.
    pub(super) fn one<'a>(&mut self, alternatives: &'a str) -> &'a str {
        let all = Vec::from_iter(alternatives.split('|'));
        all[self.roll(all.len())].trim()
    }

    /// Each of them once in so many times, as the elements or members of something in YAML.
    pub(super) fn some(&mut self, times: usize, alternatives: &str) -> String {
        Vec::from_iter(alternatives.split('|').map(str::trim).filter(|_| self.roll(times) == 0)).join(", ")
    }
}
