//! Flags of a program that Keelson stands in for, and hasn't itself: some change nothing here and are passed over with a word, the
//! others are refused by name. None is dropped in silence.

use anyhow::{Result, bail};

/// A switch's value, as Go spells them. Source: `strconv.ParseBool`.
pub(crate) fn switch(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("a switch is true or false".to_owned()),
    }
}

/// Those of one program, each with its reason.
pub(crate) struct ForeignFlags {
    /// Who hasn't them.
    pub(crate) here: &'static str,
    /// Tune what isn't there; whoever gives them loses nothing.
    pub(crate) idle: &'static [(&'static str, &'static str)],
    /// Those of `idle` that are switches: `--flag` alone means true.
    pub(crate) idle_switches: &'static [&'static str],
    /// Passed over if they say what holds anyway, in each part of a list; else refused.
    pub(crate) fixed: &'static [(&'static str, &'static [&'static str], &'static str)],
    /// What is asked for isn't there.
    pub(crate) missing: &'static [(&'static str, &'static str)],
}

/// What becomes of a flag with a value.
pub(crate) enum Fate {
    /// It is Keelson's own, or nobody's.
    Kept,
    Passed(&'static str),
    Refused(&'static str),
}

impl ForeignFlags {
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.idle.iter().chain(self.missing).map(|(name, _)| *name).chain(self.fixed.iter().map(|(name, ..)| *name))
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.names().any(|known| known == name)
    }

    pub(crate) fn fate(&self, name: &str, value: &str) -> Fate {
        let find = |table: &[(&str, &'static str)]| table.iter().find(|(known, _)| *known == name).map(|(_, why)| *why);
        if let Some(why) = find(self.idle) {
            return Fate::Passed(why);
        }
        if let Some((_, same, why)) = self.fixed.iter().find(|(known, ..)| *known == name) {
            let is_on = switch(value).ok().filter(|_| self.is_switch(name)).map(|is_on| is_on.to_string());
            let holds = is_on.as_deref().unwrap_or(value).split(',').all(|part| same.contains(&part.trim()));
            return if holds { Fate::Passed(why) } else { Fate::Refused(why) };
        }
        find(self.missing).map_or(Fate::Kept, Fate::Refused)
    }

    fn is_switch(&self, name: &str) -> bool {
        let fixed = self.fixed.iter().find(|(known, ..)| *known == name);
        fixed.is_some_and(|(_, same, _)| same.iter().any(|value| matches!(*value, "true" | "false")))
            || self.idle_switches.contains(&name)
    }

    /// Takes flags out that change nothing here; returns the others, and what to say of those.
    ///
    /// # Errors
    /// A flag that asks for what isn't there.
    pub(crate) fn sort_out(&self, arguments: Vec<String>) -> Result<(Vec<String>, Vec<String>)> {
        let (mut kept, mut words) = (Vec::new(), Vec::new());
        let mut rest = arguments.into_iter().peekable();
        while let Some(argument) = rest.next() {
            let Some(flag) = argument.strip_prefix("--") else {
                kept.push(argument);
                continue;
            };
            let (name, given) = match flag.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (flag, None),
            };
            let is_next = given.is_none() && !self.is_switch(name);
            let value = match (given, is_next) {
                (Some(value), _) => value,
                (None, true) => rest.peek().cloned().unwrap_or_default(),
                (None, false) => "true".to_owned(),
            };
            match self.fate(name, &value) {
                Fate::Kept => kept.push(argument),
                Fate::Refused(why) => bail!("--{name}={value}: {} doesn't have this: {why}", self.here),
                Fate::Passed(why) => {
                    if is_next {
                        rest.next();
                    }
                    words.push(format!("--{name} changes nothing here: {why}"));
                }
            }
        }
        Ok((kept, words))
    }
}
