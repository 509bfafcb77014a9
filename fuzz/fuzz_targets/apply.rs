//! Server-side apply onto an object with any `managedFields`: nothing panics, and merging the same again changes nothing.
//!
//! Of a whole apply that holds only for owners who are what they say: forged ones can have an element lose its key.
#![no_main]

use api::schema::kind_type;
use apiserver_core::ownership::schema::Schema;
use apiserver_core::ownership::{Manager, Operation, Writer, apply, managers, merge_into, typed};
use fuzz::same;
use libfuzzer_sys::fuzz_target;
use serde_json::Value;

fuzz_target!(|bytes: &[u8]| {
    let mut objects = serde_json::Deserializer::from_slice(bytes).into_iter::<Value>().map_while(Result::ok);
    let (Some(mut live @ Value::Object(_)), Some(applied @ Value::Object(_))) = (objects.next(), objects.next()) else {
        return;
    };
    let schema = Schema::of_type(kind_type("", "v1", "Pod"));
    if typed::objection(schema, &applied).is_some() {
        return;
    }
    let mut owners = managers::read(&live);
    apiserver_core::meta::unset(&mut live, "managedFields");
    let manager =
        Manager { operation: Operation::Apply, name: "a".into(), api_version: "v1".into(), subresource: String::new() };
    let writer = Writer { manager: &manager, now: "2027-01-15T08:00:00Z" };
    if let Err(conflicts) = apply(schema, &live, &applied, &mut owners.clone(), writer, false) {
        let _ = conflicts.to_status();
    }
    apply(schema, &live, &applied, &mut owners, writer, true).expect("it is forced");
    merge_into(schema, &mut live, &applied);
    let once = live.clone();
    merge_into(schema, &mut live, &applied);
    same(&live, &once, "merged twice");
});
