//! Server-side apply onto an object with any `managedFields`: nothing panics, and applying the same again changes nothing.
#![no_main]

use api::schema::kind_type;
use apiserver_core::ownership::schema::Schema;
use apiserver_core::ownership::{Manager, Operation, Writer, apply, managers, twice};
use fuzz::same;
use libfuzzer_sys::fuzz_target;
use serde_json::Value;

fuzz_target!(|bytes: &[u8]| {
    let mut objects = serde_json::Deserializer::from_slice(bytes).into_iter::<Value>().map_while(Result::ok);
    let (Some(mut live @ Value::Object(_)), Some(applied @ Value::Object(_))) = (objects.next(), objects.next()) else {
        return;
    };
    let schema = Schema::of_type(kind_type("", "v1", "Pod"));
    if twice::objection(schema, &applied).is_some() {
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
    let once = apply(schema, &live, &applied, &mut owners, writer, true).expect("it is forced");
    let mut after = owners.clone();
    let again = apply(schema, &once, &applied, &mut after, writer, false).expect("it is its own");
    same(&(again, after), &(once, owners), "applied twice");
});
