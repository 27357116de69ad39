//! The variables that Kubernetes binds: `oldSelf`, a policy's lazy variables and the authorizer.

use std::cell::RefCell;

use cel::{AccessCheck, AccessTarget, Bindings, CALL_COST_LIMIT, Decision, Environment, EvalError, Evaluation};
use cel::{Output, Program, ResourceCheck, Shape, Type};
use serde_json::json;

fn holds(cost: u64) -> Evaluation {
    Evaluation { result: Ok(Output::Bool(true)), cost }
}

#[test]
fn programs_can_be_shared_between_threads() {
    let program: Program = Environment::new().compile("'a' in ['a']").unwrap();
    let evaluate = || program.evaluate(&Bindings::new(), CALL_COST_LIMIT);
    assert_eq!(std::thread::scope(|scope| scope.spawn(evaluate).join().unwrap()), holds(0));
}

#[test]
fn a_macro_variable_shadows_a_declared_one() {
    let environment = Environment::new().variable("oldSelf", Shape::integer());
    assert!(environment.compile("[1].all(x, x == oldSelf)").unwrap().references("oldSelf"));
    assert!(!environment.compile("[1].all(oldSelf, oldSelf == 1)").unwrap().references("oldSelf"));
}

#[test]
fn an_optional_variable_is_read_through_its_shape() {
    let environment = Environment::new().variable("oldSelf", Shape::optional(Shape::duration()));
    let program = environment.compile("string(oldSelf.orValue(duration('1s')))").unwrap();
    let result = |bindings| program.evaluate(&bindings, CALL_COST_LIMIT).result;
    let days = json!("2 days");
    assert_eq!(result(Bindings::new().optional("oldSelf", Some(&days))), Ok(Output::String("172800s".into())));
    assert_eq!(result(Bindings::new().optional("oldSelf", None)), Ok(Output::String("1s".into())));
    assert_eq!(result(Bindings::new()), Err("no such attribute(s): oldSelf".into()));
}

#[test]
fn the_limit_is_the_highest_cost_that_is_allowed() {
    let program = Environment::new().compile("1 + 1 + 1 == 3").unwrap();
    assert_eq!(program.evaluate(&Bindings::new(), 3), holds(3));
    assert_eq!(program.evaluate(&Bindings::new(), 2), Evaluation { result: Err(EvalError::CostLimit), cost: 3 });
}

#[test]
fn a_macro_visits_a_map_in_the_order_of_its_keys() {
    let program = Environment::new().compile("{'b': 1, 'c': 1, 'a': 1}.map(key, key).join()").unwrap();
    assert_eq!(program.evaluate(&Bindings::new(), CALL_COST_LIMIT).result, Ok(Output::String("abc".into())));
}

#[test]
fn a_lazy_variable_is_charged_once_and_fails_only_when_used() {
    let sum = Environment::new().compile("1 + 1 + 1").unwrap();
    let failing = Environment::new().compile("1 / 0").unwrap();
    let environment =
        Environment::new().lazy("sum", sum.result_type()).lazy("a__b", &Type::Int).lazy("broken", &Type::Dyn);
    let bindings = Bindings::new().lazy("sum", Ok(&sum)).lazy("a__b", Ok(&failing)).lazy("broken", Err("nonsense"));
    let evaluate = |source| environment.compile(source).unwrap().evaluate(&bindings, CALL_COST_LIMIT);
    assert_eq!(evaluate("variables.sum == 3"), holds(5));
    assert_eq!(evaluate("variables.sum == 3"), holds(3));
    assert_eq!(
        evaluate("variables.a__b").result,
        Err(r#"composited variable "a__b" fails to evaluate: division by zero"#.into())
    );
    assert_eq!(
        evaluate("variables.broken").result,
        Err(r#"composited variable "broken" fails to compile: nonsense"#.into())
    );
    assert_eq!(
        environment.compile("true &&\n\tvariables.x").unwrap_err().to_string(),
        "ERROR: <input>:2:11: undefined field 'x'\n |  variables.x\n | ..........^"
    );
}

#[test]
fn checks_reach_the_authorizer_and_the_third_exceeds_the_limit() {
    let asked = RefCell::new(Vec::new());
    let authorize = |check: &AccessCheck| {
        asked.borrow_mut().push(check.clone());
        Decision { allowed: check.verb == "get", reason: "by a role".into(), error: None }
    };
    let pods = ResourceCheck { resource: "pods".into(), ..ResourceCheck::default() };
    let bindings = Bindings::new().authorizer(&authorize, pods.clone());
    let environment = Environment::new()
        .variable("authorizer", Shape::authorizer())
        .variable("authorizer.requestResource", Shape::resource_check());
    let evaluate = |source| environment.compile(source).unwrap().evaluate(&bindings, CALL_COST_LIMIT);

    assert_eq!(evaluate("authorizer.path('/healthz').check('get').allowed()"), holds(350_003));
    assert_eq!(evaluate("!authorizer.requestResource.labelSelector('a=b').check('list').errored()"), holds(350_114));
    let source = "authorizer.serviceAccount('n', 's').group('apps').resource('deployments').subresource('scale')\
                  .namespace('x').name('y').fieldSelector('f=g').check('patch').reason()";
    assert_eq!(evaluate(source).result, Ok(Output::String("by a role".into())));
    let scale = ResourceCheck {
        group: "apps".into(),
        resource: "deployments".into(),
        subresource: "scale".into(),
        namespace: "x".into(),
        name: "y".into(),
        field_selector: "f=g".into(),
        label_selector: String::new(),
    };
    let check = |service_account, verb: &str, target| AccessCheck { service_account, verb: verb.into(), target };
    let expected = [
        check(None, "get", AccessTarget::Path("/healthz".into())),
        check(None, "list", AccessTarget::Resource(ResourceCheck { label_selector: "a=b".into(), ..pods })),
        check(Some(("n".into(), "s".into())), "patch", AccessTarget::Resource(scale)),
    ];
    assert_eq!(asked.take(), expected);

    assert_eq!(evaluate("authorizer.path(' ')").result, Err("path must not be empty".into()));
    assert_eq!(evaluate("authorizer.serviceAccount('N', 's')").result, Err("Invalid service account namespace".into()));
    let thrice = evaluate("[1, 2, 3].all(x, authorizer.requestResource.check('get').allowed())");
    assert_eq!((thrice.result, asked.take().len()), (Err(EvalError::CostLimit), 2));
}
