//! What expressions mean is compared with kube-apiserver (`apiserver/server/tests/upstream`); here are their bounds.

use super::*;

#[test]
fn no_expression_exhausts_a_small_stack() {
    let chain = |link: &str, links: usize| format!("1{}", link.repeat(links));
    let nested = |open: &str, close: &str, times: usize| format!("{}1{}", open.repeat(times), close.repeat(times));
    let asking = move || {
        for fine in [chain("+1", 240), nested("(", ")", 30), nested("false ? 0 : ", "", 60)] {
            assert!(check::expression(&fine, &[]).is_ok() && Scope::default().run(&fine).is_ok(), "{fine}");
        }
        for deep in
            [chain("+1", 20_000), chain("[0]", 20_000), nested("(", ")", 5_000), nested("true ? 0 : ", "", 5_000)]
        {
            assert!(Scope::default().run(&deep).is_err(), "{deep:.30}");
        }
    };
    std::thread::Builder::new().stack_size(256 << 10).spawn(asking).expect("a thread").join().expect("no panic");
}

#[test]
fn what_takes_too_long_or_too_much_is_ended() {
    let doubled = |first: &str, twice: &str| format!("[{first}]{}", format!(".map(x, {twice})").repeat(60));
    for costly in [
        "lists.range(9000000000000)".to_owned(),
        "lists.range(9999).exists(a, lists.range(9999).exists(i, b, b < 0)) || true".to_owned(),
        doubled("'a'", "x + x"),
        doubled("[1]", "x + x"),
        doubled("'aa'", "x.replace('a', x)"),
        doubled("1", "[x, x]") + ".all(x, x == x)",
        doubled("1", "[x, x]") + ".indexOf(1)",
        r"lists.range(9999).exists(i, ''.matches('\\pL{999}' + string(i)))".to_owned(),
        format!("'{}'.findAll('a*b|a')", "a".repeat(90_000)),
        format!("['{}'].map(a, (a + a + a).indexOf(a + 'b'))", "a".repeat(90_000)),
    ] {
        let mut scope = Scope::default();
        assert!(scope.run(&costly).is_err() && scope.is_spent(), "{costly:.50}");
    }
}

/// To find their prices, the characters of a megabyte would be counted many thousand times.
#[test]
fn what_is_cheap_to_ask_for_is_not_long_to_price() {
    let text = Val::plain("a".repeat(1 << 20));
    for (rule, is_spent) in [
        ("lists.range(50000).all(i, text.matches(''))", true),
        ("lists.range(50000).map(i, text).join() != ''", true),
        ("lists.range(50000).all(i, optional.of(text) != optional.of('a'))", false),
    ] {
        let mut scope = Scope::default();
        scope.set("text", Ok(text.clone()));
        assert_eq!((scope.holds(rule).is_err(), scope.is_spent()), (is_spent, is_spent), "{rule}");
    }
}

/// To Kubernetes the first costs one, as it doesn't know the types, and the second nothing.
#[test]
fn long_texts_that_cost_nothing_to_compare_count_as_work() {
    let (text, untyped) = (serde_json::Value::from("a".repeat(1 << 20)), serde_json::Value::Null);
    for body in ["text <= text", "!''.contains(text)"] {
        let mut scope = Scope::default();
        scope.set("text", Ok(Val::of(&text, &untyped)));
        assert_eq!(scope.holds(body), Ok(true));
        assert!(scope.holds(&format!("lists.range(1000).all(i, {body})")).is_err() && scope.is_overworked(), "{body}");
    }
}

#[test]
fn expressions_share_a_budget_and_lists_grow_in_place() {
    let mut scope = Scope::default();
    let runs = (0..100).take_while(|_| scope.holds("lists.range(49999).map(x, x).size() > 0") == Ok(true)).count();
    assert!((10..30).contains(&runs), "{runs}");
}

/// An older parser would read the innermost 2^40 times.
#[test]
fn signs_within_each_other_are_read_once() {
    let nested =
        |signs: &str, innermost: &str| format!("{}{innermost}{}", format!("{signs}(").repeat(40), ")".repeat(40));
    assert_eq!(Scope::default().holds(&nested("!!", "true")), Ok(true));
    assert_eq!(Scope::default().holds(&(nested("- -", "1") + " == 1")), Ok(true));
    assert!(Scope::default().holds(&nested("!#!", "true")).is_err());
}

#[test]
fn nonsense_is_refused_in_few_words() {
    let told = Scope::default().run(&"#".repeat(10_000)).expect_err("nonsense");
    assert!(told.len() < 100_000, "{} bytes", told.len());
    assert!(Scope::default().run(&(" ".repeat(90_000) + "#")).is_err());
}

#[test]
fn what_overflows_in_a_library_is_an_error() {
    for rule in [
        "[9223372036854775807, 1].sum()",
        "[quantity('9e27')].map(q, q.add(q).add(q).add(q).add(q)).map(q, q.add(q).add(q).add(q).add(quantity('1n')))",
    ] {
        assert!(Scope::default().run(rule).is_err(), "{rule}");
    }
}

/// E1: a value is dropped by recursion, and by way of names it can be nested deeper than any expression is.
#[test]
fn no_value_exhausts_a_small_stack() {
    let wrapped = |name: &str| format!("{}{name}{}", "[".repeat(20), "]".repeat(20));
    let asking = move || {
        let link = |n: usize| (format!("v{}", n + 1), wrapped(&format!("variables.v{n}")));
        let chain = Vec::from_iter((0..1000).map(link));
        let mut scope = Scope::default();
        scope.define("v0", "1");
        for (name, text) in &chain {
            scope.define(name, text);
        }
        assert_eq!(scope.holds("size(variables.v5) == 1"), Ok(true));
        let loops = format!("[1]{}", format!(".map(x, {})", wrapped("x")).repeat(20));
        for deep in ["variables.v1000", loops.as_str()] {
            let told = scope.holds(&format!("size({deep}) == 1")).expect_err("too deep");
            assert!(told.ends_with("a value may be nested 128 levels deep"), "{told}");
        }
    };
    std::thread::Builder::new().stack_size(256 << 10).spawn(asking).expect("a thread").join().expect("no panic");
}

/// E2: literals, keys and decoded bytes are made anew for each read, which costs one at most.
#[test]
fn what_is_copied_to_be_read_counts_as_work() {
    let long = "a".repeat(90_000);
    let bytes = serde_json::json!({"type": "string", "format": "byte"});
    let schema = serde_json::json!({"properties": {"data": bytes, "list": {"items": bytes}}});
    let object = serde_json::json!({"data": long, "list": [long], "keyed": {long.as_str(): 1}});
    for read in [
        format!("'{long}'").as_str(),
        "self.data",
        "self.?data",
        "self.list + []",
        "[b''] == self.list",
        "self.keyed.map(key, key)",
        "self.keyed.transformList(key, value, key)",
        "self.keyed == self.keyed",
        "sets.contains([self.keyed], [self.keyed])",
    ] {
        for (times, is_spent) in [(100, false), (3000, true)] {
            let mut scope = Scope::default();
            scope.set("self", Ok(Val::of(&object, &schema)));
            let verdict = scope.holds(&format!("lists.range({times}).all(i, size([{read}]) == 1)"));
            assert_eq!((verdict.is_err(), scope.is_spent()), (is_spent, is_spent), "{times} times {read:.50}");
        }
    }
}

#[test]
fn a_message_that_is_too_long_is_none() {
    let mut scope = Scope::default();
    for (bytes, told) in [(5120, Some(5120)), (5121, None)] {
        scope.set("text", Ok(Val::plain("a".repeat(bytes) + " ")));
        assert_eq!(scope.message(Some("text")).map(|line| line.len()), told);
    }
}

/// Its schema says what an escaped name stands for, that a null is no value, and that the order of a set means nothing.
#[test]
fn elements_keep_their_schema_in_another_list() {
    let element =
        serde_json::json!({"properties": {"namespace": {}, "gone": {}, "tags": {"x-kubernetes-list-type": "set"}}});
    let schema = serde_json::json!({"items": element});
    let list = serde_json::json!([{"namespace": "a", "gone": null, "tags": [1, 2]}]);
    let mut scope = Scope::default();
    scope.set("self", Ok(Val::of(&list, &schema)));
    for made in [
        "self",
        "self.slice(0, 1)",
        "self.reverse()",
        "self.distinct()",
        "[self].flatten()",
        "[[self]].flatten(2)",
        "optional.ofNonZeroValue(self).value()",
    ] {
        let rule = format!("{made}.exists(x, x.__namespace__ == 'a' && !has(x.gone) && x.tags == [2, 1])");
        assert_eq!(scope.holds(&rule), Ok(true), "{made}");
    }
}

/// The kube-apiserver that is compared with has none of these.
#[test]
fn lists_are_rearranged() {
    for rule in [
        "[1, 2, 3, 4].slice(1, 3) == [2, 3] && [1].slice(1, 1) == []",
        "[1, 2, 3].reverse() == [3, 2, 1]",
        "[2, 1, 2, 3, 1].distinct() == [2, 1, 3]",
        "[1, [2, [3]], []].flatten() == [1, 2, [3]]",
        "[[1]].flatten(0) == [[1]] && [[[1]], {2: 3}].flatten(9) == [1, {2: 3}]",
    ] {
        assert_eq!(Scope::default().holds(rule), Ok(true), "{rule}");
    }
    for call in ["slice(-1, 1)", "slice(1, 0)", "slice(0, 2)", "slice(0, 'a')", "flatten(-1)"] {
        assert!(Scope::default().run(&format!("[1].{call}")).is_err(), "{call}");
    }
}

#[test]
fn a_variable_may_be_selected_as_an_optional() {
    let declared = [("variables", Type::named("Variables")), ("variables.most", Type::named("int"))];
    let checked = |text: &str| check::expression(text, &declared).map(|known| known.ty.to_string());
    assert_eq!(checked("variables.?most"), Ok("optional(int)".to_owned()));
    assert!(checked("variables.?other").is_err());

    let mut scope = Scope::default();
    scope.define("most", "5");
    scope.define("broken", "1 / 0");
    assert_eq!(scope.holds("variables.?most.orValue(0) == 5"), Ok(true));
    assert_eq!(scope.holds("[{'most': 1}].all(variables, variables.?most.orValue(0) == 1)"), Ok(true));
    assert!(scope.run("variables.?broken.orValue(0)").is_err());
}

/// E2: Kubernetes' price goes by the length of a pattern, and a short one can be in a thousand states at once.
#[test]
fn a_search_counts_as_work_by_the_states_that_it_is_in() {
    for call in ["text.matches('@')", "matches(text, '@')", "text.find('@')", "text.findAll('@')"] {
        for (pattern, is_spent) in [("^a{1000}b", false), ("a+b", false), ("a{1000}b", true)] {
            let mut scope = Scope::default();
            scope.allow(10_000);
            scope.set("text", Ok(Val::plain("a".repeat(5000))));
            let made = scope.run(&call.replace('@', pattern));
            assert_eq!((made.is_err(), scope.is_spent()), (is_spent, is_spent), "{call} with {pattern}");
        }
    }
}

#[test]
fn a_megabyte_is_held_against_a_usual_pattern() {
    let mut scope = Scope::default();
    scope.set("text", Ok(Val::plain("a".repeat(1 << 20))));
    assert_eq!(scope.holds("text.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')"), Ok(true));
    assert!(scope.left() > COST_MAX - CALL_COST_MAX);
}

#[test]
fn nonsense_is_read_once() {
    assert!(parse("once +").is_err() && PARSED.get("once +").is_some());
}
