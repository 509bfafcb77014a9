//! The messages of version 2. Source: gnostic `openapiv2/OpenAPIv2.proto`.

use serde_json::Value;

use super::Form::{By, Double, Flag, Integer, Of, Text};
use super::Part::{Each, Extensions, Member, Named, Whole};
use super::{ANY, EXTERNAL_DOCS, Message};

pub(super) const DOCUMENT: Message = &[
    (1, Member("swagger"), Text),
    (2, Member("info"), Of(&[(1, Member("title"), Text), (2, Member("version"), Text)])),
    (8, Member("paths"), Of(&[(2, Named, Of(PATH_ITEM))])),
    (9, Member("definitions"), Of(&[(1, Named, By(schema))])),
    (10, Member("parameters"), Of(&[(1, Named, By(parameter))])),
    (12, Each("security"), Of(&[(1, Named, Of(&[]))])),
    (13, Member("securityDefinitions"), Of(&[(1, Named, Of(&[(2, Whole, Of(API_KEY))]))])),
];

const API_KEY: Message =
    &[(1, Member("type"), Text), (2, Member("name"), Text), (3, Member("in"), Text), (4, Member("description"), Text)];

const PATH_ITEM: Message = &[
    (2, Member("get"), Of(OPERATION)),
    (3, Member("put"), Of(OPERATION)),
    (4, Member("post"), Of(OPERATION)),
    (5, Member("delete"), Of(OPERATION)),
    (6, Member("options"), Of(OPERATION)),
    (7, Member("head"), Of(OPERATION)),
    (8, Member("patch"), Of(OPERATION)),
    (9, Each("parameters"), By(parameter_or_reference)),
];

const OPERATION: Message = &[
    (1, Each("tags"), Text),
    (3, Member("description"), Text),
    (5, Member("operationId"), Text),
    (6, Each("produces"), Text),
    (7, Each("consumes"), Text),
    (8, Each("parameters"), By(parameter_or_reference)),
    (9, Member("responses"), Of(&[(1, Named, Of(&[(1, Whole, Of(RESPONSE))]))])),
    (10, Each("schemes"), Text),
    (13, Extensions, ANY),
];

const RESPONSE: Message = &[(1, Member("description"), Text), (2, Member("schema"), Of(&[(1, Whole, By(schema))]))];

fn parameter_or_reference(value: &Value) -> Message {
    match value.get("$ref") {
        None => &[(1, Whole, By(parameter))],
        Some(_) => &[(2, Whole, Of(&[(1, Member("$ref"), Text)]))],
    }
}

fn parameter(value: &Value) -> Message {
    match value["in"].as_str() {
        Some("body") => &[(1, Whole, Of(IN_BODY))],
        Some("path") => &[(2, Whole, Of(&[(4, Whole, Of(IN_PATH))]))],
        _ => &[(2, Whole, Of(&[(3, Whole, Of(IN_QUERY))]))],
    }
}

const IN_BODY: Message = &[
    (1, Member("description"), Text),
    (2, Member("name"), Text),
    (3, Member("in"), Text),
    (4, Member("required"), Flag),
    (5, Member("schema"), By(schema)),
];

const IN_PATH: Message = &[
    (1, Member("required"), Flag),
    (2, Member("in"), Text),
    (3, Member("description"), Text),
    (4, Member("name"), Text),
    (5, Member("type"), Text),
    (19, Member("uniqueItems"), Flag),
];

const IN_QUERY: Message = &[
    (1, Member("required"), Flag),
    (2, Member("in"), Text),
    (3, Member("description"), Text),
    (4, Member("name"), Text),
    (6, Member("type"), Text),
    (20, Member("uniqueItems"), Flag),
];

fn schema(_: &Value) -> Message {
    &[
        (1, Member("$ref"), Text),
        (2, Member("format"), Text),
        (3, Member("title"), Text),
        (4, Member("description"), Text),
        (5, Member("default"), ANY),
        (6, Member("multipleOf"), Double),
        (7, Member("maximum"), Double),
        (8, Member("exclusiveMaximum"), Flag),
        (9, Member("minimum"), Double),
        (10, Member("exclusiveMinimum"), Flag),
        (11, Member("maxLength"), Integer),
        (12, Member("minLength"), Integer),
        (13, Member("pattern"), Text),
        (14, Member("maxItems"), Integer),
        (15, Member("minItems"), Integer),
        (16, Member("uniqueItems"), Flag),
        (17, Member("maxProperties"), Integer),
        (18, Member("minProperties"), Integer),
        (19, Each("required"), Text),
        (20, Each("enum"), ANY),
        (21, Member("additionalProperties"), By(schema_or_flag)),
        (22, Member("type"), Of(&[(1, Whole, Text)])),
        (23, Member("items"), Of(&[(1, Whole, By(schema))])),
        (24, Each("allOf"), By(schema)),
        (25, Member("properties"), Of(&[(1, Named, By(schema))])),
        (29, Member("externalDocs"), EXTERNAL_DOCS),
        (30, Member("example"), ANY),
        (31, Extensions, ANY),
    ]
}

fn schema_or_flag(value: &Value) -> Message {
    if value.is_boolean() { &[(2, Whole, Flag)] } else { &[(1, Whole, By(schema))] }
}
