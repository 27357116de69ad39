//! The order of mutating webhooks.

use super::*;

/// Returns the steps for webhooks that are named by letters, each in a configuration of its own. After the letter, `r`
/// makes it reinvocable, `1` changes the object the first time, `*` every time, and `-` is skipped by its conditions.
/// `|` stands for the built-in mutations.
fn steps(webhooks: &str, built_in_changes: bool) -> String {
    let objects = webhooks.split(' ').map(|name| {
        let policy = if name.contains('r') { "IfNeeded" } else { "Never" };
        mutating(name, &[webhook(json!({"name": name, "reinvocationPolicy": policy}))])
    });
    let (configuration, case) = (configuration(&objects.collect::<Vec<_>>()), case("CREATE v1 pods"));
    let (mut mutation, mut object, mut steps) = (configuration.mutation(&case.request()).0, json!({}), String::new());
    loop {
        let changes = match mutation.next(&case.request(), Objects { object: Some(&object), old: None }).unwrap() {
            Step::Done => return steps,
            Step::Policies => unreachable!("there are none"),
            Step::BuiltIn => {
                steps.push('|');
                built_in_changes
            }
            Step::Webhook(matched) if matched.name().contains('-') => {
                steps.push('-');
                false
            }
            Step::Webhook(matched) => {
                mutation.called();
                steps.push_str(&matched.name()[..1]);
                matched.name().contains('*') || (matched.name().contains('1') && !steps.contains('|'))
            }
        };
        if changes {
            object["steps"] = json!(steps);
        }
    }
}

#[test]
fn webhooks_run_once_in_the_order_of_their_configurations_if_nothing_changes() {
    assert_eq!(steps("c ar br", true), "abc");
}

#[test]
fn a_webhook_is_reinvoked_only_if_enabled_and_its_output_has_changed() {
    assert_eq!(steps("a br c1 dr", false), "abcd|b");
    assert_eq!(steps("ar1", false), "a|");
    assert_eq!(steps("ar1 b", true), "ab|a");
    assert_eq!(steps("ar- b1", false), "-b|");
}

#[test]
fn a_change_in_the_second_round_reaches_later_webhooks_but_starts_no_third() {
    assert_eq!(steps("ar1 br1", false), "ab|a");
    assert_eq!(steps("ar* br*", true), "ab|ab");
    assert_eq!(steps("ar* b1 cr", false), "abc|ac");
}

#[test]
fn a_webhook_is_matched_against_the_object_as_earlier_ones_left_it() {
    let second = webhook(json!({"name": "second", "objectSelector": {"matchLabels": {"a": "b"}}}));
    let (configuration, case) =
        (configuration(&[mutating("m", &[webhook(json!({})), second])]), case("CREATE v1 pods"));
    let (mut mutation, _) = configuration.mutation(&case.request());
    mutation.next(&case.request(), case.objects()).unwrap();
    let labelled = json!({"metadata": {"labels": {"a": "b"}}});
    let step = mutation.next(&case.request(), Objects { object: Some(&labelled), old: None }).unwrap();
    assert!(matches!(step, Step::Webhook(matched) if matched.name() == "second"));
}
