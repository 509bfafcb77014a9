//! A list's pages as the bytes that are sent.

use api::resources::Resource;
use api::status::Status;
use apiserver_core::negotiate::{Encoding, Form, Shape};
use apiserver_core::render::{Gzip, List, Rope, View};
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::Value;

use crate::conversion::Shown;
use crate::http::GZIP_BYTES_MIN;
use crate::storage::Stored;
use crate::stretches::{Mark, Setting, Stretches};

/// Items are zipped once they take this, while the processor's cache has them. A stretch that has lost some is still worth keeping.
const STRETCH_BYTES: usize = 2 * GZIP_BYTES_MIN;

/// The answer is what [`Writer::head`] gives, then what each [`Writer::page`] did, then [`Writer::end`]; unless it is short.
pub(super) struct Writer {
    pub(super) list: List,
    form: Form,
    /// If its reader takes that.
    gzip: Option<Gzip>,
    /// Of the items that `list` holds.
    marks: Vec<Option<Mark>>,
    /// What stands behind the items, once the head is made.
    tail: Bytes,
    /// Whether it writes for another, behind what that has.
    is_fork: bool,
}

impl Writer {
    pub(super) fn new(resource: &'static Resource, view: View, is_zipped: bool) -> Self {
        let (list, gzip) = (List::new(resource, view), is_zipped.then(Gzip::default));
        Self { list, form: view.form, gzip, marks: Vec::new(), tail: Bytes::new(), is_fork: false }
    }

    /// One that writes a later page meanwhile, if this one holds nothing back.
    pub(super) fn fork(&self) -> Option<Self> {
        let (list, gzip) =
            (self.list.sequel().filter(|_| !self.is_short())?, self.gzip.as_ref().map(|_| Gzip::default()));
        Some(Self { list, form: self.form, gzip, marks: Vec::new(), tail: Bytes::new(), is_fork: true })
    }

    /// Takes what a fork wrote for its own next page.
    pub(super) fn join(&mut self, fork: &Self) {
        self.list.push_taken(fork.list.bytes());
        if let Some((own, forked)) = self.gzip.as_mut().zip(fork.gzip.as_ref()) {
            own.append(forked);
        }
    }

    /// Whether it isn't worth zipping so far. Then `list` has all its items.
    pub(super) fn is_short(&self) -> bool {
        !self.is_fork && self.list.bytes() < GZIP_BYTES_MIN
    }

    /// What is to be sent of objects, which are shown so.
    pub(super) fn page(
        &mut self,
        items: &[Stored],
        shown: Vec<Shown>,
        kept: &Mutex<Stretches>,
    ) -> Result<Rope, Status> {
        let mut marks: Vec<_> = items.iter().zip(&shown).map(|(item, shown)| self.mark(item, shown)).collect();
        let (mut page, mut next) = (Rope::default(), 0);
        for (at, (item, shown)) in items.iter().zip(shown).enumerate() {
            if at < next {
                continue;
            }
            let setting = Setting { form: self.form, is_first: !self.is_fork && self.list.bytes() == 0 };
            if let Some((zipped, count)) = marks[at].as_ref().and_then(|_| kept.lock().find(setting, &marks[at..])) {
                page.append(self.take(kept));
                self.list.push_taken(zipped.text_bytes());
                page.push(self.gzip.get_or_insert_default().more(zipped));
                next = at + count;
                continue;
            }
            match shown {
                Shown::Straight(bytes) => self.list.push_stored(&bytes, item.revision)?,
                Shown::Decoded(decoded) => self.list.push(decoded.object()?)?,
            }
            self.marks.push(marks[at].take());
            if self.list.pending() >= STRETCH_BYTES {
                page.append(self.take(kept));
            }
        }
        if !self.is_short() {
            page.append(self.take(kept));
        }
        Ok(page)
    }

    /// `None` if the item isn't zipped, or is made of more than its bytes: of the time, a definition or a webhook's answer. YAML is
    /// bounded as it is made.
    fn mark(&self, item: &Stored, shown: &Shown) -> Option<Mark> {
        let Shown::Straight(served) = shown else { return None };
        let is_repeatable = self.form.encoding != Encoding::Yaml && !matches!(self.form.shape, Shape::Table(_));
        (self.gzip.is_some() && is_repeatable).then(|| Mark::new(&item.key, item.revision, served))
    }

    /// The items that `list` holds. No stretch is kept that alone would be a short list.
    fn take(&mut self, kept: &Mutex<Stretches>) -> Rope {
        let setting = Setting { form: self.form, is_first: !self.is_fork && self.list.bytes() == self.list.pending() };
        let (text, marks) = (self.list.take(), self.marks.drain(..).collect::<Option<Box<[Mark]>>>());
        let Some(gzip) = self.gzip.as_mut().filter(|_| text.bytes() > 0) else { return text };
        let zipped = gzip.zip(text);
        if let Some(marks) = marks.filter(|_| zipped.text_bytes() >= GZIP_BYTES_MIN) {
            kept.lock().keep(setting, marks, zipped.clone());
        }
        gzip.more(zipped).into()
    }

    /// What is to be sent before all pages.
    pub(super) fn head(&mut self, metadata: Value) -> Result<Rope, Status> {
        let head;
        [head, self.tail] = self.list.frame(metadata)?;
        Ok(self.gzip.as_mut().map(|gzip| gzip.head(&head)).unwrap_or(head).into())
    }

    /// What is to be sent behind them.
    pub(super) fn end(self) -> Rope {
        self.gzip.map(|gzip| gzip.end(&self.tail)).unwrap_or(self.tail).into()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use apiserver_core::stored;
    use apiserver_core::table::Include;
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    const FORMS: [Form; 3] = [
        Form { encoding: Encoding::Json, shape: Shape::Object },
        Form { encoding: Encoding::Protobuf, shape: Shape::Object },
        Form { encoding: Encoding::Json, shape: Shape::PartialMetadata("v1") },
    ];

    /// Four make a stretch.
    fn map(name: i64, revision: i64, letter: &str) -> Stored {
        let metadata = json!({"name": format!("m{name}"), "annotations": {"a": letter.repeat(STRETCH_BYTES / 4)}});
        let value = stored::encode(&json!({"metadata": metadata}), "v1", "ConfigMap", None);
        Stored { key: format!("m{name}"), value, revision, is_stale: false }
    }

    /// A list as its reader gets it, and the pieces of its pages.
    fn listed(maps: &[Stored], (form, page): (Form, usize), kept: Option<&Mutex<Stretches>>) -> (Vec<u8>, Vec<Bytes>) {
        let resource = api::resources::find("", "v1", "configmaps").expect("a resource");
        let mut writer = Writer::new(resource, View { form, include: Include::Metadata, now: 0 }, kept.is_some());
        let nothing = Mutex::new(Stretches::new(0));
        let pages = maps.chunks(page).flat_map(|items| {
            let shown = items.iter().map(|item| Shown::Straight(item.value.clone())).collect();
            // Some pages of a zipped list are written by forks, and none of what it is held against.
            let mut fork = writer.fork().filter(|_| kept.is_some() && items[0].revision % 3 != 1);
            let page =
                fork.as_mut().unwrap_or(&mut writer).page(items, shown, kept.unwrap_or(&nothing)).expect("objects");
            fork.iter().for_each(|fork| writer.join(fork));
            page
        });
        let pieces = Vec::from_iter(pages);
        let head = writer.head(json!({})).expect("a head");
        let sent = Vec::from_iter(head.chain(pieces.clone()).chain(writer.end())).concat();
        let mut read = Vec::new();
        match kept {
            Some(_) => drop(flate2::read::GzDecoder::new(&sent[..]).read_to_end(&mut read).expect("gzip")),
            None => read = sent,
        }
        (read, pieces)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        /// Z1. Objects go, are written, and are others at the same revision.
        #[test]
        fn a_list_is_the_same_whatever_was_listed_before(
            steps in prop::collection::vec((0..3_u8, 0..12_usize, 0..FORMS.len(), prop_oneof![Just(16), 1..16_usize]), 1..9),
        ) {
            let (mut maps, kept) = (Vec::from_iter((0..12).map(|at| map(at, at / 2, "a"))), Mutex::new(Stretches::new(usize::MAX)));
            for form in FORMS {
                listed(&maps, (form, 16), Some(&kept));
            }
            for ((deed, at, form, page), revision) in steps.into_iter().zip(100..) {
                let at = at % maps.len();
                match deed {
                    0 => drop(maps.remove(at)),
                    1 => maps[at].revision = revision,
                    _ => maps[at].value = map(revision, 0, "b").value,
                }
                let asked = (FORMS[form], page);
                prop_assert!(listed(&maps, asked, Some(&kept)).0 == listed(&maps, asked, None).0);
            }
        }
    }

    /// As a list that is continued, or whose first objects have gone.
    #[test]
    fn a_list_that_begins_in_the_middle_of_another_has_no_comma_before_its_first_item() {
        let maps = Vec::from_iter((0..8).map(|at| map(at, at, "a")));
        let kept = Mutex::new(Stretches::new(usize::MAX));
        for maps in [&maps[..], &maps[4..], &maps[..]] {
            assert!(listed(maps, (FORMS[0], 4), Some(&kept)).0 == listed(maps, (FORMS[0], 4), None).0);
        }
    }

    #[test]
    fn only_the_stretch_that_has_changed_is_made_again() {
        let (mut maps, kept) =
            (Vec::from_iter((0..12).map(|at| map(at, at, "a"))), Mutex::new(Stretches::new(usize::MAX)));
        // Each page is one stretch, and so one piece.
        let before = listed(&maps, (FORMS[1], 4), Some(&kept)).1;
        maps[5] = map(5, 12, "b");
        let after = listed(&maps, (FORMS[1], 4), Some(&kept)).1;
        let shared = Vec::from_iter(before.iter().zip(&after).map(|(one, other)| one.as_ptr() == other.as_ptr()));
        assert_eq!(shared, [true, false, true]);
    }
}
