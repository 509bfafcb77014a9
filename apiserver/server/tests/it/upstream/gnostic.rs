//! OpenAPI in protobuf: of the JSON that kube-apiserver serves, the same is made here as there.

use std::fs::File;

use apiserver_core::openapi::gnostic;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

use super::{Kubernetes, Server, folder};
use crate::cluster::Cluster;

/// It has all that a definition may say.
const DEFINITION: &str = "
metadata: {name: boats.sea.example}
spec:
  group: sea.example
  scope: Namespaced
  names: {plural: boats, kind: Boat}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        required: [sails]
        x-kubernetes-validations: [{rule: self.sails > 0}]
        properties:
          sails: {type: integer, format: int32, default: 2, minimum: -1, maximum: 9, multipleOf: 2, title: Sails, example: 4}
          depth: {type: number, minimum: 0.5, exclusiveMinimum: true, maximum: 7.5, exclusiveMaximum: true}
          flag: {type: string, default: red, enum: [red, blue], pattern: '^[a-z]+$', minLength: 1, maxLength: 9}
          afloat: {type: boolean, default: false, nullable: true, externalDocs: {description: Why, url: 'https://sea.example'}}
          crew: {type: array, default: [ann], minItems: 1, maxItems: 5, x-kubernetes-list-type: set, items: {type: string}}
          marks: {type: object, minProperties: 1, maxProperties: 3, additionalProperties: {type: string}}
          cargo: {type: object, additionalProperties: true}
          berth: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}]}
          rig:
            type: object
            properties: {a: {type: string}, b: {type: string}}
            oneOf: [{required: [a]}, {required: [b]}]
            allOf: [{not: {required: [a, b]}}]
";

const PATHS: [&str; 2] = ["/openapi/v2", "/openapi/v3/apis/sea.example/v1"];

/// A field's number, its wire type, and its bytes.
type Field<'a> = (u64, u64, &'a [u8]);

#[test]
fn protobuf_is_made_alike_of_the_same_documents() {
    let file = folder().join("answers/gnostic.json.gz");
    if let Some(programs) = std::env::var_os("KEELSON_RECORD") {
        let cluster = Cluster::start();
        let kubernetes = Kubernetes::start(programs.as_ref(), cluster.dir.path(), &[], "");
        let theirs = cluster.runtime.block_on(async { documents(&kubernetes.server(&cluster).await).await });
        let zipped = GzEncoder::new(File::create(&file).expect("writable"), Compression::best());
        serde_json::to_writer(zipped, &theirs).expect("writable");
    }
    let recorded: Value = serde_json::from_reader(GzDecoder::new(File::open(file).expect("recorded"))).expect("JSON");
    for (path, encode) in PATHS.into_iter().zip([gnostic::v2, gnostic::v3]) {
        let theirs = STANDARD.decode(recorded[path]["protobuf"].as_str().expect(path)).expect("base64");
        assert!(memchr::memmem::find(&theirs, b"^[a-z]+$").is_some(), "{path} was asked for too early");
        assert_alike(&theirs, &encode(&recorded[path]["json"]), path);
    }
}

/// Both forms, by their paths.
async fn documents(server: &Server) -> Value {
    let definition = serde_norway::from_str(DEFINITION).expect("YAML");
    let made = server.json("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await;
    assert_eq!(made.code, 201, "{}", made.body);
    server.settle().await;
    server.settle().await;
    let mut all = json!({});
    for (path, version) in PATHS.into_iter().zip([2, 3]) {
        let mut json: Value = serde_json::from_slice(&server.bytes(path, "application/json").await).expect(path);
        let accept = format!("application/com.github.proto-openapi.spec.v{version}@v1.0+protobuf");
        let mut protobuf = server.bytes(path, &accept).await;
        if version == 2 {
            assert_alike(&protobuf, &gnostic::v2(&json), "all of version 2");
            protobuf = of_boats(&mut json, &protobuf);
        }
        all[path] = json!({"json": json, "protobuf": STANDARD.encode(protobuf)});
    }
    all
}

/// Leaves other paths and definitions out of both forms of version 2, which has megabytes.
fn of_boats(json: &mut Value, protobuf: &[u8]) -> Vec<u8> {
    let is_kept = |name: &[u8]| memchr::memmem::find(&name.to_ascii_lowercase(), b"boat").is_some();
    for part in ["paths", "definitions"] {
        json[part].as_object_mut().expect(part).retain(|name, _| is_kept(name.as_bytes()));
    }
    let mut out = Vec::new();
    for (number, _, bytes) in fields(protobuf).expect("a document") {
        let mut bytes = bytes.to_vec();
        if matches!(number, 8 | 9) {
            let all = std::mem::take(&mut bytes);
            let named = fields(&all).expect("named parts").into_iter();
            named.filter(|(_, _, named)| is_kept(fields(named).expect("a name")[0].2)).for_each(
                |(number, _, named)| prost::encoding::bytes::encode(number as u32, &named.to_vec(), &mut bytes),
            );
        }
        prost::encoding::bytes::encode(number as u32, &bytes, &mut out);
    }
    out
}

/// The fields of what may be a message. Zeros are as good as absent.
fn fields(mut bytes: &[u8]) -> Option<Vec<Field<'_>>> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let key = prost::encoding::decode_varint(&mut bytes).ok()?;
        let length = match key & 7 {
            0 => 1 + bytes.iter().position(|byte| *byte < 0x80)?,
            1 => 8,
            2 => prost::encoding::decode_varint(&mut bytes).ok()? as usize,
            _ => return None,
        };
        let value = bytes.split_off(..length)?;
        if key & 7 == 2 || value.iter().any(|byte| *byte != 0) {
            all.push((key >> 3, key & 7, value));
        }
    }
    Some(all)
}

/// The same bytes, or messages of fields that are alike, or YAML that means the same.
fn assert_alike(theirs: &[u8], ours: &[u8], place: &str) {
    let yaml = |bytes: &[u8]| serde_norway::from_slice::<Value>(bytes).ok();
    if theirs == ours || theirs.ends_with(b"\n") && yaml(theirs).is_some_and(|theirs| Some(theirs) == yaml(ours)) {
        return;
    }
    let Some((theirs, ours)) = fields(theirs).zip(fields(ours)) else {
        panic!("{place}: {:?} there, {:?} here", String::from_utf8_lossy(theirs), String::from_utf8_lossy(ours));
    };
    let keys = |all: &[Field<'_>]| Vec::from_iter(all.iter().map(|(number, wire_type, _)| (*number, *wire_type)));
    assert_eq!(keys(&theirs), keys(&ours), "{place}");
    for (at, ((number, wire_type, theirs), (.., ours))) in theirs.into_iter().zip(ours).enumerate() {
        let place = format!("{place} {number}[{at}]");
        if wire_type == 2 { assert_alike(theirs, ours, &place) } else { assert_eq!(theirs, ours, "{place}") }
    }
}
