//! Which devices claims get, in the words of [`crate::scenario`].

use std::collections::BTreeMap;
use std::fmt::Write as _;

use expect_test::{Expect, expect};
use k8s_openapi::api::resource::v1::DeviceRequestAllocationResult;

use super::*;
use crate::scenario::{devices, node, pod};

/// Each line is a node, something about devices, or a pod with `try`: what it gets on each node, which it then has.
fn check(script: &str, expected: Expect) {
    let (mut all, mut nodes, mut out) = (Devices::default(), BTreeMap::new(), String::new());
    for line in script.lines().map(str::trim) {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[0] {
            "node" => {
                nodes.insert(words[1].to_owned(), Node::read(&node(&words[1..])).unwrap());
            }
            "try" => {
                write!(out, "{}:", words[1]).unwrap();
                match all.want(&pod(&words[1..])) {
                    Err(why) => write!(out, " {}", why.reason).unwrap(),
                    Ok(None) => write!(out, " asks for nothing").unwrap(),
                    Ok(Some(wanted)) => nodes.iter().for_each(|(name, node)| match wanted.fits(&all, node) {
                        Ok(()) => {
                            let allocations = wanted.allocations(&all, node).unwrap();
                            let results = allocations.iter().filter_map(|allocation| allocation.result.as_ref());
                            let results = results
                                .flat_map(|result| result.devices.iter().flat_map(|d| d.results.iter().flatten()));
                            let share = |got: &DeviceRequestAllocationResult| {
                                let amounts = got.consumed_capacity.iter().flatten();
                                amounts.map(|(name, amount)| format!(":{name}={}", amount.0)).collect::<String>()
                            };
                            let got: Vec<String> = results
                                .map(|got| format!("{}={}/{}{}", got.request, got.pool, got.device, share(got)))
                                .collect();
                            write!(out, " {name}({})", got.join(" ")).unwrap();
                        }
                        Err(unfit) => write!(out, " {name}({unfit:?})").unwrap(),
                    }),
                }
                out.push('\n');
            }
            "take" => {
                let wanted = all.want(&pod(&words[2..])).unwrap().unwrap();
                all.reserve(&wanted, &nodes[words[1]]);
            }
            _ => {
                all.set(devices(&words)).unwrap();
            }
        }
    }
    expected.assert_eq(&out);
}

#[test]
fn a_claim_gets_devices_of_its_kind_where_they_are() {
    check(
        "node a
         node b label.zone=z
         slice s node=a x=big y=small z=small
         slice t at=zone:z x=small
         kind any
         kind small model=small
         kind large least=4
         devices one small
         devices two small:2
         devices all any:all
         devices large large
         devices other missing
         try p device=one
         try p device=two
         try p device=all
         try p device=large
         try p device=one device=two
         try p device=other
         try p device=none
         try p",
        expect![[r#"
            p: a(r=s/y) b(r=t/x)
            p: a(r=s/y r=s/z) b(Lacking)
            p: a(r=s/x r=s/y r=s/z) b(r=t/x)
            p: a(r=s/y) b(r=t/x)
            p: a(Lacking) b(Lacking)
            p: request r: device class missing does not exist
            p: resourceclaim "none" not found
            p: asks for nothing
        "#]],
    );
}

#[test]
fn what_is_taken_is_taken_once() {
    check(
        "node a
         slice s node=a x=m y=m
         kind any
         devices one any
         devices two any:2
         devices three any
         take a p device=one
         try q device=one
         try q device=two
         try q device=three
         gone devices one
         try q device=two",
        expect![[r#"
            q: resource claim default/one is in the process of being allocated
            q: a(Lacking)
            q: a(r=s/y)
            q: a(r=s/x r=s/y)
        "#]],
    );
}

#[test]
fn a_claim_that_is_named_twice_has_its_devices_once() {
    check(
        "node a
         slice s node=a x=m y=m
         kind any
         devices one any
         try p device=one device=one",
        expect![[r#"
            p: a(r=s/x)
        "#]],
    );
}

/// On a thread as small as the tests have.
#[test]
fn as_many_claims_as_a_pod_may_have_fit_on_the_stack() {
    let (mut all, node) = (Devices::default(), Node::read(&node(&["a"])).unwrap());
    let mut set = |line: &str| all.set(devices(&line.split(' ').collect::<Vec<_>>())).map(drop).unwrap();
    ["slice s node=a shared= x=m", "kind any"].into_iter().for_each(&mut set);
    (0..=wanted::DEVICES_MAX).for_each(|number| set(&format!("devices c{number} any take=0")));
    let with = |claims: usize| {
        let words = ["p".to_owned()].into_iter().chain((0..claims).map(|number| format!("device=c{number}")));
        pod(&words.collect::<Vec<_>>().iter().map(String::as_str).collect::<Vec<_>>())
    };
    assert_eq!(all.want(&with(wanted::DEVICES_MAX)).unwrap().unwrap().fits(&all, &node), Ok(()));
    assert!(all.want(&with(wanted::DEVICES_MAX + 1)).is_err());
}

/// Nine requests can't have eight devices, in any of 40,320 orders.
#[test]
fn a_hard_search_is_given_up_early_once_it_was_in_vain_on_some_nodes() {
    let (mut all, mut nodes) = (Devices::default(), Vec::new());
    let mut set = |line: &str| all.set(devices(&line.split(' ').collect::<Vec<_>>())).map(drop).unwrap();
    set("kind any");
    (0..9).for_each(|number| set(&format!("devices c{number} any")));
    for (name, count) in [("a", 8), ("b", 8), ("c", 8), ("d", 8), ("e", 9)] {
        let offered: Vec<String> = (0..count).map(|number| format!("d{number}=m")).collect();
        set(&format!("slice {name} node={name} {}", offered.join(" ")));
        nodes.push(Node::read(&node(&[name])).unwrap());
    }
    let claims: Vec<String> = (0..9).map(|number| format!("device=c{number}")).collect();
    let pod = pod(&["p"].into_iter().chain(claims.iter().map(String::as_str)).collect::<Vec<_>>());
    let wanted = all.want(&pod).unwrap().unwrap();
    let tried = |node| (wanted.fits(&all, node).is_ok(), !wanted.is_out_of_steps());
    let tried: Vec<_> = nodes.iter().map(tried).collect();
    assert_eq!(tried, [(false, true), (false, true), (false, true), (false, false), (true, false)]);
}

/// D2.
#[test]
fn claims_share_what_a_device_has() {
    check(
        "node a
         slice s node=a shared= x=mmmm
         slice t node=a shared=2 y=mmmm
         kind any
         devices one any take=1
         devices two any take=2
         devices three any take=3
         devices five any take=5
         devices pair any:2 take=2
         devices each any:all take=2
         devices rest any
         try p device=one
         try p device=two
         try p device=three
         try p device=five
         try p device=pair
         try p device=each
         try p device=rest
         take a p device=three
         try q device=one
         try q device=two
         try q device=pair
         try q device=rest
         gone devices three
         try q device=pair",
        expect![[r#"
            p: a(r=s/x:memory=1Gi)
            p: a(r=s/x:memory=2Gi)
            p: a(r=s/x:memory=3Gi)
            p: a(Lacking)
            p: a(r=s/x:memory=2Gi r=t/y:memory=3Gi)
            p: a(r=s/x:memory=2Gi r=t/y:memory=3Gi)
            p: a(r=s/x:memory=4Gi)
            q: a(r=s/x:memory=1Gi)
            q: a(r=t/y:memory=3Gi)
            q: a(Lacking)
            q: a(r=t/y:memory=1Gi)
            q: a(r=s/x:memory=2Gi r=t/y:memory=3Gi)
        "#]],
    );
}

/// What a device takes of its pool's counters it takes once, however many claims have a share of it.
#[test]
fn a_shared_device_takes_its_part_once() {
    check(
        "node a
         slice s node=a parts=1 shared= x=mm y=mm
         kind any
         devices one any take=1
         devices two any take=1
         devices both any:2 take=1
         try p device=one device=two
         try p device=both
         take a p device=one
         try q device=two",
        expect![[r#"
            p: a(r=s/x:memory=1Gi r=s/x:memory=1Gi)
            p: a(Lacking)
            q: a(r=s/x:memory=1Gi)
        "#]],
    );
}

#[test]
fn alternatives_and_constraints_are_tried_together() {
    check(
        "node a
         slice s node=a v=m w=n x=n
         kind m model=m
         kind n model=n
         kind any
         devices best m:2,n:2
         devices same any:2 same=model
         devices both any with=m
         try p device=best
         try p device=same
         try p device=both
         slice s node=a parts=1 v=m w=n x=n
         try p device=both
         try p device=same",
        expect![[r#"
            p: a(r/a1=s/w r/a1=s/x)
            p: a(r=s/w r=s/x)
            p: a(r=s/w s=s/v)
            p: a(Lacking)
            p: a(Lacking)
        "#]],
    );
}

/// A node that has lamps itself gives those; NodeResourcesFit sees to that.
#[test]
fn resources_may_be_devices() {
    check(
        "node a
         node b resource.e.org/lamp=1
         slice s node=a x=m y=mm
         slice t node=b z=m
         kind lamp model=m as=e.org/lamp
         kind large least=2
         try p resource.e.org/lamp=1
         try p resource.e.org/lamp=2
         try p resource.deviceclass.resource.kubernetes.io/large=1 resource.e.org/lamp=1
         try p resource.e.org/other=1
         take a p resource.e.org/lamp=1
         try p resource.e.org/lamp=1
         try q resource.e.org/lamp=1",
        expect![[r#"
            p: a(container-0-request-0=s/x) b()
            p: a(Lacking) b()
            p: a(container-0-request-0=s/y container-0-request-1=s/x) b(Lacking)
            p: asks for nothing
            p: resource claim default/p-extended-resources-p is in the process of being allocated
            q: a(Lacking) b()
        "#]],
    );
}

/// The first is how the API's reference tells to write them.
#[test]
fn selectors_speak_all_of_the_language() {
    let mut all = Devices::default();
    all.set(devices(&["slice", "s", "node=a", "x=m"])).unwrap();
    for (text, suits) in [
        ("cel.bind(ours, device.attributes['d'], ours.model == 'm')", true),
        ("device.attributes['d'].?colour.orValue('grey') == 'grey'", true),
        ("device.attributes['d'].exists(name, value, value == 'm')", true),
        ("device.capacity['d'].memory.isLessThan(quantity('2Gi'))", true),
        ("has(device.attributes[device.driver + '.example'].model)", false),
        ("'elsewhere' in device.attributes", false),
    ] {
        assert_eq!(all.judge(text, &mut 1_000_000).map(|()| all.suits(text, "s", 0)), Ok(suits), "{text}");
    }
}

#[test]
fn an_expression_that_cannot_be_asked_is_told() {
    let selector = |text: &str| {
        let class = serde_json::json!({"spec": {"selectors": [{"cel": {"expression": text}}]}});
        let mut all = Devices::default();
        all.set(Stored::Class("k".to_owned(), serde_json::from_value(class).unwrap())).unwrap();
        all.set(devices(&["slice", "s", "node=a", "x=m"])).unwrap();
        all.set(devices(&["devices", "c", "k"])).unwrap();
        let wanted = all.want(&pod(&["p", "device=c"]));
        wanted.map(|wanted| wanted.is_some()).map_err(|objection| objection.reason.into_owned())
    };
    assert_eq!(selector("device.driver == 'd'"), Ok(true));
    assert_eq!(selector("has(device.attributes['elsewhere'].model)"), Ok(true));
    let costly = "lists.range(2000).all(a, lists.range(2000).all(b, true))";
    let errors = ["device.driver ==", "device.driver", "device.attributes['d'].nothing", costly].map(selector);
    expect![[r#"
        selector "device.driver ==" can't be read: compilation failed: ERROR: <input>:1:17: Syntax error: mismatched input '<EOF>' expecting {'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}
         | device.driver ==
         | ................^
        selector "device.driver" can't be read: must evaluate to bool or the unknown type, not string
        selector "device.attributes['d'].nothing" on device x: no such key: nothing
        selector "lists.range(2000).all(a, lists.range(2000).all(b, true))" on device x: operation cancelled: actual cost limit exceeded"#]].assert_eq(&errors.map(|error| error.unwrap_err()).join("\n"));
}

#[test]
fn selectors_share_one_budget_and_go_on_where_it_ended() {
    let mut all = Devices::default();
    for name in ["s", "t", "u"] {
        all.set(devices(&["slice", name, "node=a", "x=m"])).unwrap();
    }
    let text = "[1, 2, 3, 4, 5, 6, 7, 8, 9].all(n, device.driver == 'd')";
    let mut left = 1000;
    all.clone().judge(text, &mut left).unwrap();
    let for_two = (1000 - left) * 2 / 3;
    assert!(all.judge(text, &mut { for_two }).is_err());
    assert_eq!(all.judge(text, &mut { for_two }), Ok(()));
}
