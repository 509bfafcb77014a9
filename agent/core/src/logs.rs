//! A container's log as a runtime writes it.
//!
//! A line is `TIME STREAM TAG TEXT`; tag `P` says that its text is part of a longer one, which the next goes on with.
//! Source: CRI `api.proto` (log format), kubelet `kuberuntime/logs/logs.go`.

/// One line of a log file: a line of the container's, or a part of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Line<'a> {
    /// When it was written.
    pub time: &'a str,
    /// What was written, without its end.
    pub text: &'a [u8],
    /// More of it follows in the next.
    pub partial: bool,
}

impl Line<'_> {
    /// Its time with nine decimals, as kubelet shows it so that lines sort and cut; runtimes leave out the zeros at the end.
    #[must_use]
    pub fn padded_time(&self) -> String {
        let Some((seconds, rest)) = self.time.split_at_checked("2026-01-01T00:00:00".len()) else {
            return self.time.to_owned();
        };
        let rest = rest.strip_prefix('.').unwrap_or(rest);
        let (decimals, zone) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
        format!("{seconds}.{decimals:0<9}{zone}")
    }
}

/// Reads a line of a log file; `None` if it is none.
#[must_use]
pub fn parse(line: &[u8]) -> Option<Line<'_>> {
    let mut fields = line.splitn(4, |b| *b == b' ');
    let time = std::str::from_utf8(fields.next()?).ok()?;
    let _stream = fields.next()?;
    let tag = fields.next()?;
    Some(Line { time, text: fields.next().unwrap_or_default(), partial: tag == b"P" })
}

/// What stands for the termination message of a container that failed and left none: of these lines of its log the last 80, and
/// of those the last 2 KiB. Source: kubelet `MaxContainerTerminationMessageLogLines`, `…LogLength`.
#[must_use]
pub fn last_words<'a>(lines: impl Iterator<Item = &'a [u8]>) -> String {
    let (lines, mut words): (Vec<Line<'_>>, _) = (lines.filter_map(parse).collect(), Vec::new());
    for line in lines.iter().skip(lines.len().saturating_sub(80)) {
        words.extend(line.text.iter().copied().chain((!line.partial).then_some(b'\n')));
    }
    String::from_utf8_lossy(&words.split_off(words.len().saturating_sub(2048))).into_owned()
}

/// Finds where the last lines that a container wrote begin, each with all its parts.
#[derive(Debug)]
pub struct Tail {
    wanted: usize,
    /// Lines of the container's whose ends were met; the last may be unfinished.
    met: usize,
}

impl Tail {
    /// Of so many lines.
    #[must_use]
    pub fn new(wanted: usize) -> Self {
        Self { wanted, met: 0 }
    }

    /// Takes the file's lines from the last one backwards, and says whether the tail reaches so far. What is none is passed over.
    pub fn has(&mut self, line: &[u8]) -> bool {
        self.met += usize::from(parse(line).is_some_and(|line| !line.partial || self.met == 0));
        self.met <= self.wanted
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use seeded_bugs::assert_noticed;

    #[test]
    fn lines_are_read_as_the_runtime_writes_them() {
        let line = parse(b"2026-01-01T00:00:00.5Z stdout P a b").expect("a line");
        assert_eq!((line.time, line.text, line.partial), ("2026-01-01T00:00:00.5Z", &b"a b"[..], true));
        let empty = parse(b"2026-01-01T00:00:00.5Z stderr F ").expect("a line");
        assert_eq!((empty.text, empty.partial), (&b""[..], false));
        assert!(parse(b"garbage").is_none());
    }

    fn last(wanted: usize, lines: &[&str]) -> Vec<String> {
        let mut tail = Tail::new(wanted);
        let count = lines.iter().rev().take_while(|line| tail.has(line.as_bytes())).count();
        lines[lines.len() - count..].iter().map(ToString::to_string).collect()
    }

    #[test]
    fn times_are_shown_with_nine_decimals() {
        let shown =
            |end: &str| Line { time: &format!("2026-01-01T00:00:00{end}"), text: b"", partial: false }.padded_time();
        let expected = [".120000000Z", ".000000000+01:00"].map(|end| format!("2026-01-01T00:00:00{end}"));
        assert_eq!([".12Z", "+01:00"].map(shown), expected);
    }

    #[test]
    fn a_line_in_parts_is_one_line() {
        let lines = ["t out P a", "t out F b", "t out P c", "t out F d", "t out P e", "t out F f"];
        assert_eq!(last(1, &lines), lines[4..]);
        assert_eq!(last(2, &lines), lines[2..]);
        assert_eq!(last(3, &lines), lines);
        assert_eq!(last(1, &lines[..5]), lines[4..5], "one that goes on");
        assert_eq!(last(0, &lines), [""; 0]);
    }

    fn lines() -> impl Strategy<Value = Vec<Vec<u8>>> {
        let line = prop_oneof![
            4 => "t out [PF] [a-c]{0,2}".prop_map(String::into_bytes),
            1 => prop::collection::vec(any::<u8>(), 0..12),
        ];
        prop::collection::vec(line, 0..20)
    }

    /// What putting lines together may get wrong.
    #[derive(Debug, Clone, Copy, PartialEq)]
    enum Bug {
        /// A part is a line.
        PartsAreLines,
        /// What is none ends a line that goes on.
        NoneEndsALine,
    }

    /// All lines, put together from the beginning.
    fn whole(lines: &[Vec<u8>], bug: Option<Bug>) -> Vec<Vec<Vec<u8>>> {
        let mut all: Vec<Vec<Vec<u8>>> = Vec::new();
        let mut goes_on = false;
        for line in lines {
            let Some(read) = parse(line) else {
                goes_on &= bug != Some(Bug::NoneEndsALine);
                continue;
            };
            if !goes_on {
                all.push(Vec::new());
            }
            goes_on = read.partial && bug != Some(Bug::PartsAreLines);
            all.last_mut().expect("one is begun").push(line.clone());
        }
        all
    }

    fn is_the_last_of_all((lines, wanted): (Vec<Vec<u8>>, usize), bug: Option<Bug>) -> Result<(), TestCaseError> {
        for (line, read) in lines.iter().filter_map(|line| Some((line, parse(line)?))) {
            prop_assert!(line.ends_with(read.text) && line.starts_with(read.time.as_bytes()));
        }
        let mut all = whole(&lines, bug);
        let mut tail = Tail::new(wanted);
        let count = lines.iter().rev().take_while(|line| tail.has(line)).count();
        let last = lines[lines.len() - count..].iter().filter(|line| parse(line).is_some()).cloned();
        let expected = all.split_off(all.len().saturating_sub(wanted)).concat();
        prop_assert_eq!(last.collect::<Vec<_>>(), expected);
        Ok(())
    }

    proptest! {
        /// Against all lines, put together from the beginning.
        #[test]
        fn a_tail_is_the_last_of_all_lines(case in (lines(), 0_usize..6)) {
            is_the_last_of_all(case, None)?;
        }
    }

    /// Lines that begin or end elsewhere are found.
    #[test]
    fn a_wrong_line_is_noticed() {
        assert_noticed(&[Bug::PartsAreLines, Bug::NoneEndsALine], &(lines(), 0_usize..6), is_the_last_of_all);
    }
}
