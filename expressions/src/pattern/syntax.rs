//! Go's syntax of regular expressions, put into Rust's.
//!
//! Problem. Each takes for letters what the other gives a meaning (`{a}`, `[a&&b]`, `\<`), and Rust takes much that Go refuses (`a++`,
//!          `\u0041`, `a{1001}`): a definition with such a pattern would work here and on no other cluster.
//! Idea.    One pass reads as Go does and refuses in its words. What it writes has only signs that mean the same in both.
//! Source: `regexp/syntax`, with the flags `Perl`.

use regex_automata::util::syntax::parse;

/// Of one repetition, and of those within each other together.
const TIMES_MAX: usize = 1000;
const POSIX: &str = "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";
/// Stands for halves of surrogate pairs, which no text has.
const NOTHING: &str = "[a&&b]";

const BAD_ESCAPE: &str = "invalid escape sequence";
const BAD_RANGE: &str = "invalid character class range";
const BAD_COUNT: &str = "invalid repeat count";

/// A pattern in Rust's syntax.
#[derive(Default)]
pub(super) struct Translation {
    pub(super) text: String,
    /// Whether any part of it does.
    pub(super) ignores_case: bool,
    /// Those that may have letters beyond ASCII.
    pub(super) wide_classes: usize,
}

/// A group that is open, or the whole pattern.
#[derive(Default)]
struct Group {
    /// How often the innermost part of what was read last is repeated; `None` if nothing is there to repeat.
    last: Option<usize>,
    /// The most of that so far.
    most: usize,
}

#[derive(Default)]
struct Reader<'a> {
    whole: &'a str,
    rest: &'a str,
    made: Translation,
    group: Group,
    outer: Vec<Group>,
    /// Written before whatever comes next, unless that repeats what stands before them.
    flags: String,
    /// What follows the last `:]`: to look for one from each `[:` would take the square of the length.
    nameless: &'a str,
}

/// Reads a pattern.
///
/// # Errors
/// Why it is none.
pub(super) fn translate(pattern: &str) -> Result<Translation, String> {
    let nameless = pattern.rsplit(":]").next().unwrap_or(pattern);
    let mut reader = Reader { whole: pattern, rest: pattern, nameless, ..Reader::default() };
    let mut repeated = None;
    while !reader.rest.is_empty() {
        let start = reader.rest;
        let Some(times) = reader.times()? else {
            repeated = None;
            reader.part()?;
            continue;
        };
        let is_lazy = reader.takes("?");
        if let Some(before) = repeated.replace(start) {
            return Err(reader.fault("invalid nested repetition operator", before));
        }
        reader.repeat(times, is_lazy).map_err(|why| reader.fault(why, start))?;
    }
    if reader.outer.is_empty() { Ok(reader.made) } else { Err(fault("missing closing )", pattern)) }
}

fn fault(why: &str, text: &str) -> String {
    format!("error parsing regexp: {why}: `{text:.1024}`")
}

impl<'a> Reader<'a> {
    /// A fault of all that was read from `start` on.
    fn fault(&self, why: &str, start: &str) -> String {
        fault(why, &start[..start.len() - self.rest.len()])
    }

    fn takes(&mut self, sign: &str) -> bool {
        self.rest.strip_prefix(sign).map(|rest| self.rest = rest).is_some()
    }

    fn next(&mut self) -> Option<char> {
        self.rest.chars().next().inspect(|first| self.rest = &self.rest[first.len_utf8()..])
    }

    fn write(&mut self, text: &str) {
        self.made.text.extend(self.flags.drain(..).chain(text.chars()));
    }

    /// Writes what may be repeated, and has a part that is repeated so many times already.
    fn atom(&mut self, text: &str, times: usize) {
        self.write(text);
        self.group.end_atom(Some(times));
    }

    /// The least and the most, if a repetition comes next. Braces around anything else are letters.
    fn times(&mut self) -> Result<Option<(usize, Option<usize>)>, String> {
        let start = self.rest;
        let signs = [("*", (0, None)), ("+", (1, None)), ("?", (0, Some(1)))];
        if let Some((_, times)) = signs.into_iter().find(|(sign, _)| self.takes(sign)) {
            return Ok(Some(times));
        }
        let Some((least, most, rest)) = start.strip_prefix('{').and_then(counts) else { return Ok(None) };
        self.rest = rest;
        let is_valid = [least, most.unwrap_or(least), TIMES_MAX].is_sorted();
        if is_valid { Ok(Some((least, most))) } else { Err(self.fault(BAD_COUNT, start)) }
    }

    fn repeat(&mut self, (least, most): (usize, Option<usize>), is_lazy: bool) -> Result<(), &'static str> {
        let times = self.group.last.as_mut().ok_or("missing argument to repetition operator")?;
        *times = (*times * most.unwrap_or(least.max(1))).max(1);
        let most = most.map_or_else(String::new, |most| most.to_string());
        self.made.text += &format!("{{{least},{most}}}{}", if is_lazy { "?" } else { "" });
        if *times <= TIMES_MAX { Ok(()) } else { Err(BAD_COUNT) }
    }

    /// Reads anything but a repetition.
    fn part(&mut self) -> Result<(), String> {
        let start = self.rest;
        if self.takes("(") {
            return self.open(start);
        }
        if self.takes(")") {
            self.group.end_atom(None);
            let outer = self.outer.pop().ok_or_else(|| fault("unexpected )", self.whole))?;
            let inner = std::mem::replace(&mut self.group, outer);
            self.atom(")", inner.most.max(1));
        } else if self.takes("|") {
            self.write("|");
            self.group.end_atom(None);
        } else if self.takes(r"\Q") {
            let letters;
            (letters, self.rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            letters.chars().for_each(|one| self.atom(&letter(one.into()), 1));
        } else {
            let text = self.single()?;
            self.atom(&text, 1);
        }
        Ok(())
    }

    /// What matches one letter, or a place between two.
    fn single(&mut self) -> Result<String, String> {
        let start = self.rest;
        if let Some(sign) = ["^", "$", ".", r"\A", r"\z"].into_iter().find(|sign| self.takes(sign)) {
            Ok(sign.to_owned())
        } else if let Some(edge) = [r"\b", r"\B"].into_iter().find(|edge| self.takes(edge)) {
            Ok(format!("(?-u:{edge})"))
        } else if self.takes("[") {
            self.class(start)
        } else {
            self.set()?.map_or_else(|| self.code().map(letter), Ok)
        }
    }

    /// What follows a parenthesis: a group, or flags for the rest of this one.
    fn open(&mut self, start: &'a str) -> Result<(), String> {
        let mut flags = String::new();
        if start.len() > "(?P<".len() && self.takes("?P<") || start.len() > "(?<".len() && self.takes("?<") {
            // Go lets groups share a name, and nobody asks for one.
            let (name, rest) = self.rest.split_once('>').unwrap_or(("", ""));
            self.rest = rest;
            if name.is_empty() || !name.chars().all(|one| one.is_ascii_alphanumeric() || one == '_') {
                return Err(self.fault("invalid named capture", start));
            }
        } else if self.takes("?") {
            let end;
            (flags, end) = self.modes().ok_or_else(|| self.fault("invalid or unsupported Perl syntax", start))?;
            if end == ')' {
                self.flags.extend((!flags.is_empty()).then(|| format!("(?{flags})")));
                return Ok(());
            }
        }
        self.write(&format!("(?{flags}:"));
        self.outer.push(std::mem::take(&mut self.group));
        Ok(())
    }

    /// Flags such as `is-m`, each once, and the sign that ends them.
    fn modes(&mut self) -> Option<(String, char)> {
        let (mut on, mut off) = (String::new(), None::<String>);
        loop {
            match self.next()? {
                flag @ ('i' | 'm' | 's' | 'U') => {
                    on.retain(|known| known != flag);
                    let flags = off.as_mut().unwrap_or(&mut on);
                    flags.extend((!flags.contains(flag)).then_some(flag));
                }
                '-' if off.is_none() => off = Some("-".to_owned()),
                end @ (':' | ')') if off.as_deref() != Some("-") => {
                    self.made.ignores_case |= on.contains('i');
                    return Some((on + &off.unwrap_or_default(), end));
                }
                _ => return None,
            }
        }
    }

    /// What follows a bracket. One that closes is a letter if it comes first.
    fn class(&mut self, start: &str) -> Result<String, String> {
        let (opening, before) = (if self.takes("^") { "[^" } else { "[" }, self.made.wide_classes);
        let (mut members, mut highest) = (String::new(), 0);
        while members.is_empty() || !self.takes("]") {
            if let Some(set) = self.posix()?.map_or_else(|| self.set(), |set| Ok(Some(set)))? {
                members += &set;
                continue;
            }
            let range = self.rest;
            let member = |reader: &mut Self| match reader.rest {
                "" => Err(fault("missing closing ]", start)),
                _ => reader.code(),
            };
            let low = member(self)?;
            let is_range = self.rest.len() > 1 && !self.rest.starts_with("-]") && self.takes("-");
            let high = if is_range { member(self)? } else { low };
            if high < low {
                return Err(self.fault(BAD_RANGE, range));
            }
            members += &between(low, high);
            highest = highest.max(high);
        }
        self.made.wide_classes = self.made.wide_classes.max(before + usize::from(highest > 0x7f));
        Ok(format!("{opening}{members}]"))
    }

    /// Such as `[:^alpha:]`, if that comes next.
    fn posix(&mut self) -> Result<Option<String>, String> {
        let start = self.rest;
        let named = start.strip_prefix("[:").filter(|named| named.len() > self.nameless.len());
        let Some((name, rest)) = named.and_then(|named| named.split_once(":]")) else { return Ok(None) };
        self.rest = rest;
        self.made.wide_classes += usize::from(name.starts_with('^'));
        let is_known = POSIX.split(' ').any(|known| known == name.strip_prefix('^').unwrap_or(name));
        if is_known { Ok(Some(format!("[:{name}:]"))) } else { Err(self.fault(BAD_RANGE, start)) }
    }

    /// Such as `\d` or `\pL`, if that comes next. The former are of ASCII alone.
    fn set(&mut self) -> Result<Option<String>, String> {
        let start = self.rest;
        let [b'\\', kind, ..] = start.as_bytes() else { return Ok(None) };
        let members = match kind.to_ascii_lowercase() {
            b'd' => Some("0-9"),
            b's' => Some(r"\t\n\f\r "),
            b'w' => Some("[:word:]"),
            b'p' => None,
            _ => return Ok(None),
        };
        self.rest = &start[2..];
        let is_negated = kind.is_ascii_uppercase();
        self.made.wide_classes += usize::from(is_negated || members.is_none());
        if let Some(members) = members {
            return Ok(Some(format!("[{}{members}]", if is_negated { "^" } else { "" })));
        }
        let (property, has_caret) = self.property().ok_or_else(|| self.fault(BAD_RANGE, start))?;
        Ok(Some(format!(r"\{}{{{property}}}", if is_negated == has_caret { 'p' } else { 'P' })))
    }

    /// What follows `\p`: a category or a script, and whether it is negated. Rust has other properties too.
    fn property(&mut self) -> Option<(String, bool)> {
        let start = self.rest;
        let name = if self.next()? == '{' {
            let (name, rest) = self.rest.split_once('}').unzip();
            self.rest = rest.unwrap_or("");
            name?
        } else {
            &start[..start.len() - self.rest.len()]
        };
        let (name, is_negated) = name.strip_prefix('^').map_or((name, false), |name| (name, true));
        let is_plain = name.chars().all(|one| one.is_ascii_alphabetic() || "_- ".contains(one));
        let mut properties = ["gc", "sc"].into_iter().map(|property| format!("{property}={name}"));
        Some((properties.find(|property| is_plain && parse(&format!(r"\p{{{property}}}")).is_ok())?, is_negated))
    }

    /// A letter, as itself or escaped.
    fn code(&mut self) -> Result<u32, String> {
        let start = self.rest;
        let code = match (self.takes(r"\"), self.next()) {
            (_, None) => return Err(fault("trailing backslash at end of expression", "")),
            (false, Some(letter)) => Some(letter.into()),
            (true, Some('x')) => self.hexadecimal(),
            // One digit alone would refer to a group.
            (true, Some(first @ '0'..='7')) if first == '0' || self.rest.starts_with(|next: char| next.is_digit(8)) => {
                let digits = start[1..].chars().take(3).map_while(|digit| digit.to_digit(8));
                self.rest = &start[1 + digits.clone().count()..];
                digits.reduce(|code, digit| code * 8 + digit)
            }
            (true, Some(sign)) if sign.is_ascii() && !sign.is_ascii_alphanumeric() => Some(sign.into()),
            (true, Some(name)) => "abtnvfr".find(name).filter(|_| name != 'b').map(|at| 7 + at as u32),
        };
        code.ok_or_else(|| self.fault(BAD_ESCAPE, start))
    }

    /// Two digits, or any number of them in braces.
    fn hexadecimal(&mut self) -> Option<u32> {
        if !self.takes("{") {
            let (high, low) = (self.next()?, self.next()?);
            return Some(high.to_digit(16)? * 16 + low.to_digit(16)?);
        }
        let mut code = self.next()?.to_digit(16)?;
        while !self.takes("}") {
            code = Some(code * 16 + self.next()?.to_digit(16)?).filter(|code| *code <= char::MAX.into())?;
        }
        Some(code)
    }
}

impl Group {
    fn end_atom(&mut self, next: Option<usize>) {
        self.most = self.most.max(std::mem::replace(&mut self.last, next).unwrap_or(0));
    }
}

/// Of `2}`, `2,}` or `2,5}`: the least, the most, and what follows.
fn counts(text: &str) -> Option<(usize, Option<usize>, &str)> {
    let rest = text.trim_start_matches(|one: char| one.is_ascii_digit() || one == ',');
    let count = |digits: &str| {
        let is_number = digits == "0" || digits.starts_with(|first| first != '0') && !digits.contains(',');
        is_number.then(|| digits.parse().unwrap_or(usize::MAX))
    };
    let counts = &text[..text.len() - rest.len()];
    let (least, most) = counts.split_once(',').unwrap_or((counts, counts));
    Some((count(least)?, if most.is_empty() { None } else { Some(count(most)?) }, rest.strip_prefix('}')?))
}

/// What matches a character and nothing else.
fn letter(code: u32) -> String {
    match char::from_u32(code) {
        Some(plain) if plain.is_alphanumeric() => plain.to_string(),
        Some(_) => format!(r"\x{{{code:x}}}"),
        None => NOTHING.to_owned(),
    }
}

/// The same for a range, within a class.
fn between(low: u32, high: u32) -> String {
    let or = |code, instead| char::from_u32(code).map_or(instead, u32::from);
    match (or(low, 0xe000), or(high, 0xd7ff)) {
        (low, high) if low > high => NOTHING.to_owned(),
        (low, high) if low == high => letter(low),
        (low, high) => format!("{}-{}", letter(low), letter(high)),
    }
}
