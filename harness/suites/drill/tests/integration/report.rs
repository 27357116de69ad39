//! Tests the reports of an outcome whose every text is markup.

#[path = "../../../../../reports/src/page/webdriver.rs"]
mod webdriver;

use drill::application::Application;
use drill::report::Report;
use drill::{Answer, Case, Change, Drill, Event, Finding, Outcome, Remedy, Subject, Timeline, Violation};
use serde_json::{Value, json};
use webdriver::{Browser, Folder};

const MARKUP: &str = "</title></svg><script>window.ran = 1</script>\"'&\u{1b}[2J";

/// Renders the report of twenty Services that fail one drill and pass another.
fn render(form: impl Fn(&Report<'_>) -> String) -> String {
    let text = || MARKUP.to_owned();
    let mut outcome = Outcome { drills: vec![Drill::ZoneLoss, Drill::Drain], ..Outcome::default() };
    for number in 0..20 {
        let subject = Subject { namespace: text(), name: format!("web-{number}"), kind: "Service".into() };
        outcome.answers.extend(outcome.drills.iter().map(|drill| Answer {
            subject: subject.clone(),
            drill: *drill,
            replicas: 2,
            fewest_ready: 0,
            outage_ms: 30_000,
            outage_lasts: false,
            heal_ms: None,
            causes: vec![text()],
        }));
        let changes = vec![Change::Patch { subject: subject.clone(), patch: json!({"label": MARKUP}) }];
        let events = vec![Event { at_ms: 10_000, is_fault: true, text: text() }];
        outcome.findings.push(Finding {
            subject,
            violation: Violation::Outage,
            summary: format!("web-{number} {MARKUP}"),
            details: vec![text(); 5],
            drills: vec![Drill::ZoneLoss],
            case: Case { drill: Some(Drill::ZoneLoss), seed: 7, target: Some("it's <script>window".into()) },
            timeline: Timeline {
                duration_ms: 60_000,
                replicas: 2,
                ready: vec![(0, 2), (10_000, 0), (40_000, 1)],
                events,
            },
            remedy: Some(Remedy { summary: text(), changes, runs: 3 }),
        });
    }
    let application = &Application { assumptions: vec![text(); 20], ..Application::default() };
    form(&Report { application, outcome: &outcome, command: "seatrial drill", started_unix_s: 0, took_s: 1.0 })
}

#[test]
fn the_text_fits_a_screen_and_begins_with_the_worst() {
    let text = render(|it| it.text(false));
    assert!(text.starts_with("web-0 ") && text.contains("17 more findings") && text.lines().count() <= 45, "{text}");
    assert_eq!(render(|it| it.text(true)).matches("Repeat: ").count(), 20);
}

#[test]
fn the_text_explains_a_workload_that_passes_but_does_not_heal() {
    let text = render(|report| {
        let subject = Subject { namespace: "default".into(), name: "db".into(), kind: "StatefulSet".into() };
        let causes = vec!["db-0 cannot leave zone a".to_owned()];
        let answers = vec![Answer { subject, fewest_ready: 1, causes, ..report.outcome.answers[0].clone() }];
        Report { outcome: &Outcome { answers, ..Outcome::default() }, ..*report }.text(false)
    });
    assert!(text.contains("StatefulSet db does not heal after zone-loss: db-0 cannot leave zone a."), "{text}");
}

#[test]
fn programs_get_every_verdict() {
    assert!(render(|it| it.junit()).contains(r#"tests="40" failures="20""#));
    let report: Value = serde_json::from_str(&render(|it| it.json())).unwrap();
    assert_eq!(report["passed"], false);
    let repeat = r"seatrial drill --only zone-loss --target 'it'\''s <script>window' --seed 7";
    assert_eq!(report["findings"][19]["repeat"], repeat);
}

#[test]
fn names_stay_text() {
    for document in [render(|it| it.page()), render(|it| it.junit())] {
        assert!(!document.contains("<script>window") && !document.contains('\u{1b}'));
    }
    assert!(!render(|it| it.text(true)).contains('\u{1b}'));
}

#[test]
#[ignore = "nightly: needs chromium and chromedriver"]
fn a_reader_opens_a_timeline_in_a_browser() {
    let browser = Browser::start();
    let folder = Folder(std::env::temp_dir().join(format!("seaworthy-drill-page-{}", std::process::id())));
    std::fs::create_dir_all(&folder.0).unwrap();
    std::fs::write(folder.0.join("index.html"), render(|it| it.page())).unwrap();
    for (width, scheme) in [(390, "dark"), (1280, "light")] {
        browser.look(width, scheme);
        browser.post("/url", &json!({"url": format!("file://{}/index.html", folder.0.display())}));
        browser.click("#finding-2 summary");
        assert!(browser.eval("document.documentElement.scrollWidth").as_u64() <= Some(width.into()));
    }
    browser.eval("document.querySelector('#finding-2 svg').scrollIntoView({block: 'center'})");
    browser.settle();
    browser.hover("#finding-2 .none");
    assert!(browser.comes_true("document.getElementById('tip').textContent == '0 of 2 ready from 10 s to 40 s'"));
    assert_eq!(browser.eval("typeof window.ran"), "undefined");
    assert_eq!(browser.post("/se/log", &json!({"type": "browser"})), json!([]));
}
