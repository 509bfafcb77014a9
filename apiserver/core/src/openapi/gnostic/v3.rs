//! The messages of version 3. Source: gnostic `openapiv3/OpenAPIv3.proto`.

use serde_json::Value;

use super::Form::{By, Double, Flag, Integer, Of, Text};
use super::Part::{Each, Extensions, Member, Named, Whole};
use super::{ANY, EXTERNAL_DOCS, Message};

pub(super) const DOCUMENT: Message = &[
    (1, Member("openapi"), Text),
    (2, Member("info"), Of(&[(1, Member("title"), Text), (6, Member("version"), Text)])),
    (4, Member("paths"), Of(&[(1, Named, Of(PATH_ITEM))])),
    (5, Member("components"), Of(COMPONENTS)),
];

const COMPONENTS: Message = &[
    (1, Member("schemas"), Of(SCHEMAS)),
    (7, Member("securitySchemes"), Of(&[(1, Named, Of(&[(1, Whole, Of(SECURITY_SCHEME))]))])),
];

const SECURITY_SCHEME: Message =
    &[(1, Member("type"), Text), (2, Member("description"), Text), (3, Member("name"), Text), (4, Member("in"), Text)];

const PATH_ITEM: Message = &[
    (4, Member("get"), Of(OPERATION)),
    (5, Member("put"), Of(OPERATION)),
    (6, Member("post"), Of(OPERATION)),
    (7, Member("delete"), Of(OPERATION)),
    (8, Member("options"), Of(OPERATION)),
    (9, Member("head"), Of(OPERATION)),
    (10, Member("patch"), Of(OPERATION)),
    (13, Each("parameters"), Of(&[(1, Whole, Of(PARAMETER))])),
];

const OPERATION: Message = &[
    (1, Each("tags"), Text),
    (3, Member("description"), Text),
    (5, Member("operationId"), Text),
    (6, Each("parameters"), Of(&[(1, Whole, Of(PARAMETER))])),
    (7, Member("requestBody"), Of(&[(1, Whole, Of(REQUEST_BODY))])),
    (8, Member("responses"), Of(&[(2, Named, Of(&[(1, Whole, Of(RESPONSE))]))])),
    (13, Extensions, ANY),
];

const PARAMETER: Message = &[
    (1, Member("name"), Text),
    (2, Member("in"), Text),
    (3, Member("description"), Text),
    (4, Member("required"), Flag),
    (10, Member("schema"), By(schema_or_reference)),
];

const REQUEST_BODY: Message = &[(2, Member("content"), Of(MEDIA_TYPES)), (3, Member("required"), Flag)];
const RESPONSE: Message = &[(1, Member("description"), Text), (3, Member("content"), Of(MEDIA_TYPES))];
const MEDIA_TYPES: Message = &[(1, Named, Of(&[(1, Member("schema"), By(schema_or_reference))]))];
const SCHEMAS: Message = &[(1, Named, By(schema_or_reference))];

fn schema_or_reference(value: &Value) -> Message {
    match value.get("$ref") {
        None => &[(1, Whole, By(schema))],
        Some(_) => &[(2, Whole, Of(&[(1, Member("$ref"), Text), (3, Member("description"), Text)]))],
    }
}

fn schema(_: &Value) -> Message {
    &[
        (1, Member("nullable"), Flag),
        (6, Member("externalDocs"), EXTERNAL_DOCS),
        (7, Member("example"), ANY),
        (9, Member("title"), Text),
        (10, Member("multipleOf"), Double),
        (11, Member("maximum"), Double),
        (12, Member("exclusiveMaximum"), Flag),
        (13, Member("minimum"), Double),
        (14, Member("exclusiveMinimum"), Flag),
        (15, Member("maxLength"), Integer),
        (16, Member("minLength"), Integer),
        (17, Member("pattern"), Text),
        (18, Member("maxItems"), Integer),
        (19, Member("minItems"), Integer),
        (20, Member("uniqueItems"), Flag),
        (21, Member("maxProperties"), Integer),
        (22, Member("minProperties"), Integer),
        (23, Each("required"), Text),
        (24, Each("enum"), ANY),
        (25, Member("type"), Text),
        (26, Each("allOf"), By(schema_or_reference)),
        (27, Each("oneOf"), By(schema_or_reference)),
        (28, Each("anyOf"), By(schema_or_reference)),
        (29, Member("not"), By(schema)),
        (30, Member("items"), Of(&[(1, Whole, By(schema_or_reference))])),
        (31, Member("properties"), Of(SCHEMAS)),
        (32, Member("additionalProperties"), By(schema_or_flag)),
        // It has no room for a list or an object.
        (33, Member("default"), Of(&[(1, Whole, Double), (2, Whole, Flag), (3, Whole, Text)])),
        (34, Member("description"), Text),
        (35, Member("format"), Text),
        (36, Extensions, ANY),
    ]
}

fn schema_or_flag(value: &Value) -> Message {
    if value.is_boolean() { &[(2, Whole, Flag)] } else { &[(1, Whole, By(schema_or_reference))] }
}
