//! Every kind, with parts of other objects grafted on.
//!
//! Problem. [`variations`] changes one field at a time, and none that its object lacks. Many rules are about two.
//! Idea.    The corpus is its own stock: a field takes what a field of that name and type has in any of its objects, or goes. Two or
//!          three do so at once, mostly side by side.
//!
//! The dice always fall alike, so the cases stay the same. `KEELSON_SEED=ANY` with `KEELSON_RECORD` asks others.

use std::collections::BTreeMap;

use api::schema::{Element, Shape, TypeId, kind_type};
use serde_json::Value;

use super::answer::WORDS;
use super::dice::Dice;
use super::variations::{self, Subject};
use super::{Answers, Server};

/// An object has a case for so many bytes of its JSON.
const BYTES_A_CASE: usize = 16;
/// Of a value, in the name of a case.
const LETTERS_MAX: usize = 60;
/// Stands in the name of each case.
const SIGN: &str = " ← ";

/// What the fields of each type have anywhere in the corpus.
pub(super) type Stock = BTreeMap<TypeId, BTreeMap<String, Vec<Value>>>;

/// A field of the part at a pointer, and what it becomes; null: it goes.
pub(super) type Graft<'a> = (String, &'a str, &'a Value);

/// What a server says to every case, but for the words.
pub(super) async fn answers(server: &Server) -> Answers {
    let stock = stock();
    // The cases depend on the subject alone: `object` is what a server has made of that.
    let changes = |subject: &Subject, object: &Value| {
        cases(&stock, subject, &[], &mut Dice::of(&subject.name)).iter().map(|case| grafted(object, case)).collect()
    };
    let mut answers = variations::answers_to(server, changes).await;
    answers.retain(|case, _| case.contains(SIGN));
    answers.values_mut().for_each(|facts| facts.retain(|fact| !fact.starts_with(WORDS)));
    answers
}

pub(super) fn stock() -> Stock {
    let mut stock = Stock::new();
    for subject in variations::subjects() {
        for (_, ty, part) in parts_of(&subject) {
            for (name, value) in part.as_object().into_iter().flatten() {
                let known = stock.entry(ty).or_default().entry(name.clone()).or_insert_with(|| vec![Value::Null]);
                known.extend((!known.contains(value)).then(|| value.clone()));
            }
        }
    }
    stock
}

/// The larger a subject, the more. Of its own metadata only the fields that are named take part.
pub(super) fn cases<'a>(
    stock: &'a Stock,
    subject: &Subject,
    of_metadata: &[&str],
    dice: &mut Dice,
) -> Vec<Vec<Graft<'a>>> {
    let parts = parts_of(subject);
    let fields =
        parts.iter().flat_map(|(place, ty, _)| stock.get(ty).into_iter().flatten().map(move |field| (place, field)));
    let is_identity = |place: &str, name: &str| {
        place.starts_with("/metadata") && !of_metadata.contains(&name)
            || place.is_empty() && ["apiVersion", "kind", "metadata"].contains(&name)
    };
    let fields = Vec::from_iter(fields.filter(|(place, (name, _))| !is_identity(place, name)));
    let case = |_| {
        let first = *dice.pick(&fields)?;
        let beside =
            Vec::from_iter(fields.iter().filter(|field| field.0 == first.0 && field.1.0 != first.1.0).copied());
        let (second, third) = (dice.pick(&beside).copied(), dice.pick(&fields).copied().filter(|_| dice.roll(3) == 0));
        let chosen = [first].into_iter().chain(second).chain(third);
        Some(chosen.map(|(place, (name, values))| (place.clone(), &**name, &values[dice.roll(values.len())])).collect())
    };
    (0..subject.object.to_string().len() / BYTES_A_CASE).filter_map(case).collect()
}

/// The name of a case, and what it makes of an object.
pub(super) fn grafted(object: &Value, grafts: &[Graft<'_>]) -> (String, Value) {
    let (mut names, mut changed) = (Vec::new(), object.clone());
    for &(ref place, name, value) in grafts {
        // Values may begin alike.
        let text = value.to_string();
        let mark =
            if text.len() > LETTERS_MAX { format!("…{:x}", crc32fast::hash(text.as_bytes())) } else { String::new() };
        names.push(format!("{place}/{name}{SIGN}{text:.LETTERS_MAX$}{mark}"));
        // The one before may have taken its place away.
        let Some(Value::Object(part)) = changed.pointer_mut(place) else { continue };
        drop(if value.is_null() { part.remove(name) } else { part.insert(name.to_owned(), value.clone()) });
    }
    (names.join(", "), changed)
}

/// All that has a type of its own, each with its pointer.
fn parts_of(subject: &Subject) -> Vec<(String, TypeId, &Value)> {
    let resource = subject.resource;
    let ty = kind_type(resource.group, resource.version, resource.kind).expect("a type");
    let (mut all, mut next) = (vec![(String::new(), ty, &subject.object)], 0);
    while let Some((place, ty, part)) = all.get(next).cloned() {
        for (name, value) in part.as_object().into_iter().flatten() {
            match (ty.field(name).map(|field| field.shape), value) {
                (Some(Shape::One(Element::Ref(inner))), _) => all.push((format!("{place}/{name}"), inner, value)),
                (Some(Shape::List(Element::Ref(inner))), Value::Array(list)) => {
                    all.extend(list.iter().enumerate().map(|(at, one)| (format!("{place}/{name}/{at}"), inner, one)));
                }
                _ => {}
            }
        }
        next += 1;
    }
    all
}
