//! Expressions and data that are meant to exhaust the stack, the memory or the processor.

use cel::{Bindings, CALL_COST_LIMIT, Environment, EvalError, Output, Regex, Shape, Type};
use serde_json::{Value, json};

/// Runs `source` with a tenth of Kubernetes' limit, which unoptimised code reaches soon enough.
fn run(source: &str, object: &Value) -> Result<Output, String> {
    let program =
        Environment::new().variable("self", Shape::any()).compile(source).map_err(|error| error.to_string())?;
    program
        .evaluate(&Bindings::new().json("self", object), CALL_COST_LIMIT / 10)
        .result
        .map_err(|error| error.to_string())
}

fn nest(opening: &str, core: &str, closing: &str, depth: usize) -> String {
    [opening.repeat(depth), core.into(), closing.repeat(depth)].concat()
}

/// Runs `test` with half of the 2 MiB that threads have, which leaves the other half to the caller.
fn on_half_a_stack(test: fn()) {
    let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(test);
    assert!(thread.is_ok_and(|thread| thread.join().is_ok()));
}

#[test]
fn the_deepest_expressions_fit_into_half_a_stack() {
    on_half_a_stack(|| {
        let patterns = [
            ("(", "true", ")"),
            ("dyn(", "self", ")"),
            ("!(", "true", ")"),
            ("[", "true", "][0]"),
            ("{1: ", "true", "}[1]"),
            ("[1].all(x, ", "true", ")"),
            ("[1].map(x, ", "true", ")[0]"),
            ("false || true && 1 == 1 + 0 * size([", "true", "])"),
            ("false ? false : ", "true", ""),
            ("", "self", " == true"),
            ("", "[true]", ".map(x, x)"),
            ("", "optional.of(1)", ".optMap(x, self.nothing.orValue(1))"),
            ("", "self", ".?a"),
        ];
        for (opening, core, closing) in patterns {
            let is_refused = |depth| {
                run(&nest(opening, core, closing, depth), &json!(true)).is_err_and(|error| error.contains("recursion"))
            };
            // The search runs the deepest expression that is accepted.
            let deepest = Vec::from_iter(0..300).partition_point(|depth| !is_refused(*depth)) - 1;
            assert!((12..=250).contains(&deepest), "{opening}{core}{closing}: {deepest}");
            assert!(is_refused(2500), "{opening}{core}{closing}");
        }
    });
}

#[test]
fn long_flat_expressions_are_accepted_up_to_the_size_limit() {
    assert_eq!(run(&nest("self && ", "self", "", 10_000), &json!(true)), Ok(Output::Bool(true)));
    assert_eq!(run(&nest("!", "self", "", 90_001), &json!(true)), Ok(Output::Bool(false)));
    assert_eq!(
        run(&" ".repeat(100_001), &Value::Null),
        Err("ERROR: <input>:-1:0: expression code point size exceeds limit: size: 100001, limit 100000".into())
    );
}

#[test]
fn a_long_chain_of_variables_ends_in_an_error() {
    on_half_a_stack(|| {
        let environment = Environment::new();
        let names: Vec<String> = (0..200).map(|index| format!("v{index}")).collect();
        let step = |name: &String| environment.clone().lazy(name, &Type::Int).compile(&format!("variables.{name} + 1"));
        let programs: Vec<_> = names.iter().map(|name| step(name).unwrap()).collect();
        let bindings =
            names[1..].iter().zip(&programs).fold(Bindings::new(), |all, (name, program)| all.lazy(name, Ok(program)));
        let error = programs[199].evaluate(&bindings, CALL_COST_LIMIT).result.unwrap_err();
        assert!(error.to_string().ends_with("fails to evaluate: variables nest too deeply"));
    });
}

#[test]
fn the_nesting_of_values_is_bounded() {
    let source = nest("", "[1]", ".map(x, dyn([[[x]]]))", 100);
    assert_eq!(run(&source, &Value::Null), Err("values nest more than 64 levels deep".into()));
}

#[test]
fn work_that_upstream_does_not_charge_reaches_the_limit() {
    let object = json!({"text": "a".repeat(100_000), "list": vec![0; 20_000]});
    let doubled = nest("", "[1]", ".map(x, {1: x, 2: x})", 50);
    for source in [
        "self.list.all(a, self.list.all(b, true))",
        "self.list.all(a, self.list.filter(b, false) == [])",
        "self.list.all(a, size(self.list + self.list) > 0)",
        "self.list.all(a, [self.list] == [self.list])",
        "self.list.all(a, self.text.charAt(99999) == 'a')",
        "self.text.replace('', self.text) == ''",
        "self.list.map(a, self.text).join() == ''",
        "'%s'.format([[1, 2, 3, 4, 5, 6].map(a, [1, 2, 3, 4, 5, 6, 7, 8, 9].map(b, self.text))]) == ''",
        "self.text.matches('a{1000}b')",
        "lists.range(9223372036854775807) == []",
        "lists.range(9223372036854775807) == [] || true",
        "self.list.distinct() == []",
        &nest("", "[[1]]", ".map(x, x + x)", 60),
        &nest("", "[self.text]", ".map(x, x + x)", 60),
        &format!("{doubled} == {doubled}"),
    ] {
        assert_eq!(run(source, &object), Err(EvalError::CostLimit.to_string()), "{source}");
    }
}

#[test]
fn patterns_are_bounded_in_size_and_depth() {
    on_half_a_stack(|| {
        assert!(Regex::new(&nest("(", "a", ")*", 31)).unwrap().is_match("aa"));
        let nested = Regex::new(&nest("(", "a", ")", 5000));
        assert!(matches!(nested, Err(cel::RegexError::Invalid(why)) if why.contains("expression nests too deeply")));
        let large = Regex::new("((a{1000}){1000}){1000}");
        assert!(matches!(large, Err(cel::RegexError::TooLarge(why)) if why.contains("expression too large")));
        assert!(Regex::new(r"^\p{L}{1,253}$").unwrap().is_match("Ünïcödé"));
        assert!(!Regex::new("^(a+)+$").unwrap().is_match(&format!("{}b", "a".repeat(1000))));
    });
}

#[test]
fn no_prefix_of_an_expression_or_of_an_argument_panics() {
    let source = r#"[b'\xff\377', b"é"].all(x, {'é': r'\', "\u00e9": '''a''' }[?'é'].hasValue())
        ? 0x1Fu > 1.5e+3 : .self // é"#;
    let accepted = source.char_indices().filter(|(end, _)| run(&source[..*end], &Value::Null).is_ok()).count();
    assert!(accepted > 5);
    let calls =
        ["url(self)", "cidr(self)", "semver(self, true)", "duration(self)", "timestamp(self)", "quantity(self)"];
    let texts = [
        "https://é@[::1]:8/%é%4?é=%é#é",
        "2020-02-30T23:59:6é.5+é1:00",
        "-9999999999999999999.99999999999999999999h1µs",
        r"(?i)[^]é-\p{^é}[:é:]\é]{1,é}\Qé",
        "v00.é-%.9é%.99999999999999999999f",
    ];
    for call in calls.into_iter().chain(["'é'.findAll(self)", "self.format([1.0])", "self.lastIndexOf('é', 3)"]) {
        let program = Environment::new().variable("self", Shape::string(None)).compile(call).unwrap();
        for text in texts {
            for (end, _) in text.char_indices() {
                let evaluation = program.evaluate(&Bindings::new().json("self", &json!(text[..end])), CALL_COST_LIMIT);
                assert_ne!(evaluation.result, Err(EvalError::CostLimit));
            }
        }
    }
}
